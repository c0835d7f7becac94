//! Runs mutating policies and the mutating and validating webhooks on a write.
//!
//! [`admission::webhooks`] selects the webhooks and interprets their responses. A [`WebhookCaller`]
//! sends the requests. The API calls this module for its writes, and the server calls it for
//! commits and for objects created by controllers (docs/adr/0049-webhooks.md).

use std::time::Duration;

use admission::{
    Write, mutating, webhooks,
    webhooks::{Consent, Veto, Webhook},
};
use futures_util::future::{BoxFuture, join_all};
use k8s_openapi::api::admissionregistration::v1::WebhookClientConfig;
use model::Object;
use serde_json::Value;

use crate::{
    conversion::convert_one,
    patch::{self, Schema},
};

/// Sends requests to webhooks.
pub trait WebhookCaller: Send + Sync {
    /// Posts an AdmissionReview or a ConversionReview. Returns the response, or why none arrived
    /// within `limit`.
    fn call<'a>(
        &'a self,
        client: &'a WebhookClientConfig,
        review: &'a Value,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Value, String>>;
}

/// The result of the webhooks for a write that they accept.
#[derive(Clone, Debug, Default)]
pub struct Review {
    /// The object with the webhooks' changes; `None` when no webhook changed it.
    pub object: Option<Object>,
    /// The warnings for the author.
    pub warnings: Vec<String>,
}

/// Applies the MutatingAdmissionPolicies, then calls the mutating webhooks in order: each sees the
/// changes of the previous ones. A policy or webhook with `reinvocationPolicy: IfNeeded` is invoked
/// again if a later webhook changed the object. `bits` is randomness for the request ids.
pub async fn mutate(
    caller: &dyn WebhookCaller,
    write: &Write<'_>,
    bits: u128,
) -> Result<Review, Veto> {
    let hooks = webhooks::mutating(write.view);
    let by_policies = by_policies(write, write.new, false)?;
    let mut review = Review { object: by_policies.clone(), warnings: Vec::new() };
    let mut last_change = 0;
    for (i, hook) in hooks.iter().enumerate() {
        if change(caller, hook, write, &mut review, bits.wrapping_add(i as u128)).await? {
            last_change = i;
        }
    }
    let again = hooks.iter().take(last_change).filter(|hook| hook.is_reinvoked());
    for (i, hook) in again.enumerate() {
        let bits = bits.wrapping_add((hooks.len() + i) as u128);
        change(caller, hook, write, &mut review, bits).await?;
    }
    if review.object != by_policies {
        let again = self::by_policies(write, review.object.as_ref(), true)?;
        review.object = again.or(review.object);
    }
    Ok(review)
}

/// The object of a write with the changes of the MutatingAdmissionPolicies; `None` without changes.
fn by_policies(
    write: &Write<'_>,
    object: Option<&Object>,
    again: bool,
) -> Result<Option<Object>, Veto> {
    let merge = |live: &Value, wanted: &Value| {
        let api_version = live["apiVersion"].as_str().unwrap_or_default();
        patch::configured(live, wanted, Schema::of(write.info, api_version))
    };
    mutating::mutate(&Write { new: object, ..*write }, &merge, again)
}

/// Calls one webhook with all changes so far; returns whether it changed the object.
async fn change(
    caller: &dyn WebhookCaller,
    hook: &Webhook,
    write: &Write<'_>,
    review: &mut Review,
    bits: u128,
) -> Result<bool, Veto> {
    let before = review.object.clone();
    let write = Write { new: before.as_ref().or(write.new), ..*write };
    let Some((sent, consent)) = ask(caller, hook, &write, bits).await? else {
        return Ok(false);
    };
    let mut object = hook.patched(&write, &sent, &consent)?;
    if let Some((changed, new)) = object.take_if(|o| is_converted(&write, o)).zip(write.new) {
        let back = convert_one(caller, write.info, new.api_version(), changed, bits).await;
        object = Some(back.map_err(Veto::Unanswered)?);
    }
    review.warnings.extend(consent.warnings);
    let is_changed = object.is_some();
    review.object = object.or(before);
    Ok(is_changed)
}

/// Whether the webhook of a definition has to convert a changed object back to its own version.
fn is_converted(write: &Write<'_>, changed: &Object) -> bool {
    write.info.conversion().is_some()
        && write.new.is_some_and(|new| new.api_version() != changed.api_version())
}

/// Calls all validating webhooks concurrently; returns the warnings for the author.
pub async fn validate(
    caller: &dyn WebhookCaller,
    write: &Write<'_>,
    bits: u128,
) -> Result<Vec<String>, Veto> {
    let hooks = webhooks::validating(write.view);
    let reviews = hooks.iter().enumerate();
    let reviews = reviews.map(|(i, hook)| ask(caller, hook, write, bits.wrapping_add(i as u128)));
    let mut warnings = Vec::new();
    for answer in join_all(reviews).await {
        warnings.extend(answer?.into_iter().flat_map(|(_, consent)| consent.warnings));
    }
    Ok(warnings)
}

/// The request to a webhook and its accepting response; `None` if the webhook does not match this
/// write.
async fn ask(
    caller: &dyn WebhookCaller,
    hook: &Webhook,
    write: &Write<'_>,
    bits: u128,
) -> Result<Option<(Value, Consent)>, Veto> {
    let uid = uid(bits);
    let Some(mut review) = hook.review(write, &uid)? else { return Ok(None) };
    if write.info.conversion().is_some() {
        let request = &mut review["request"];
        let part = |name: &str| request["kind"][name].as_str().unwrap_or_default();
        let to = format!("{}/{}", part("group"), part("version"));
        for (field, object) in [("object", write.new), ("oldObject", write.old)] {
            let Some(object) = object.filter(|_| !request[field].is_null()) else { continue };
            let shown = convert_one(caller, write.info, &to, object.clone(), bits).await;
            request[field] = shown.map_err(Veto::Unanswered)?.value();
        }
    }
    let limit = Duration::from_secs(hook.timeout_seconds());
    let answer = caller.call(hook.client(), &review, limit).await;
    Ok(Some((review, hook.verdict(&uid, answer)?)))
}

/// Random bits in the form of a UUID.
pub(crate) fn uid(bits: u128) -> String {
    let hex = format!("{bits:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
