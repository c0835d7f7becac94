//! The files of a chart that Helm does not load.

use model::text;

use crate::ignore::glob;

/// The file at the top of a chart with the patterns.
pub const HELM_IGNORE_FILE: &str = ".helmignore";

/// The patterns of [`HELM_IGNORE_FILE`] whose only wildcard is `*`. Helm gets the file too, and
/// applies the others. A negated pattern never brings a file back there.
#[derive(Clone, Debug, Default)]
pub struct HelmIgnore(Vec<String>);

impl HelmIgnore {
    /// Parses the patterns; a file that is not text has none.
    pub fn parse(bytes: &[u8]) -> Self {
        let text = text::decode(bytes).unwrap_or_default();
        let is_plain = |line: &&str| {
            !line.is_empty() && !line.starts_with(['#', '!']) && !line.contains(['?', '[', '\\'])
        };
        Self(text.lines().map(str::trim).filter(is_plain).map(str::to_owned).collect())
    }

    /// Whether a file of the chart is left out. The archives of dependencies never are: they are
    /// unpacked before Helm runs.
    pub fn excludes(&self, path: &str) -> bool {
        let parts = Vec::from_iter(path.split('/'));
        let is_needed = path == HELM_IGNORE_FILE
            || matches!(parts[..], ["charts", name] if name.ends_with(".tgz"));
        !is_needed && self.0.iter().any(|pattern| matches(pattern, &parts))
    }
}

/// Whether a pattern matches a file, or a directory above it.
fn matches(pattern: &str, parts: &[&str]) -> bool {
    let (pattern, parts) = match pattern.strip_suffix('/') {
        Some(directory) => (directory, &parts[..parts.len() - 1]),
        None => (pattern, parts),
    };
    if !pattern.contains('/') {
        return parts.iter().any(|part| glob(pattern, part));
    }
    let pieces = Vec::from_iter(pattern.strip_prefix('/').unwrap_or(pattern).split('/'));
    pieces.len() <= parts.len() && pieces.iter().zip(parts).all(|(piece, part)| glob(piece, part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_names_directories_and_paths_from_the_top() {
        let rules = HelmIgnore::parse(
            b"# docs\r\n*.gif\r\nci/\r\n/top\r\ndocs/*.md\r\n*.tgz\r\n.*\r\n!a.gif",
        );
        for path in ["a.gif", "img/a.gif", "ci/a", "x/ci/a", "top", "top/a", "docs/a.md", "a.tgz"] {
            assert!(rules.excludes(path), "{path}");
        }
        for path in ["ci", "x/top", "x/docs/a.md", "docs/x/a.md", "charts/db.tgz", ".helmignore"] {
            assert!(!rules.excludes(path), "{path}");
        }
    }
}
