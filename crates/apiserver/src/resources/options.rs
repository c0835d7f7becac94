//! The options of lists, watches and writes, from the query.

use axum::http::{HeaderMap, StatusCode, header};
use kinds::{FieldError, Reason, Strictness};
use model::{Revision, Selector};

use super::{super::Failure, ParsedRequest, fields::Fields};
use crate::query::Query;

/// The revision that a reader requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadVersion {
    /// The newest revision.
    Newest,
    /// Any revision.
    Any,
    /// At least or exactly this revision, depending on `resourceVersionMatch`.
    At(Revision),
}

/// The meaning of `resourceVersion`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Match {
    Unset,
    Exact,
    NotOlderThan,
}

/// Go's error message for a string that is not a number.
pub(super) fn no_number(parser: &str, text: &str) -> String {
    format!("strconv.{parser}: parsing {text:?}: invalid syntax")
}

/// Reads `resourceVersion`; the error is a message without a status.
pub(super) fn version(query: &Query) -> Result<ReadVersion, String> {
    match query.get("resourceVersion") {
        None => Ok(ReadVersion::Newest),
        Some("0") => Ok(ReadVersion::Any),
        Some(text) => text.parse().map(|n| ReadVersion::At(Revision(n))).map_err(|_| {
            let why = no_number("ParseUint", text);
            format!("resourceVersion: Invalid value: {text:?}: {why}")
        }),
    }
}

/// A failure that Kubernetes gives without a reason.
pub(super) fn without_reason(message: impl Into<String>) -> Failure {
    Failure::of(StatusCode::INTERNAL_SERVER_ERROR, "", message)
}

/// `ListOptions.meta.k8s.io "" is invalid: …`
pub(super) fn not_valid(options: &str, field: &str, reason: Reason, detail: String) -> Failure {
    let error = FieldError { field: field.to_owned(), reason, detail };
    Failure::not_valid((options, "meta.k8s.io"), "", &[error])
}

fn forbidden(field: &str, why: &str) -> Failure {
    not_valid("ListOptions", field, Reason::Forbidden, format!("Forbidden: {why}"))
}

/// The selectors of a request for a collection.
#[derive(Clone, Debug, Default)]
pub(super) struct Filter {
    pub(super) labels: Selector,
    pub(super) fields: Fields,
}

impl Filter {
    pub(super) fn of(ask: &ParsedRequest) -> Result<Self, Failure> {
        let query = &ask.query;
        let labels = query.get("labelSelector").unwrap_or_default();
        let labels =
            kinds::parse_label_query(labels).map_err(|e| Failure::bad_request(e.to_string()))?;
        let fields = query.field_selector();
        let fields = Fields::parse(&ask.info, &ask.api_version, fields)?;
        Ok(Self { labels, fields })
    }

    pub(super) fn matches(&self, object: &model::Object) -> bool {
        self.labels.matches(object.meta().labels.as_ref()) && self.fields.matches(object)
    }

    /// Whether the filter matches all objects.
    pub(super) fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.fields.is_empty()
    }
}

