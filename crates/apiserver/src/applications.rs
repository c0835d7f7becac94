//! The routes of applications: sources, units and Helm releases.

use axum::{
    Json, Router,
    extract::{Extension, Query, State},
    middleware,
    routing::{get, post},
};
use kinds::GitSource;
use report::{
    ApplicationState,
    applications::{Application, ApplicationReport, Applications},
};
use serde::{Deserialize, Serialize};

use crate::{
    Api, Failure, User, authz,
    cli_routes::{is_followed, main_source},
    gzip, previews,
};

/// The state of a source or unit after it was fetched.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SyncReport {
    /// The name of the source or unit.
    pub source: String,
    /// The full ID of its latest commit; absent if it was never fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The state of the source or unit.
    pub state: ApplicationState,
    /// The reason for the state, in one word.
    pub reason: String,
    /// The reason for the state, in one sentence.
    pub message: String,
}

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/mainstay/v1/applications", get(list))
        .route("/mainstay/v1/application", get(one))
        .route("/mainstay/v1/sync", post(sync))
        .layer(middleware::from_fn(gzip::verbs))
}

#[derive(Deserialize)]
struct ListQuery {
    namespace: Option<String>,
    /// Limits the list to this source or unit, without its releases.
    source: Option<String>,
}

/// The applications that the user may see.
async fn list(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<ListQuery>,
) -> Json<Vec<Application>> {
    let view = api.view();
    let is_allowed = |source: &str, action| authz::can_act(&view, &user, source, action);
    let reports = Applications::new(&view, api.backend.now(), &is_allowed);
    let is_visible = |source: &&str| authz::can_see_application(&view, &user, source);
    if let Some(source) = query.source.as_deref() {
        return Json(Vec::from_iter(
            Some(source).filter(is_visible).and_then(|source| reports.source(source)),
        ));
    }
    let names = view.list::<GitSource>(None).map(|(object, _)| object.key().name.as_str());
    Json(
        names
            .filter(is_visible)
            .flat_map(|name| reports.with_releases(name, query.namespace.as_deref()))
            .collect(),
    )
}

#[derive(Deserialize)]
struct ApplicationQuery {
    #[serde(default = "main_source")]
    source: String,
    /// A Helm release of the source: `namespace/name`.
    release: Option<String>,
}

async fn one(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<ApplicationQuery>,
) -> Result<Json<ApplicationReport>, Failure> {
    let (view, source) = (api.view(), &query.source);
    is_followed(&view, source)?;
    let is_allowed = |source: &str, action| authz::can_act(&view, &user, source, action);
    let release = query.release.as_deref().filter(|release| !release.is_empty());
    let report = Applications::new(&view, api.backend.now(), &is_allowed).report(source, release);
    let missing = || match release {
        Some(release) => format!("source {source} has no Helm release {release}"),
        None => format!("source {source} has not been fetched yet"),
    };
    let mut report = report.ok_or_else(|| Failure::not_found(missing()))?;
    crate::container_output::add_to_commits(&view, &user, &mut report.commits);
    Ok(Json(report))
}

async fn sync(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(ApplicationQuery { source, .. }): Query<ApplicationQuery>,
) -> Result<Json<SyncReport>, Failure> {
    is_followed(&api.view(), &source)?;
    let _turn = previews::operation_turn(&api, &user).await?;
    api.backend.sync(source.clone()).await?;
    let report::SourceState { state, reason, message, latest_commit: commit, .. } =
        report::source_state(&api.view(), &source);
    Ok(Json(SyncReport { source, commit, state, reason, message }))
}
