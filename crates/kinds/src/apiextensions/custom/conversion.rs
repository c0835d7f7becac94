//! Conversion of custom resources between versions by the definition's webhook.
//!
//! Input: objects at one version. Output: the webhook request, and the objects in its response. The
//! caller sends the request. A definition without a webhook needs none of this: its versions differ
//! only in their schemas. (kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/
//! custom-resource-definition-versioning, "Webhook conversion")

use k8s_openapi::{
    api::admissionregistration::v1::{ServiceReference, WebhookClientConfig},
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinitionSpec,
};
use model::Object;
use serde_json::{Value, json};

/// The supported version of ConversionReview.
const REVIEW: &str = "apiextensions.k8s.io/v1";

/// The webhook that converts the objects of a custom kind.
#[derive(Clone, Debug, PartialEq)]
pub struct Conversion {
    /// The address of the webhook.
    pub client: WebhookClientConfig,
}

impl Conversion {
    /// The webhook of a definition; `None` when its versions differ only by their schemas.
    pub(super) fn of(spec: &CustomResourceDefinitionSpec) -> Option<Self> {
        let conversion = spec.conversion.as_ref().filter(|c| c.strategy == "Webhook")?;
        let client = conversion.webhook.as_ref()?.client_config.clone()?;
        let service = client.service.map(|service| ServiceReference {
            name: service.name,
            namespace: service.namespace,
            path: service.path,
            port: service.port,
        });
        let (ca_bundle, url) = (client.ca_bundle, client.url);
        Some(Self { client: WebhookClientConfig { ca_bundle, service, url } })
    }

    /// The ConversionReview that requests objects at another version.
    pub fn review(&self, uid: &str, api_version: &str, objects: &[&Object]) -> Value {
        let objects: Vec<Value> = objects.iter().map(|object| object.value()).collect();
        json!({
            "kind": "ConversionReview", "apiVersion": REVIEW,
            "request": { "uid": uid, "desiredAPIVersion": api_version, "objects": objects },
        })
    }

    /// The converted objects in request order, or the reason why the response is invalid, in
    /// Kubernetes' wording.
    pub fn objects(
        &self,
        uid: &str,
        api_version: &str,
        sent: &[&Object],
        answer: &Value,
    ) -> Result<Vec<Object>, String> {
        let response = &answer["response"];
        if !response.is_object() {
            return Err("failed: no response provided".to_owned());
        }
        if response["uid"] != uid {
            let found = response["uid"].as_str().unwrap_or_default();
            return Err(format!("failed: expected response.uid={uid:?}, got {found:?}"));
        }
        let result = &response["result"];
        if result["status"] != "Success" {
            let status = result["status"].as_str().unwrap_or_default();
            return Err(match result["message"].as_str().filter(|text| !text.is_empty()) {
                Some(message) => format!("failed: {message}"),
                None => format!("failed: response.result.status was '{status}', not 'Success'"),
            });
        }
        let converted = response["convertedObjects"].as_array().map_or(&[][..], Vec::as_slice);
        if converted.len() != sent.len() {
            let (found, expected) = (converted.len(), sent.len());
            return Err(format!("returned {found} objects, expected {expected}"));
        }
        let pairs = sent.iter().zip(converted).enumerate();
        pairs
            .map(|(i, (sent, converted))| {
                restored(sent, converted.clone(), api_version)
                    .map_err(|why| format!("returned invalid converted object at index {i}: {why}"))
            })
            .collect()
    }
}

/// A converted object with the metadata of the object that was sent: a webhook may change only
/// labels and annotations.
fn restored(sent: &Object, mut value: Value, api_version: &str) -> Result<Object, String> {
    let found = value["apiVersion"].as_str().unwrap_or_default();
    if found != api_version {
        let text = "invalid groupVersion, expected";
        return Err(format!("{text} {api_version}, received {found}"));
    }
    let (kind, found) = (&sent.key().kind.kind, value["kind"].as_str().unwrap_or_default());
    if found != *kind {
        return Err(format!("invalid kind, expected {kind}, received {found}"));
    }
    let mut metadata = sent.value()["metadata"].take();
    for field in ["labels", "annotations"] {
        match value["metadata"][field].take() {
            Value::Null => drop(metadata.as_object_mut().map(|metadata| metadata.remove(field))),
            texts => metadata[field] = texts,
        }
    }
    value["metadata"] = metadata;
    Object::from_value(&value).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plum(api_version: &str, metadata: Value) -> Value {
        json!({ "apiVersion": api_version, "kind": "Plum", "metadata": metadata })
    }

    #[test]
    fn conversion_response_must_match_the_request() {
        let webhook = Conversion { client: WebhookClientConfig::default() };
        let own = json!({ "name": "a", "namespace": "n", "uid": "u", "labels": { "old": "1" } });
        let sent = Object::from_value(&plum("fruit.example/v1", own)).unwrap();
        let to = "fruit.example/v2";
        let take = |response: Value| {
            let answer = json!({ "response": response });
            let objects = webhook.objects("id", to, &[&sent], &answer)?;
            Ok::<Value, String>(objects[0].value())
        };
        let done = |objects: Value| {
            let result = json!({ "status": "Success" });
            json!({ "uid": "id", "result": result, "convertedObjects": objects })
        };
        let other = plum(to, json!({ "name": "b", "labels": { "new": "1" } }));
        let own = json!({ "name": "a", "namespace": "n", "uid": "u", "labels": { "new": "1" } });
        assert_eq!(take(done(json!([other]))), Ok(plum(to, own)));
        let failed = json!({ "status": "Failed", "message": "no such colour" });
        let wrong = [
            (json!({ "uid": "x" }), "failed: expected response.uid=\"id\", got \"x\""),
            (json!({ "uid": "id", "result": failed }), "failed: no such colour"),
            (done(json!([])), "returned 0 objects, expected 1"),
            (
                done(json!([plum("fruit.example/v1", json!({ "name": "a" }))])),
                "returned invalid converted object at index 0: invalid groupVersion, expected \
                 fruit.example/v2, received fruit.example/v1",
            ),
        ];
        for (response, why) in wrong {
            assert_eq!(take(response), Err(why.to_owned()));
        }
    }
}
