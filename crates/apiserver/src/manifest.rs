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
    let _turn = crate::previews::turn(&api, &user).await?;
    let report = api.backend.manifest(key.clone()).await?;
    let mut report = report.ok_or_else(|| Failure::not_found(format!("{key} is not in Git")))?;
    report.can_read_files = authz::can_read_files(&view, &user, &report.source);
    if !(query.files && report.can_read_files) {
        report.files.clear();
    }
    // A base outside the source's directory may have objects of other teams.
    if !authz::can_read_files(&view, &user, state::MAIN_SOURCE) {
        let source = view.get::<kinds::GitSource>("", &report.source);
        report
            .files
            .retain(|file, _| source.is_some_and(|source| is_below(file, &source.spec.path)));
    }
    // Commit messages may be about other teams.
    if !authz::can_see_source(&view, &user, &report.source) {
        report.commits.clear();
        report.fields.values_mut().for_each(|field| (field.commit, field.url) = (None, None));
    }
    Ok(Json(report))
}

fn is_below(file: &str, directory: &str) -> bool {
    let mut steps = file.split('/');
    directory
        .split('/')
        .filter(|step| !matches!(*step, "" | "."))
        .all(|step| steps.next() == Some(step))
}

#[cfg(test)]
mod tests {
    use super::is_below;

    #[test]
    fn shared_bases_are_outside_the_directory_of_a_source() {
        assert!(is_below("teams/a/web.yaml", "./teams/a/") && is_below("web.yaml", ""));
        assert!(!is_below("teams/ab/web.yaml", "teams/a") && !is_below("base/web.yaml", "teams/a"));
    }
}
