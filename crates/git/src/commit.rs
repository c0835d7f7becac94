//! Reads commits, and builds the messages of commits that mainstay writes.

use git2::{Oid, Repository, Sort};
use model::{CommitId, Timestamp};

use super::{
    error::{Error, Result},
    mirror::{Reader, commit_id, find_commit},
};

/// Maximum number of commits that [`Reader::history`] returns, keeping the newest.
pub const HISTORY_COMMITS_MAX: usize = 10_000;

/// An author or committer, with the time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    /// Name; never empty in a commit created by mainstay.
    pub name: String,
    /// Email address.
    pub email: String,
    /// Time of the commit; Git keeps whole seconds.
    pub at: Timestamp,
}

impl Person {
    /// The person in libgit2's form, in UTC.
    pub(super) fn signature(&self) -> Result<git2::Signature<'static>> {
        // libgit2 rejects only < and >; a line break would start another commit header.
        if [&self.name, &self.email].iter().any(|text| text.chars().any(char::is_control)) {
            let reason = "contains control characters".into();
            return Err(Error::Argument { what: format!("identity {:?}", self.name), reason });
        }
        let time = git2::Time::new(self.at.0.div_euclid(1000), 0);
        git2::Signature::new(&self.name, &self.email, &time).map_err(|cause| Error::Argument {
            what: format!("identity {:?} <{}>", self.name, self.email),
            reason: format!("{cause}; a name and an email address without < or > are required"),
        })
    }

    fn of(signature: &git2::Signature<'_>) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self {
            name: text(signature.name_bytes()),
            email: text(signature.email_bytes()),
            at: Timestamp(signature.when().seconds().saturating_mul(1000)),
        }
    }
}

/// The metadata of one commit. Invalid UTF-8 is shown with replacement characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// Id of the commit.
    pub id: CommitId,
    /// Parents of the commit, in order; empty for a root commit.
    pub parents: Vec<CommitId>,
    /// The author.
    pub author: Person,
    /// The committer.
    pub committer: Person,
    /// The first paragraph of the message, as one line.
    pub subject: String,
    /// The message after the subject, trailers included; may be empty.
    pub body: String,
    /// The whole message.
    pub message: String,
    /// `Key: value` lines of the last paragraph, in order, as git-interpret-trailers reads them.
    pub trailers: Vec<(String, String)>,
}

impl Commit {
    /// The value of the last trailer of that name (case does not matter, as in Git).
    pub fn trailer(&self, key: &str) -> Option<&str> {
        let mut values = self.trailers.iter().rev().filter(|(k, _)| k.eq_ignore_ascii_case(key));
        values.next().map(|(_, value)| value.as_str())
    }

    pub(super) fn of(commit: &git2::Commit<'_>) -> Result<Self> {
        let text =
            |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
        Ok(Self {
            id: commit_id(commit.id()),
            parents: commit.parent_ids().map(commit_id).collect(),
            author: Person::of(&commit.author()),
            committer: Person::of(&commit.committer()),
            subject: subject_of(commit),
            body: text(commit.body_bytes()),
            message: text(Some(commit.message_bytes())),
            trailers: trailers(commit.message_bytes())?,
        })
    }
}

/// Maximum subject length in characters: the subject is stored with its commit and shown in tables.
const SUBJECT_CHARS_MAX: usize = 1000;

/// The subject of a commit, truncated and safe to print.
pub(super) fn subject_of(commit: &git2::Commit<'_>) -> String {
    let subject = String::from_utf8_lossy(commit.summary_bytes().unwrap_or_default());
    model::text::printable(&subject).chars().take(SUBJECT_CHARS_MAX).collect()
}

fn trailers(message: &[u8]) -> Result<Vec<(String, String)>> {
    let found = git2::message_trailers_bytes(message)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(found.iter().map(|(key, value)| (text(key), text(value))).collect())
}

/// The message of a commit that mainstay writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// The first line of the message.
    pub subject: String,
    /// The text below the subject; may be empty.
    pub body: String,
    /// `Key: value` lines at the end. Line breaks in a value become spaces, so that a value cannot
    /// forge another trailer.
    pub trailers: Vec<(String, String)>,
}

