//! Field selectors: the fields that each kind supports, and their values in an object.

use std::sync::Arc;

use kinds::KindInfo;
use model::Object;
use serde_json::Value;
use smol_str::SmolStr;

use crate::{
    Failure,
    query::{Term, terms},
};

/// Requirements on fields, all of which must hold.
#[derive(Clone, Debug, Default)]
pub(super) struct Fields {
    requirements: Vec<Requirement>,
    /// The kind and the version whose field names the requirements use; absent for those of the
    /// stored object.
    at: Option<(Arc<KindInfo>, SmolStr)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    field: String,
    value: String,
    equal: bool,
}

impl Fields {
    /// Parses `a=b,c!=d`, and rejects fields that the kind does not support in selectors.
    pub(super) fn parse(
        info: &Arc<KindInfo>,
        api_version: &str,
        text: &str,
    ) -> Result<Self, Failure> {
        let read = terms(text).map(|part| requirement(info, api_version, text, part));
        let at =
            (!info.is_shown_as_stored(api_version)).then(|| (info.clone(), api_version.into()));
        Ok(Self { requirements: read.collect::<Result<_, _>>()?, at })
    }

    /// Selects the object with one name.
    pub(super) fn name(name: &str) -> Self {
        let (field, value) = ("metadata.name".to_owned(), name.to_owned());
        Self { requirements: vec![Requirement { field, value, equal: true }], at: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requirements.is_empty()
    }

    /// Whether a requirement is about more than the name and namespace.
    pub(super) fn read_content(&self) -> bool {
        self.requirements.iter().any(|requirement| !requirement.field.starts_with("metadata."))
    }

    /// Requirements of both selectors.
    pub(super) fn and(mut self, other: Self) -> Self {
        self.requirements.extend(other.requirements);
        self
    }

    fn shown(&self, object: &Object) -> Value {
        let value = object.value();
        match &self.at {
            Some((info, api_version)) => info.served_at(api_version, value),
            None => value,
        }
    }

    pub(super) fn matches(&self, object: &Object) -> bool {
        let mut decoded = None;
        self.requirements.iter().all(|requirement| {
            let found = match requirement.field.as_str() {
                "metadata.name" => object.key().name.to_string(),
                "metadata.namespace" => object.key().namespace.to_string(),
                field => text_of(decoded.get_or_insert_with(|| self.shown(object)), field),
            };
            // Released programs know the agent by its own name, and others as the kubelet.
            let is_kubelet = found == "mainstay-agent"
                && requirement.value == "kubelet"
                && ["source", "reportingComponent", "reportingController"]
                    .contains(&&*requirement.field);
            (found == requirement.value || is_kubelet) == requirement.equal
        })
    }
}

fn requirement(
    info: &KindInfo,
    api_version: &str,
    whole: &str,
    part: &str,
) -> Result<Requirement, Failure> {
    let Some(Term { field, value, equal }) = Term::parse(part) else {
        let text = format!("invalid selector: '{whole}'; can't understand '{part}'");
        return Err(Failure::bad_request(text));
    };
    let common = field == "metadata.name" || field == "metadata.namespace" && info.namespaced;
    let own = info.selectable_fields(api_version);
    if !common && !own.contains(&field) {
        let known = match info.namespaced {
            true => "\"metadata.name\", \"metadata.namespace\"",
            false => "\"metadata.name\"",
        };
        let text = match own.is_empty() {
            _ if info.resource() == "jobs.batch" => {
                format!("field label {field:?} not supported for Job")
            }
            true if !info.is_custom() => {
                format!("{field:?} is not a known field selector: only {known}")
            }
            _ => format!("field label not supported: {field}"),
        };
        return Err(Failure::bad_request(text));
    }
    Ok(Requirement { field: field.to_owned(), value: unescaped(value)?, equal })
}

/// A value without the backslashes before `\`, `,` and `=`.
fn unescaped(value: &str) -> Result<String, Failure> {
    let invalid = |why: String| Failure::bad_request(format!("invalid field selector: {why}"));
    let (mut plain, mut chars) = (String::new(), value.chars());
    while let Some(found) = chars.next() {
        plain.push(match found {
            '=' => return Err(invalid(format!("unescaped character in value: {}", b'='))),
            '\\' => match chars.next() {
                Some(escaped @ ('\\' | ',' | '=')) => escaped,
                other => {
                    let other = String::from_iter(other);
                    return Err(invalid(format!("invalid escape sequence: \\{other}")));
                }
            },
            other => other,
        });
    }
    Ok(plain)
}

/// The value of a field, as text.
fn text_of(object: &Value, field: &str) -> String {
    if field == "source" {
        // Newer events name their reporter in another field.
        let pointers = ["/source/component", "/reportingComponent"];
        let mut texts = pointers.into_iter().filter_map(|at| object.pointer(at)?.as_str());
        return texts.find(|text| !text.is_empty()).unwrap_or_default().to_owned();
    }
    let pointer = match field {
        "status.successful" => "/status/succeeded".to_owned(),
        _ => format!("/{}", field.replace('.', "/")),
    };
    match (object.pointer(&pointer), field) {
        (Some(Value::String(text)), _) => text.clone(),
        (Some(Value::Array(items)), "status.podIPs") => {
            let ips = items.iter().filter_map(|item| item["ip"].as_str());
            ips.collect::<Vec<_>>().join(",")
        }
        (Some(Value::Null) | None, "spec.hostNetwork" | "spec.unschedulable") => "false".to_owned(),
        (Some(Value::Null) | None, "status.replicas" | "status.successful") => "0".to_owned(),
        (Some(Value::Null) | None, _) => String::new(),
        (Some(other), _) => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use kinds::lookup;
    use model::GroupKind;
    use serde_json::json;

    use super::*;

    fn check(selector: &str, expected: bool) {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "a", "namespace": "n" },
            "spec": { "nodeName": "n1" }, "status": { "phase": "Running" },
        });
        let info = lookup(&GroupKind::new("", "Pod")).unwrap();
        let fields = Fields::parse(info, &info.api_version, selector).unwrap();
        assert_eq!(fields.matches(&Object::from_value(&pod).unwrap()), expected, "{selector}");
    }

    #[test]
    fn field_selectors_match_by_equality_and_inequality() {
        check("metadata.name=a", true);
        check("metadata.name==b", false);
        check("metadata.namespace!=n", false);
        check("spec.nodeName=n1,status.phase!=Succeeded", true);
        check("spec.nodeName=", false);
        check("spec.hostNetwork=false", true);
        check("spec.hostNetwork=maybe", false);
        check("", true);
    }

    #[test]
    fn event_source_selector_falls_back_to_reporting_component() {
        let info = lookup(&GroupKind::new("", "Event")).unwrap();
        let fields = Fields::parse(info, &info.api_version, "source=kubelet").unwrap();
        let event = |extra: Value| {
            let mut event = json!({
                "apiVersion": "v1", "kind": "Event", "metadata": { "name": "a", "namespace": "n" },
            });
            event.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
            Object::from_value(&event).unwrap()
        };
        let old = json!({ "source": { "component": "kubelet" }, "reportingComponent": "" });
        let new = json!({ "reportingComponent": "kubelet" });
        let other = json!({ "source": { "component": "x" }, "reportingComponent": "kubelet" });
        let found = [old, new, other].map(|extra| fields.matches(&event(extra)));
        assert_eq!(found, [true, true, false]);
    }

    #[test]
    fn unsupported_field_selector_error_names_the_field() {
        let outcome = |kind: &str, selector: &str| {
            let info = lookup(&GroupKind::new("", kind)).unwrap();
            Fields::parse(info, &info.api_version, selector).unwrap_err().message
        };
        assert_eq!(
            outcome("ConfigMap", "metadata.name"),
            "invalid selector: 'metadata.name'; can't understand 'metadata.name'"
        );
        assert_eq!(
            outcome("ConfigMap", "data.a=b"),
            "\"data.a\" is not a known field selector: only \"metadata.name\", \
             \"metadata.namespace\""
        );
        assert_eq!(outcome("Pod", "spec.foo=b"), "field label not supported: spec.foo");
    }
}
