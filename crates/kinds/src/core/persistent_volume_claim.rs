//! PersistentVolumeClaims: storage that pods request by name.

use k8s_openapi::{
    api::core::v1::{
        PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus,
        TypedLocalObjectReference, TypedObjectReference, VolumeResourceRequirements,
    },
    apimachinery::pkg::api::resource::Quantity as Text,
};
use model::Quantity;
use serde_json::Value;

use super::persistent_volume::{VOLUME_MODES, validate_access_modes};
use crate::{
    Kind,
    core::pod::defaults::fill,
    meta,
    meta::{field::Check, names, quantity},
};

const STORAGE: &str = "storage";

impl Kind for PersistentVolumeClaim {
    const QUANTITIES: &'static [&'static str] = &["allocatedResources"];

    fn default_fields(&mut self) {
        let spec = self.spec.get_or_insert_default();
        fill(&mut spec.volume_mode, "Filesystem");
        if let Some(VolumeResourceRequirements { limits, requests }) = &mut spec.resources {
            quantity::round(limits.as_mut());
            quantity::round(requests.as_mut());
        }
        copy_source(spec);
    }

    fn validate(&self, check: &mut Check) {
        if let Some(spec) = &self.spec {
            validate_spec("spec", spec, check);
        }
    }

    fn prepare_create(&mut self) {
        let phase = Some("Pending".to_owned());
        self.status = Some(PersistentVolumeClaimStatus { phase, ..Default::default() });
    }

    /// Keeps the class and the volume that the cluster chose.
    fn prepare_adopt(&mut self, live: &Self) {
        let (Some(spec), Some(before)) = (&mut self.spec, &live.spec) else { return };
        if spec.storage_class_name.is_none() {
            spec.storage_class_name.clone_from(&before.storage_class_name);
        }
        if spec.volume_name.as_deref().is_none_or(str::is_empty) {
            spec.volume_name.clone_from(&before.volume_name);
        }
    }

    fn validate_update(&self, live: &Self, check: &mut Check) {
        let (Some(before), Some(after)) = (&live.spec, &self.spec) else { return };
        let phase = live.status.as_ref().and_then(|s| s.phase.as_deref());
        let bound = phase == Some("Bound");
        if *before != changeable(before, after, bound) {
            let text = "spec is immutable after creation except resources.requests and \
                        volumeAttributesClassName for bound claims";
            check.forbidden("spec", text);
        } else if bound && shrinks(live, after) {
            let text = "field can not be less than status.capacity";
            check.forbidden("spec.resources.requests.storage", text);
        }
    }

    /// Kubernetes writes the field `apiGroup` of a reference even when it is empty.
    fn written(value: &mut Value) {
        for field in ["dataSource", "dataSourceRef"] {
            let source = value.get_mut("spec").and_then(|s| s.get_mut(field));
            if let Some(source) = source.and_then(Value::as_object_mut) {
                source.entry("apiGroup").or_insert(Value::Null);
            }
        }
    }
}

/// Whether the older field supports a source; Kubernetes ignores other sources there.
fn is_old_source(source: &TypedLocalObjectReference) -> bool {
    match source.api_group.as_deref().unwrap_or_default() {
        "" => source.kind == "PersistentVolumeClaim",
        group => group == "snapshot.storage.k8s.io" && source.kind == "VolumeSnapshot",
    }
}

/// Copies `dataSource`, the older form of `dataSourceRef`, to the newer field, or the newer to the
/// older, whichever is set.
fn copy_source(spec: &mut PersistentVolumeClaimSpec) {
    if spec.data_source_ref.is_none() {
        spec.data_source.take_if(|source| !is_old_source(source));
    }
    match (&spec.data_source, &spec.data_source_ref) {
        (Some(old), None) => {
            let TypedLocalObjectReference { api_group, kind, name } = old.clone();
            let new = TypedObjectReference { api_group, kind, name, namespace: None };
            spec.data_source_ref = Some(new);
        }
        // The older field has no namespace.
        (None, Some(new)) if new.namespace.as_deref().is_none_or(str::is_empty) => {
            let TypedObjectReference { api_group, kind, name, .. } = new.clone();
            spec.data_source = Some(TypedLocalObjectReference { api_group, kind, name });
        }
        _ => {}
    }
}

