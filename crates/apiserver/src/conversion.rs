//! Converts custom objects between the versions of their kind by the webhook of the definition.
//!
//! In: objects and a version. Out: the objects at that version. Kinds without such a webhook pass
//! through unchanged. Called for the answers and the writes of the API (`resources::conversion`),
//! and for admission webhooks, which see objects at the version of their rules. The question and
//! the meaning of its answer are in [`kinds::Conversion`].

use std::time::Duration;

use kinds::KindInfo;
use model::Object;

use super::admission::webhooks::{WebhookCaller, uid};

/// The time in which a webhook must answer, as in Kubernetes.
const LIMIT: Duration = Duration::from_secs(30);

/// The objects at a version. The webhook is asked once about all that have the same version;
/// `bits` are random, for the ids of the questions. An error is in Kubernetes' words.
pub(crate) async fn convert(
    caller: &dyn WebhookCaller,
    info: &KindInfo,
    api_version: &str,
    mut objects: Vec<Object>,
    bits: u128,
) -> Result<Vec<Object>, String> {
    let Some(webhook) = info.conversion() else { return Ok(objects) };
    let mut questions = 0;
    while let Some(from) = objects.iter().map(Object::api_version).find(|v| *v != api_version) {
        let from = from.to_owned();
        let uid = uid(bits.wrapping_add(questions));
        questions += 1;
        let places = objects.iter().enumerate().filter(|(_, object)| object.api_version() == from);
        let places: Vec<usize> = places.map(|(at, _)| at).collect();
        let sent: Vec<&Object> = places.iter().map(|at| &objects[*at]).collect();
        let question = webhook.question(&uid, api_version, &sent);
        let answer = caller.call(&webhook.client, &question, LIMIT).await;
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
    converted.into_iter().next().ok_or_else(|| "a conversion gave no object".to_owned())
}
