//! Bases in other repositories, in the forms that kustomize accepts.
//!
//! Such a reference leads to a path like any other, which begins with the name of the repository:
//! `https://github.com/team/app?ref=v1.2.3//deploy/web.yaml`. A single file at an address is a path
//! by itself. No path of a commit contains `//`, so the two cannot be confused.

/// The separator between the name of a repository and a path in it.
const INSIDE: &str = "//";

/// The separator between the address of a repository and its tag or commit.
const REFERENCE: &str = "?ref=";

/// The host whose addresses may be written without a scheme.
const GITHUB: &str = "github.com";

/// The extensions of manifest files.
const ENDINGS: [&str; 3] = [".yaml", ".yml", ".json"];

/// A repository to which a kustomization refers, at one commit; or a single file at an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RemoteBase {
    /// The address, in the form for Git.
    pub url: String,
    /// The tag or commit; empty when the reference has none, and absent for a single file.
    pub reference: Option<String>,
}

impl RemoteBase {
    /// The repository into which a path leads, and the path in it; `None` for a path of the commit.
    pub fn of(path: &str) -> Option<(Self, &str)> {
        if is_file(path) {
            return Some((Self { url: path.to_owned(), reference: None }, ""));
        }
        let (url, rest) = path.split_once(REFERENCE)?;
        let (reference, inner) = rest.split_once(INSIDE)?;
        Some((Self { url: url.to_owned(), reference: Some(reference.to_owned()) }, inner))
    }

    /// Parses a reference to another repository; `None` when the reference is a path.
    pub(super) fn read(reference: &str) -> Result<Option<(Self, String)>, String> {
        let (address, query) = reference.split_once('?').unwrap_or((reference, ""));
        let address = address.strip_prefix("git::").unwrap_or(address);
        let Some((host, path)) = host_and_path(address) else {
            return match query.contains("ref=") {
                false => Ok(None),
                true => Err(format!("{reference:?} has no host: use https://host/path?ref=…")),
            };
        };
        if names_file(&host, path, query) {
            return Ok(Some((Self { url: reference.to_owned(), reference: None }, String::new())));
        }
        let (repository, folder) = split_repository_path(&host, path).ok_or_else(|| {
            format!("{reference:?} does not specify a repository: use https://host/team/app//directory?ref=…")
        })?;
        let named = |name: &str| {
            let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            pairs.filter(|(field, _)| *field == name).map(|(_, text)| text).next_back()
        };
        let at = named("ref").or_else(|| named("version")).unwrap_or_default();
        let odd = |c: char| c.is_whitespace() || c.is_control() || "?*[\\~^:".contains(c);
        if at.contains(odd) || at.contains(INSIDE) {
            return Err(format!("{at:?} is not a tag or a commit: use ref=<tag or commit>"));
        }
        let url = format!("{host}{repository}");
        Ok(Some((Self { url, reference: Some(at.to_owned()) }, folder.to_owned())))
    }

    /// The path of the repository's top directory, or of the file.
    pub(super) fn top(&self) -> String {
        match self.reference {
            Some(_) => format!("{self}{INSIDE}"),
            None => self.url.clone(),
        }
    }

    /// Parses a base that is written without a directory.
    pub fn named(text: &str) -> Option<Self> {
        let end = if text.contains(REFERENCE) { INSIDE } else { "" };
        Self::of(&format!("{text}{end}")).map(|(base, _)| base)
    }
}

/// Writes the base as in a kustomization, without a directory.
impl std::fmt::Display for RemoteBase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.reference {
            Some(reference) => write!(f, "{}{REFERENCE}{reference}", self.url),
            None => f.write_str(&self.url),
        }
    }
}

/// The name of the repository that contains a path (empty for the repository of the commit), and
/// the path in it.
pub(super) fn split(path: &str) -> (&str, &str) {
    let begins = path.find(REFERENCE).and_then(|at| path[at..].find(INSIDE).map(|more| at + more));
    begins.map_or(("", path), |at| path.split_at(at + INSIDE.len()))
}

/// Whether a path leads into another repository, or to a single file at an address.
pub(crate) fn is_elsewhere(path: &str) -> bool {
    path.contains("://")
}

/// Whether a path is a single file at an address.
pub(super) fn is_file(path: &str) -> bool {
    is_elsewhere(path) && split(path).0.is_empty()
}

/// Whether an address is that of a single file: nothing in it marks a repository, and it ends like
/// the name of a manifest.
fn names_file(host: &str, path: &str, query: &str) -> bool {
    let is_web = host.starts_with("https://") || host.starts_with("http://");
    let is_repository = query.contains("ref=")
        || query.contains("version=")
        || [INSIDE, ".git/", "_git/"].iter().any(|mark| path.contains(mark));
    is_web && !is_repository && ENDINGS.iter().any(|ending| path.ends_with(ending))
}

