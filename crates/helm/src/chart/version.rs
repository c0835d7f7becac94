//! Version ranges in Helm's syntax, translated to that of the crate `semver`. They decide whether a
//! chart has a dependency already, which must be known without a download.

use semver::{Comparator, Prerelease, Version};

/// A version or a range: `1.2.3`, `1.x`, `~1.2`, `>=1 <3 || 4.0 - 4.5`.
#[derive(Debug)]
pub(crate) struct VersionRange {
    /// One alternative must hold with all its conditions.
    alternatives: Vec<Vec<Condition>>,
}

#[derive(Debug)]
struct Condition {
    comparator: Comparator,
    is_negated: bool,
}

impl VersionRange {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Some(Self { alternatives: text.split("||").map(conditions).collect::<Option<_>>()? })
    }

    pub(crate) fn contains(&self, text: &str) -> bool {
        let holds = |all: &Vec<Condition>, version: &Version| {
            let allows_prereleases = all.iter().any(|one| !one.comparator.pre.is_empty());
            (version.pre.is_empty() || allows_prereleases)
                && all.iter().all(|one| one.holds(version))
        };
        version(text)
            .is_some_and(|version| self.alternatives.iter().any(|all| holds(all, &version)))
    }
}

impl Condition {
    fn holds(&self, version: &Version) -> bool {
        // `semver` compares a prerelease only with those of the same version.
        let Comparator { major, minor, patch, pre, .. } = &self.comparator;
        let is_same =
            (*major, *minor, *patch) == (version.major, Some(version.minor), Some(version.patch));
        let pre = if is_same && !pre.is_empty() { version.pre.clone() } else { Prerelease::EMPTY };
        let own = if patch.is_some() { self.comparator.pre.clone() } else { Prerelease::EMPTY };
        Comparator { pre: own, ..self.comparator.clone() }
            .matches(&Version { pre, ..version.clone() })
            != self.is_negated
    }
}

/// Parses a version, which may begin with `v` and lack its last numbers.
fn version(text: &str) -> Option<Version> {
    let text = text.trim_start_matches('v');
    ["", ".0", ".0.0"].iter().find_map(|zeros| Version::parse(&format!("{text}{zeros}")).ok())
}

/// `semver` takes a prerelease only after three numbers, and Helm also in `1.x-0` and `1.0-0`.
fn comparator(sign: &str, number: &str) -> Option<Comparator> {
    Comparator::parse(&format!("{sign}{number}")).ok().or_else(|| {
        let (number, pre) = number.split_once('-')?;
        Some(Comparator {
            pre: Prerelease::new(pre).ok()?,
            ..Comparator::parse(&format!("{sign}{number}")).ok()?
        })
    })
}

fn conditions(text: &str) -> Option<Vec<Condition>> {
    if let Some((low, high)) = text.split_once(" - ") {
        return conditions(&format!(">={low} <={}", high.replace(" - ", "?")));
    }
    let (mut all, mut operator) = (Vec::new(), "");
    for word in text.split([' ', ',']).filter(|word| !word.is_empty()) {
        let number = word.trim_start_matches(['=', '<', '>', '~', '^', '!']);
        if number.len() < word.len() {
            operator = &word[..word.len() - number.len()];
        }
        if number.is_empty() {
            continue;
        }
        let written = std::mem::take(&mut operator);
        let sign = match written {
            "" | "!=" => "=",
            "~>" => "~",
            other => other,
        };
        if !number.starts_with(['*', 'x', 'X']) {
            let comparator = comparator(sign, number.trim_start_matches('v'));
            all.push(Condition { comparator: comparator?, is_negated: written == "!=" });
        }
    }
    operator.is_empty().then_some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_end_at_the_right_version() {
        let versions =
            ["0.9.0", "1.2.0", "1.2.10", "v1.3.0", "2.0.0-rc.1", "2.0.0", "3.0.0-beta.1"];
        for (range, expected) in [
            ("", "2.0.0"),
            ("*", "2.0.0"),
            ("1.2.0", "1.2.0"),
            ("1.3.0", "v1.3.0"),
            ("1.2", "1.2.10"),
            ("1.x.x", "v1.3.0"),
            ("~1.2.0", "1.2.10"),
            ("^1.2", "v1.3.0"),
            (">= 1.0, < 2 != 1.3.0", "1.2.10"),
            ("0.x || 1.0 - 1.2.5", "1.2.0"),
            ("2.0.0-rc.1", "2.0.0-rc.1"),
            (">0.0.0-0", "3.0.0-beta.1"),
            ("1.x.x-0", "v1.3.0"),
            (">=1.0-0", "3.0.0-beta.1"),
        ] {
            let parsed = VersionRange::parse(range).unwrap();
            assert_eq!(
                versions.iter().rfind(|one| parsed.contains(one)),
                Some(&expected),
                "{range}"
            );
        }
        assert!(VersionRange::parse("latest").is_none());
    }
}
