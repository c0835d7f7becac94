//! `mainstay canary promote` and `abort`. They write only to the Raft log, so they work while the
//! Git host is down.

use axum::{
    Json, Router,
    body::Bytes,
    extract::{Extension, Query, State},
    routing::post,
};
use canary::Release;
use k8s_openapi::api::apps::v1::Deployment;
use model::Key;
use report::canaries::CanaryReport;
use serde::{Deserialize, Serialize};
use state::{Outcome, Refusal, View};

use super::{Api, Failure, ResourceInfo, User, authz};

/// Maximum number of attempts while the leader writes the same record.
const ATTEMPTS_MAX: usize = 10;

/// A person's decision about the release that a Deployment is in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CanaryCommand {
    /// The name of the Deployment.
    pub deployment: String,
    /// What to do.
    pub action: CanaryVerb,
    /// Why; recorded in Git.
    #[serde(default)]
    pub reason: String,
    /// The beginning of the ID of the commit that the person means; empty for any.
    #[serde(default)]
    pub commit: String,
    /// Whether to promote during a freeze.
    #[serde(default)]
    pub override_freeze: bool,
}

/// What a person can do with a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CanaryVerb {
    /// Ends the current step.
    Promote,
    /// Ends all steps.
    PromoteFull,
    /// Returns all traffic to the stable version.
    Abort,
}

#[derive(Deserialize)]
struct Scope {
    namespace: String,
}

pub(super) fn routes() -> Router<Api> {
    Router::new().route("/mainstay/v1/canary", post(decide))
}

async fn decide(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(scope): Query<Scope>,
    body: Bytes,
) -> Result<Json<CanaryReport>, Failure> {
    let command: CanaryCommand = serde_json::from_slice(&body)
        .map_err(|e| Failure::bad_request(format!("invalid request: {e}")))?;
    let (key, mut meant) = (Key::of::<Deployment>(&scope.namespace, &command.deployment), None);
    for _ in 0..ATTEMPTS_MAX {
        api.backend.barrier().await?;
        let view = api.view();
        if view.object(&key).is_some_and(|live| canary::unreadable::holding(&view, live).is_some())
        {
            return Err(Failure::conflict(format!(
                "{key} is held, because the record of its release cannot be read: see `mainstay status`"
            )));
        }
        let own = canary::of_deployment(&view, &key)
            .and_then(|(own, _)| canary::records(&view).find(|(_, one)| one.name == own.name));
        let (record, release) = own.ok_or_else(|| {
            Failure::not_found(format!(
                "{key} is not in a canary or blue-green release: see `mainstay canary status`"
            ))
        })?;
        authorize(&view, &user, release)?;
        if command.override_freeze
            && command.action != CanaryVerb::Abort
            && let Some(freeze) = api.backend.freeze_of(&view, release)
        {
            authorize_override(&view, &user, &freeze)?;
        }
        let step = (release.name.clone(), release.status.step);
        if command.action != CanaryVerb::Abort && *meant.get_or_insert_with(|| step.clone()) != step
        {
            break;
        }
        let next =
            decided(&api, &view, release.clone(), &command, &user).map_err(Failure::conflict)?;
        match api.backend.propose(vec![next.replace(record)]).await?.pop() {
            Some(Outcome::Refused(Refusal::Conflict { .. } | Refusal::Outdated { .. })) => {}
            Some(Outcome::Refused(refusal)) => return Err(Failure::conflict(refusal.to_string())),
            _ => return Ok(Json(CanaryReport::of(&view, &next, None))),
        }
    }
    Err(Failure::conflict(
        "the release has changed in the meantime: check `mainstay canary status`, and try again",
    ))
}

/// The user must be allowed to change every Deployment of the release.
fn authorize(view: &View, user: &User, release: &Release) -> Result<(), Failure> {
    release.members.iter().try_for_each(|member| {
        let (namespace, name) =
            (member.deployment.namespace.to_string(), member.deployment.name.to_string());
        let resource = ResourceInfo {
            group: "apps".to_owned(),
            resource: "deployments".to_owned(),
            namespace,
            name,
            ..ResourceInfo::default()
        };
        authz::demand(view, user, "patch", &resource)
    })
}

/// Overriding a freeze needs the permission to end it.
fn authorize_override(view: &View, user: &User, freeze: &str) -> Result<(), Failure> {
    let thaw =
        authz::Action { user, verb: "post", target: authz::Target::Path("/mainstay/v1/freeze") };
    let freezes = ResourceInfo {
        group: "mainstay.io".to_owned(),
        resource: "freezes".to_owned(),
        ..ResourceInfo::default()
    };
    if authz::may(view, &thaw) || authz::demand(view, user, "delete", &freezes).is_ok() {
        return Ok(());
    }
    Err(Failure::forbidden(format!(
        "user {:?} cannot override freeze {freeze:?}: ask someone who may run `mainstay thaw`",
        user.name
    )))
}

fn decided(
    api: &Api,
    view: &View,
    mut release: Release,
    command: &CanaryCommand,
    user: &User,
) -> Result<Release, String> {
    let (now, CanaryCommand { action, reason, commit, .. }) = (api.backend.now(), command);
    if !release.commit.id.as_str().starts_with(commit) {
        return Err(format!(
            "the release is for commit {}, not {commit}",
            release.commit.id.short()
        ));
    }
    if *action == CanaryVerb::Abort {
        return release.abort(&user.name, reason, now).map(|()| release);
    }
    let reason = match api.backend.freeze_of(view, &release) {
        Some(freeze) if command.override_freeze => format!("(overrides freeze {freeze}) {reason}"),
        Some(freeze) => {
            return Err(format!(
                "blocked by freeze \"{freeze}\": add --override-freeze to promote anyway"
            ));
        }
        None => reason.clone(),
    };
    release.promote(*action == CanaryVerb::PromoteFull, &user.name, &reason, now).map(|()| release)
}
