//! The on-disk formats of votes, members and snapshot heads. They are this crate's own types, so
//! that an openraft upgrade cannot change a file format.
//!
//! A field is stored in its on-disk format with `#[serde(with = "stored")]`.

use std::collections::{BTreeMap, BTreeSet};

use openraft::BasicNode;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::types::{LogId, Members, NodeId, SnapshotMeta, StoredMembers, Vote, term_of};

/// An openraft value with an on-disk format.
pub(super) trait Storable: Sized {
    type Form: Serialize + DeserializeOwned;

    fn form(&self) -> Self::Form;

    fn from_form(form: Self::Form) -> Result<Self, String>;
}

pub(super) fn serialize<T: Storable, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    value.form().serialize(to)
}

pub(super) fn deserialize<'de, T: Storable, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    T::from_form(T::Form::deserialize(from)?).map_err(D::Error::custom)
}

pub(super) fn to_json<T: Storable>(value: &T) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&value.form())
}

pub(super) fn from_json<T: Storable>(json: &[u8]) -> serde_json::Result<T> {
    T::from_form(serde_json::from_slice(json)?).map_err(serde_json::Error::custom)
}

/// The version of a format. The first one is not written; all others belong to later releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "u16")]
pub(super) struct FirstVersion;

impl TryFrom<u16> for FirstVersion {
    type Error = String;

    fn try_from(version: u16) -> Result<Self, String> {
        let newer = || {
            format!(
                "written by a newer version of mainstay (format version {version}): upgrade this server"
            )
        };
        (version == 1).then_some(Self).ok_or_else(newer)
    }
}

impl<T: Storable> Storable for Option<T> {
    type Form = Option<T::Form>;

    fn form(&self) -> Self::Form {
        self.as_ref().map(T::form)
    }

    fn from_form(form: Self::Form) -> Result<Self, String> {
        form.map(T::from_form).transpose()
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct LogIdForm {
    #[serde(rename = "leader_id")]
    term: u64,
    index: u64,
}

impl Storable for LogId {
    type Form = LogIdForm;

    fn form(&self) -> LogIdForm {
        LogIdForm { term: term_of(self), index: self.index }
    }

    fn from_form(LogIdForm { term, index }: LogIdForm) -> Result<Self, String> {
        Ok(Self::new_term_index(term, index))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct VoteForm {
    leader_id: Candidacy,
    /// Whether a quorum has granted this vote.
    committed: bool,
}

#[derive(Serialize, Deserialize)]
struct Candidacy {
    term: u64,
    voted_for: NodeId,
}

impl Storable for Vote {
    type Form = VoteForm;

    fn form(&self) -> VoteForm {
        let (term, voted_for) = (self.leader_id.term, self.leader_id.voted_for);
        VoteForm { leader_id: Candidacy { term, voted_for }, committed: self.committed }
    }

    fn from_form(VoteForm { leader_id, committed }: VoteForm) -> Result<Self, String> {
        let new = if committed { Self::new_committed } else { Self::new };
        Ok(new(leader_id.term, leader_id.voted_for))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct MembersForm {
    #[serde(default, rename = "version", skip_serializing)]
    _version: FirstVersion,
    /// The voters; two sets during a change.
    configs: Vec<BTreeSet<NodeId>>,
    nodes: BTreeMap<NodeId, NodeForm>,
}

#[derive(Serialize, Deserialize)]
struct NodeForm {
    addr: String,
}

impl Storable for Members {
    type Form = MembersForm;

    fn form(&self) -> MembersForm {
        let nodes = self.nodes().map(|(id, node)| (*id, NodeForm { addr: node.addr.clone() }));
        let configs = self.get_joint_config().clone();
        MembersForm { _version: FirstVersion, configs, nodes: nodes.collect() }
    }

    fn from_form(form: MembersForm) -> Result<Self, String> {
        let nodes = form.nodes.into_iter().map(|(id, node)| (id, BasicNode::new(node.addr)));
        Self::new(form.configs, nodes.collect::<BTreeMap<_, _>>()).map_err(|e| e.to_string())
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotForm {
    #[serde(default, rename = "version", skip_serializing)]
    _version: FirstVersion,
    last_log_id: Option<LogIdForm>,
    last_membership: LastMembersForm,
    /// Empty; earlier releases require the field.
    snapshot_id: String,
}

#[derive(Serialize, Deserialize)]
struct LastMembersForm {
    log_id: Option<LogIdForm>,
    membership: MembersForm,
}

impl Storable for SnapshotMeta {
    type Form = SnapshotForm;

    fn form(&self) -> SnapshotForm {
        let last = &self.last_membership;
        let (log_id, membership) = (last.log_id().form(), last.membership().form());
        SnapshotForm {
            _version: FirstVersion,
            last_log_id: self.last_log_id.form(),
            last_membership: LastMembersForm { log_id, membership },
            snapshot_id: String::new(),
        }
    }

    fn from_form(form: SnapshotForm) -> Result<Self, String> {
        let LastMembersForm { log_id, membership } = form.last_membership;
        let (log_id, members) = (Option::from_form(log_id)?, Members::from_form(membership)?);
        let last_log_id = Option::from_form(form.last_log_id)?;
        Ok(Self { last_log_id, last_membership: StoredMembers::new(log_id, members) })
    }
}