impl Message {
    /// Splits a message: its first line, the body, and the trailers of its last paragraph.
    pub fn from_text(text: &str) -> Result<Self> {
        let trailers = trailers(text.as_bytes())?;
        let (subject, rest) = text.split_once('\n').unwrap_or((text, ""));
        let rest = rest.trim_matches('\n');
        let body = match rest.rsplit_once("\n\n") {
            _ if trailers.is_empty() => rest,
            Some((body, _)) => body,
            None => "",
        };
        Ok(Self { subject: subject.to_owned(), body: body.to_owned(), trailers })
    }

    /// The message with the line that keeps CI systems from building its commit.
    pub fn skipping_ci(self) -> Self {
        let body = format!("{}\n\n[skip ci]", self.body.trim_end());
        Self { body: body.trim_start_matches('\n').to_owned(), ..self }
    }

    /// The whole message as Git stores it, without control characters.
    pub fn render(&self) -> String {
        let line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut text = line(&self.subject).replace('\0', "");
        text.push('\n');
        let body = self.body.replace('\0', "");
        if !body.trim().is_empty() {
            text.push('\n');
            text.push_str(body.trim_end());
            text.push('\n');
        }
        if !self.trailers.is_empty() {
            text.push('\n');
        }
        for (key, value) in &self.trailers {
            let line = format!("{}: {}\n", line(key), line(value)).replace('\0', "");
            text.push_str(&line);
        }
        model::text::printable(&text)
    }
}

impl Reader {
    /// Reads a commit.
    pub fn commit(&self, id: &CommitId) -> Result<Commit> {
        Commit::of(&find_commit(&self.repo, id)?)
    }

    /// `tip` and its ancestors, each before its parents. At most [`HISTORY_COMMITS_MAX`] commits.
    pub fn ancestors(&self, tip: &CommitId) -> Result<Vec<Commit>> {
        let mut walk = self.repo.revwalk()?;
        walk.set_sorting(Sort::TOPOLOGICAL | Sort::TIME)?;
        walk.push(find_commit(&self.repo, tip)?.id())?;
        walk.take(HISTORY_COMMITS_MAX).map(|id| Commit::of(&self.repo.find_commit(id?)?)).collect()
    }

    /// The first-parent history after `after` up to `tip`, newest first.
    ///
    /// Without `after`, the whole first-parent history. At most [`HISTORY_COMMITS_MAX`] commits.
    pub fn history(&self, after: Option<&CommitId>, tip: &CommitId) -> Result<Vec<Commit>> {
        let tip = find_commit(&self.repo, tip)?.id();
        let after = after.map(|id| find_commit(&self.repo, id)).transpose()?;
        first_parents(&self.repo, after.map(|commit| commit.id()), tip)?
            .into_iter()
            .map(|id| Commit::of(&self.repo.find_commit(id)?))
            .collect()
    }

    /// The newest `limit` commits of `base..tip`, including merged ones, each before its parents.
    pub fn commits_between(
        &self,
        base: &CommitId,
        tip: &CommitId,
        limit: usize,
    ) -> Result<Vec<Commit>> {
        let mut walk = self.repo.revwalk()?;
        walk.set_sorting(Sort::TOPOLOGICAL)?;
        walk.push(find_commit(&self.repo, tip)?.id())?;
        walk.hide(find_commit(&self.repo, base)?.id())?;
        walk.take(limit).map(|id| Commit::of(&self.repo.find_commit(id?)?)).collect()
    }

    /// Whether `later` equals `earlier` or has it among its ancestors.
    pub fn contains(&self, later: &CommitId, earlier: &CommitId) -> Result<bool> {
        let later = find_commit(&self.repo, later)?.id();
        let earlier = find_commit(&self.repo, earlier)?.id();
        Ok(later == earlier || self.repo.graph_descendant_of(later, earlier)?)
    }
}

fn first_parents(repo: &Repository, after: Option<Oid>, tip: Oid) -> Result<Vec<Oid>> {
    let mut walk = repo.revwalk()?;
    walk.set_sorting(Sort::TOPOLOGICAL)?;
    walk.push(tip)?;
    if let Some(after) = after {
        walk.hide(after)?;
    }
    walk.simplify_first_parent()?;
    walk.take(HISTORY_COMMITS_MAX).map(|id| Ok(id?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_no_control_characters() {
        let text = || "a\x1b[2J".to_owned();
        let message = Message { subject: text(), body: text(), trailers: vec![(text(), text())] };
        assert_eq!(message.render().matches("a\u{fffd}[2J").count(), 4);
    }
}
