//! The requests and responses that servers exchange as JSON. They are this crate's own types, so
//! that an openraft upgrade cannot change what a server of another release receives. Votes, log IDs
//! and members have the same form as on disk.

use openraft::raft::{self as protocol, AppendError, AppendResult, TransferLeaderError};
use serde::{Deserialize, Serialize};

use super::{
    stored,
    types::{LogId, NodeId, SnapshotMeta, Types, Vote},
};

/// A request for one specific server, since another server may be listening at its address.
#[derive(Serialize, Deserialize)]
pub(super) struct To<T> {
    /// The id of the server; requests of older versions have none.
    #[serde(default)]
    pub(super) to: Option<NodeId>,
    #[serde(flatten)]
    pub(super) request: T,
}

/// The first part of a request to append entries; their bytes follow.
#[derive(Serialize, Deserialize)]
pub(super) struct AppendHead {
    /// The id of the server, as in [`To`].
    #[serde(default)]
    pub(super) to: Option<NodeId>,
    #[serde(with = "stored")]
    pub(super) vote: Vote,
    #[serde(with = "stored")]
    pub(super) prev: Option<LogId>,
    #[serde(with = "stored")]
    pub(super) commit: Option<LogId>,
    /// Term, index, kind and length of each entry.
    pub(super) entries: Vec<(u64, u64, u8, usize)>,
    /// Whether the leader reads [`AppendReply::WithHold`]; older versions do not.
    #[serde(default)]
    pub(super) reads_hold: bool,
}

/// A follower's response to a request to append entries.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum AppendReply {
    /// Includes how many milliseconds the follower rejects vote requests from now on.
    WithHold { response: AppendOutcome, hold_ms: u64 },
    /// From or for a server of an older version.
    Plain(AppendOutcome),
}

/// What a follower did with a request to append entries.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AppendOutcome {
    /// All entries are on its disk.
    Success,
    /// It lacks the entry that precedes them.
    Conflict,
    /// It has voted in a later term.
    HigherVote(#[serde(with = "stored")] Vote),
}

