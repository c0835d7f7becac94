//! The health of a custom resource: by a CEL rule or the conventions of kstatus, and by the
//! workloads and pods that it owns.

use k8s_openapi::{
    api::{batch::v1::Job, core::v1::Pod},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kinds::{GitSource, HealthCheckExpr, HealthVerdict};
use model::{GroupKind, Object, Timestamp};
use serde_json::Value;
use state::{MAIN_SOURCE, View};

use crate::value::{Health, Shortfall};

/// The reason of a custom resource that says nothing about its health.
pub const NOT_REPORTED: &str = "NotReported";

/// Maximum levels of custom resources between an object and its workloads.
const DEPTH_MAX: usize = 3;

/// Whether this module decides the health of a kind.
pub fn is_custom(kind: &GroupKind) -> bool {
    kinds::lookup(kind).is_none() && kind.group != "gateway.networking.k8s.io"
}

/// What a custom resource says about itself.
#[derive(Clone, Debug)]
enum Report {
    Nothing,
    Ready,
    NotReady(Shortfall),
}

/// The health of a custom resource that is not being deleted.
pub(crate) fn health(view: &View, object: &Object) -> Health {
    let workloads = owned_workloads(view, object);
    let each = || workloads.iter().map(|one| (*one, crate::of(view, one)));
    let explained = |(workload, own): (&Object, Health)| {
        let detail = if own.message.is_empty() {
            format!("{} ready", own.ratio())
        } else {
            own.message.clone()
        };
        Health { ready: 0, desired: 1, message: format!("{}: {detail}", workload.key()), ..own }
    };
    let report = report(view, object);
    if let Report::NotReady(Shortfall { failed, reason, text, unavailable_since }) = report {
        let own =
            Health { is_faulty: failed, unavailable_since, ..Health::new(0, 1, &reason, &text) };
        let Some(cause) = each().find(|(_, one)| one.is_faulty).map(explained).filter(|_| !failed)
        else {
            return own;
        };
        return Health {
            unavailable_since: unavailable_since.or(cause.unavailable_since),
            ..cause
        };
    }
    let unsettled = each().filter(|(workload, one)| serves(workload) && !one.settled);
    match unsettled.min_by_key(|(_, one)| (one.unavailable_since.is_none(), !one.is_faulty)) {
        Some(worst) => explained(worst),
        None if matches!(report, Report::Ready) || workloads.iter().copied().any(serves) => {
            Health::healthy("Ready")
        }
        None => Health::healthy(NOT_REPORTED),
    }
}

pub(crate) fn shortfall(view: &View, object: &Object) -> Option<Shortfall> {
    let Health { reason, message, unavailable_since, .. } =
        Some(health(view, object)).filter(|one| !one.settled)?;
    let failed = matches!(report(view, object), Report::NotReady(own) if own.failed);
    let text = if message.is_empty() { reason.clone() } else { format!("{reason}: {message}") };
    Some(Shortfall { failed, reason, text, unavailable_since })
}

/// The workloads and pods that a custom resource controls, also through other custom resources.
pub fn owned_workloads<'a>(view: &'a View, object: &'a Object) -> Vec<&'a Object> {
    let (mut found, mut owners) = (Vec::new(), vec![object]);
    for _ in 0..DEPTH_MAX {
        let owned = Vec::from_iter(owners.drain(..).flat_map(|owner| view.owned_by(owner.uid())));
        // Anyone can name an owner in another namespace.
        let namespace = &object.key().namespace;
        for child in owned
            .into_iter()
            .filter(|one| namespace.is_empty() || one.key().namespace == *namespace)
        {
            found.extend(
                (kinds::is_workload(child.key()) && !child.is_terminating()).then_some(child),
            );
            owners.extend(is_custom(&child.key().kind).then_some(child));
        }
    }
    found
}

/// Whether a workload is meant to keep running. A failed backup does not take its database down.
fn serves(workload: &Object) -> bool {
    let policy =
        workload.view::<Pod>().and_then(|pod| pod.spec.as_ref()?.restart_policy.as_deref());
    !workload.key().is::<Job>() && policy.is_none_or(|policy| policy == "Always")
}

fn report(view: &View, object: &Object) -> Report {
    if let Some(rule) = rule(view, object) {
        let commit =
            view.origin(object.key()).and_then(|at| view.commit_of(&at.source, &at.commit));
        let changed_at = commit.and_then(|commit| commit.status.timings.admitted_at).map(Timestamp);
        return by_rule(rule, &object.value(), changed_at);
    }
    let read = |object: &Object| by_conventions(&object.value());
    let awaits_status =
        || view.kinds().lookup(&object.key().kind).is_some_and(|info| info.awaits_status(object));
    match object.gist(read).cloned().unwrap_or_else(|| read(object)) {
        Report::Nothing if awaits_status() => Report::NotReady(Shortfall::in_progress(
            "waiting for its controller to report a status",
        )),
        report => report,
    }
}

fn rule<'a>(view: &'a View, object: &Object) -> Option<&'a HealthCheckExpr> {
    let own = view.origin(object.key()).map(|origin| origin.source.as_str());
    let sources =
        own.into_iter().chain([MAIN_SOURCE]).filter_map(|name| view.get::<GitSource>("", name));
    sources
        .flat_map(|source| &source.spec.health_check_exprs)
        .find(|rule| rule.group_kind() == object.key().kind)
}

