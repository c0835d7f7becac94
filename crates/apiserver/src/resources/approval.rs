//! The decision on a certificate request: conditions that are set once and then never change.

use axum::{http::StatusCode, response::Response};
use kinds::{FieldError, Reason};
use model::{Object, Timestamp};
use serde_json::{Value, json};
use state::Part;

use super::{
    ParsedRequest, answer::Shape, body, managed_fields, options::WriteOptions, patching, warning,
    write,
};
use crate::{
    Api, Failure,
    patch::{Patch, Schema},
};

/// Conditions that only `/approval` writes.
const DECISIONS: [&str; 2] = ["Approved", "Denied"];

/// Writes the conditions, labels and annotations of a certificate request, and no other field.
pub(super) async fn serve(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    let now = api.backend.now();
    let shape = Shape::of(ask, false, now)?;
    let is_patch = ask.verb == "patch";
    let name = if is_patch { "PatchOptions" } else { "UpdateOptions" };
    let options = WriteOptions::of(name, &ask.query)?;
    let patch = is_patch.then(|| patching::read(ask, options.strictness)).transpose()?;
    let mut wanted = |live: &Object| {
        let schema = Schema::of(&ask.info, &ask.api_version);
        let mut sent = match &patch {
            Some((Patch::Apply(applied), _)) => {
                managed_fields::apply(api, ask, Some(live), applied)?
            }
            Some((patch, _)) => patching::apply(schema, patch, &live.value())?,
            None => body::decode(&ask.headers, &ask.body, &ask.info.kind)?,
        };
        body::identify(ask, &mut sent)?;
        write::named_as_path(ask, &sent)?;
        decided(&live.value(), &sent, now).map_err(|error| {
            Failure::not_valid((&ask.info.kind, &ask.info.group), &ask.resource.name, &[error])
        })
    };
    let (written, mut warnings) =
        write::replaced(api, ask, options, Part::Status, &mut wanted).await?;
    warnings.extend(patch.into_iter().flat_map(|(_, patch_warnings)| patch_warnings));
    Ok(warning::warn(shape.one(StatusCode::OK, &written.object), &warnings))
}

/// The live request with the conditions, labels and annotations of the client.
fn decided(live: &Value, sent: &Value, now: Timestamp) -> Result<Value, FieldError> {
    let before = list(live);
    let mut after = list(sent);
    let has = |list: &[Value], kind: &str| list.iter().any(|c| c["type"] == kind);
    let wrong = |reason: Reason, detail: String| {
        let field = "status.conditions".to_owned();
        Err(FieldError { field, reason, detail })
    };
    if let Some(gone) = DECISIONS.iter().find(|kind| has(&before, kind) && !has(&after, kind)) {
        let text = format!("Forbidden: updates may not remove a condition of type {gone:?}");
        return wrong(Reason::Forbidden, text);
    }
    if DECISIONS.iter().all(|kind| has(&after, kind)) {
        let text = "Invalid value: \"Denied\": Approved and Denied conditions are mutually \
                    exclusive";
        return wrong(Reason::Invalid, text.to_owned());
    }
    after.iter_mut().for_each(|condition| date(condition, &before, now));
    let mut value = live.clone();
    value["metadata"]["resourceVersion"] = sent["metadata"]["resourceVersion"].clone();
    if let Some(meta) = value["metadata"].as_object_mut() {
        for field in ["labels", "annotations", "managedFields"] {
            meta.remove(field);
            let sent_value = sent["metadata"].get(field).cloned();
            meta.extend(sent_value.map(|sent_value| (field.to_owned(), sent_value)));
        }
    }
    value["status"]["conditions"] = after.into();
    Ok(value)
}

fn list(request: &Value) -> Vec<Value> {
    request["status"]["conditions"].as_array().cloned().unwrap_or_default()
}

/// Adds the times of the last update and of the last change to a condition without them.
fn date(condition: &mut Value, before: &[Value], now: Timestamp) {
    let same = |c: &&Value| c["type"] == condition["type"] && c["status"] == condition["status"];
    let since = before.iter().find(same).map(|c| c["lastTransitionTime"].clone());
    let since = since.filter(|time| !time.is_null()).unwrap_or_else(|| json!(now.to_time()));
    for (field, time) in [("lastUpdateTime", json!(now.to_time())), ("lastTransitionTime", since)] {
        if condition[field].is_null() {
            condition[field] = time;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(conditions: &[(&str, &str)]) -> Value {
        let conditions: Vec<Value> = conditions
            .iter()
            .map(|(kind, since)| {
                json!({ "type": kind, "status": "True", "lastUpdateTime": since,
                        "lastTransitionTime": since })
            })
            .collect();
        json!({ "metadata": { "resourceVersion": "7" }, "status": { "conditions": conditions } })
    }

    fn outcome(live: &Value, sent: &Value) -> String {
        match decided(live, sent, Timestamp(1_000)) {
            Ok(value) => value["status"]["conditions"].to_string(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn csr_approval_is_timestamped_and_irreversible() {
        let mut sent = request(&[]);
        sent["status"]["conditions"] = json!([{ "type": "Approved", "status": "True" }]);
        let approved = outcome(&request(&[]), &sent);
        assert!(approved.contains(r#""lastUpdateTime":"1970-01-01T00:00:01Z""#), "{approved}");
        let live = request(&[("Approved", "2026-01-01T00:00:00Z")]);
        assert!(outcome(&live, &sent).contains(r#""lastTransitionTime":"2026-01-01T00:00:00Z""#));
        assert_eq!(
            outcome(&live, &request(&[])),
            "status.conditions: Forbidden: updates may not remove a condition of type \"Approved\""
        );
        let both = request(&[("Approved", "x"), ("Denied", "x")]);
        assert!(outcome(&live, &both).contains("mutually exclusive"));
    }

    #[test]
    fn approval_updates_only_conditions_and_annotations() {
        let mut sent = request(&[("Denied", "x")]);
        sent["metadata"]["annotations"] = json!({ "by": "me" });
        sent["metadata"]["uid"] = "another".into();
        sent["spec"] = json!({ "request": "another" });
        sent["status"]["certificate"] = "forged".into();
        let mut live = request(&[]);
        live["metadata"]["annotations"] = json!({ "old": "1" });
        let value = decided(&live, &sent, Timestamp(0)).unwrap();
        let expected = json!({ "resourceVersion": "7", "annotations": { "by": "me" } });
        assert_eq!(value["metadata"], expected);
        assert_eq!(value["spec"], Value::Null);
        assert_eq!(value["status"]["certificate"], Value::Null);
    }
}
