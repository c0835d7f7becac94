//! The responses that the proxy gives itself. Each says whether the request has taken effect.

use axum::{body::Body, response::Response};
use hyper::{
    StatusCode,
    header::{self, HeaderValue},
};
use replication_core::{
    command::{BODY_BYTES_MAX, Sequence},
    journal::LOG_BYTES_MAX,
};

/// The header with `false` if the request is not applied, `true` if it is or will be, or `unknown`.
const ORDERED: &str = "mainstay-ordered";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClientError {
    SnapshotPath,
    Upgrade,
    BodyTooLarge,
    BodyIncomplete,
    KeyReused,
    Busy,
    LogFull,
    DiskFull,
    NoQuorum,
    NoReplica,
    Stuck(Sequence),
    Skipped(Sequence),
    Uncertain,
    Unanswered(Sequence),
    Forgotten(Sequence),
    NoMajority(Sequence),
}

impl ClientError {
    pub(crate) fn describe(&self) -> (u16, String) {
        const RETRY: &str = "retry it only with the same Idempotency-Key";
        match self {
            Self::SnapshotPath => (403, "only the agent may use the snapshot path".into()),
            Self::Upgrade => {
                (501, "WebSockets and other upgraded connections cannot be replicated".into())
            }
            Self::BodyTooLarge => {
                (413, format!("the body exceeds the limit of {BODY_BYTES_MAX} bytes"))
            }
            Self::BodyIncomplete => (408, "the request body is incomplete".into()),
            Self::KeyReused => (
                422,
                "the Idempotency-Key was used for another request or with other credentials".into(),
            ),
            Self::Busy => (429, "too many requests are waiting for the replicas".into()),
            Self::LogFull => (
                507,
                format!(
                    "the Raft log is full ({LOG_BYTES_MAX} bytes): the Service needs a working snapshot path"
                ),
            ),
            Self::DiskFull => (507, "the disk of the Raft leader is full".into()),
            Self::NoQuorum => (503, "the Service's Raft group has no quorum".into()),
            Self::NoReplica => (503, "no replica is ready".into()),
            Self::Stuck(n) => {
                (503, format!("request {n} crashes every replica: an operator can skip it"))
            }
            Self::Skipped(n) => (410, format!("an operator has skipped request {n}")),
            Self::Uncertain => {
                (503, format!("the quorum was lost, and the request may still be applied: {RETRY}"))
            }
            Self::Unanswered(n) => (
                504,
                format!("request {n} is committed, but no replica has responded yet: {RETRY}"),
            ),
            Self::Forgotten(n) => (
                409,
                format!(
                    "the request was applied as number {n}, and its response is no longer stored"
                ),
            ),
            Self::NoMajority(n) => (
                502,
                format!(
                    "request {n} was applied, but no majority of the replicas agrees on its response"
                ),
            ),
        }
    }

    pub(crate) fn into_response(self) -> Response {
        let (status, message) = self.describe();
        let ordered = match self {
            Self::Uncertain => "unknown",
            Self::Unanswered(_) | Self::Forgotten(_) | Self::NoMajority(_) => "true",
            _ => "false",
        };
        let mut response = Response::new(Body::from(format!("mainstay: {message}\n")));
        *response.status_mut() = StatusCode::from_u16(status).unwrap_or_default();
        let headers = response.headers_mut();
        headers.insert(ORDERED, HeaderValue::from_static(ordered));
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        if ordered == "false" && matches!(status, 429 | 503) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}
