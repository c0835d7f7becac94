//! Minimizes a failing script.

use super::{defect::Defect, script::play};

/// Maximum number of script runs for one failure.
const RUNS_MAX: usize = 400;

/// The number of words by which failures are told apart.
const WORDS_MAX: usize = 12;

/// Removes lines from a script as long as it still fails with `what`: first in large chunks, then
/// in smaller ones, and finally one by one. Stops early when `may_go_on` returns false.
pub(super) fn shorten(
    script: &str,
    what: &str,
    planted: Option<Defect>,
    may_go_on: impl Fn() -> bool,
) -> String {
    let fails = |lines: &[&str]| {
        let ended = play(&lines.join("\n"), planted);
        ended
            .err()
            .filter(|stop| stop.is_failure && is_alike(&stop.what, what))
            .map(|stop| stop.line)
    };
    shortest(script.lines().collect(), fails, may_go_on).join("\n") + "\n"
}

/// Whether two failures start with the same words, ignoring those with numbers. A heavily reduced
/// script fails in other ways: without nodes, nothing becomes healthy.
fn is_alike(one: &str, other: &str) -> bool {
    let words = |text| str::split(text, ' ').filter(|word| !word.contains(char::is_numeric));
    words(one).take(WORDS_MAX).eq(words(other).take(WORDS_MAX))
}

/// `fails` gives the number of the line at which a script fails, from 1.
fn shortest<'a>(
    mut lines: Vec<&'a str>,
    fails: impl Fn(&[&'a str]) -> Option<usize>,
    may_go_on: impl Fn() -> bool,
) -> Vec<&'a str> {
    let mut runs = 1;
    let is_over = |runs| runs >= RUNS_MAX || !may_go_on();
    let Some(last) = fails(&lines) else { return lines };
    lines.truncate(last);
    let mut size = lines.len().div_ceil(2);
    loop {
        let (mut at, mut is_shorter) = (0, false);
        while at < lines.len() && !is_over(runs) {
            let end = (at + size).min(lines.len());
            let rest = [&lines[..at], &lines[end..]].concat();
            runs += 1;
            match fails(&rest) {
                Some(last) => {
                    lines = rest;
                    lines.truncate(last);
                    is_shorter = true;
                }
                None => at = end,
            }
        }
        if is_over(runs) || size == 1 && !is_shorter {
            return lines;
        }
        size = size.div_ceil(2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_messages_are_compared_ignoring_times_and_numbers() {
        let what = "t=10m30s n3 has something of pod-7, nobody's";
        assert!(is_alike(what, "t=2.5s n0 has something of pod-1, nobody's"));
        assert!(!is_alike(what, "t=10m30s in peace, and not healthy"));
    }

    #[test]
    fn shrinking_keeps_only_the_lines_needed_to_fail() {
        let text: Vec<String> = (0..100).map(|n| n.to_string()).collect();
        let lines: Vec<&str> = text.iter().map(String::as_str).collect();
        let fails = |lines: &[&str]| {
            let place = |line: &str| lines.iter().position(|l| *l == line);
            (place("17")? < place("61")?).then(|| place("61"))?.map(|at| at + 1)
        };
        assert_eq!(shortest(lines.clone(), fails, || true), ["17", "61"]);
        assert_eq!(shortest(lines.clone(), fails, || false), lines[..62], "no time is left");
        assert_eq!(shortest(lines.clone(), |_| None, || true), lines, "nothing fails");
    }
}
