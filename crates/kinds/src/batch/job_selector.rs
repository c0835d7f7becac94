//! The selector and labels by which a Job finds its pods.

use k8s_openapi::api::batch::v1::Job;
use model::Object;
use serde_json::{Map, Value, json};

use crate::batch::job::{CONTROLLER_UID, JOB_NAME, OLD_CONTROLLER_UID, OLD_JOB_NAME};

/// Gives a new Job the selector and the labels with its UID, unless the author chose a selector by
/// `manualSelector`. The object must already have its UID; an object of another kind is returned
/// unchanged.
///
/// Every other field stays as it is, also one that only a later release knows.
pub fn with_own_selector(object: &Object) -> Object {
    let mut value = object.value();
    let is_chosen = value["spec"]["manualSelector"] == true;
    if !object.key().is::<Job>() || !value["spec"].is_object() || is_chosen {
        return object.clone();
    }
    let (uid, name) = (object.uid(), object.key().name.as_str());
    let template = value.pointer("/spec/template/metadata/labels").and_then(Value::as_object);
    let mut labels = template.cloned().unwrap_or_default();
    // A Job without labels of its own gets those of its template.
    let own = value["metadata"]["labels"].as_object();
    let shared = own.is_none_or(|own| *own == labels);
    labels.extend(generated(uid, name));
    if shared {
        value["metadata"]["labels"] = labels.clone().into();
    }
    value["spec"]["template"]["metadata"]["labels"] = labels.into();
    value["spec"]["selector"] = json!({ "matchLabels": { CONTROLLER_UID: uid } });
    Object::from_value(&value).unwrap_or_else(|_| object.clone())
}

fn generated(uid: &str, name: &str) -> Map<String, Value> {
    let labels =
        [(CONTROLLER_UID, uid), (OLD_CONTROLLER_UID, uid), (JOB_NAME, name), (OLD_JOB_NAME, name)];
    labels.into_iter().map(|(label, text)| (label.to_owned(), text.into())).collect()
}