impl From<AppendResult<Types>> for AppendOutcome {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendOutcome {
    /// The result of a request with the entries after `prev` up to `last`. `None` for a conflict at
    /// the start of the log, which no correct peer reports.
    pub(super) fn into_result(
        self,
        prev: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<Types>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::Conflict => Err(AppendError::Conflict { log_id: prev?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// A candidate's request for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
pub(super) struct VoteRequest {
    #[serde(with = "stored")]
    vote: Vote,
    #[serde(with = "stored")]
    last_log_id: Option<LogId>,
    /// Whether the leader of the previous term asked the candidate to take over.
    #[serde(default)]
    leadership_transfer: bool,
}

impl From<protocol::VoteRequest<Types>> for VoteRequest {
    fn from(request: protocol::VoteRequest<Types>) -> Self {
        let protocol::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteRequest {
    /// The request for a voter whose own vote is `own`. A transfer ends only the lease of the
    /// leader that asked for it. That is the voter's leader if it leads the term before the
    /// candidate's, because a term has one leader.
    pub(super) fn for_voter(self, own: Option<Vote>) -> protocol::VoteRequest<Types> {
        let Self { vote, last_log_id, leadership_transfer } = self;
        let is_predecessor =
            |own: &Vote| own.committed && own.leader_id.term + 1 == vote.leader_id.term;
        let leadership_transfer_from = own.filter(|own| leadership_transfer && is_predecessor(own));
        protocol::VoteRequest { vote, last_log_id, leadership_transfer_from }
    }
}

/// A voter's response, with its own vote and its last entry.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct VoteResponse {
    #[serde(with = "stored")]
    pub(super) vote: Vote,
    pub(super) vote_granted: bool,
    #[serde(with = "stored")]
    pub(super) last_log_id: Option<LogId>,
}

impl From<protocol::VoteResponse<Types>> for VoteResponse {
    fn from(response: protocol::VoteResponse<Types>) -> Self {
        let protocol::VoteResponse { vote, vote_granted, last_log_id } = response;
        Self { vote, vote_granted, last_log_id }
    }
}

impl From<VoteResponse> for protocol::VoteResponse<Types> {
    fn from(VoteResponse { vote, vote_granted, last_log_id }: VoteResponse) -> Self {
        Self { vote, vote_granted, last_log_id }
    }
}

/// The first part of a snapshot; the data follows in further frames.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    /// The id of the server, as in [`To`].
    #[serde(default)]
    pub(super) to: Option<NodeId>,
    #[serde(with = "stored")]
    pub(super) vote: Vote,
    #[serde(with = "stored")]
    pub(super) meta: SnapshotMeta,
    pub(super) bytes: usize,
    pub(super) crc: u32,
}

/// A follower's response to a snapshot. It has accepted the snapshot if its vote is the leader's.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotResponse {
    #[serde(with = "stored")]
    pub(super) vote: Vote,
}

/// A leader's announcement that another server takes over.
#[derive(Serialize, Deserialize)]
pub(super) struct TransferRequest {
    #[serde(with = "stored")]
    from_leader: Vote,
    pub(super) to_node_id: NodeId,
    #[serde(default, with = "stored")]
    last_log_id: Option<LogId>,
}

impl From<protocol::TransferLeaderRequest<Types>> for TransferRequest {
    fn from(request: protocol::TransferLeaderRequest<Types>) -> Self {
        Self {
            from_leader: *request.from_leader(),
            to_node_id: *request.to_node_id(),
            last_log_id: request.last_log_id().copied(),
        }
    }
}

impl From<TransferRequest> for protocol::TransferLeaderRequest<Types> {
    fn from(request: TransferRequest) -> Self {
        Self::new(request.from_leader, request.to_node_id, request.last_log_id)
    }
}

pub(super) type TransferResponse = Result<(), TransferRejection>;

/// Why a server does not take over.
#[derive(Serialize, Deserialize)]
pub(super) enum TransferRejection {
    /// It follows another leader.
    VoteChanged {
        #[serde(with = "stored")]
        expected: Vote,
        #[serde(with = "stored")]
        actual: Vote,
    },
    /// The leader's last entry is not on its disk.
    LogNotFlushed {
        #[serde(with = "stored")]
        expected: Option<LogId>,
        #[serde(with = "stored")]
        actual: Option<LogId>,
    },
}

impl From<TransferLeaderError<Types>> for TransferRejection {
    fn from(error: TransferLeaderError<Types>) -> Self {
        use TransferLeaderError::{LogNotFlushed, VoteChanged};
        match error {
            VoteChanged { expected, actual } => Self::VoteChanged { expected, actual },
            LogNotFlushed { expected, actual } => Self::LogNotFlushed { expected, actual },
        }
    }
}

impl From<TransferRejection> for TransferLeaderError<Types> {
    fn from(rejection: TransferRejection) -> Self {
        use TransferRejection::{LogNotFlushed, VoteChanged};
        match rejection {
            VoteChanged { expected, actual } => Self::VoteChanged { expected, actual },
            LogNotFlushed { expected, actual } => Self::LogNotFlushed { expected, actual },
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;

    use super::*;

    const VOTE: &str =
        r#"{"leader_id":{"term":3,"voted_for":18446744073709551615},"committed":true}"#;
    const LOG_ID: &str = r#"{"leader_id":2,"index":7}"#;
    const META: &str = concat!(
        r#"{"last_log_id":LOG_ID,"last_membership":{"log_id":LOG_ID,"membership":"#,
        r#"{"configs":[[1]],"nodes":{"1":{"addr":"a:1"}}}},"snapshot_id":""}"#
    );

    #[track_caller]
    fn assert_round_trip<T: Serialize + DeserializeOwned>(template: &str) {
        let json = template.replace("META", META).replace("VOTE", VOTE).replace("LOG_ID", LOG_ID);
        let message: T = serde_json::from_str(&json).unwrap();
        assert_eq!(serde_json::to_string(&message).unwrap(), json);
    }

    #[test]
    fn transfer_ends_only_the_lease_of_the_leader_that_asked_for_it() {
        let ends_lease = |leadership_transfer, own| {
            let request =
                VoteRequest { vote: Vote::new(5, 2), last_log_id: None, leadership_transfer };
            request.for_voter(Some(own)).leadership_transfer_from == Some(own)
        };
        assert!(ends_lease(true, Vote::new_committed(4, 1)));
        assert!(!ends_lease(false, Vote::new_committed(4, 1)), "an ordinary election");
        assert!(!ends_lease(true, Vote::new_committed(5, 3)), "a later leader");
        assert!(!ends_lease(true, Vote::new_committed(3, 3)), "an earlier leader");
    }

    #[test]
    fn messages_have_the_bytes_that_released_servers_exchange() {
        assert_round_trip::<AppendHead>(
            r#"{"to":1,"vote":VOTE,"prev":LOG_ID,"commit":null,"entries":[[3,8,1,5]],"reads_hold":true}"#,
        );
        for outcome in [r#""Success""#, r#""Conflict""#, r#"{"HigherVote":VOTE}"#] {
            assert_round_trip::<AppendReply>(outcome);
            assert_round_trip::<AppendReply>(&format!(r#"{{"response":{outcome},"hold_ms":600}}"#));
        }

        let request = r#"{"to":1,"vote":VOTE,"last_log_id":LOG_ID,"leadership_transfer":true}"#;
        assert_round_trip::<To<VoteRequest>>(request);
        let response = r#"{"vote":VOTE,"vote_granted":true,"last_log_id":null}"#;
        assert_round_trip::<VoteResponse>(response);

        assert_round_trip::<SnapshotHead>(r#"{"to":1,"vote":VOTE,"meta":META,"bytes":9,"crc":4}"#);
        assert_round_trip::<SnapshotResponse>(r#"{"vote":VOTE}"#);

        let request = r#"{"to":1,"from_leader":VOTE,"to_node_id":2,"last_log_id":LOG_ID}"#;
        assert_round_trip::<To<TransferRequest>>(request);
        for response in [
            r#"{"Ok":null}"#,
            r#"{"Err":{"VoteChanged":{"expected":VOTE,"actual":VOTE}}}"#,
            r#"{"Err":{"LogNotFlushed":{"expected":LOG_ID,"actual":null}}}"#,
        ] {
            assert_round_trip::<TransferResponse>(response);
        }
    }
}
