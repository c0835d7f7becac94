//! The branches of a remote, and its default branch.

use std::{collections::BTreeSet, fmt, time::Duration};

use git2::Repository;

use super::{
    error::{Error, Result},
    exchange::{Deadline, Exchange},
    mirror::Mirror,
    remote::Remote,
};

const HEADS: &str = "refs/heads/";

/// The default name of the first branch.
const FIRST: &str = "main";

/// The prefix of branches that mainstay writes.
const OURS: &str = "mainstay/";

/// Maximum number of branches listed in an error.
const NAMED_MAX: usize = 5;

/// The branches of a remote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Heads {
    /// The branch that the remote's `HEAD` points to; it may not exist.
    head: Option<String>,
    /// The branches of the remote, excluding mainstay's own.
    there: BTreeSet<String>,
}

impl Heads {
    /// Whether the remote has no branch.
    pub(super) fn is_empty(&self) -> bool {
        self.there.is_empty()
    }

    /// The default branch of the remote. If `HEAD` points to a missing branch (a repository was
    /// created for `master`, but `main` was pushed), falls back to the only branch, or to `main`;
    /// otherwise returns an error.
    pub(super) fn own(&self) -> Result<String> {
        if let Some(head) = self.head.as_ref().filter(|head| self.there.contains(*head)) {
            return Ok(head.clone());
        }
        match (self.there.len(), self.there.first()) {
            (1, Some(only)) => Ok(only.clone()),
            (0, _) => Ok(FIRST.to_owned()),
            _ if self.there.contains(FIRST) => Ok(FIRST.to_owned()),
            _ => Err(Error::Reference {
                name: "HEAD".to_owned(),
                reason: format!(
                    "does not point to an existing branch{self}; specify the branch to track"
                ),
            }),
        }
    }
}

/// The branches as a message suffix: `; available branches: dev and master`.
impl fmt::Display for Heads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named: Vec<&str> = self.there.iter().take(NAMED_MAX).map(String::as_str).collect();
        match (named.as_slice(), self.there.len()) {
            ([], _) => f.write_str("; the repository has no branches yet"),
            ([only], _) => write!(f, "; available branch: {only}"),
            (all, n) if n > all.len() => {
                write!(f, "; available branches: {} and others", all.join(", "))
            }
            ([all @ .., last], _) => {
                write!(f, "; available branches: {} and {last}", all.join(", "))
            }
        }
    }
}

/// Lists the branches of a remote.
pub(super) fn advertised(repo: &Repository, exchange: &Exchange<'_>) -> Result<Heads> {
    let short = |name: &str| name.strip_prefix(HEADS).map(str::to_owned);
    exchange.fetching(repo, |remote| {
        // Where a server does not report the target of `HEAD`, libgit2 takes the branch at the same
        // commit.
        let own = remote.default_branch().ok();
        let head = own.and_then(|name| short(std::str::from_utf8(&name).ok()?));
        let listed = remote.list()?;
        let names = listed.iter().filter_map(|head| short(head.name()));
        Ok(Heads { head, there: names.filter(|name| !name.starts_with(OURS)).collect() })
    })
}

/// The default branch of a remote; `main` if the remote has no branches yet.
pub fn own_branch(remote: &Remote, within: Duration) -> Result<String> {
    let beside = tempfile::tempdir().map_err(|cause| Error::disk(std::env::temp_dir(), &cause))?;
    let repo = Repository::init_bare(beside.path())?;
    advertised(&repo, &Exchange::new(remote, Deadline::after(within))?)?.own()
}

impl Mirror {
    /// The branches of the remote.
    pub(super) fn heads(&self, within: Duration) -> Result<Heads> {
        let exchange = Exchange::new(&self.remote, Deadline::after(within))?;
        advertised(&self.repository()?, &exchange)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_branch_follows_head_with_fallbacks() {
        let own = |head: &str, there: &[&str]| {
            let head = Some(head.to_owned()).filter(|head| !head.is_empty());
            let heads =
                Heads { head, there: there.iter().map(|name| (*name).to_owned()).collect() };
            heads.own().map_err(|error| error.to_string())
        };
        assert_eq!(own("master", &["dev", "main", "master"]).unwrap(), "master");
        assert_eq!(own("master", &["main"]).unwrap(), "main");
        assert_eq!(own("master", &["dev", "main"]).unwrap(), "main");
        assert_eq!(own("", &["trunk"]).unwrap(), "trunk");
        assert_eq!(own("master", &[]).unwrap(), "main");
        let why = own("gone", &["dev", "trunk"]).unwrap_err();
        assert!(why.contains("available branches: dev and trunk"), "{why}");
    }
}
