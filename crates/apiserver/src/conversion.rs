//! Converts custom objects between versions using the CRD's conversion webhook.
//!
//! In: objects and a version. Out: the objects at that version. Kinds without such a webhook pass
//! through unchanged. Called for API responses and writes (`resources::conversion`), and for
//! admission webhooks, which see objects at the version in their rules. The request and the
//! interpretation of its response are in [`kinds::Conversion`].

use std::time::Duration;

use kinds::KindInfo;
use model::Object;

use super::admission::webhooks::{WebhookCaller, uid};

/// The webhook timeout, as in Kubernetes.
const LIMIT: Duration = Duration::from_secs(30);

/// Converts objects to a version, with one webhook call per source version. `bits` is randomness
/// for the request ids. Errors are worded as in Kubernetes.
pub(crate) async fn convert(
    caller: &dyn WebhookCaller,
    info: &KindInfo,
    api_version: &str,
    mut objects: Vec<Object>,
    bits: u128,
) -> Result<Vec<Object>, String> {
    let Some(webhook) = info.conversion() else { return Ok(objects) };
    let mut reviews = 0;
    while let Some(from) = objects.iter().map(Object::api_version).find(|v| *v != api_version) {
        let from = from.to_owned();
        let uid = uid(bits.wrapping_add(reviews));
        reviews += 1;
        let places = objects.iter().enumerate().filter(|(_, object)| object.api_version() == from);
        let places: Vec<usize> = places.map(|(at, _)| at).collect();
        let sent: Vec<&Object> = places.iter().map(|at| &objects[*at]).collect();
        let review = webhook.review(&uid, api_version, &sent);
        let answer = caller.call(&webhook.client, &review, LIMIT).await;
        let answer = answer.map_err(|why| format!("failed: {why}"));
        let converted = answer.and_then(|a| webhook.objects(&uid, api_version, &sent, &a));
        let converted = converted
            .map_err(|why| format!("conversion webhook for {from}, Kind={} {why}", info.kind))?;
        for (at, object) in places.into_iter().zip(converted) {
            objects[at] = object;
        }
    }
    Ok(objects)
}

/// One object at a version.
pub(crate) async fn convert_one(
    caller: &dyn WebhookCaller,
    info: &KindInfo,
    api_version: &str,
    object: Object,
    bits: u128,
) -> Result<Object, String> {
    let converted = convert(caller, info, api_version, vec![object], bits).await?;
    converted.into_iter().next().ok_or_else(|| "conversion returned no object".to_owned())
}
