//! Resolves the names that Git has for a commit: short IDs, `HEAD`, branches and tags.

use std::path::Path;

use super::{Client, scope::Selection};
use crate::{cli::Error, git::Worktree, model::CommitId, report::CommitLine};

/// The commit that a name has in the repository around the current directory.
fn local(text: &str) -> Option<CommitId> {
    CommitId::parse(text).or_else(|| Worktree::discover(Path::new(".")).ok()??.revision(text))
}

/// A revision for the cluster, which resolves IDs and its repository's branches, but not `HEAD`.
pub(crate) fn for_cluster(text: &str) -> String {
    let name = text.split(['~', '^', '@']).next().unwrap_or_default();
    let resolved = matches!(name, "HEAD" | "").then(|| local(text)).flatten();
    resolved.map_or_else(|| text.to_owned(), |id| id.to_string())
}

/// The commits that the cluster has seen in a source, newest first.
pub(crate) async fn history(client: &Client, source: &Selection) -> Result<Vec<CommitLine>, Error> {
    client.get(&format!("/mainstay/v1/commits?{}", source.query())).await
}

/// The full ID of a commit, from the local repository or else from the source's history. Without a
/// name: `HEAD`, or outside a repository the source's latest commit.
pub(crate) async fn full_id(
    client: &Client,
    source: &Selection,
    text: Option<&str>,
) -> Result<CommitId, Error> {
    if let Some(id) = local(text.unwrap_or("HEAD")) {
        return Ok(id);
    }
    let lines = history(client, source).await?;
    by_prefix(lines.iter().map(|line| line.commit.as_str()), text)
}

fn by_prefix<'a>(
    ids: impl Iterator<Item = &'a str>,
    text: Option<&str>,
) -> Result<CommitId, Error> {
    let mut ids = ids.filter_map(CommitId::parse);
    let Some(text) = text else {
        return ids.next().ok_or_else(|| Error::no("no commit has been seen yet"));
    };
    let mut matching = ids.filter(|id| !text.is_empty() && id.as_str().starts_with(text));
    match (matching.next(), matching.next()) {
        (Some(id), None) => Ok(id),
        (Some(_), Some(_)) => Err(Error::yours(format!("short commit ID {text} is ambiguous"))),
        (None, _) => Err(Error::yours(format!("unknown revision {text:?}"))
            .hint("run this command in a clone that has the commit, or give its full commit ID")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_id_must_match_exactly_one_commit() {
        let ids = ["ab", "ac"].map(|start| start.repeat(20));
        let find = |text| by_prefix(ids.iter().map(String::as_str), text).map(|id| id.to_string());
        assert_eq!(find(None).unwrap(), ids[0]);
        assert_eq!(find(Some("acac")).unwrap(), ids[1]);
        assert!(find(Some("a")).unwrap_err().message.contains("ambiguous"));
        assert!(find(Some("")).unwrap_err().message.contains("unknown revision"));
    }
}
