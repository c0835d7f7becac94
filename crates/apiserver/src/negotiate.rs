//! Negotiates the response format from the `Accept` header.

use axum::http::{HeaderMap, StatusCode, header};

use super::Failure;

/// The format of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Format {
    #[default]
    Json,
    Yaml,
    Protobuf,
}

/// How a response represents objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Form {
    /// Whole objects.
    #[default]
    Objects,
    /// A server-side table, in this version of `meta.k8s.io`.
    Table(&'static str),
    /// Only the metadata of objects.
    Metadata,
}

/// The format and representation of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ResponseFormat {
    pub(super) format: Format,
    pub(super) form: Form,
}

/// The accepted forms of discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Discovery {
    /// One document for each group and version.
    Plain,
    /// One document with all groups, in `apidiscovery.k8s.io` of this version.
    Aggregated(&'static str),
}

pub(super) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const JSON: &str = "application/json";
const YAML: &str = "application/yaml";

/// One entry of an `Accept` header.
struct AcceptEntry<'a> {
    media: &'a str,
    group: &'a str,
    version: &'a str,
    form: &'a str,
}

impl<'a> AcceptEntry<'a> {
    fn parse(text: &'a str) -> Self {
        let mut parts = text.split(';').map(str::trim);
        let mut entry =
            Self { media: parts.next().unwrap_or_default(), group: "", version: "", form: "" };
        for (name, value) in parts.filter_map(|part| part.split_once('=')) {
            match name.trim() {
                "g" => entry.group = value.trim(),
                "v" => entry.version = value.trim(),
                "as" => entry.form = value.trim(),
                _ => {}
            }
        }
        entry
    }

    /// The format of this entry; `None` for protobuf, which is the last resort: objects are
    /// stored as JSON.
    fn format(&self) -> Option<Format> {
        match self.media {
            "" | "*/*" | JSON => Some(Format::Json),
            YAML => Some(Format::Yaml),
            _ => None,
        }
    }

    fn form(&self, list: bool) -> Option<Form> {
        let ours = self.group == "meta.k8s.io";
        match (self.form, self.version) {
            ("", _) => Some(Form::Objects),
            ("Table", "v1") if ours => Some(Form::Table("meta.k8s.io/v1")),
            ("Table", "v1beta1") if ours => Some(Form::Table("meta.k8s.io/v1beta1")),
            ("PartialObjectMetadata", "v1") if ours && !list => Some(Form::Metadata),
            ("PartialObjectMetadataList", "v1") if ours && list => Some(Form::Metadata),
            _ => None,
        }
    }
}

fn accept(headers: &HeaderMap) -> Vec<&str> {
    let values = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|v| !v.is_empty()).collect()
}

/// The first form in an `Accept` header that the server can write. `list` is true for collections
/// and for watches; a watch accepts metadata of an object and of a list.
pub(super) fn accepted(
    headers: &HeaderMap,
    list: bool,
    watch: bool,
) -> Result<ResponseFormat, Failure> {
    let accepted = accept(headers);
    if accepted.is_empty() {
        return Ok(ResponseFormat::default());
    }
    let mut known = false;
    for entry in accepted.into_iter().map(AcceptEntry::parse) {
        let Some(format) = entry.format() else { continue };
        known = true;
        let form = entry.form(list).or_else(|| entry.form(!list).filter(|_| watch));
        let Some(form) = form else { continue };
        if watch && format == Format::Yaml {
            continue;
        }
        return Ok(ResponseFormat { format, form });
    }
    Err(refused(known, watch))
}

/// The form for which a client's first choice is protobuf.
pub(super) fn protobuf_form(headers: &HeaderMap, list: bool) -> Option<Form> {
    Some(AcceptEntry::parse(accept(headers).first()?))
        .filter(|entry| entry.media == PROTOBUF)?
        .form(list)
}

/// Rejects a client that accepts only tables or metadata: responses that are not stored objects
/// have neither form.
pub(super) fn whole(headers: &HeaderMap) -> Result<(), Failure> {
    let accepted = accept(headers);
    let takes = |text: &&str| {
        let entry = AcceptEntry::parse(text);
        entry.format().is_some() && entry.form.is_empty()
    };
    match accepted.is_empty() || accepted.iter().any(takes) {
        true => Ok(()),
        false => Err(refused(true, false)),
    }
}