/// The beginning of an address up to its path, in the form for Git, and the path; `None` when the
/// text can only be a path.
fn host_and_path(address: &str) -> Option<(String, &str)> {
    if let Some((scheme, rest)) = address.split_once("://") {
        if scheme == "file" {
            return Some(("file://".to_owned(), rest));
        }
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        return Some((format!("{scheme}://{host}/"), path));
    }
    let (host, path) = address.split_once([':', '/'])?;
    let is_scp = address[host.len()..].starts_with(':');
    match host.rsplit_once('@') {
        Some((_, name)) if is_scp || name == GITHUB => Some((format!("ssh://{host}/"), path)),
        None if host == GITHUB => Some((format!("https://{host}/"), path)),
        _ => None,
    }
}

/// Splits a path into the repository and the directory in it. Like kustomize, it looks for the
/// marks that people write, and without a mark it takes an owner and a name as the repository.
fn split_repository_path<'a>(host: &str, path: &'a str) -> Option<(&'a str, &'a str)> {
    const AZURE: &str = "_git/";
    const SUFFIX: &str = ".git";
    let (repository, folder) = if let Some(at) = path.find(AZURE) {
        let name = &path[at + AZURE.len()..];
        let end = name.find('/').unwrap_or(name.len());
        path.split_at(at + AZURE.len() + end)
    } else if let Some(at) = path.find(INSIDE) {
        path.split_at(at)
    } else if let Some(at) = path.find(SUFFIX) {
        path.split_at(at + SUFFIX.len())
    } else if host == "file://" {
        (path, "")
    } else {
        let (owner, rest) = path.split_once('/')?;
        let name = rest.split('/').next()?;
        path.split_at(owner.len() + 1 + name.len())
    };
    let repository = repository.trim_end_matches('/');
    (!repository.is_empty()).then_some((repository, folder.trim_matches('/')))
}

/// Whether a reference begins with the name of a host, in a form that kustomize accepts only with a
/// scheme. A directory may have such a name too, so this is checked only when there is no such
/// directory.
pub(super) fn names_host(reference: &str) -> bool {
    let (host, rest) = reference.split_once('/').unwrap_or((reference, ""));
    let is_host = host.contains('.') && host.split('.').all(|part| !part.is_empty());
    is_host && rest.contains('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_hosts_are_distinguished_from_local_paths() {
        assert!(names_host("git.example.org/a/b/c"));
        for path in ["../base/a/b", "base/web", "web.yaml", "./a/b/c", "a.b/c", "x@y/z", "a:b"] {
            assert!(!names_host(path), "{path}");
            assert_eq!(RemoteBase::read(path), Ok(None), "{path}");
        }
    }

    /// The forms that kustomize accepts, and the place to which each one leads.
    #[test]
    fn remote_bases_are_read_as_kustomize_reads_them() {
        for (written, url, reference, folder) in [
            (
                "https://github.com/o/r//deploy/base?ref=v1",
                "https://github.com/o/r",
                "v1",
                "deploy/base",
            ),
            ("github.com/o/r/deploy?ref=v1&timeout=90s", "https://github.com/o/r", "v1", "deploy"),
            ("github.com/o/r", "https://github.com/o/r", "", ""),
            (
                "https://git.example.org/o/r.git/a/b?submodules=false&version=v2",
                "https://git.example.org/o/r.git",
                "v2",
                "a/b",
            ),
            (
                "https://git.example.org/group/sub/r.git//a?ref=v2",
                "https://git.example.org/group/sub/r.git",
                "v2",
                "a",
            ),
            ("git@github.com:o/r.git//a?ref=x/y", "ssh://git@github.com/o/r.git", "x/y", "a"),
            ("git::ssh://git@host:22/o/r//a?ref=v1", "ssh://git@host:22/o/r", "v1", "a"),
            (
                "https://me@dev.azure.com/org/p/_git/r/a/b?ref=v1",
                "https://me@dev.azure.com/org/p/_git/r",
                "v1",
                "a/b",
            ),
            ("file:///srv/r.git//a?ref=v1", "file:///srv/r.git", "v1", "a"),
            ("file:///srv/r?ref=v1", "file:///srv/r", "v1", ""),
        ] {
            let (base, inner) = RemoteBase::read(written).unwrap().unwrap();
            let found = (&*base.url, base.reference.as_deref(), &*inner);
            assert_eq!(found, (url, Some(reference), folder));
            let path = base.top() + &inner;
            assert_eq!(RemoteBase::named(&base.to_string()).as_ref(), Some(&base));
            assert_eq!(RemoteBase::of(&path), Some((base, folder)), "{path}");
        }
        let file = "https://github.com/o/r/releases/download/v1/all.yaml?download=1";
        let (base, inner) = RemoteBase::read(file).unwrap().unwrap();
        assert_eq!((&*base.url, &base.reference, &*inner), (file, &None, ""));
        assert_eq!(
            (RemoteBase::named(&base.to_string()), base.top()),
            (Some(base), file.to_owned())
        );
        for wrong in ["team/app?ref=v1", "https://example.org?ref=v1", "github.com/o/r?ref=a b"] {
            assert!(RemoteBase::read(wrong).is_err(), "{wrong}");
        }
    }
}
