//! Admission webhooks: selects the webhooks for a write, builds the request, and interprets the
//! response (kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers).
//!
//! Pure: the caller sends the requests to the webhooks and passes the responses back.

use base64::{Engine, prelude::BASE64_STANDARD};
use k8s_openapi::api::admissionregistration::v1::{
    MatchResources, MutatingWebhook, MutatingWebhookConfiguration, NamedRuleWithOperations,
    ValidatingWebhook, ValidatingWebhookConfiguration, WebhookClientConfig,
};
use kinds::{KindInfo, codec::json_patch::Patcher, meets_conditions};
use model::{GroupKind, Object};
use serde_json::{Value, json};
use state::View;

use crate::{
    mutating,
    write::{Scene, Write},
};

/// The supported versions of AdmissionReview, the preferred one first.
const REVIEWS: [&str; 2] = ["v1", "v1beta1"];
/// The default webhook timeout, in seconds.
const TIMEOUT_SECONDS: u64 = 10;

/// One webhook of a configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct Webhook(MutatingWebhook);

/// The response of a webhook that allows a write.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Consent {
    /// The changes that the webhook makes to the object (RFC 6902); may be empty.
    pub patch: json_patch::Patch,
    /// The warnings for the user.
    pub warnings: Vec<String>,
}

/// The reason why a webhook blocks a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Veto {
    /// The webhook denied the write: the HTTP status, reason and message of the response.
    Denied {
        /// The HTTP status, at least 400.
        code: u16,
        /// A Kubernetes status reason; may be empty.
        reason: String,
        /// The webhook's name and its message.
        message: String,
    },
    /// The conditions of the webhook cannot be evaluated.
    Unclear(String),
    /// The webhook returned no valid response, and the write requires one.
    Unanswered(String),
}

impl std::fmt::Display for Veto {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Denied { message, .. } | Self::Unclear(message) => f.write_str(message),
            Self::Unanswered(message) => write!(f, "Internal error occurred: {message}"),
        }
    }
}

/// Whether any webhook or mutating policy could apply to objects of this kind. They are never
/// invoked for their own configuration, so that a broken one can be fixed.
pub fn concerns(view: &View, info: &KindInfo) -> bool {
    let has = |kind: GroupKind| view.of_kind(&kind, None).next().is_some();
    info.group != "admissionregistration.k8s.io"
        && (view.kinds().has_mutations()
            || has(GroupKind::of::<MutatingWebhookConfiguration>())
            || has(GroupKind::of::<ValidatingWebhookConfiguration>()))
}

/// The mutating webhooks, in the order in which they are called.
pub fn mutating(view: &View) -> Vec<Webhook> {
    let all = view.list::<MutatingWebhookConfiguration>(None);
    all.flat_map(|(_, of)| of.webhooks.iter().flatten()).cloned().map(Webhook).collect()
}

/// The webhooks that can reject a write.
pub fn validating(view: &View) -> Vec<Webhook> {
    let all = view.list::<ValidatingWebhookConfiguration>(None);
    all.flat_map(|(_, of)| of.webhooks.iter().flatten()).map(as_mutating).collect()
}

/// Whether any webhook or mutating policy applies to a write.
pub fn has_matching_hooks(write: &Write<'_>) -> bool {
    let mut all = mutating(write.view).into_iter().chain(validating(write.view));
    concerns(write.view, write.info)
        && (mutating::has_matching_hooks(write)
            || all.any(|hook| hook.review(write, "") != Ok(None)))
}

/// Converts a validating webhook, which has the fields of a mutating one except
/// `reinvocationPolicy`.
fn as_mutating(of: &ValidatingWebhook) -> Webhook {
    let of = of.clone();
    Webhook(MutatingWebhook {
        admission_review_versions: of.admission_review_versions,
        client_config: of.client_config,
        failure_policy: of.failure_policy,
        match_conditions: of.match_conditions,
        match_policy: of.match_policy,
        name: of.name,
        namespace_selector: of.namespace_selector,
        object_selector: of.object_selector,
        reinvocation_policy: None,
        rules: of.rules,
        side_effects: of.side_effects,
        timeout_seconds: of.timeout_seconds,
    })
}