fn refused(known: bool, watch: bool) -> Failure {
    let only = "only the following media types are accepted: ";
    let text = match (watch, known) {
        (true, _) => format!("{only}{JSON};stream=watch"),
        (false, true) => format!("{only}{JSON}, {YAML}"),
        (false, false) => {
            format!("406: Not Acceptable\n\nAvailable representations: {JSON}, {YAML}")
        }
    };
    Failure::of(StatusCode::NOT_ACCEPTABLE, "NotAcceptable", text)
}

/// The requested form of discovery. A client that names an unknown version gets its next choice or
/// 406, never another version under the requested name.
pub(super) fn discovery(headers: &HeaderMap, aggregates: bool) -> Result<Discovery, Failure> {
    let accepted = accept(headers);
    if accepted.is_empty() {
        return Ok(Discovery::Plain);
    }
    for entry in accepted.into_iter().map(AcceptEntry::parse) {
        let ours = entry.group == "apidiscovery.k8s.io" && entry.form == "APIGroupDiscoveryList";
        match (entry.format(), entry.form, entry.version) {
            (Some(_), "", _) => return Ok(Discovery::Plain),
            (Some(Format::Json), _, "v2") if ours && aggregates => {
                return Ok(Discovery::Aggregated("v2"));
            }
            (Some(Format::Json), _, "v2beta1") if ours && aggregates => {
                return Ok(Discovery::Aggregated("v2beta1"));
            }
            _ => {}
        }
    }
    Err(refused(true, false))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;
    use expect_test::{Expect, expect};

    use super::*;

    fn headers(accept: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, HeaderValue::from_str(accept).unwrap());
        headers
    }

    fn check(accept: &str, list: bool, watch: bool, expected: Expect) {
        let text = match accepted(&headers(accept), list, watch) {
            Ok(ResponseFormat { format, form }) => format!("{format:?} {form:?}"),
            Err(failure) => format!("{}: {failure}", failure.code.as_u16()),
        };
        expected.assert_eq(&text);
    }

    #[test]
    fn first_supported_media_type_wins() {
        check("*/*", false, false, expect!["Json Objects"]);
        check("application/yaml", false, false, expect!["Yaml Objects"]);
        check(
            "application/vnd.kubernetes.protobuf,application/json",
            false,
            false,
            expect!["Json Objects"],
        );
        check(
            "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;\
             g=meta.k8s.io,application/json",
            true,
            false,
            expect![[r#"Json Table("meta.k8s.io/v1")"#]],
        );
        check(
            "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io",
            true,
            false,
            expect!["Json Metadata"],
        );
        check(
            "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io",
            true,
            true,
            expect!["Json Metadata"],
        );
        check("text/html;q=0.9, application/json;q=0.5", false, false, expect!["Json Objects"]);
    }

    #[test]
    fn unsupported_accept_header_returns_406() {
        check(
            "text/html",
            false,
            false,
            expect![[r#"
                406: 406: Not Acceptable

                Available representations: application/json, application/yaml"#]],
        );
        check(
            "application/json;as=Table;v=v2;g=meta.k8s.io",
            true,
            false,
            expect![
                "406: only the following media types are accepted: application/json, \
                 application/yaml"
            ],
        );
        check(
            "application/yaml",
            true,
            true,
            expect![
                "406: only the following media types are accepted: application/json;stream=watch"
            ],
        );
    }

    #[test]
    fn discovery_is_negotiated_strictly() {
        let v2 = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        let beta = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList";
        let ask = |accept: &str, aggregates| discovery(&headers(accept), aggregates).ok();
        let both = format!("{v2},{beta},application/json");
        assert_eq!(ask(&both, true), Some(Discovery::Aggregated("v2")));
        let old = format!("{beta},application/json");
        assert_eq!(ask(&old, true), Some(Discovery::Aggregated("v2beta1")));
        assert_eq!(ask(&old, false), Some(Discovery::Plain));
        assert_eq!(ask(v2, false), None);
        assert_eq!(ask("application/json", true), Some(Discovery::Plain));
    }
}