/// A rule has no transition time, so the grace period counts from the last change in Git.
fn by_rule(rule: &HealthCheckExpr, object: &Value, changed_at: Option<Timestamp>) -> Report {
    let unavailable_since = changed_at.or_else(|| created_at(object));
    Report::NotReady(match rule.evaluate(object) {
        _ if is_outdated(object, &object["status"]) => unobserved(),
        Ok(HealthVerdict::Current) => return Report::Ready,
        Ok(HealthVerdict::InProgress) => {
            Shortfall::in_progress("its health rule `inProgress` is true")
        }
        Ok(HealthVerdict::Failed) => Shortfall {
            unavailable_since,
            ..Shortfall::failure("Failed", "its health rule `failed` is true")
        },
        Err(text) => {
            Shortfall { failed: false, reason: "NotReady".to_owned(), text, unavailable_since }
        }
    })
}

fn by_conventions(object: &Value) -> Report {
    let status = &object["status"];
    let condition =
        |name: &str| status["conditions"].as_array()?.iter().find(|one| one["type"] == name);
    let active = |name: &str| condition(name).filter(|one| one["status"] == "True");
    let shortfall = |one: &Value| Shortfall {
        failed: false,
        reason: one["reason"]
            .as_str()
            .filter(|text| !text.is_empty())
            .unwrap_or("NotReady")
            .to_owned(),
        text: one["message"].as_str().unwrap_or_default().to_owned(),
        unavailable_since: time(&one["lastTransitionTime"]).or_else(|| created_at(object)),
    };
    let (ready, stalled) = (condition("Ready"), active("Stalled"));
    let unready = ready.filter(|one| one["status"] == "False").map(shortfall);
    Report::NotReady(
        if [Some(status), ready, stalled].into_iter().flatten().any(|one| is_outdated(object, one))
        {
            Shortfall {
                unavailable_since: unready.and_then(|one| one.unavailable_since),
                ..unobserved()
            }
        } else if let Some(stalled) = stalled {
            Shortfall { failed: true, ..shortfall(stalled) }
        } else if let Some(unready) = unready {
            unready
        } else if let Some(reconciling) = active("Reconciling") {
            Shortfall { unavailable_since: None, ..shortfall(reconciling) }
        } else {
            match ready {
                Some(unknown) if unknown["status"] != "True" => shortfall(unknown),
                Some(_) => return Report::Ready,
                None => return Report::Nothing,
            }
        },
    )
}

/// Whether a custom resource says which generation its status is about.
pub fn reports_generation(object: &Object) -> bool {
    let status = &object.value()["status"];
    let ready =
        status["conditions"].as_array().into_iter().flatten().filter(|one| one["type"] == "Ready");
    ready.chain([status]).any(|one| one["observedGeneration"].as_i64() > Some(0))
}

/// Whether a status or a condition is about an earlier generation.
fn is_outdated(object: &Value, report: &Value) -> bool {
    let observed = report["observedGeneration"].as_i64().filter(|generation| *generation != 0);
    observed.is_some() && observed < object["metadata"]["generation"].as_i64()
}

fn unobserved() -> Shortfall {
    Shortfall::in_progress("waiting for its controller to observe the latest change")
}

fn created_at(object: &Value) -> Option<Timestamp> {
    time(&object["metadata"]["creationTimestamp"])
}

fn time(value: &Value) -> Option<Timestamp> {
    serde_json::from_value::<Time>(value.clone()).ok().as_ref().map(Timestamp::from)
}
