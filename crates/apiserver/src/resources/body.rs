//! Reads the body of a request into a JSON value, and checks that its kind and version fit the
//! path.

use axum::{
    body::Bytes,
    http::{HeaderMap, StatusCode, header},
};
use kinds::{FieldError, Reason, Strictness};
use serde_json::Value;

use super::ParsedRequest;
use crate::{
    Api, Failure,
    codec::{self, BodyValue, CodecError},
    resources::{refusal::not_admitted, warning::warned},
};

/// Reads a body. `kind` is the expected kind, for the error message.
pub(crate) fn decode(headers: &HeaderMap, bytes: &Bytes, kind: &str) -> Result<Value, Failure> {
    read(headers, bytes, kind).map(|decoded| decoded.value)
}

/// Reads the body of a write. With strict validation, duplicate fields are rejected along with
/// unknown ones; otherwise they become warnings, unless the client ignores them.
pub(super) fn sent(
    api: &Api,
    ask: &ParsedRequest,
    strictness: Strictness,
) -> Result<(Value, Vec<FieldError>), Failure> {
    let BodyValue { value, problems } = read(&ask.headers, &ask.body, &ask.info.kind)?;
    let problems: Vec<FieldError> = problems.into_iter().map(warned).collect();
    match strictness {
        Strictness::Strict if !problems.is_empty() => {
            let name = value["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            let mut all = api.view().kinds().unknown_fields(value);
            all.extend(problems);
            Err(not_admitted(&ask.info, &name, all))
        }
        Strictness::Ignore => Ok((value, Vec::new())),
        _ => Ok((value, problems)),
    }
}

fn read(headers: &HeaderMap, bytes: &Bytes, kind: &str) -> Result<BodyValue, Failure> {
    let unrecognized = |why: String| {
        Failure::bad_request(format!(
            "the object provided is unrecognized (must be of type {kind}): {why}"
        ))
    };
    let media = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let decoded = codec::decode(bytes, media.unwrap_or_default());
    let decoded = match decoded {
        Ok(decoded) => decoded,
        Err(CodecError::UnknownFormat) => {
            let text = CodecError::UnknownFormat.to_string();
            let code = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return Err(Failure::of(code, "UnsupportedMediaType", text));
        }
        Err(CodecError::Malformed(why)) => {
            return Err(unrecognized(format!("couldn't get version/kind; {why}")));
        }
    };
    match decoded.value.is_object() {
        true => Ok(decoded),
        false => Err(unrecognized("couldn't get version/kind; it is not a map".to_owned())),
    }
}

/// Defaults `apiVersion` and `kind` from the path, and rejects values that do not match it.
pub(super) fn identify(ask: &ParsedRequest, value: &mut Value) -> Result<(), Failure> {
    let kind = value["kind"].as_str().unwrap_or_default();
    let is_other = !kind.is_empty() && ask.info.kind != kind;
    if is_other && ask.info.is_custom() && value["apiVersion"] == ask.api_version.as_str() {
        let detail = format!("Invalid value: {kind:?}: must be {}", ask.info.kind);
        let error = FieldError { field: "kind".to_owned(), reason: Reason::Invalid, detail };
        let name = value["metadata"]["name"].as_str().unwrap_or_default();
        return Err(Failure::not_valid((kind, &ask.info.group), name, &[error]));
    }
    typed_as(value, &ask.api_version, &ask.info.kind)
}

/// As [`identify`], for resources that are not stored.
pub(crate) fn typed_as(value: &mut Value, api_version: &str, kind: &str) -> Result<(), Failure> {
    let text = |value: &Value, field: &str| {
        value[field].as_str().filter(|text| !text.is_empty()).map(str::to_owned)
    };
    let found_kind = text(value, "kind").unwrap_or_else(|| kind.to_owned());
    let found_version = text(value, "apiVersion").unwrap_or_else(|| api_version.to_owned());
    let version = |text: &str| text.rsplit('/').next().unwrap_or_default().to_owned();
    if found_kind != kind {
        return Err(Failure::bad_request(format!(
            "{found_kind} in version {:?} cannot be handled as a {kind}: the path is for {kind} of \
             {api_version}",
            version(&found_version)
        )));
    }
    if found_version != api_version {
        return Err(Failure::bad_request(format!(
            "the API version in the data ({found_version}) does not match the expected API version \
             ({api_version})"
        )));
    }
    value["apiVersion"] = api_version.into();
    value["kind"] = kind.into();
    Ok(())
}
