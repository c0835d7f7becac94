//! Admission: defaulting and validation that depend on who writes an object.
//!
//! In: an [`Attempt`] and the value or object to write. [`mutate`] runs on the value before it is
//! decoded, and adds fields derived from State. [`validate`] runs on the object after defaulting
//! and validation, and returns warnings and quota charges. The write path calls both. Everything
//! but [`webhooks`] is pure. Rules that apply to every writer, including controllers, are in
//! [`admission`]. Not here: whether a user is allowed to write at all (`authz`).
//!
//! | rule | mutates | rejects |
//! |---|---|---|
//! | [`certificate`]: the users who request, approve and sign certificates | yes | yes |
//! | [`node`]: NodeRestriction | | yes |
//! | role escalation (`authz`) | | yes |
//! | [`validating`]: ValidatingAdmissionPolicies, also for deletions ([`validate_deletion`]) | | yes |
//! | [`admission`], last, because it charges quotas | yes | yes |
//! | [`admission::mutating`]: MutatingAdmissionPolicies, via [`call_mutating`] | yes | yes |
//! | [`webhooks`]: external services, called by [`call_mutating`] and [`call_validating`] | yes | yes |

mod certificate;
mod node;
mod pod_certificate;
#[cfg(test)]
mod tests;
pub mod webhooks;

use admission::{Ledger, Refusal, Write, Writer, validating, webhooks::Veto};
use kinds::KindInfo;
use model::Object;
use serde_json::Value;
use state::{Op, View};

use self::webhooks::Review;
use super::{Api, Failure, User, authz};

/// One write of one object.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt<'a> {
    pub(super) user: &'a User,
    pub(super) view: &'a View,
    pub(super) info: &'a KindInfo,
    /// `apps/v1`, from the path of the request.
    pub(super) api_version: &'a str,
    /// `status`, `scale`; empty for the object itself.
    pub(super) subresource: &'a str,
    /// The stored object; `None` when the write creates the object.
    pub(super) live: Option<&'a Object>,
}

/// The result of admission for an accepted write.
#[derive(Debug, Default)]
pub(super) struct AdmissionResult {
    /// The warnings for the client.
    pub(super) warnings: Vec<String>,
    /// Operations that precede the object in the same command: each quota's new usage, conditional
    /// on the quota version it was computed from. If two servers charge the same quota
    /// concurrently, one has a stale version and recomputes.
    pub(super) charges: Vec<Op>,
}

impl<'a> Attempt<'a> {
    fn is(&self, group: &str, plural: &str) -> bool {
        self.info.group == group && self.info.plural == plural
    }

    fn refused(&self, name: &str, why: &str) -> Failure {
        Failure::refused(self.info, name, why)
    }

    /// For a write of the status, the live object with the new status; `None` for other writes.
    fn merged(&self, new: &Object) -> Option<Object> {
        let live = self.live.filter(|_| self.subresource == "status")?;
        self.view.kinds().update_status(live, new).ok()
    }

    /// The attempt as policies and webhooks see it.
    fn write(&self, new: Option<&'a Object>, dry_run: bool) -> Write<'a> {
        let User { name, uid, groups, extra } = self.user;
        Write {
            view: self.view,
            info: self.info,
            api_version: self.api_version,
            subresource: self.subresource,
            old: self.live,
            new,
            connection: None,
            writer: Writer { name, uid, groups, extra },
            dry_run,
        }
    }

    /// Evaluates the policies; returns the warnings for the client.
    fn evaluate_policies(
        &self,
        new: Option<&Object>,
        dry_run: bool,
    ) -> Result<Vec<String>, Failure> {
        if !validating::concerns(self.view, self.info) {
            return Ok(Vec::new());
        }
        let merged = new.and_then(|new| self.merged(new));
        let write = Attempt::write(self, merged.as_ref().or(new), dry_run);
        let key = new.or(self.live).map(Object::key);
        let name = key.map(|key| key.name.to_string()).unwrap_or_default();
        validating::validate(&write)
            .map_err(|denied| Failure::denied(self.info, &name, &denied.why, &denied.reason))
    }

    /// The attempt without its user, for rules that do not depend on the user.
    fn of_anybody(&self) -> admission::Attempt<'a> {
        let Self { view, info, subresource, live, .. } = *self;
        admission::Attempt { view, info, subresource, live }
    }

    fn answer(&self, refused: &Refusal) -> Failure {
        self.refused(&refused.name, &refused.why)
    }
}

