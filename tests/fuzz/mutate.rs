//! Random changes of an input.

use std::ops::Range;

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};

/// Bytes with a meaning in one of the formats.
const WORDS: [&[u8]; 24] = [
    b"{",
    b"}",
    b"[",
    b"]",
    b"\"",
    b"\\u0000",
    b"\\ud800",
    b":",
    b",",
    b"null",
    b"-1",
    b"1e999",
    b"18446744073709551616",
    b"\x00",
    b"\xff",
    b"\x7f\xff\xff\xff",
    b"\x80\x00\x00\x00",
    b"&a *a",
    b"!!",
    b"~1",
    b"/-",
    b"$patch",
    b"k:{\"name\":\"a\"}",
    b"()",
];

/// Values at the edges of types, and texts that parsers and expanders treat specially.
const VALUES: [&str; 36] = [
    "null",
    "true",
    "0",
    "-1",
    "1.5",
    "65536",
    "2147483648",
    "4294967296",
    "9223372036854775807",
    "-9223372036854775808",
    "18446744073709551615",
    "1e308",
    "\"\"",
    "[]",
    "{}",
    "[[]]",
    "[null]",
    "{\"\": null}",
    "\"é\"",
    "é",
    "𝄞",
    "İ",
    "*",
    "..",
    "/",
    "%",
    "%zz",
    "$",
    "$(",
    "${",
    "$9",
    "\\",
    "(",
    "[",
    "-",
    "a{99}",
];

/// Makes one change, whatever the format is.
pub(super) fn bytes(input: &mut Vec<u8>, corpus: &[Vec<u8>], random: &mut StdRng) {
    let (from, to) = range(input.len(), random);
    let at = random.random_range(0..=input.len());
    match random.random_range(0..10) {
        0 => input.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << (at % 8)),
        1 => input.iter_mut().skip(at).take(1).for_each(|byte| *byte = random.random()),
        2 => input.truncate(at),
        3 => drop(input.drain(from..to)),
        4 => {
            let part = input[from..to].to_vec();
            input.splice(at..at, part);
        }
        // Repeats a part many times: for nested structures and counters.
        5 => {
            let part = input[from..to.min(from + 64)].to_vec();
            let times = random.random_range(2..400);
            input.splice(at..at, part.repeat(times));
        }
        6 | 7 => {
            let word = WORDS.choose(random).copied().unwrap_or_default();
            input.splice(at..at, word.iter().copied());
        }
        8 => {
            let other = corpus.choose(random).cloned().unwrap_or_default();
            let (from, to) = range(other.len(), random);
            input.splice(at..at, other[from..to].iter().copied());
        }
        // Replaces digits by others.
        _ => input.iter_mut().filter(|byte| byte.is_ascii_digit()).for_each(|byte| {
            if random.random_ratio(1, 4) {
                *byte = random.random_range(b'0'..=b'9');
            }
        }),
    }
}

fn range(length: usize, random: &mut StdRng) -> (usize, usize) {
    let (a, b) = (random.random_range(0..=length), random.random_range(0..=length));
    (a.min(b), a.max(b))
}

/// Makes one change that usually keeps the syntax of JSON, YAML or an expression, so that the input
/// reaches the code behind the parser.
pub(super) fn text(input: &mut Vec<u8>, corpus: &[Vec<u8>], random: &mut StdRng) {
    let other = corpus.choose(random).map_or(&[][..], Vec::as_slice);
    let (own_term, own_line) = (term(input, random), line(input, random));
    let (place, new) = match random.random_range(0..12) {
        0 => return bytes(input, corpus, random),
        1 | 2 => (own_term, VALUES.choose(random).copied().unwrap_or_default().into()),
        3 | 4 => (own_term, other[term(other, random)].to_vec()),
        5 => (own_term, input[term(input, random)].to_vec()),
        // Repeats a term, as items of a list or as one long word.
        6 => {
            let separator = [",", "", ".", "/"].choose(random).copied().unwrap_or_default();
            let item = [&input[own_term.clone()], separator.as_bytes()].concat();
            (own_term.start..own_term.start, repeat(&item, random))
        }
        // Puts a term in place of one of its own parts, many times.
        7 => {
            let outer = &input[own_term.clone()];
            let inner = term(outer, random);
            let times = times(outer.len(), random);
            let (before, after) = (&outer[..inner.start], &outer[inner.end..]);
            let nested = [&before.repeat(times), &outer[inner], &after.repeat(times)].concat();
            (own_term, nested)
        }
        8 => (own_line, Vec::new()),
        9 => (own_line.start..own_line.start, repeat(&input[own_line], random)),
        _ => {
            let start = line(other, random).start;
            let lines = other[start..].split_inclusive(|byte| *byte == b'\n');
            let lines = lines.take(random.random_range(1..6)).flatten();
            (own_line.start..own_line.start, lines.copied().collect())
        }
    };
    input.splice(place, new);
}

/// How often to repeat a part of this length: usually a few times, sometimes up to 32 KiB.
fn times(length: usize, random: &mut StdRng) -> usize {
    let most = if random.random_ratio(1, 8) { (32 << 10) / length.max(1) } else { 3 };
    random.random_range(1..=most.max(1))
}

fn repeat(part: &[u8], random: &mut StdRng) -> Vec<u8> {
    part.repeat(times(part.len(), random))
}

/// A random line with its end.
fn line(text: &[u8], random: &mut StdRng) -> Range<usize> {
    let at = random.random_range(0..=text.len());
    let start = text[..at].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let length = text[at..].iter().position(|byte| *byte == b'\n');
    start..length.map_or(text.len(), |length| at + length + 1)
}

/// A random word, quoted text or pair of brackets with its content.
fn term(text: &[u8], random: &mut StdRng) -> Range<usize> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii();
    let (mut terms, mut brackets, mut quote, mut word) = (Vec::new(), Vec::new(), None, None);
    for (at, byte) in text.iter().chain(b" ").enumerate() {
        if is_word(byte) {
            word.get_or_insert(at);
            continue;
        }
        terms.extend(word.take().map(|start| start..at));
        match byte {
            b'(' | b'[' | b'{' => brackets.push(at),
            b')' | b']' | b'}' => terms.extend(brackets.pop().map(|start| start..at + 1)),
            b'"' | b'\'' => match quote.take() {
                Some(start) => terms.push(start..at + 1),
                None => quote = Some(at),
            },
            _ => {}
        }
    }
    terms.choose(random).cloned().unwrap_or(0..text.len())
}
