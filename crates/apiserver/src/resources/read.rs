//! Get: returns one object, and waits for the revision that a reader requests.

use std::time::Duration;

use axum::{http::StatusCode, response::Response};
use model::Revision;
use state::View;

use super::{
    ParsedRequest,
    answer::Shape,
    conversion,
    options::{self, ReadVersion},
};
use crate::{
    Api, Failure,
    failure::{Cause, Details},
};

/// Seconds that a reader may wait for a future version: Kubernetes' three seconds, in which a
/// server that lags behind catches up.
const FUTURE_SECONDS_MAX: u64 = 3;

/// Returns one object.
pub(super) async fn get(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    let shape = Shape::of(ask, false, api.backend.now())?;
    let version = options::version(&ask.query).map_err(options::without_reason)?;
    let view = view_at_least(api, version).await?;
    let object = view.object(&ask.key());
    let object = object.ok_or_else(|| Failure::no_object(&ask.info, &ask.resource.name))?;
    let object = conversion::shown(api, ask, object).await?;
    Ok(shape.one(StatusCode::OK, &*super::last_applied::for_get(api, ask, object).await?))
}

/// The newest View, once it has reached the requested revision.
pub(super) async fn view_at_least(api: &Api, version: ReadVersion) -> Result<View, Failure> {
    let ReadVersion::At(revision) = version else { return Ok(api.view()) };
    let mut views = api.backend.views();
    let limit = Duration::from_secs(FUTURE_SECONDS_MAX);
    let reached = views.wait_for(|view| view.revision() >= revision);
    match tokio::time::timeout(limit, reached).await {
        Ok(Ok(view)) => Ok(view.clone()),
        Ok(Err(_)) => Err(Failure::unavailable("the server is shutting down")),
        Err(_) => Err(too_large(revision, api.view().revision())),
    }
}

fn too_large(wanted: Revision, current: Revision) -> Failure {
    let text = format!("Timeout: Too large resource version: {wanted}, current: {current}");
    let cause = Cause {
        reason: "ResourceVersionTooLarge".to_owned(),
        message: "Too large resource version".to_owned(),
        field: String::new(),
    };
    let details =
        Details { causes: vec![cause], retry_after_seconds: Some(1), ..Details::default() };
    Failure::timeout(text).with(details)
}