/// Adds the fields derived from State and from the user.
pub(super) fn mutate(attempt: &Attempt<'_>, value: &mut Value) -> Result<(), Failure> {
    if attempt.live.is_none() && attempt.is("certificates.k8s.io", "certificatesigningrequests") {
        certificate::asker(attempt.user, value);
    }
    admission::complete(&attempt.of_anybody(), value).map_err(|refused| attempt.answer(&refused))
}

/// Lets webhooks change an object before it is validated. Returns the object if a webhook changed
/// it, and the warnings for the client.
pub(super) async fn call_mutating(
    api: &Api,
    attempt: &Attempt<'_>,
    object: &Object,
    dry_run: bool,
) -> Result<Review, Failure> {
    let merged = attempt.merged(object);
    let new = merged.as_ref().unwrap_or(object);
    let write = attempt.write(Some(new), dry_run);
    let review = webhooks::mutate(api.backend.as_ref(), &write, api.backend.random()).await;
    review.map_err(|veto| vetoed(attempt.info, &new.key().name, &veto))
}

/// Calls the validating webhooks; returns the warnings for the client.
pub(super) async fn call_validating(
    api: &Api,
    attempt: &Attempt<'_>,
    object: &Object,
    dry_run: bool,
) -> Result<Vec<String>, Failure> {
    let merged = attempt.merged(object);
    let new = merged.as_ref().unwrap_or(object);
    let write = attempt.write(Some(new), dry_run);
    let warnings = webhooks::validate(api.backend.as_ref(), &write, api.backend.random()).await;
    warnings.map_err(|veto| vetoed(attempt.info, &new.key().name, &veto))
}

/// Calls all webhooks for a deletion, or for a connection with these options.
pub(super) async fn call_without_object(
    api: &Api,
    attempt: &Attempt<'_>,
    connection: Option<&Value>,
    dry_run: bool,
) -> Result<Vec<String>, Failure> {
    if !admission::webhooks::concerns(attempt.view, attempt.info) {
        return Ok(Vec::new());
    }
    let write = Write { connection, ..attempt.write(None, dry_run) };
    let (caller, random) = (api.backend.as_ref(), || api.backend.random());
    let name = attempt.live.map(|live| live.key().name.to_string()).unwrap_or_default();
    let refused = |veto: Veto| vetoed(attempt.info, &name, &veto);
    let mut warnings = webhooks::mutate(caller, &write, random()).await.map_err(refused)?.warnings;
    warnings.extend(webhooks::validate(caller, &write, random()).await.map_err(refused)?);
    Ok(warnings)
}

/// The error for a write that a webhook rejected or gave no valid response to.
fn vetoed(info: &KindInfo, name: &str, veto: &Veto) -> Failure {
    match veto {
        Veto::Denied { code, reason, message } => Failure::vetoed(*code, reason, message),
        Veto::Unclear(why) => Failure::refused(info, name, why),
        Veto::Unanswered(_) => Failure::internal(veto.to_string()),
    }
}

/// Rejects a write that violates a rule.
pub(super) fn validate(
    attempt: &Attempt<'_>,
    object: &Object,
    dry_run: bool,
) -> Result<AdmissionResult, Failure> {
    // These subresources change the spec of a running pod, so they count as writes of the pod.
    let running = matches!(attempt.subresource, "ephemeralcontainers" | "resize");
    if !attempt.subresource.is_empty() && !running {
        node::validate(attempt, object)?;
        certificate::validate(attempt, object)?;
        pod_certificate::answer(attempt, object)?;
        let warnings = match attempt.subresource {
            "status" => attempt.evaluate_policies(Some(object), dry_run)?,
            _ => Vec::new(),
        };
        return Ok(AdmissionResult { warnings, ..AdmissionResult::default() });
    }
    if attempt.live.is_none() {
        certificate::subject(attempt, object)?;
    }
    authz::may_grant(attempt.view, attempt.user, attempt.info, object)?;
    node::validate(attempt, object)?;
    pod_certificate::validate(attempt, object)?;
    let mut warnings = attempt.evaluate_policies(Some(object), dry_run)?;
    let mut ledger = Ledger::new(attempt.view);
    let policy_warnings = admission::check(&attempt.of_anybody(), object, &mut ledger);
    warnings.extend(policy_warnings.map_err(|refused| attempt.answer(&refused))?);
    Ok(AdmissionResult { warnings, charges: ledger.charges() })
}

/// Rejects a deletion that a policy forbids; returns the warnings for the client.
pub(super) fn validate_deletion(
    attempt: &Attempt<'_>,
    dry_run: bool,
) -> Result<Vec<String>, Failure> {
    attempt.evaluate_policies(None, dry_run)
}
