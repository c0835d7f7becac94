//! Step 2: checks the signatures of a commit, and that it descends from the applied commit.

use std::sync::{Arc, Mutex};

use delivery::{signatures, signatures::Descent};
use git::{Keys, Reader, SigningKey};
use kinds::{GitSourceSpec, VerifyMode, VerifySpec};
use model::{CommitId, Problem, Signature, Timestamp};

use crate::error::Error;

/// The signature of a commit, which the units of a source share.
pub(crate) type SharedSignature = Arc<Mutex<Option<Signature>>>;

/// The signature of a commit, and whether it is trusted.
#[derive(Debug, Default)]
pub(crate) struct Verification {
    /// The signature, when it is valid.
    pub(crate) signature: Option<Signature>,
    /// The reasons why the commit is not trusted.
    pub(crate) problems: Vec<Problem>,
}

/// Checks the signature of a commit as its source demands; `head` is the applied commit.
///
/// A key must be valid when the server first sees the commit, because the author chooses the time
/// in a commit. Only the first commit of a cluster is checked at its own time, so that it may be
/// older.
pub(crate) fn verify_commit(
    reader: &Reader,
    keys: &Keys,
    head: Option<&CommitId>,
    spec: &GitSourceSpec,
    commit: &CommitId,
    seen_at: Timestamp,
) -> Result<Verification, Error> {
    let mut verification = Verification::default();
    if let Some(head) = head.filter(|_| spec.fast_forward_only.unwrap_or(spec.verify.is_some())) {
        verification
            .problems
            .extend(signatures::follows(descent(reader, head, commit), Some(head)));
    }
    if let Some(verify) = &spec.verify {
        let since = verify.since.as_deref().and_then(CommitId::parse);
        let at = head.is_some().then_some(seen_at);
        let commits = || reader.signed(keys, commit, head, since.as_ref(), at);
        let signed = match (verify.mode, &spec.reference.tag) {
            (VerifyMode::Tag, Some(name)) => {
                let tag = reader.signed_tag(keys, name, commit, at)?;
                let below = if verify.approval { commits()? } else { Some(Vec::new()) };
                below.map(|below| [vec![tag], below].concat())
            }
            _ => commits()?,
        };
        verification.problems.extend(signatures::validate(verify, signed.as_deref()));
        let newest = signed.into_iter().flatten().find(|signed| signed.commit == *commit);
        verification.signature = newest.and_then(|signed| signed.by.ok());
    }
    Ok(verification)
}

/// The relation of a tip to the applied commit. The applied commit may be gone from the remote and
/// from the mirror: then the tip does not descend from it.
fn descent(reader: &Reader, head: &CommitId, tip: &CommitId) -> Descent {
    match (reader.contains(tip, head), reader.contains(head, tip)) {
        (Ok(true), _) => Descent::Follows,
        (_, Ok(true)) => Descent::Older,
        _ => Descent::Rewritten,
    }
}

/// The keys that a source names, and the server's own key; an error begins with the name of the
/// field.
pub fn trusted_keys(spec: &VerifySpec, ours: Option<&SigningKey>) -> Result<Keys, String> {
    if let Some(since) = spec.since.as_ref().filter(|since| CommitId::parse(since).is_none()) {
        return Err(format!("since: {since:?} is not a full commit ID"));
    }
    Keys::read(&spec.allowed_signers, &spec.revoked_keys, &spec.pgp_keys, ours)
        .map_err(|e| e.to_string())
}
