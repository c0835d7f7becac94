//! A value that is partly random, such as a URL with a password: what two runs have in common is
//! fixed, and the rest is random. Its random parts are kept, and its fixed parts follow the chart.

use std::{collections::BTreeSet, sync::LazyLock};

use regex::Regex;

use crate::support::pattern;

/// Maximum of the size of a kept value times the number of its parts, since each is searched for.
const SEARCHED_BYTES_MAX: usize = 1 << 20;

/// What becomes of a kept value.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    /// Its fixed parts are unchanged.
    Same,
    /// The new fixed parts with the kept random ones.
    Updated(String),
    /// Its fixed parts have changed, and its random ones cannot be identified.
    Unresolved,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part<'a> {
    Fixed(&'a str),
    Random(&'a str),
}

/// Compares a kept value with what two runs have printed.
pub(super) fn compare(first: &str, second: &str, kept: &str) -> Comparison {
    if first.contains("-----BEGIN") {
        let [first, second, kept] = [first, second, kept].map(without_pem);
        return match compare(&first, &second, &kept) {
            Comparison::Same => Comparison::Same,
            _ if first.trim().is_empty() => Comparison::Same,
            _ => Comparison::Unresolved,
        };
    }
    if let Some(comparison) = compare_urls(first, second, kept) {
        return comparison;
    }
    let Some(parts) = parts(first, second) else {
        let [first, second, kept] =
            [first, second, kept].map(|text| BTreeSet::from_iter(text.lines()));
        return if (&first & &second).is_subset(&kept) {
            Comparison::Same
        } else {
            Comparison::Unresolved
        };
    };
    if matches!(parts[..], [Part::Random(_)]) || has_same_layout(&parts, kept) {
        return Comparison::Same;
    }
    // Only their length tells where the random parts end.
    let has_fixed_lengths = first.lines().map(str::len).eq(second.lines().map(str::len));
    let is_small = parts.len() * kept.len() <= SEARCHED_BYTES_MAX;
    match (has_fixed_lengths && is_small).then(|| refilled(&parts, kept)).flatten() {
        Some(updated) => Comparison::Updated(updated),
        // An adopted password may have another length.
        None if has_fixed_parts(&parts, kept) => Comparison::Same,
        None => Comparison::Unresolved,
    }
}

/// Compares URLs of which only the password is random. It may have any length and characters.
fn compare_urls(first: &str, second: &str, kept: &str) -> Option<Comparison> {
    static URL: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"^([^\s/]+://[^\s:/@]*:)(\S+)(@[^\s@]+\n?)$"));
    let [first, second, kept] =
        [first, second, kept].map(|text| Some(URL.captures(text)?.extract::<3>().1));
    let ([start, _, end], [other_start, _, other_end], [kept_start, password, kept_end]) =
        (first?, second?, kept?);
    // With several URLs in one text, the middle is more than a password.
    let is_single = ![first?[1], password].iter().any(|middle| middle.contains("://"));
    (is_single && (start, end) == (other_start, other_end)).then(|| {
        match (start, end) == (kept_start, kept_end) {
            true => Comparison::Same,
            false => Comparison::Updated([start, password, end].concat()),
        }
    })
}

/// The lines outside PEM blocks.
fn without_pem(text: &str) -> String {
    let mut is_inside = false;
    let is_outside = |line: &&str| {
        let was_inside = is_inside || line.contains("-----BEGIN");
        is_inside = was_inside && !line.contains("-----END");
        !was_inside
    };
    text.split_inclusive('\n').filter(is_outside).collect()
}

/// The parts of the first run; `None` if the runs differ in the number of lines.
fn parts<'a>(first: &'a str, second: &'a str) -> Option<Vec<Part<'a>>> {
    let [lines, others] = [first, second].map(|text| Vec::from_iter(text.split_inclusive('\n')));
    (lines.len() == others.len()).then_some(())?;
    let (mut parts, mut fixed_from, mut offset) = (Vec::new(), 0, 0);
    for (line, other) in lines.into_iter().zip(others) {
        for (start, end) in random_ranges(line, other) {
            let fixed = &first[fixed_from..offset + start];
            parts.extend((!fixed.is_empty()).then_some(Part::Fixed(fixed)));
            parts.push(Part::Random(&line[start..end]));
            fixed_from = offset + end;
        }
        offset += line.len();
    }
    parts.extend((fixed_from < first.len()).then(|| Part::Fixed(&first[fixed_from..])));
    Some(parts)
}