/// Validates the spec of a PVC, standalone or in a template.
pub(crate) fn validate_spec(at: &str, spec: &PersistentVolumeClaimSpec, check: &mut Check) {
    let modes = spec.access_modes.as_deref().unwrap_or_default();
    let field = format!("{at}.accessModes");
    validate_access_modes(&field, modes, "at least 1 access mode is required", check);
    let field = format!("{at}.resources[storage]");
    match requested(spec) {
        None => check.required(field, ""),
        Some(amount) if Quantity::of(amount) <= Quantity::ZERO => {
            check.invalid(field, &amount.0, "must be greater than zero");
        }
        Some(_) => {}
    }
    for (field, class) in [
        ("storageClassName", &spec.storage_class_name),
        ("volumeAttributesClassName", &spec.volume_attributes_class_name),
    ] {
        if let Some(class) = class.as_deref().filter(|c| !c.is_empty()) {
            check.text(&format!("{at}.{field}"), class, names::dns1123_subdomain(class));
        }
    }
    let mode = spec.volume_mode.as_deref().unwrap_or_default();
    check.one_of(format!("{at}.volumeMode"), mode, &VOLUME_MODES);
    if let Some(selector) = &spec.selector {
        meta::validate_selector(&format!("{at}.selector"), selector, check);
    }
    validate_sources(at, spec, check);
}

fn validate_sources(at: &str, spec: &PersistentVolumeClaimSpec, check: &mut Check) {
    if let Some(TypedLocalObjectReference { api_group, kind, name }) = &spec.data_source {
        let at = format!("{at}.dataSource");
        validate_source(&at, api_group.as_deref(), kind, name, check);
    }
    let Some(new) = &spec.data_source_ref else { return };
    let TypedObjectReference { api_group, kind, name, namespace } = new;
    let at_new = format!("{at}.dataSourceRef");
    validate_source(&at_new, api_group.as_deref(), kind, name, check);
    let namespace = namespace.as_deref().filter(|n| !n.is_empty());
    if let Some(namespace) = namespace {
        let rules = names::dns1123_label(namespace);
        check.text(&format!("{at_new}.namespace"), namespace, rules);
    }
    match &spec.data_source {
        Some(_) if namespace.is_some() => {
            let text = "may not be specified when dataSourceRef.namespace is specified";
            check.invalid(at, "dataSource", text);
        }
        Some(old) if (&old.api_group, &old.kind, &old.name) != (api_group, kind, name) => {
            check.invalid(at, "dataSource", "must match dataSourceRef");
        }
        _ => {}
    }
}

pub(crate) fn requested(spec: &PersistentVolumeClaimSpec) -> Option<&Text> {
    spec.resources.as_ref()?.requests.as_ref()?.get(STORAGE)
}

fn validate_source(at: &str, group: Option<&str>, kind: &str, name: &str, check: &mut Check) {
    if name.is_empty() {
        check.required(format!("{at}.name"), "");
    }
    if kind.is_empty() {
        check.required(format!("{at}.kind"), "");
    }
    match group.filter(|g| !g.is_empty()) {
        Some(group) => {
            check.text(&format!("{at}.apiGroup"), group, names::dns1123_subdomain(group));
        }
        None if kind != "PersistentVolumeClaim" => {
            let text = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
            check.invalid(at, kind, text);
        }
        None => {}
    }
}

/// `after` with the fields that may still change taken from `before`.
fn changeable(
    before: &PersistentVolumeClaimSpec,
    after: &PersistentVolumeClaimSpec,
    bound: bool,
) -> PersistentVolumeClaimSpec {
    let mut same = after.clone();
    // Binding sets the volume; a default class may be set after the PVC is created.
    if before.volume_name.as_deref().is_none_or(str::is_empty) {
        same.volume_name.clone_from(&before.volume_name);
        // A PVC that is waiting for its data source may drop it and start empty.
        if after.data_source.is_none() && after.data_source_ref.is_none() {
            same.data_source.clone_from(&before.data_source);
            same.data_source_ref.clone_from(&before.data_source_ref);
        }
    }
    if before.storage_class_name.is_none() {
        same.storage_class_name = None;
    }
    if bound {
        let class = &before.volume_attributes_class_name;
        same.volume_attributes_class_name.clone_from(class);
        let requests = before.resources.as_ref().and_then(|r| r.requests.clone());
        if let Some(resources) = &mut same.resources {
            resources.requests = requests;
        }
    }
    same
}

fn shrinks(live: &PersistentVolumeClaim, after: &PersistentVolumeClaimSpec) -> bool {
    let amount = |a: Option<&Text>| a.map(Quantity::of).unwrap_or_default();
    let before = amount(live.spec.as_ref().and_then(requested));
    let capacity = live.status.as_ref().and_then(|s| s.capacity.as_ref());
    let now = amount(requested(after));
    now < before && now < amount(capacity.and_then(|c| c.get(STORAGE)))
}
