//! Errors for a rejected body or patch, worded as in Kubernetes.

use axum::http::StatusCode;
use kinds::{FieldError, KindInfo, Reason};

use crate::{Cause, Details, Failure, patch::PatchError, resources::options};

/// The errors in an object: 400 if the body cannot be decoded as the kind, otherwise 422.
pub(super) fn not_admitted(info: &KindInfo, name: &str, errors: Vec<FieldError>) -> Failure {
    let unreadable = |strict: &str, which: &dyn Fn(&FieldError) -> String| {
        let lines: Vec<String> =
            errors.iter().filter(|e| e.reason.is_decoding()).map(which).collect();
        Failure::bad_request(format!(
            "{0} in version {1:?} cannot be handled as a {0}: {strict}{2}",
            info.kind,
            info.version,
            lines.join(", ")
        ))
    };
    let any = |reason: Reason| errors.iter().any(|error| error.reason == reason);
    if any(Reason::TypeInvalid) {
        return unreadable("", &ToString::to_string);
    }
    if any(Reason::Unknown) {
        return unreadable("strict decoding error: ", &|error| error.detail.clone());
    }
    Failure::not_valid((&info.kind, &info.group), name, &errors)
}

/// The error for a patch that cannot be applied, as Kubernetes returns it.
pub(super) fn failure(error: PatchError) -> Failure {
    let text = error.to_string();
    match error {
        PatchError::UnknownType | PatchError::NotStrategic => {
            let code = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            Failure::of(code, "UnsupportedMediaType", text).with(Details::default())
        }
        PatchError::Malformed(_) => Failure::bad_request(text),
        PatchError::TooLarge(_) => {
            Failure::of(StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge", text)
        }
        PatchError::Rejected => {
            Failure::of(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", text).with(Details::default())
        }
        PatchError::Invalid { .. } => {
            let cause = Cause {
                reason: "FieldValueInvalid".to_owned(),
                message: text.trim_start_matches("patch: ").to_owned(),
                field: "patch".to_owned(),
            };
            let details = Details { causes: vec![cause], ..Details::default() };
            let text = format!(" \"\" is invalid: {text}");
            Failure::of(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", text).with(details)
        }
        PatchError::Unfit(_) => options::without_reason(text),
        PatchError::Conflicts(conflicts) => {
            let causes = conflicts.into_iter().map(|conflict| Cause {
                reason: "FieldManagerConflict".to_owned(),
                message: format!("conflict with {}", conflict.manager),
                field: conflict.field,
            });
            let details = Details { causes: causes.collect(), ..Details::default() };
            Failure::conflict(text).with(details)
        }
    }
}