/// `resourceVersionMatch`, checked against the other options.
pub(super) fn matching(query: &Query, watch: bool) -> Result<Match, Failure> {
    let initial = query.flag("sendInitialEvents");
    if initial.is_some() && !watch {
        return Err(forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list"));
    }
    let field = "resourceVersionMatch";
    let found = match query.get(field) {
        None if initial.is_some() => {
            let why = "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan";
            return Err(forbidden(field, why));
        }
        None => return Ok(Match::Unset),
        Some("Exact") => Match::Exact,
        Some("NotOlderThan") => Match::NotOlderThan,
        Some(other) => {
            let text = format!(
                "Unsupported value: {other:?}: supported values: \"Exact\", \"NotOlderThan\", \"\""
            );
            return Err(not_valid("ListOptions", field, Reason::NotSupported, text));
        }
    };
    if watch && initial.is_none() {
        let why =
            "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided";
        return Err(forbidden(field, why));
    }
    if watch && found == Match::Exact {
        let why = "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan";
        return Err(forbidden(field, why));
    }
    if !watch && query.get("continue").is_some() {
        return Err(forbidden(
            field,
            "resourceVersionMatch is forbidden when continue is provided",
        ));
    }
    match query.get("resourceVersion") {
        None if !watch => {
            let why = "resourceVersionMatch is forbidden unless resourceVersion is provided";
            Err(forbidden(field, why))
        }
        Some("0") if found == Match::Exact => {
            let why = "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"";
            Err(forbidden(field, why))
        }
        _ => Ok(found),
    }
}

/// Rejects `continue` on a watch.
pub(super) fn no_continue(query: &Query) -> Result<(), Failure> {
    match query.get("continue") {
        Some(_) => Err(forbidden("continue", "continue is forbidden for watch")),
        None => Ok(()),
    }
}

/// A numeric parameter; `None` when it is absent.
pub(super) fn number(query: &Query, name: &str) -> Result<Option<i64>, Failure> {
    let Some(text) = query.get(name) else { return Ok(None) };
    let parsed = text.parse().map(Some);
    parsed.map_err(|_| Failure::bad_request(no_number("ParseInt", text)))
}

/// The options of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WriteOptions {
    /// Whether to process the write without persisting it.
    pub(super) dry_run: bool,
    /// The treatment of fields that the kind does not have.
    pub(super) strictness: Strictness,
}

impl WriteOptions {
    /// Reads the options; `options` is the name of Kubernetes' type (`CreateOptions`).
    pub(super) fn of(options: &str, query: &Query) -> Result<Self, Failure> {
        let strictness = match query.get("fieldValidation") {
            None | Some("Warn") => Strictness::Warn,
            Some("Strict") => Strictness::Strict,
            Some("Ignore") => Strictness::Ignore,
            Some(other) => {
                let text = format!(
                    "Unsupported value: {other:?}: supported values: \"\", \"Ignore\", \"Strict\", \
                     \"Warn\""
                );
                return Err(not_valid(options, "fieldValidation", Reason::NotSupported, text));
            }
        };
        let manager = query.get("fieldManager").and_then(name_fault);
        if let Some((reason, detail)) = manager {
            return Err(not_valid(options, "fieldManager", reason, detail));
        }
        let values: Vec<&str> = query.all("dryRun").collect();
        Ok(Self { dry_run: dry_run(options, &values)?, strictness })
    }
}

/// Reads `dryRun`, whose only value is `All`.
pub(super) fn dry_run(options: &str, values: &[&str]) -> Result<bool, Failure> {
    if let Some(other) = values.iter().find(|value| !value.is_empty() && **value != "All") {
        let text = format!("Unsupported value: [{other:?}]: supported values: \"All\"");
        return Err(not_valid(options, "dryRun", Reason::NotSupported, text));
    }
    Ok(values.contains(&"All"))
}

/// The content type of a server-side apply.
pub(super) const APPLY: &str = "application/apply-patch+yaml";

/// Whether a request is a server-side apply.
pub(super) fn is_apply(ask: &ParsedRequest) -> bool {
    let media = media(&ask.headers).split(';').next().unwrap_or_default().trim();
    ask.verb == "patch" && media == APPLY
}

pub(super) fn media(headers: &HeaderMap) -> &str {
    headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Maximum length of a manager name in characters, as in Kubernetes: it is stored in every object
/// that the manager writes.
pub(super) const MANAGER_CHARS_MAX: usize = 128;

/// The error in a manager name; `None` for a valid name.
pub(super) fn name_fault(name: &str) -> Option<(Reason, String)> {
    if name.len() > MANAGER_CHARS_MAX {
        let text = format!("Too long: may not be more than {MANAGER_CHARS_MAX} bytes");
        return Some((Reason::TooLong, text));
    }
    name.chars().any(char::is_control).then(|| {
        let text = format!("Invalid value: {name:?}: should only contain printable characters");
        (Reason::Invalid, text)
    })
}
