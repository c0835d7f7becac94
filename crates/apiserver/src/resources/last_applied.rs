//! Shows `kubectl apply` the manifest in Git as the configuration that was applied last.
//!
//! kubectl removes the fields that this annotation has and the new file lacks. An object that was
//! pushed has no such annotation, or an outdated one. Nothing is stored, and other clients see the
//! object as it is.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::Secret;
use kinds::LAST_APPLIED;
use model::{Object, Seal};
use serde_json::Value;

use super::ParsedRequest;
use crate::{Api, Failure};

/// The subcommand that kubectl names in a header, since version 1.22.
fn command(ask: &ParsedRequest) -> Option<&str> {
    ask.headers.get("kubectl-command")?.to_str().ok()?.split_once(' ').map(|(_, command)| command)
}

/// The response to a read.
pub(super) async fn for_get<'a>(
    api: &Api,
    ask: &ParsedRequest,
    object: Cow<'a, Object>,
) -> Result<Cow<'a, Object>, Failure> {
    if matches!(command(ask), Some("apply" | "diff")) {
        with_manifest(api, ask, object).await
    } else {
        Ok(object)
    }
}

/// The response to a patch, which `kubectl diff` compares with the object that it has read.
pub(super) async fn for_patch<'a>(
    api: &Api,
    ask: &ParsedRequest,
    object: Cow<'a, Object>,
) -> Result<Cow<'a, Object>, Failure> {
    if command(ask) == Some("diff") { with_manifest(api, ask, object).await } else { Ok(object) }
}

async fn with_manifest<'a>(
    api: &Api,
    ask: &ParsedRequest,
    object: Cow<'a, Object>,
) -> Result<Cow<'a, Object>, Failure> {
    let key = object.key().clone();
    if api.view().origin(&key).is_none() || kinds::order(&object).apply != kinds::Apply::Always {
        return Ok(object);
    }
    // A server that has not fetched the commit yet answers as for any other object.
    let Ok(Some(mut manifest)) = api.backend.pushed_manifest(key).await else { return Ok(object) };
    let annotations = manifest["metadata"].get_mut("annotations").and_then(Value::as_object_mut);
    let is_sealed = annotations.and_then(|all| all.remove(Seal::NAME)).is_some();
    let manifest = kinds::as_manifest(manifest);
    let recorded = object.annotation(LAST_APPLIED).and_then(|text| serde_json::from_str(text).ok());
    if manifest["apiVersion"] != *ask.api_version
        || recorded.is_some_and(|recorded| has_fields(&recorded, &manifest))
    {
        return Ok(object);
    }
    let (mut value, text) = (object.value(), manifest.to_string());
    let text = if is_sealed { kinds::without_values(&text).unwrap_or_default() } else { text };
    value["metadata"]["annotations"][LAST_APPLIED] = text.into();
    Object::from_value(&value).map(Cow::Owned).map_err(|e| Failure::internal(e.to_string()))
}

/// Whether `recorded` has every field and list item of `manifest`, whatever their values.
fn has_fields(recorded: &Value, manifest: &Value) -> bool {
    match manifest {
        Value::Object(fields) => fields
            .iter()
            .all(|(name, value)| recorded.get(name).is_some_and(|own| has_fields(own, value))),
        Value::Array(items) => items.iter().enumerate().all(|(index, item)| {
            recorded
                .get(index)
                .is_some_and(|own| own.get("name") == item.get("name") && has_fields(own, item))
        }),
        _ => true,
    }
}

/// Removes the keys that an apply no longer has in the `stringData` of a Secret in Git. kubectl
/// deletes them from that field, but they are stored in `data`.
pub(super) fn remove_omitted_keys(
    api: &Api,
    ask: &ParsedRequest,
    live: &Object,
    patched: &mut Value,
) {
    let is_apply = command(ask).is_none_or(|command| matches!(command, "apply" | "diff"));
    if !is_apply || !live.key().is::<Secret>() || api.view().origin(live.key()).is_none() {
        return;
    }
    let parse = |text: Option<&str>| serde_json::from_str::<Value>(text?).ok();
    let now = parse(patched["metadata"]["annotations"][LAST_APPLIED].as_str());
    let Some((before, now)) = parse(live.annotation(LAST_APPLIED)).zip(now) else { return };
    let has = |manifest: &Value, field: &str, key: &str| manifest[field].get(key).is_some();
    if let Some(data) = patched.get_mut("data").and_then(Value::as_object_mut) {
        data.retain(|key, _| {
            !has(&before, "stringData", key)
                || has(&now, "stringData", key)
                || has(&now, "data", key)
        });
    }
}

/// Rejects a patch of an object in Git that removes a line whose removal would have no effect.
pub(super) fn check_removals(
    api: &Api,
    ask: &ParsedRequest,
    live: &Object,
    patched: &Value,
) -> Result<(), Failure> {
    if patched["kind"] != "Service" || api.view().origin(live.key()).is_none() {
        return Ok(());
    }
    let mut patched = patched.clone();
    // The list is derived from `clusterIP`, and is not in the user's file.
    if let Some(spec) = patched["spec"].as_object_mut() {
        spec.remove("clusterIPs");
    }
    match Object::from_value(&patched).ok().and_then(|patched| state::lost_removal(live, &patched))
    {
        Some(problem) => {
            let why = format!("{}, or delete the Service and create it again", problem.message);
            Err(Failure::refused(&ask.info, &live.key().name, &why))
        }
        None => Ok(()),
    }
}