/// Where a line differs from that of the other run: in whole words if both have the same
/// punctuation, and otherwise from the first difference to the last.
fn random_ranges(line: &str, other: &str) -> Vec<(usize, usize)> {
    let alphabets = [char::is_alphanumeric as fn(char) -> bool, is_base64];
    let by_word = |is_letter: &fn(char) -> bool| {
        let (words, others) = (words(line, *is_letter), words(other, *is_letter));
        (words.len() == others.len()).then_some(())?;
        let different = words.into_iter().zip(others).filter(|((_, one), (_, other))| one != other);
        let range = |((at, one), (_, other)): ((usize, &str), (usize, &str))| {
            (one.starts_with(*is_letter) && other.starts_with(*is_letter))
                .then_some((at, at + one.len()))
        };
        different.map(range).collect::<Option<Vec<_>>>()
    };
    alphabets.iter().find_map(by_word).unwrap_or_else(|| {
        let [words, others] = [line, other].map(|text| words(text, char::is_alphanumeric));
        let is_same = |(one, other): &(&(usize, &str), &(usize, &str))| one.1 == other.1;
        let before = words.iter().zip(&others).take_while(is_same).count();
        let after = words[before..]
            .iter()
            .rev()
            .zip(others[before..].iter().rev())
            .take_while(is_same)
            .count();
        let offset = |index: usize| words.get(index).map_or(line.len(), |(at, _)| *at);
        vec![(offset(before), offset(words.len() - after))]
    })
}

fn is_base64(letter: char) -> bool {
    letter.is_alphanumeric() || "+/".contains(letter)
}

/// The runs of letters and the single other characters of a text, each with its offset.
fn words(text: &str, is_letter: fn(char) -> bool) -> Vec<(usize, &str)> {
    let (mut all, mut at) = (Vec::new(), 0);
    while let Some(first) = text[at..].chars().next() {
        let length = match is_letter(first) {
            true => text[at..].find(|one| !is_letter(one)).unwrap_or(text.len() - at),
            false => first.len_utf8(),
        };
        all.push((at, &text[at..at + length]));
        at += length;
    }
    all
}

