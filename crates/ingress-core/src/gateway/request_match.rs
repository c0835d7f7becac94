//! The conditions that decide whether a rule of a route handles a request.

use std::{cmp::Reverse, fmt};

use kinds::networking::gateway::{HttpMatch, PathMatch, ValueMatch, whole_expression};
use regex::bytes::Regex;

use crate::{
    Request,
    paths::{PathRule, decoded},
};

/// The conditions for a request, which must meet all of them.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RequestMatch {
    pub(super) path: PathRule,
    method: Option<String>,
    /// By name in lower case.
    headers: Vec<(String, TextRule)>,
    parameters: Vec<(String, TextRule)>,
}

/// The condition for a value.
#[derive(Clone, Debug)]
enum TextRule {
    Exact(String),
    Expression(Regex),
}

impl PartialEq for TextRule {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Exact(one), Self::Exact(other)) => one == other,
            (Self::Expression(one), Self::Expression(other)) => one.as_str() == other.as_str(),
            _ => false,
        }
    }
}

impl TextRule {
    fn fits(&self, text: &str) -> bool {
        match self {
            Self::Exact(exact) => exact == text,
            Self::Expression(expression) => expression.is_match(text.as_bytes()),
        }
    }
}

impl RequestMatch {
    /// An invalid regular expression matches everything that it might have matched; its route
    /// denies the requests.
    pub(super) fn of(matched: &HttpMatch) -> Self {
        let header = |header: &ValueMatch| Some((header.name.to_ascii_lowercase(), value(header)?));
        let parameter = |parameter: &ValueMatch| Some((parameter.name.clone(), value(parameter)?));
        Self {
            path: path(&matched.path),
            method: matched.method.clone(),
            headers: matched.headers.iter().filter_map(header).collect(),
            parameters: matched.query_params.iter().filter_map(parameter).collect(),
        }
    }

    /// The order in which rules are tried: by path, then rules with a method, then those with more
    /// headers and parameters.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        let (headers, parameters) = (self.headers.len(), self.parameters.len());
        (self.path.rank(), self.method.is_none(), Reverse(headers), Reverse(parameters))
    }

    pub(super) fn fits(&self, request: &Request<'_>) -> bool {
        let header = |(name, rule): &(String, TextRule)| {
            (request.header)(name).is_some_and(|value| rule.fits(value))
        };
        let parameter = |(name, rule): &(String, TextRule)| {
            parameter(request.target, name).is_some_and(|value| rule.fits(&value))
        };
        self.path.fits(request.path)
            && self.method.as_deref().is_none_or(|method| method == request.method)
            && self.headers.iter().all(header)
            && self.parameters.iter().all(parameter)
    }
}

fn value(of: &ValueMatch) -> Option<TextRule> {
    Some(match of.is_expression() {
        true => TextRule::Expression(whole_expression(&of.value).ok()?),
        false => TextRule::Exact(of.value.clone()),
    })
}

fn path(of: &PathMatch) -> PathRule {
    let text = of.value.as_deref().unwrap_or("/");
    match of.type_.as_deref() {
        _ if of.is_expression() => PathRule::expression(text, whole_expression(text).ok()),
        Some("Exact") => PathRule::Exact(text.to_owned()),
        _ => PathRule::Prefix(text.trim_end_matches('/').to_owned()),
    }
}

/// The first value of a parameter in the query.
fn parameter(target: &str, name: &str) -> Option<String> {
    let (_, query) = target.split_once('?')?;
    let text = |text: &str| decoded(&text.replace('+', " "));
    let mut pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.find_map(|(key, value)| (text(key)? == name).then(|| text(value)).flatten())
}

impl fmt::Display for RequestMatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)?;
        self.method.iter().try_for_each(|method| write!(f, " {method}"))?;
        let sides = [(':', &self.headers), ('?', &self.parameters)];
        let mut values =
            sides.into_iter().flat_map(|(sign, all)| all.iter().map(move |v| (sign, v)));
        values.try_for_each(|(sign, (name, rule))| match rule {
            TextRule::Exact(text) => write!(f, " {sign}{name}={text}"),
            TextRule::Expression(text) => write!(f, " {sign}{name}~{text}"),
        })
    }
}
