//! Converts custom objects to the requested version, for kinds that need a conversion webhook.
//!
//! In: stored objects, or the value of a write. Out: the same at another version. An object is
//! stored at the version marked `storage`; an object from Git keeps the version of its manifest,
//! because the repository determines what is stored.

use std::borrow::Cow;

use axum::http::StatusCode;
use kinds::{FieldError, KindInfo, Strictness};
use model::Object;
use serde_json::Value;
use smol_str::SmolStr;
use state::View;

use super::{ParsedRequest, options::Filter};
use crate::{Api, Failure, conversion::convert};

/// An object at the requested version.
pub(super) async fn shown<'a>(
    api: &Api,
    ask: &ParsedRequest,
    object: &'a Object,
) -> Result<Cow<'a, Object>, Failure> {
    at(api, &ask.info, &ask.api_version, object).await
}

/// An object at a version.
pub(super) async fn at<'a>(
    api: &Api,
    info: &KindInfo,
    api_version: &str,
    object: &'a Object,
) -> Result<Cow<'a, Object>, Failure> {
    if info.conversion().is_none() || object.api_version() == api_version {
        return Ok(Cow::Borrowed(object));
    }
    let converted = all_at(api, info, api_version, vec![object.clone()]).await?;
    let first = converted.into_iter().next();
    first.map(Cow::Owned).ok_or_else(|| Failure::internal("conversion returned no object"))
}

/// All objects of a collection at the requested version, if the selector reads fields that the
/// stored version may name differently.
pub(super) async fn to_select(
    api: &Api,
    ask: &ParsedRequest,
    view: &View,
    filter: &Filter,
) -> Result<Option<Vec<Object>>, Failure> {
    if ask.info.conversion().is_none() || !filter.fields.read_content() {
        return Ok(None);
    }
    let all = view.of_kind(&ask.info.group_kind(), ask.namespace()).cloned().collect();
    all_at(api, &ask.info, &ask.api_version, all).await.map(Some)
}

/// Objects at a version.
pub(super) async fn all_at(
    api: &Api,
    info: &KindInfo,
    api_version: &str,
    objects: Vec<Object>,
) -> Result<Vec<Object>, Failure> {
    let (caller, bits) = (api.backend.as_ref(), api.backend.random());
    let converted = convert(caller, info, api_version, objects, bits).await;
    converted.map_err(|why| Failure::of(StatusCode::INTERNAL_SERVER_ERROR, "", why))
}

/// The version at which a write stores an object.
pub(super) fn stored_version(info: &KindInfo, view: &View, live: Option<&Object>) -> SmolStr {
    let from_git = live.filter(|live| view.origin(live.key()).is_some());
    from_git.map_or_else(|| info.api_version.clone(), |live| live.api_version().into())
}

/// The value of a write at the version at which it is stored.
pub(super) struct StoredForm {
    pub(super) value: Value,
    pub(super) api_version: SmolStr,
    /// The warnings about the value as it was sent.
    pub(super) warnings: Vec<FieldError>,
}

/// Converts the value of a write to its storage version. A value at another version is first
/// validated against its own schema; those errors are the inner error.
pub(super) async fn to_stored(
    api: &Api,
    ask: &ParsedRequest,
    view: &View,
    value: Value,
    live: Option<&Object>,
    strictness: Strictness,
) -> Result<Result<StoredForm, Vec<FieldError>>, Failure> {
    let to = stored_version(&ask.info, view, live);
    if ask.info.conversion().is_none() || ask.api_version == to {
        let (api_version, warnings) = (ask.api_version.clone(), Vec::new());
        return Ok(Ok(StoredForm { value, api_version, warnings }));
    }
    let read = match view.kinds().admit_change(value, strictness) {
        Ok(read) => read,
        Err(errors) => return Ok(Err(errors)),
    };
    let value = at(api, &ask.info, &to, &read.object).await?.value();
    Ok(Ok(StoredForm { value, api_version: to, warnings: read.warnings }))
}
