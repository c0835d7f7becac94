//! Decides which files of a repository are manifests.

use model::{Problem, text};

/// The file at the root of the repository that lists the files which are not manifests.
pub const IGNORE_FILE: &str = ".mainstayignore";

/// Maximum number of rules that are read; later ones are ignored. This limits the cost of each
/// path.
const RULES_MAX: usize = 1000;

/// Files of package managers, which are often too large to be read as manifests.
const LOCK_FILES: [&str; 3] = ["npm-shrinkwrap.json", "package-lock.json", "pnpm-lock.yaml"];

/// The rules of [`IGNORE_FILE`]: one pattern per line, `#` starts a comment.
///
/// A pattern with a slash inside is matched from the root; a pattern without one is matched against
/// every directory and file name. A slash at the end matches only directories. `*` stands for any
/// characters except `/`, `**` for any number of directories. `!` cancels earlier rules for a path.
/// The last matching rule applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ignore(Vec<Rule>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    pattern: Vec<String>,
    from_root: bool,
    folder: bool,
    takes_back: bool,
}

impl Ignore {
    /// Parses the rules; a file that is not text has no rules, and [`fault`](Self::fault) reports
    /// it.
    pub fn parse(bytes: &[u8]) -> Self {
        let text = text::decode(bytes).unwrap_or_default();
        let lines = text.lines().map(str::trim).filter(|l| !l.is_empty() && !l.starts_with('#'));
        Self(lines.take(RULES_MAX).map(Rule::parse).collect())
    }

    /// The reason why the rules cannot be read; `None` when they can.
    pub fn fault(bytes: &[u8]) -> Option<Problem> {
        let error = text::decode(bytes).err()?;
        let (file, line, message) = (IGNORE_FILE.to_owned(), error.line, error.to_string());
        Some(Problem { file, line, message, ..Problem::default() })
    }

    /// Whether a path is read as a manifest: it ends in `.yaml`, `.yml` or `.json`, or is a
    /// `Kustomization`, no part of it begins with a dot, and no rule excludes it. A file that a
    /// kustomization refers to is read under any name.
    pub fn is_manifest(&self, path: &str) -> bool {
        let name = path.rsplit('/').next().unwrap_or(path);
        let ending = path.rsplit_once('.').map_or("", |(_, ending)| ending);
        let known = ["yaml", "yml", "json"].iter().any(|e| ending.eq_ignore_ascii_case(e));
        let hidden = path.split('/').any(|part| part.starts_with('.'));
        (known && !LOCK_FILES.contains(&name) || name == "Kustomization")
            && !hidden
            && !self.names(path)
    }

    /// Whether the rules exclude a path.
    fn names(&self, path: &str) -> bool {
        let parts: Vec<&str> = path.split('/').collect();
        self.0.iter().rev().find(|rule| rule.matches(&parts)).is_some_and(|rule| !rule.takes_back)
    }
}

impl Rule {
    fn parse(line: &str) -> Self {
        let (takes_back, line) = match line.strip_prefix('!') {
            Some(rest) => (true, rest),
            None => (false, line),
        };
        let bare = line.trim_end_matches('/');
        let from_root = bare.contains('/');
        let pattern = bare.trim_start_matches('/').split('/').map(str::to_owned).collect();
        Self { pattern, from_root, folder: line.ends_with('/'), takes_back }
    }

    fn matches(&self, parts: &[&str]) -> bool {
        let may_end = |at: usize| !self.folder || at < parts.len();
        if !self.from_root {
            let mut hits =
                parts.iter().enumerate().filter(|(_, part)| glob(&self.pattern[0], part));
            return hits.any(|(at, _)| may_end(at + 1));
        }
        // The positions in the path that the pattern can have reached so far.
        let mut here = vec![0];
        for piece in &self.pattern {
            here = match (piece.as_str(), here.first()) {
                (_, None) => return false,
                ("**", Some(first)) => (*first..=parts.len()).collect(),
                _ => {
                    let fits = |at: &usize| parts.get(*at).is_some_and(|part| glob(piece, part));
                    here.into_iter().filter(fits).map(|at| at + 1).collect()
                }
            };
        }
        here.into_iter().any(may_end)
    }
}

/// Whether `text` matches `pattern`, in which `*` stands for any characters. The cost grows with
/// the product of their lengths.
pub(crate) fn glob(pattern: &str, text: &str) -> bool {
    let mut pieces = pattern.split('*');
    let first = pieces.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else { return false };
    let mut pieces: Vec<&str> = pieces.collect();
    let Some(last) = pieces.pop() else { return rest.is_empty() };
    for piece in pieces {
        let Some(at) = rest.find(piece) else { return false };
        rest = &rest[at + piece.len()..];
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignore_rules_follow_gitignore_syntax() {
        let check = |rules: &str, path: &str, is_read: bool| {
            assert_eq!(
                Ignore::parse(rules.as_bytes()).is_manifest(path),
                is_read,
                "{rules}: {path}"
            );
        };
        check("docs/", "docs/a.yaml", false);
        check("docs/", "a/docs/a.yaml", false);
        check("/docs", "a/docs/a.yaml", true);
        check("a/*.yaml", "a/b.yaml", false);
        check("a/*.yaml", "a/b/c.yaml", true);
        check("a/**/c.yaml", "a/b/x/c.yaml", false);
        check("a/**/c.yaml", "a/c.yaml", false);
        check("**/test/", "a/test/c.yaml", false);
        check("**/test/", "a/test.yaml", true);
        check("*.yaml\n!web.yaml", "apps/web.yaml", true);
        check("*.yaml\n!web.yaml", "apps/db.yaml", false);
        check("", "package-lock.json", false);
    }

    /// What must not happen: a rule is lost because of the encoding in which an editor saves the
    /// file.
    #[test]
    fn ignore_file_is_read_with_crlf_bom_or_utf16() {
        let text = "compose.yaml\r\n";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", little.as_slice()].concat(),
        ] {
            assert!(!Ignore::parse(&saved).is_manifest("compose.yaml"), "{saved:?}");
            assert_eq!(Ignore::fault(&saved), None);
        }
        let fault = Ignore::fault(b"a\ncaf\xe9").unwrap();
        assert_eq!((fault.file.as_str(), fault.line), (IGNORE_FILE, 2));
    }
}
