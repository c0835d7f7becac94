//! Patches of requests: applies the patch in a body to an object.

use kinds::{FieldError, PatchForm, Reason, Strictness};
use serde_json::Value;

use super::{ParsedRequest, managed_fields};
use crate::{
    Failure,
    patch::{self, Patch, PatchError, Schema},
    resources::{
        options::{is_apply, media},
        refusal::{self, failure},
        warning::warned,
    },
};

/// Reads the patch of a request. With strict validation, duplicate fields are rejected; otherwise
/// they become warnings, unless the client ignores them.
pub(super) fn read(
    ask: &ParsedRequest,
    strictness: Strictness,
) -> Result<(Patch, Vec<FieldError>), Failure> {
    let (patch, problems) = Patch::parse(&ask.body, media(&ask.headers)).map_err(failure)?;
    let forms = ask.info.patches(&ask.api_version);
    if matches!(patch, Patch::Strategic(_)) && !forms.contains(&PatchForm::Strategic) {
        return Err(failure(PatchError::NotStrategic));
    }
    managed_fields::check(ask)?;
    match (strictness, &patch) {
        (Strictness::Strict, Patch::Apply(_)) if !problems.is_empty() => {
            let why = problems.join(", ");
            let text = format!("error strict decoding patch: error converting YAML to JSON: {why}");
            Err(Failure::bad_request(text))
        }
        (Strictness::Strict, patch) if !problems.is_empty() => Err(not_strict(patch, &problems)),
        (Strictness::Ignore, _) => Ok((patch, Vec::new())),
        _ => Ok((patch, problems.into_iter().map(warned).collect())),
    }
}

/// The errors in a patched object. An unknown field is reported as an error in the patch, except
/// for server-side apply.
pub(super) fn not_admitted(ask: &ParsedRequest, name: &str, errors: Vec<FieldError>) -> Failure {
    let any = |reason: Reason| errors.iter().any(|error| error.reason == reason);
    let parsed = Patch::parse(&ask.body, media(&ask.headers));
    match parsed {
        Ok((patch, _)) if any(Reason::Unknown) && !any(Reason::TypeInvalid) && !is_apply(ask) => {
            let unknown = errors.iter().filter(|error| error.reason == Reason::Unknown);
            let lines: Vec<String> = unknown.map(|error| error.detail.clone()).collect();
            not_strict(&patch, &lines)
        }
        _ => refusal::not_admitted(&ask.info, name, errors),
    }
}

fn not_strict(patch: &Patch, problems: &[String]) -> Failure {
    let why = format!("strict decoding error: {}", problems.join(", "));
    failure(PatchError::Invalid { value: patch.to_string(), why })
}

/// Applies a patch that is not a server-side apply to a live value; rejects a result that is not a
/// map.
pub(super) fn apply(schema: Schema<'_>, patch: &Patch, live: &Value) -> Result<Value, Failure> {
    let value = patch::apply(live, patch, schema).map_err(failure)?;
    match value.is_object() {
        true => Ok(value),
        false => Err(failure(PatchError::Rejected)),
    }
}
