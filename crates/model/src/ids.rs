//! Small ids, each with its own type, so that they cannot be confused.

use std::fmt;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// A Git commit id as 40 (SHA-1) or 64 (SHA-256) lower-case hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CommitId(SmolStr);

impl CommitId {
    /// Parses a full id; abbreviations and upper case are rejected.
    pub fn parse(text: &str) -> Option<Self> {
        let hex = text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        (hex && matches!(text.len(), 40 | 64)).then(|| Self(text.into()))
    }

    /// The full id.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The first seven digits, as `git log --oneline` prints them.
    pub fn short(&self) -> &str {
        &self.0[..7]
    }
}

impl fmt::Display for CommitId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for CommitId {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text).ok_or_else(|| format!("{text:?} is not a full commit ID"))
    }
}

impl From<CommitId> for String {
    fn from(id: CommitId) -> String {
        id.0.into()
    }
}

/// The name of the source in the servers' configuration. Its repository defines the other sources.
pub const MAIN_SOURCE: &str = "main";

/// A commit together with its source: two sources may be at the same commit of one repository, and
/// each uses other files of the commit.
///
/// As text, the id alone for the main source, otherwise `<source>.<id>`. This text is the name of
/// the `Commit` object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CommitName {
    /// The name of the source.
    pub source: SmolStr,
    /// The commit.
    pub id: CommitId,
}

impl CommitName {
    /// The name of a commit in a source.
    pub fn new(source: &str, id: &CommitId) -> Self {
        Self { source: source.into(), id: id.clone() }
    }

    /// Parses the text form, in which the main source has no name.
    pub fn parse(text: &str) -> Option<Self> {
        match text.rsplit_once('.') {
            None => Some(Self::new(MAIN_SOURCE, &CommitId::parse(text)?)),
            Some(("" | MAIN_SOURCE, _)) => None,
            Some((source, id)) => Some(Self::new(source, &CommitId::parse(id)?)),
        }
    }

    /// Whether the commit belongs to the main source.
    pub fn is_main(&self) -> bool {
        self.source == MAIN_SOURCE
    }

    /// The short name for people: `1a2b3c4`, or `team 1a2b3c4` for a commit of another source than
    /// the main one.
    pub fn short(&self) -> String {
        match self.is_main() {
            true => self.id.short().to_owned(),
            false => format!("{} {}", self.source, self.id.short()),
        }
    }
}

impl fmt::Display for CommitName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_main() {
            true => self.id.fmt(f),
            false => write!(f, "{}.{}", self.source, self.id),
        }
    }
}

impl TryFrom<String> for CommitName {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text)
            .ok_or_else(|| format!("{text:?} is neither a full commit ID nor <source>.<id>"))
    }
}

impl From<CommitName> for String {
    fn from(name: CommitName) -> String {
        name.to_string()
    }
}

/// The counter in State that every change of an object increments: Kubernetes' `resourceVersion`.
///
/// All replicas have the same revision after the same entry. Each change has its own revision, and
/// revisions only grow. An assignment takes the revision of its View as its generation, so that an
/// agent can reject an older assignment.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Revision(pub u64);

impl Revision {
    /// The revision after this one.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The id of one proposal, so that a repeated proposal is applied only once. 128 random bits from
/// the proposer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RequestId(pub u128);

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl TryFrom<String> for RequestId {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        u128::from_str_radix(&text, 16)
            .map(Self)
            .map_err(|e| format!("invalid request ID {text:?}: {e}"))
    }
}

impl From<RequestId> for String {
    fn from(id: RequestId) -> String {
        format!("{:032x}", id.0)
    }
}
