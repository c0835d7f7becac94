//! SealedSecrets: creates the Secret that their controller would create, with the values still
//! encrypted.
//!
//! Where the CustomResourceDefinition of SealedSecrets exists, the objects are left to their
//! controller. Otherwise the Secret is created here, and servers with the controller's key decrypt
//! it (docs/adr/0044-sealed-by-others.md).

use base64::{Engine as _, engine::general_purpose::STANDARD};
use model::{Seal, SealScope};
use serde::Deserialize;
use serde_json::{Map, Value, json};

const API_VERSION: &str = "bitnami.com/v1alpha1";

/// The prefix of the annotations for scopes.
const MARKS: &str = "sealedsecrets.bitnami.com/";

/// Whether an object is a SealedSecret.
pub(super) fn is_one(api_version: &str, kind: &str) -> bool {
    (api_version, kind) == (API_VERSION, "SealedSecret")
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Spec {
    encrypted_data: Map<String, Value>,
    template: Template,
    /// All values as a single text, as in versions before 0.7.
    data: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Template {
    metadata: Value,
    #[serde(rename = "type")]
    secret_type: Value,
    immutable: Value,
    data: Map<String, Value>,
}

/// The Secret of a SealedSecret; an error has its field.
pub(super) fn secret_of(object: &Value) -> Result<Value, (String, String)> {
    let wrong = |field: &str, message: &str| Err((field.to_owned(), message.to_owned()));
    let spec = serde_json::from_value::<Spec>(object["spec"].clone());
    let spec = spec.map_err(|e| ("spec".to_owned(), model::explain(&e.to_string())))?;
    if !spec.data.is_null() {
        return wrong("spec.data", "sealed by a version older than 0.7: seal it again");
    }
    let mut data = Map::new();
    for (name, text) in &spec.template.data {
        let field = format!("spec.template.data.{name}");
        match text.as_str() {
            Some(text) if text.contains("{{") => {
                return wrong(&field, "templates are not supported: seal the complete value");
            }
            Some(text) => drop(data.insert(name.clone(), STANDARD.encode(text).into())),
            None => return wrong(&field, "expected a string"),
        }
    }
    for (name, sealed) in &spec.encrypted_data {
        let sealed = sealed.as_str().map(|text| text.split_whitespace().collect::<String>());
        match sealed.filter(|text| STANDARD.decode(text).is_ok()) {
            Some(text) => {
                data.insert(name.clone(), STANDARD.encode(Seal::of_controller(&text)).into())
            }
            None => return wrong(&format!("spec.encryptedData.{name}"), "expected base64"),
        };
    }
    let meta = &object["metadata"];
    let is_marked = |mark: &str| meta["annotations"][format!("{MARKS}{mark}")] == "true";
    let scope = match () {
        () if is_marked("cluster-wide") => SealScope::Cluster,
        () if is_marked("namespace-wide") => SealScope::Namespace,
        () => SealScope::Strict,
    };
    let mut annotations =
        spec.template.metadata["annotations"].as_object().cloned().unwrap_or_default();
    let seal = Seal { controller: Some(scope), ..Seal::default() };
    let seal = serde_json::to_string(&seal).unwrap_or_default();
    annotations.insert(Seal::NAME.to_owned(), seal.into());
    let mut secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": { "name": meta["name"], "namespace": meta["namespace"], "annotations": annotations },
        "data": data,
    });
    let more = [("type", &spec.template.secret_type), ("immutable", &spec.template.immutable)];
    for (field, value) in more.into_iter().filter(|(_, value)| !value.is_null()) {
        secret[field] = value.clone();
    }
    if let labels @ Value::Object(_) = &spec.template.metadata["labels"] {
        secret["metadata"]["labels"] = labels.clone();
    }
    Ok(secret)
}
