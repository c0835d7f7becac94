//! StorageClasses and VolumeAttributesClasses: the types of storage.

use std::collections::BTreeMap;

use k8s_openapi::api::storage::v1::{StorageClass, VolumeAttributesClass};

use crate::{
    Kind, Reason,
    core::pod::defaults::fill,
    meta::{field::Check, names},
};

/// Maximum number of parameters per class.
const PARAMETERS_MAX: usize = 512;
/// Maximum total size of a class's parameters, in bytes: 256 KiB.
const PARAMETERS_BYTES_MAX: usize = 256 << 10;

/// Whether a class is known to need a CSI driver. Other provisioners can run as pods.
fn is_of_csi_driver(class: &StorageClass) -> bool {
    let mut parameters = class.parameters.iter().flatten();
    class.provisioner.split(['.', '-', '/']).any(|word| word == "csi" || word == "longhorn")
        || parameters.any(|(name, _)| name.starts_with("csi.storage.k8s.io/"))
}

impl Kind for StorageClass {
    fn default_fields(&mut self) {
        fill(&mut self.reclaim_policy, "Delete");
        fill(&mut self.volume_binding_mode, "Immediate");
    }

    fn validate(&self, check: &mut Check) {
        validate_driver("provisioner", &self.provisioner, check);
        validate_parameters(self.parameters.as_ref(), check);
        if is_of_csi_driver(self) {
            let text = format!(
                "PVCs of this class stay Pending unless the provisioner is {}: CSI drivers are \
                 accepted but not implemented yet",
                model::LOCAL_DRIVER
            );
            check.warn("provisioner", text);
        }
        let policy = self.reclaim_policy.as_deref().unwrap_or_default();
        check.one_of("reclaimPolicy", policy, &["Delete", "Retain"]);
        let mode = self.volume_binding_mode.as_deref().unwrap_or_default();
        check.one_of("volumeBindingMode", mode, &["Immediate", "WaitForFirstConsumer"]);
        let topologies = self.allowed_topologies.as_deref().unwrap_or_default();
        for (i, term) in topologies.iter().enumerate() {
            let is_empty_value = term.match_label_expressions.as_ref().is_none_or(Vec::is_empty);
            if is_empty_value || topologies[..i].contains(term) {
                check.duplicate(format!("allowedTopologies[{i}].matchLabelExpressions"), "");
            }
            let expressions = term.match_label_expressions.as_deref().unwrap_or_default();
            for (j, e) in expressions.iter().enumerate() {
                let at = format!("allowedTopologies[{i}].matchLabelExpressions[{j}]");
                if expressions[..j].iter().any(|before| before.key == e.key) {
                    check.duplicate(format!("{at}.key"), &e.key);
                }
                for (k, value) in e.values.iter().enumerate() {
                    if e.values[..k].contains(value) {
                        check.duplicate(format!("{at}.values[{k}]"), value);
                    }
                }
                check.text(&format!("{at}.key"), &e.key, names::qualified_name(&e.key));
                if e.values.is_empty() {
                    check.required(format!("{at}.values"), "");
                }
            }
        }
    }

    fn validate_update(&self, live: &Self, check: &mut Check) {
        stays("provisioner", live.provisioner == self.provisioner, check);
        stays("parameters", live.parameters == self.parameters, check);
        stays("reclaimPolicy", live.reclaim_policy == self.reclaim_policy, check);
        stays("volumeBindingMode", live.volume_binding_mode == self.volume_binding_mode, check);
    }
}

/// Validates the name of the provisioner or driver of a class.
fn validate_driver(field: &str, name: &str, check: &mut Check) {
    match name {
        "" => check.required(field, ""),
        name => check.text(field, name, names::qualified_name(&name.to_lowercase())),
    }
}

/// Rejects a change to a field of a class without showing its value, as Kubernetes does.
fn stays(field: &str, same: bool, check: &mut Check) {
    if !same {
        check.invalid(field, (), "field is immutable");
    }
}

fn validate_parameters(parameters: Option<&BTreeMap<String, String>>, check: &mut Check) {
    let Some(parameters) = parameters else { return };
    let bytes: usize = parameters.iter().map(|(key, value)| key.len() + value.len()).sum();
    if parameters.len() > PARAMETERS_MAX {
        let text = format!("Too long: may not be more than {PARAMETERS_MAX} bytes");
        check.error("parameters", Reason::TooLong, text);
    }
    if bytes > PARAMETERS_BYTES_MAX {
        let text = format!("Too long: may not be more than {PARAMETERS_BYTES_MAX} bytes");
        check.error("parameters", Reason::TooLong, text);
    }
    if parameters.contains_key("") {
        check.invalid("parameters", "", "field can not be empty.");
    }
}

impl Kind for VolumeAttributesClass {
    fn validate(&self, check: &mut Check) {
        validate_driver("driverName", &self.driver_name, check);
        if self.parameters.as_ref().is_none_or(BTreeMap::is_empty) {
            check.required("parameters", "must contain at least one key/value pair");
        }
        validate_parameters(self.parameters.as_ref(), check);
    }

    fn validate_update(&self, live: &Self, check: &mut Check) {
        if live.driver_name != self.driver_name {
            check.forbidden("driverName", "updates to driverName are forbidden.");
        }
        if live.parameters != self.parameters {
            check.forbidden("parameters", "updates to parameters are forbidden.");
        }
    }
}
