//! The parts of a running pod that a client can change, each by a path of its own: containers for
//! debugging (`ephemeralcontainers`), and the resources of its containers (`resize`).

use axum::{http::StatusCode, response::Response};
use model::Object;
use serde_json::Value;
use state::Part;

use super::{
    ParsedRequest, answer::Shape, body, managed_fields, options::WriteOptions, patching, warning,
    write,
};
use crate::{
    Api, Failure,
    patch::{Patch, Schema},
};

/// Changes only the part of a pod that the path names.
pub(super) async fn serve(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    let shape = Shape::of(ask, false, api.backend.now())?;
    let is_patch = ask.verb == "patch";
    let name = if is_patch { "PatchOptions" } else { "UpdateOptions" };
    let options = WriteOptions::of(name, &ask.query)?;
    let (sent, patch, mut field_warnings) = match is_patch {
        true => {
            let (patch, field_warnings) = patching::read(ask, options.strictness)?;
            (Value::Null, Some(patch), field_warnings)
        }
        false => {
            let (sent, field_warnings) = body::sent(api, ask, options.strictness)?;
            (sent, None, field_warnings)
        }
    };
    let mut wanted = |live: &Object| {
        let mut sent = match &patch {
            Some(Patch::Apply(applied)) => managed_fields::apply(api, ask, Some(live), applied)?,
            Some(patch) => {
                let schema = Schema::of(&ask.info, &ask.api_version);
                patching::apply(schema, patch, &ask.shown(live))?
            }
            None => sent.clone(),
        };
        body::identify(ask, &mut sent)?;
        write::named_as_path(ask, &sent)?;
        Ok(with_part(&ask.resource.subresource, live, &sent))
    };
    let (written, warnings) = write::replaced(api, ask, options, Part::Main, &mut wanted).await?;
    field_warnings.extend(warnings);
    Ok(warning::warn(shape.one(StatusCode::OK, &written.object), &field_warnings))
}

/// The live pod with this one part of the pod that the client sent.
fn with_part(part: &str, live: &Object, sent: &Value) -> Value {
    let mut value = live.value();
    for field in ["resourceVersion", "uid"] {
        value["metadata"][field] = sent["metadata"][field].clone();
    }
    if part == "ephemeralcontainers" {
        value["spec"]["ephemeralContainers"] = sent["spec"]["ephemeralContainers"].clone();
        return value;
    }
    for list in ["containers", "initContainers"] {
        let containers = value["spec"].get_mut(list).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            let same = |other: &&Value| other["name"] == container["name"];
            let named = sent["spec"][list].as_array().into_iter().flatten().find(same);
            if let Some(resources) = named.and_then(|named| named.get("resources")) {
                container["resources"] = resources.clone();
            }
        }
    }
    value
}
