//! The label selector of a request (`labelSelector=a in (b,c),!d`), with Kubernetes' error
//! messages.

use std::{fmt, iter::Peekable, vec::IntoIter};

use model::Selector;

use crate::meta::names;

/// Operators and punctuation; longer ones come before their prefixes.
const SYMBOLS: [&str; 9] = ["!=", "==", "=", "!", "(", ")", ",", ">", "<"];

/// The first error in a label selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelQueryError(String);

impl fmt::Display for LabelQueryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Parses a selector, and rejects invalid label keys and values.
pub fn parse_label_query(text: &str) -> Result<Selector, LabelQueryError> {
    Tokens::of(text).selector()?;
    Selector::parse(text).map_err(|error| LabelQueryError(error.to_string()))
}

/// The tokens of a selector; the empty string marks the end.
struct Tokens<'a>(Peekable<IntoIter<&'a str>>);

impl<'a> Tokens<'a> {
    fn of(text: &'a str) -> Self {
        let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
        while !rest.is_empty() {
            let symbol = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol));
            let word = || rest.find(|c: char| c.is_whitespace() || "!=(),><".contains(c));
            let end = symbol.map(|symbol| symbol.len()).or_else(word).unwrap_or(rest.len());
            tokens.push(&rest[..end]);
            rest = rest[end..].trim_start();
        }
        Self(tokens.into_iter().peekable())
    }

    fn peek(&mut self) -> &'a str {
        self.0.peek().copied().unwrap_or_default()
    }

    fn take(&mut self) -> &'a str {
        self.0.next().unwrap_or_default()
    }

    fn selector(&mut self) -> Result<(), LabelQueryError> {
        if self.peek().is_empty() {
            return Ok(());
        }
        let mut expected = "!, identifier, or 'end of string'";
        loop {
            if !is_word(self.peek()) && self.peek() != "!" {
                return Err(unexpected(self.peek(), expected));
            }
            let within = |error| LabelQueryError(format!("unable to parse requirement: {error}"));
            self.requirement().map_err(within)?;
            match self.take() {
                "" => return Ok(()),
                "," => expected = "identifier after ','",
                found => return Err(unexpected(found, "',' or 'end of string'")),
            }
        }
    }

    fn requirement(&mut self) -> Result<(), LabelQueryError> {
        let is_negated = self.0.next_if_eq(&"!").is_some();
        let key = self.word()?;
        validate("<nil>", key, &names::qualified_name(key))?;
        if is_negated || matches!(self.peek(), "" | ",") {
            return Ok(());
        }
        let operator = self.take();
        let values = match operator {
            "in" | "notin" => self.set()?,
            "=" | "==" | "!=" | ">" | "<" if matches!(self.peek(), "" | ",") => vec![""],
            "=" | "==" | "!=" | ">" | "<" => vec![self.word()?],
            found => return Err(unexpected(found, "in, notin, =, ==, !=, gt, lt")),
        };
        if matches!(operator, ">" | "<") && values[0].parse::<i64>().is_err() {
            let rule = "for 'Gt', 'Lt' operators, the value must be an integer";
            return validate("values[0]", values[0], &[rule.to_owned()]);
        }
        values.iter().enumerate().try_for_each(|(i, value)| {
            validate(&format!("values[{i}][{key}]"), value, &names::label_value(value))
        })
    }

    fn word(&mut self) -> Result<&'a str, LabelQueryError> {
        let found = self.take();
        if is_word(found) { Ok(found) } else { Err(unexpected(found, "identifier")) }
    }

    /// The values between parentheses.
    fn set(&mut self) -> Result<Vec<&'a str>, LabelQueryError> {
        let found = self.take();
        if found != "(" {
            return Err(LabelQueryError(format!("found '{found}' expected: '('")));
        }
        let mut values = Vec::new();
        loop {
            match self.take() {
                ")" => return Ok(values),
                "," => {}
                found if !is_word(found) => {
                    return Err(unexpected(found, "',', ')' or identifier"));
                }
                value if matches!(self.peek(), "," | ")") => values.push(value),
                _ => return Err(unexpected(self.peek(), "',' or ')'")),
            }
        }
    }
}

fn is_word(token: &str) -> bool {
    !token.is_empty() && !SYMBOLS.contains(&token)
}

fn unexpected(found: &str, expected: &str) -> LabelQueryError {
    LabelQueryError(format!("found '{found}', expected: {expected}"))
}

fn validate(field: &str, value: &str, messages: &[String]) -> Result<(), LabelQueryError> {
    if messages.is_empty() {
        return Ok(());
    }
    Err(LabelQueryError(format!("{field}: Invalid value: {value:?}: {}", messages.join("; "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_selector_is_accepted() {
        for text in [
            "",
            " ",
            "a",
            "!a",
            "a=",
            "a=,b",
            "a!=b, c==d",
            "a.b/c in (d, e,)",
            "a notin ()",
            "n>1",
        ] {
            assert_eq!(
                parse_label_query(text).ok(),
                Some(Selector::parse(text).unwrap()),
                "{text}"
            );
        }
    }

    /// Prefixes of the responses of kube-apiserver 1.34.
    #[test]
    fn mistakes_have_the_messages_of_kubernetes() {
        let of_list = [
            ("a=b=c", "found '=', expected: ',' or 'end of string'"),
            ("!a=b", "found '=', expected: ',' or 'end of string'"),
            ("a,,b", "found ',', expected: identifier after ','"),
            ("a=b,", "found '', expected: identifier after ','"),
            ("=b", "found '=', expected: !, identifier, or 'end of string'"),
            ("(a)", "found '(', expected: !, identifier, or 'end of string'"),
        ];
        let of_requirement = [
            ("a in (", "found '', expected: ',', ')' or identifier"),
            ("a in b", "found 'b' expected: '('"),
            ("a in (b c)", "found 'c', expected: ',' or ')'"),
            ("!", "found '', expected: identifier"),
            ("a b", "found 'b', expected: in, notin, =, ==, !=, gt, lt"),
            ("a!b", "found '!', expected: in, notin, =, ==, !=, gt, lt"),
            ("a>x", "values[0]: Invalid value: \"x\": for 'Gt', 'Lt' operators, the value must be"),
            ("-a=b", "<nil>: Invalid value: \"-a\": name part must consist of alphanumeric"),
            ("a=-b", "values[0][a]: Invalid value: \"-b\": a valid label must be an empty string"),
        ];
        let message = |text| parse_label_query(text).unwrap_err().to_string();
        for (text, expected) in of_list {
            assert_eq!(message(text), expected);
        }
        for (text, expected) in of_requirement {
            let (found, expected) =
                (message(text), format!("unable to parse requirement: {expected}"));
            assert!(found.starts_with(&expected), "{text}: {found}");
        }
    }
}
