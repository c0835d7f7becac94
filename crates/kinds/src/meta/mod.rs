//! The rules for metadata, which apply to every kind.

pub(crate) mod field;
pub(crate) mod label_query;
pub(crate) mod names;
pub(crate) mod quantity;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use model::Labels;

use super::{KindInfo, meta::field::Check};

/// Maximum size of one object's annotations, in bytes: 256 KiB, as in Kubernetes.
const ANNOTATIONS_BYTES_MAX: usize = 256 << 10;
/// Finalizers that need no domain in their name.
const STANDARD_FINALIZERS: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];

/// Validates the metadata of an object.
pub(super) fn validate(info: &KindInfo, meta: &ObjectMeta, check: &mut Check) {
    validate_names(info, meta, check);
    validate_labels("metadata.labels", meta.labels.as_ref(), check);
    validate_annotations("metadata.annotations", meta.annotations.as_ref(), check);
    if meta.generation.is_some_and(|g| g < 0) {
        check.not_negative("metadata.generation", meta.generation);
    }
    validate_owners(meta, check);
    validate_finalizers(info, meta.finalizers.as_deref().unwrap_or_default(), check);
}

fn validate_names(info: &KindInfo, meta: &ObjectMeta, check: &mut Check) {
    if let Some(prefix) = meta.generate_name.as_deref().filter(|n| !n.is_empty()) {
        // Random letters follow the prefix, so it may end in a hyphen or a dot.
        let whole = format!("{}a", prefix.trim_end_matches('-'));
        check.text("metadata.generateName", prefix, (info.name_rule)(&whole));
    }
    match meta.name.as_deref().filter(|n| !n.is_empty()) {
        None => check.required("metadata.name", "name or generateName is required"),
        Some(name) => check.text("metadata.name", name, (info.name_rule)(name)),
    }
    match (info.namespaced, meta.namespace.as_deref().filter(|n| !n.is_empty())) {
        (true, Some(namespace)) => {
            check.text("metadata.namespace", namespace, names::dns1123_label(namespace));
        }
        (false, Some(_)) => check.forbidden("metadata.namespace", "not allowed on this type"),
        // The caller takes the namespace from the path or the commit.
        (_, None) => {}
    }
}

fn validate_owners(meta: &ObjectMeta, check: &mut Check) {
    let owners = meta.owner_references.as_deref().unwrap_or_default();
    for (i, owner) in owners.iter().enumerate() {
        let at = format!("metadata.ownerReferences[{i}]");
        for (field, value) in [
            ("apiVersion", &owner.api_version),
            ("kind", &owner.kind),
            ("name", &owner.name),
            ("uid", &owner.uid),
        ] {
            if value.is_empty() {
                check.required(format!("{at}.{field}"), "must not be empty");
            }
        }
        let version = owner.api_version.rsplit('/').next().unwrap_or_default();
        if !owner.api_version.is_empty()
            && (version.is_empty() || owner.api_version.matches('/').count() > 1)
        {
            let text = "must be <group>/<version> or <version>";
            check.invalid(format!("{at}.apiVersion"), &owner.api_version, text);
        }
        if (owner.api_version.as_str(), owner.kind.as_str()) == ("v1", "Event") {
            let text = "/v1, Kind=Event is disallowed from being an owner";
            check.invalid(&at, owner, text);
        }
    }
    let mut controllers = owners.iter().filter(|o| o.controller == Some(true));
    if let (Some(a), Some(b)) = (controllers.next(), controllers.next()) {
        let text = format!(
            "Only one reference can have Controller set to true. Found \"true\" in references for \
             {}/{} and {}/{}",
            a.kind, a.name, b.kind, b.name
        );
        check.invalid("metadata.ownerReferences", owners, text);
    }
}

/// Whether a kind's finalizers must contain a slash. Kubernetes requires that only for the kinds of
/// its main API server: not for custom resources, which the Gateway API's kinds are there, nor for
/// CustomResourceDefinitions and APIServices.
fn needs_qualified_finalizers(info: &KindInfo) -> bool {
    const OTHERS: [&str; 4] = [
        "apiextensions.k8s.io",
        "apiregistration.k8s.io",
        "gateway.networking.k8s.io",
        "mainstay.io",
    ];
    crate::lookup(&info.group_kind()).is_some() && !OTHERS.contains(&info.group.as_str())
}