impl Webhook {
    /// The address of the webhook.
    pub fn client(&self) -> &WebhookClientConfig {
        &self.0.client_config
    }

    /// The timeout of the webhook, in seconds.
    pub fn timeout_seconds(&self) -> u64 {
        self.0.timeout_seconds.and_then(|s| u64::try_from(s).ok()).unwrap_or(TIMEOUT_SECONDS)
    }

    /// Whether the webhook is called again after a later webhook has changed the object.
    pub fn is_reinvoked(&self) -> bool {
        self.0.reinvocation_policy.as_deref() == Some("IfNeeded")
    }

    /// The AdmissionReview to send; `None` when the webhook does not apply to this write.
    pub fn review(&self, write: &Write<'_>, uid: &str) -> Result<Option<Value>, Veto> {
        let hook = &self.0;
        let of = MatchResources {
            exclude_resource_rules: None,
            match_policy: hook.match_policy.clone(),
            namespace_selector: hook.namespace_selector.clone(),
            object_selector: hook.object_selector.clone(),
            resource_rules: None,
        };
        let scene = Scene::of(write);
        let rules = hook.rules.iter().flatten().map(|rule| NamedRuleWithOperations {
            api_groups: rule.api_groups.clone(),
            api_versions: rule.api_versions.clone(),
            operations: rule.operations.clone(),
            resource_names: None,
            resources: rule.resources.clone(),
            scope: rule.scope.clone(),
        });
        let mut shapes = rules.filter_map(|rule| scene.shape(&rule, &of));
        let Some((group, version)) = shapes.next().filter(|_| scene.is_selected(&of)) else {
            return Ok(None);
        };
        let conditions = hook.match_conditions.as_deref().unwrap_or_default();
        match meets_conditions(conditions, scene.sight(None)) {
            Ok(true) => Ok(Some(self.review_body(&scene, group, version, uid))),
            Ok(false) => Ok(None),
            Err(_) if !self.is_fail_closed() => Ok(None),
            Err(why) => Err(Veto::Unclear(why)),
        }
    }

    fn is_fail_closed(&self) -> bool {
        self.0.failure_policy.as_deref() != Some("Ignore")
    }

    /// The request in a version that the webhook supports, with the object in the version that the
    /// webhook's rule specifies.
    fn review_body(&self, scene: &Scene<'_>, group: &str, version: &str, uid: &str) -> Value {
        let info = scene.write.info;
        let api_version = match group {
            "" => version.to_owned(),
            group => format!("{group}/{version}"),
        };
        let shown = |value: &Option<Value>| match value {
            Some(value) if scene.write.connection.is_none() => {
                info.served_at(&api_version, value.clone())
            }
            other => other.clone().unwrap_or_default(),
        };
        let mut request = scene.request.clone();
        request["uid"] = uid.into();
        request["object"] = shown(&scene.new);
        request["oldObject"] = shown(&scene.old);
        for field in ["kind", "resource"] {
            request[field]["group"] = group.into();
            request[field]["version"] = version.into();
        }
        request["options"] = match scene.write.operation() {
            "CONNECT" => Value::Null,
            operation => {
                let (first, rest) = operation.split_at(1);
                let kind = format!("{first}{}Options", rest.to_lowercase());
                json!({ "kind": kind, "apiVersion": "meta.k8s.io/v1" })
            }
        };
        let spoken =
            |review: &&&str| self.0.admission_review_versions.iter().any(|v| v == **review);
        let review = REVIEWS.iter().find(spoken).unwrap_or(&REVIEWS[0]);
        json!({
            "kind": "AdmissionReview", "apiVersion": format!("admission.k8s.io/{review}"),
            "request": request,
        })
    }

