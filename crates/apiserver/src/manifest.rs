//! The manifest of an object in Git, for users who may read the object.

use axum::{
    Json, Router,
    extract::{Extension, Query, State},
    middleware,
    routing::get,
};
use report::manifest::ManifestReport;
use serde::Deserialize;

use crate::{
    Api, Failure, ResourceInfo, User, authz,
    cli_routes::{default_namespace, named},
    gzip,
};

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/mainstay/v1/manifest", get(manifest))
        .layer(middleware::from_fn(gzip::verbs))
}

#[derive(Deserialize)]
struct ManifestQuery {
    object: String,
    #[serde(default = "default_namespace")]
    namespace: String,
    #[serde(default)]
    files: bool,
}

async fn manifest(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<ManifestQuery>,
) -> Result<Json<ManifestReport>, Failure> {
    let view = api.view();
    let (info, key) = named(&view, &query.object, &query.namespace)?;
    let resource = ResourceInfo {
        group: info.group.to_string(),
        resource: info.plural.to_string(),
        namespace: key.namespace.to_string(),
        name: key.name.to_string(),
        ..ResourceInfo::default()
    };
    authz::demand(&view, &user, "get", &resource)?;
    let report = api.backend.manifest(key.clone()).await?;
    let mut report = report.ok_or_else(|| Failure::not_found(format!("{key} is not in Git")))?;
    report.can_read_files = authz::can_read_files(&view, &user, &report.source);
    if !(query.files && report.can_read_files) {
        report.files.clear();
    }
    // Commit messages may be about other teams.
    if !authz::can_see_source(&view, &user, &report.source) {
        report.commits.clear();
        report.fields.values_mut().for_each(|field| (field.commit, field.url) = (None, None));
    }
    Ok(Json(report))
}