fn validate_finalizers(info: &KindInfo, finalizers: &[String], check: &mut Check) {
    for (i, name) in finalizers.iter().enumerate() {
        let item = format!("metadata.finalizers[{i}]");
        if needs_qualified_finalizers(info) {
            validate_finalizer("metadata.finalizers", &item, name, check);
        } else {
            check.text("metadata.finalizers", name, names::qualified_name(name));
        }
    }
    let has = |name: &str| finalizers.iter().any(|f| f == name);
    if has("orphan") && has("foregroundDeletion") {
        let text = "finalizer \"orphan\" and \"foregroundDeletion\" cannot be both set";
        check.invalid("metadata.finalizers", finalizers, text);
    }
}

/// Validates one finalizer; Kubernetes reports some errors with the path of the whole `list`.
pub(super) fn validate_finalizer(list: &str, item: &str, name: &str, check: &mut Check) {
    check.text(list, name, names::qualified_name(name));
    if !name.contains('/') && !STANDARD_FINALIZERS.contains(&name) {
        let text = "name is neither a standard finalizer name nor is it fully qualified";
        check.invalid(item, name, text);
    }
}

/// Validates labels.
pub(super) fn validate_labels(field: &str, labels: Option<&Labels>, check: &mut Check) {
    for (key, value) in labels.into_iter().flatten() {
        check.text(field, key, names::qualified_name(key));
        check.text(field, value, names::label_value(value));
    }
}

/// Validates annotations.
pub(super) fn validate_annotations(field: &str, annotations: Option<&Labels>, check: &mut Check) {
    let mut bytes = 0;
    for (key, value) in annotations.into_iter().flatten() {
        check.text(field, key, names::qualified_name(&key.to_lowercase()));
        bytes += key.len() + value.len();
    }
    if bytes > ANNOTATIONS_BYTES_MAX {
        let text = format!("Too long: may not be more than {ANNOTATIONS_BYTES_MAX} bytes");
        check.error(field, super::Reason::TooLong, text);
    }
}

/// Validates a label selector.
pub(super) fn validate_selector(field: &str, selector: &LabelSelector, check: &mut Check) {
    let labels = format!("{field}.matchLabels");
    validate_labels(&labels, selector.match_labels.as_ref(), check);
    for (i, e) in selector.match_expressions.iter().flatten().enumerate() {
        let at = format!("{field}.matchExpressions[{i}]");
        let values = e.values.as_deref().unwrap_or_default();
        match e.operator.as_str() {
            "In" | "NotIn" if values.is_empty() => {
                let text = "must be specified when `operator` is 'In' or 'NotIn'";
                check.required(format!("{at}.values"), text);
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let text = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                check.forbidden(format!("{at}.values"), text);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => {
                check.invalid(format!("{at}.operator"), other, "not a valid selector operator")
            }
        }
        check.text(&format!("{at}.key"), &e.key, names::qualified_name(&e.key));
        for (j, value) in values.iter().enumerate() {
            check.text(&format!("{at}.values[{j}]"), value, names::label_value(value));
        }
    }
}

/// Rejects metadata changes that are not allowed.
pub(super) fn validate_update(live: &ObjectMeta, new: &ObjectMeta, check: &mut Check) {
    if live.deletion_timestamp.is_none() {
        return;
    }
    let before = live.finalizers.as_deref().unwrap_or_default();
    let after = new.finalizers.as_deref().unwrap_or_default();
    let added: Vec<&String> = after.iter().filter(|f| !before.contains(f)).collect();
    if !added.is_empty() {
        let names: Vec<String> = added.iter().map(|f| format!("{f:?}")).collect();
        let text = format!(
            "no new finalizers can be added if the object is being deleted, found new finalizers \
             []string{{{}}}",
            names.join(", ")
        );
        check.forbidden("metadata.finalizers", &text);
    }
}
