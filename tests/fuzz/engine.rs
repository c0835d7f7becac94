//! Feeds a parser with nearly right input: a corpus of real input with random changes. Used by
//! `tests/fuzz` and, for private parsers, by the modules called `fuzz` in the crates. A test calls
//! one function of this module once; the test is run again in a process of its own (`isolate`).
//!
//! | variable | meaning |
//! |---|---|
//! | `MAINSTAY_FUZZ_SECONDS` | time for each target; the default is [`TIME`] |
//! | `MAINSTAY_FUZZ_SEED` | a seed for other changes; the same seed gives the same inputs |
//! | `MAINSTAY_FUZZ_INPUT` | a file with the only input to try |
#![allow(dead_code, reason = "each test program uses a part of it")]

#[path = "isolate.rs"]
mod isolate;
#[path = "mutate.rs"]
mod mutate;

use std::time::{Duration, Instant};

pub(crate) use isolate::Caps;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

/// Default time for each target: enough to notice a serious mistake. `tests/run` takes longer.
const TIME: Duration = Duration::from_millis(250);

/// Longest input. A parser's own limit may be higher; costs that grow faster than the input show
/// here.
const BYTES_MAX: usize = 64 << 10;

/// Maximum accepted inputs that are kept to be changed further.
const KEPT_MAX: usize = 256;

/// Longest input that is kept: longer ones would slow down all later attempts.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// Feeds `decode` the corpus, and then copies with changed bytes, until the time is over. The test
/// fails after a panic or an abort, and when one input exceeds [`Caps::PARSER`].
pub(crate) fn feed(name: &str, corpus: &[Vec<u8>], mut decode: impl FnMut(&[u8])) {
    let decode = |input: &[u8]| {
        decode(input);
        false
    };
    run(name, Caps::PARSER, corpus, Format::Bytes, decode);
}

/// As [`feed`], with changes of words, brackets and lines. `decode` returns whether the input was
/// valid. Valid inputs are changed further, and most of the corpus must be valid.
pub(crate) fn feed_text(
    name: &str,
    caps: Caps,
    corpus: &[Vec<u8>],
    decode: impl FnMut(&[u8]) -> bool,
) {
    run(name, caps, corpus, Format::Text, decode);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Bytes,
    Text,
}

fn run(
    name: &str,
    caps: Caps,
    corpus: &[Vec<u8>],
    format: Format,
    mut decode: impl FnMut(&[u8]) -> bool,
) {
    assert!(!corpus.is_empty(), "{name}: the corpus is empty");
    let seed = number("MAINSTAY_FUZZ_SEED").unwrap_or_default();
    let time = number("MAINSTAY_FUZZ_SECONDS").map_or(TIME, Duration::from_secs);
    isolate::run(name, seed, caps, |monitor| {
        let mut attempt = |input: &[u8]| monitor.attempt(input, &mut decode);
        if let Some(path) = std::env::var_os("MAINSTAY_FUZZ_INPUT") {
            attempt(&std::fs::read(path).unwrap());
            return;
        }
        let start = Instant::now();
        let valid = corpus.iter().filter(|input| attempt(input)).count();
        let is_valid = format == Format::Bytes || 2 * valid > corpus.len();
        assert!(is_valid, "only {valid} of the {} inputs of the corpus are valid", corpus.len());
        let (mut random, mut pool) = (StdRng::seed_from_u64(seed), corpus.to_vec());
        while start.elapsed() < time {
            let input = next_input(&pool, format, &mut random);
            if attempt(&input) && input.len() <= KEPT_BYTES_MAX {
                if pool.len() == corpus.len() + KEPT_MAX {
                    pool.swap_remove(random.random_range(corpus.len()..pool.len()));
                }
                pool.push(input);
            }
        }
    });
}

fn next_input(pool: &[Vec<u8>], format: Format, random: &mut StdRng) -> Vec<u8> {
    let mut input = pool.choose(random).cloned().unwrap_or_default();
    match format {
        Format::Bytes => {
            (0..random.random_range(1..6)).for_each(|_| mutate::bytes(&mut input, pool, random));
        }
        Format::Text => {
            (0..random.random_range(1..4)).for_each(|_| mutate::text(&mut input, pool, random));
        }
    }
    input.truncate(BYTES_MAX);
    input
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}: {text:?} is not a whole number")))
}

/// A corpus of texts.
pub(crate) fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}