/// Whether a text has the fixed parts, and random parts of the same lengths between them.
fn has_same_layout(parts: &[Part<'_>], text: &str) -> bool {
    let rest = parts.iter().try_fold(text, |rest, part| match part {
        Part::Fixed(fixed) => rest.strip_prefix(fixed),
        Part::Random(random) => rest.get(random.len()..),
    });
    rest == Some("")
}

/// Whether a text has the fixed parts, and less than a line in the place of each random one.
fn has_fixed_parts(parts: &[Part<'_>], text: &str) -> bool {
    let (mut rest, mut follows_random) = (text, false);
    for part in parts {
        let Part::Fixed(fixed) = part else {
            follows_random = true;
            continue;
        };
        match rest.split_once(fixed) {
            Some((skipped, after))
                if skipped.is_empty() || follows_random && !skipped.contains('\n') =>
            {
                rest = after
            }
            _ => return false,
        }
        follows_random = false;
    }
    rest.is_empty() || follows_random && !rest.contains('\n')
}

/// The fixed parts with the random ones of a kept value, if each of those is found exactly once.
fn refilled(parts: &[Part<'_>], kept: &str) -> Option<String> {
    let fixed_at = |index: Option<usize>| match index.and_then(|index| parts.get(index)) {
        Some(Part::Fixed(fixed)) => *fixed,
        _ => "",
    };
    let is_fixed = |text: &str| (0..parts.len()).any(|index| fixed_at(Some(index)).contains(text));
    let (mut updated, mut taken) = (String::new(), Vec::new());
    for (index, part) in parts.iter().enumerate() {
        let Part::Random(random) = part else {
            updated += fixed_at(Some(index));
            continue;
        };
        let (before, after) = (fixed_at(index.checked_sub(1)), fixed_at(Some(index + 1)));
        let mut places = places(kept, random, before.chars().next_back(), after.chars().next());
        // The word before it on its line tells one password from another.
        let line = before.rsplit('\n').next().unwrap_or_default();
        let label = line.trim_end_matches(|one: char| !one.is_alphanumeric());
        let label = &line[label.trim_end_matches(char::is_alphanumeric).len()..];
        places
            .retain(|at| kept[..*at].ends_with(label) && !is_fixed(&kept[*at..at + random.len()]));
        let [at] = places[..] else { return None };
        (!taken.contains(&at)).then(|| taken.push(at))?;
        updated += &kept[at..at + random.len()];
    }
    Some(updated)
}

/// The offsets of the parts of a text that look like a random part between two characters, or
/// between the ends of the text.
fn places(text: &str, random: &str, left: Option<char>, right: Option<char>) -> Vec<usize> {
    let is_edge = |one: Option<char>| one.is_none_or(|one| one == '\n');
    let is_alike = |one: char| match () {
        () if random.chars().all(char::is_alphanumeric) => one.is_alphanumeric(),
        () if random.chars().all(is_base64) => is_base64(one),
        () => false,
    };
    let fits = |at: &usize| {
        text.get(*at..at + random.len()).is_some_and(|found| {
            let (before, after) =
                (text[..*at].chars().next_back(), text[at + random.len()..].chars().next());
            // A line may have been added, or the end of a URL.
            let is_delimited = |one: Option<char>| one.is_none_or(|one| !is_base64(one));
            (before == left || is_edge(before) && is_edge(left))
                && (after == right || (is_edge(after) || is_edge(right)) && is_delimited(after))
                && found.chars().all(is_alike)
        })
    };
    (0..text.len()).filter(fits).collect()
}

#[cfg(test)]
mod tests {
    use super::{Comparison::*, *};

    /// Compares a template, in which `X` and `Y` are random, with a kept value.
    fn check(template: &str, kept: &str) -> Comparison {
        let run = |x, y| template.replace('X', x).replace('Y', y);
        compare(&run("aaaa1111", "bbbb1111"), &run("aaaa2222", "bbbb2222"), kept)
    }

    #[test]
    fn fixed_parts_follow_the_chart() {
        for (template, kept, expected) in [
            ("redis://:X@new", "redis://:kept0001@old", "redis://:kept0001@new"),
            ("redis://:X@new", "redis://:kept0001@hostname", "redis://:kept0001@new"),
            ("key=X\nport=2\n", "key=kept0001\nport=1\n", "key=kept0001\nport=2\n"),
            ("key=X\nmore=1\n", "key=kept0001", "key=kept0001\nmore=1\n"),
            ("key=X\n", "key=kept0001\ngone=1\n", "key=kept0001\n"),
            ("b=Y\na=X\nc=1", "a=kept000a\nb=kept000b\n", "b=kept000b\na=kept000a\nc=1"),
        ] {
            assert_eq!(check(template, kept), Updated(expected.to_owned()), "{template}");
        }
    }

    #[test]
    fn value_with_the_same_fixed_parts_is_kept() {
        for (template, kept) in [
            ("X", "any: thing\n"),
            ("pg://X@db", "pg://kept0001@db"),
            ("pg://X@db", "pg://adopted@db"),
        ] {
            assert_eq!(check(template, kept), Same, "{template}");
        }
    }

    #[test]
    fn random_parts_are_never_guessed() {
        for (template, kept) in [
            ("pg://X@new", "pg://adopted@old"),
            ("a=X\nb=Y\n", "a=kept000a\n"),
            ("new=X\n", "a=kept000a\nb=kept000b\n"),
            ("eve=X\n", "bob=kept000b\n"),
        ] {
            assert_eq!(check(template, kept), Unresolved, "{template}");
        }
    }

    #[test]
    fn password_of_a_url_may_have_any_length() {
        let comparison =
            compare("redis://:a%40b%2F@new", "redis://:%3Cxy@new", "redis://:k%24ept@old");
        assert_eq!(comparison, Updated("redis://:k%24ept@new".to_owned()));
        assert_eq!(compare("key=a%40b%2F;new", "key=%3Cxy;new", "key=k%24e;old"), Unresolved);
    }

    #[test]
    fn value_with_very_many_parts_is_not_searched() {
        let lines =
            |count, value: &str| String::from_iter((0..count).map(|at| format!("k{at}={value}\n")));
        let changed =
            |count| check(&(lines(count, "X") + "port=2"), &(lines(count, "kept0001") + "port=1"));
        assert!(matches!(changed(10), Updated(_)));
        assert_eq!(changed(1000), Unresolved);
    }

    #[test]
    fn base64_is_one_random_part() {
        let comparison = compare("u:ab+d/fgh@new", "u:a/cdefg+@new", "u:+kept/01@old");
        assert_eq!(comparison, Updated("u:+kept/01@new".to_owned()));
    }
}