    /// Decides on the write, given the response or the reason why there is none.
    pub fn verdict(&self, uid: &str, answer: Result<Value, String>) -> Result<Consent, Veto> {
        let name = &self.0.name;
        let read = answer.and_then(|answer| self.read(uid, &answer));
        match read {
            Ok(verdict) => verdict,
            Err(_) if !self.is_fail_closed() => Ok(Consent::default()),
            Err(why) => Err(Veto::Unanswered(format!("failed calling webhook {name:?}: {why}"))),
        }
    }

    /// The object with the webhook's changes; `None` without changes.
    pub fn patched(
        &self,
        write: &Write<'_>,
        question: &Value,
        consent: &Consent,
    ) -> Result<Option<Object>, Veto> {
        match patched(write, question, consent) {
            Ok(object) => Ok(object),
            Err(_) if !self.is_fail_closed() => Ok(None),
            Err(why) => {
                let name = &self.0.name;
                let text = format!("cannot apply the patch from webhook {name:?}: {why}");
                Err(Veto::Unanswered(text))
            }
        }
    }

    /// The decision in a response; an error if the response is invalid.
    fn read(&self, uid: &str, answer: &Value) -> Result<Result<Consent, Veto>, String> {
        let response = &answer["response"];
        let Some(allowed) = response["allowed"].as_bool() else {
            return Err("received invalid webhook response: response.allowed is missing".to_owned());
        };
        if response["uid"].as_str() != Some(uid) {
            let text = "received invalid webhook response: response.uid does not match the request";
            return Err(text.to_owned());
        }
        if !allowed {
            return Ok(Err(self.denied(&response["status"])));
        }
        let warnings = response["warnings"].as_array().into_iter().flatten();
        let warnings = warnings.filter_map(Value::as_str).map(str::to_owned).collect();
        let patch = match response["patch"].as_str().filter(|patch| !patch.is_empty()) {
            None => json_patch::Patch::default(),
            Some(patch) => {
                let wrong = |why: String| format!("received invalid webhook response: {why}");
                let bytes = BASE64_STANDARD.decode(patch);
                let bytes = bytes.map_err(|e| wrong(format!("response.patch: {e}")))?;
                serde_json::from_slice(&bytes)
                    .map_err(|e| wrong(format!("response.patch is not a JSON patch: {e}")))?
            }
        };
        Ok(Ok(Consent { patch, warnings }))
    }

    fn denied(&self, status: &Value) -> Veto {
        let text = |field: &str| status[field].as_str().unwrap_or_default().to_owned();
        let (reason, message) = (text("reason"), text("message"));
        let by = format!("admission webhook {:?} denied the request", self.0.name);
        let code = status["code"].as_u64().and_then(|code| u16::try_from(code).ok());
        Veto::Denied {
            code: code.filter(|code| (400..600).contains(code)).unwrap_or(400),
            message: match (message.as_str(), reason.as_str()) {
                ("", "") => format!("{by} without explanation"),
                ("", reason) => format!("{by}: {reason}"),
                (message, _) => format!("{by}: {message}"),
            },
            reason,
        }
    }
}

/// The object from the request after the patch; `None` if the patch changes nothing.
fn patched(
    write: &Write<'_>,
    question: &Value,
    consent: &Consent,
) -> Result<Option<Object>, String> {
    if consent.patch.0.is_empty() || write.new.is_none() {
        return Ok(None);
    }
    let mut value = question["request"]["object"].clone();
    let mut patcher = Patcher::default();
    for operation in &consent.patch.0 {
        patcher.apply(&mut value, operation.clone()).map_err(|e| e.to_string())?;
    }
    reread(write, value)
}

/// Converts a mutated value to an object; `None` if it equals the object of the write. The object
/// is defaulted and converted to its storage version. It may still be invalid, because a later
/// webhook may fix it; it is validated after all webhooks have been called.
pub(crate) fn reread(write: &Write<'_>, value: Value) -> Result<Option<Object>, String> {
    let admitted = write.view.kinds().admit_change(value.clone(), kinds::Strictness::Ignore);
    let object = match admitted {
        Ok(admitted) => admitted.object,
        Err(_) => Object::from_value(&value).map_err(|e| e.to_string())?,
    };
    Ok(Some(object).filter(|object| write.new != Some(object)))
}
