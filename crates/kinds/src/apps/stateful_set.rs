//! StatefulSets.

use k8s_openapi::{
    api::{
        apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetStatus, StatefulSetUpdateStrategy},
        core::v1::{
            PersistentVolumeClaim, PersistentVolumeClaimStatus, PersistentVolumeClaimVolumeSource,
            PodTemplateSpec, Volume,
        },
    },
    apimachinery::pkg::util::intstr::IntOrString::Int,
};
use model::Quantity;

use super::deployment;
use crate::{
    Kind,
    core::{persistent_volume_claim, pod::defaults},
    meta::{field::Check, names, quantity},
};

/// Maximum length of a DNS label.
const NAME_MAX: usize = 63;
const RETENTIONS: [&str; 2] = ["Retain", "Delete"];

impl Kind for StatefulSet {
    const NEEDED: &'static [&'static str] = &[deployment::SELECTOR];

    fn default_fields(&mut self) {
        let spec = &mut self.spec;
        defaults::fill(&mut spec.pod_management_policy, "OrderedReady");
        spec.service_name.get_or_insert_default();
        spec.replicas.get_or_insert(1);
        spec.revision_history_limit.get_or_insert(10);
        let strategy = spec.update_strategy.get_or_insert_default();
        if strategy.type_.as_deref().is_none_or(str::is_empty) {
            strategy.type_ = Some("RollingUpdate".to_owned());
            strategy.rolling_update.get_or_insert_default();
        }
        if strategy.type_.as_deref() == Some("RollingUpdate")
            && let Some(rolling) = &mut strategy.rolling_update
        {
            rolling.partition.get_or_insert(0);
            rolling.max_unavailable.get_or_insert(Int(1));
        }
        let retention = spec.persistent_volume_claim_retention_policy.get_or_insert_default();
        defaults::fill(&mut retention.when_deleted, "Retain");
        defaults::fill(&mut retention.when_scaled, "Retain");
        spec.volume_claim_templates.iter_mut().flatten().for_each(claim);
        defaults::template(&mut spec.template);
        self.status.get_or_insert_default();
    }

    fn validate(&self, check: &mut Check) {
        let spec = &self.spec;
        let name = self.metadata.name.as_deref().unwrap_or_default();
        // The names of the pods begin with the name of the set, and are part of a DNS name.
        if name.contains('.') {
            check.invalid("metadata.name", name, "must not contain dots");
        }
        if name.len() > NAME_MAX {
            let text = format!("must be no more than {NAME_MAX} characters");
            check.invalid("metadata.name", name, text);
        }
        validate_policies(spec, check);
        check.not_negative("spec.replicas", spec.replicas.map(i64::from));
        check.not_negative("spec.minReadySeconds", spec.min_ready_seconds.map(i64::from));
        let history = spec.revision_history_limit.map(i64::from);
        check.not_negative("spec.revisionHistoryLimit", history);
        let start = spec.ordinals.as_ref().and_then(|o| o.start).map(i64::from);
        check.not_negative("spec.ordinals.start", start);
        let template = with_claims(spec);
        let selector = &spec.selector;
        deployment::validate_selector_and_template("statefulset", selector, &template, check);
    }

    fn prepare_create(&mut self) {
        let available_replicas = Some(0);
        self.status = Some(StatefulSetStatus { available_replicas, ..Default::default() });
    }

    fn validate_update(&self, live: &Self, check: &mut Check) {
        let (before, after) = (&live.spec, &self.spec);
        check.immutable("spec.selector", &before.selector, &after.selector);
        check.immutable("spec.serviceName", &before.service_name, &after.service_name);
        let policy = "spec.podManagementPolicy";
        check.immutable(policy, &before.pod_management_policy, &after.pod_management_policy);
        validate_claim_updates(before, after, check);
    }
}

/// Only the size of a PVC template may change, and it may only grow.
fn validate_claim_updates(before: &StatefulSetSpec, after: &StatefulSetSpec, check: &mut Check) {
    let field = "spec.volumeClaimTemplates";
    let (old, new) = (&before.volume_claim_templates, &after.volume_claim_templates);
    if without_sizes(old.clone()) != without_sizes(new.clone()) {
        let text = "field is immutable, except for increasing spec.resources.requests.storage; for \
             other changes, delete and recreate the StatefulSet, which keeps its PVCs unless \
             persistentVolumeClaimRetentionPolicy.whenDeleted is Delete";
        return check.forbidden(field, text);
    }
    let size = |claim: &PersistentVolumeClaim| {
        claim.spec.as_ref().and_then(persistent_volume_claim::requested).cloned()
    };
    for (i, (old, new)) in old.iter().flatten().zip(new.iter().flatten()).enumerate() {
        if let (Some(old), Some(new)) = (size(old), size(new))
            && Quantity::of(&new) < Quantity::of(&old)
        {
            let text = format!(
                "cannot shrink a PVC; keep {}, or copy the data to the PVCs of a new StatefulSet \
                 with `mainstay volume backup` and `mainstay volume restore`",
                old.0
            );
            check.invalid(format!("{field}[{i}].spec.resources.requests.storage"), &new.0, text);
        }
    }
}

fn without_sizes(templates: Option<Vec<PersistentVolumeClaim>>) -> Vec<PersistentVolumeClaim> {
    let mut templates = templates.unwrap_or_default();
    for spec in templates.iter_mut().filter_map(|template| template.spec.as_mut()) {
        if let Some(requests) = spec.resources.as_mut().and_then(|all| all.requests.as_mut()) {
            requests.remove("storage");
        }
    }
    templates
}

fn claim(claim: &mut PersistentVolumeClaim) {
    let spec = claim.spec.get_or_insert_default();
    defaults::fill(&mut spec.volume_mode, "Filesystem");
    if let Some(resources) = &mut spec.resources {
        quantity::round(resources.limits.as_mut());
        quantity::round(resources.requests.as_mut());
    }
    let phase = Some("Pending".to_owned());
    claim.status = Some(PersistentVolumeClaimStatus { phase, ..Default::default() });
}

/// The template of each pod: every PVC becomes a volume that containers may mount.
fn with_claims(spec: &StatefulSetSpec) -> PodTemplateSpec {
    let mut template = spec.template.clone();
    let pod = template.spec.get_or_insert_default();
    // Each pod gets its own host name, from the names of the set and its Service.
    (pod.hostname, pod.subdomain) = (None, None);
    let claims = spec.volume_claim_templates.iter().flatten();
    let names = claims.map(|c| c.metadata.name.clone().unwrap_or_default());
    let volumes = template.spec.get_or_insert_default().volumes.get_or_insert_default();
    for name in names {
        volumes.retain(|v| v.name != name);
        let claim = PersistentVolumeClaimVolumeSource { claim_name: name.clone(), read_only: None };
        volumes.push(Volume { name, persistent_volume_claim: Some(claim), ..Default::default() });
    }
    template
}

fn validate_policies(spec: &StatefulSetSpec, check: &mut Check) {
    let policy = spec.pod_management_policy.as_deref().unwrap_or_default();
    if !["OrderedReady", "Parallel"].contains(&policy) {
        let text = "must be 'OrderedReady' or 'Parallel'";
        check.invalid("spec.podManagementPolicy", policy, text);
    }
    validate_strategy(&spec.update_strategy.clone().unwrap_or_default(), check);
    if let Some(service) = spec.service_name.as_deref().filter(|name| !name.is_empty()) {
        check.text("spec.serviceName", service, names::dns1123_label(service));
    }
    for (i, claim) in spec.volume_claim_templates.iter().flatten().enumerate() {
        let at = format!("spec.volumeClaimTemplates[{i}].spec");
        let claim_spec = claim.spec.clone().unwrap_or_default();
        persistent_volume_claim::validate_spec(&at, &claim_spec, check);
    }
    if let Some(retention) = &spec.persistent_volume_claim_retention_policy {
        let at = "spec.persistentVolumeClaimRetentionPolicy";
        let when = |policy: &Option<String>| policy.clone().unwrap_or_default();
        check.one_of(format!("{at}.whenDeleted"), &when(&retention.when_deleted), &RETENTIONS);
        check.one_of(format!("{at}.whenScaled"), &when(&retention.when_scaled), &RETENTIONS);
    }
}

fn validate_strategy(strategy: &StatefulSetUpdateStrategy, check: &mut Check) {
    let at = "spec.updateStrategy";
    match (strategy.type_.as_deref(), &strategy.rolling_update) {
        (Some("OnDelete"), Some(rolling)) => {
            let text = "only allowed for updateStrategy 'RollingUpdate'";
            check.invalid(format!("{at}.rollingUpdate"), rolling, text);
        }
        (Some("OnDelete"), None) | (Some("RollingUpdate"), None) => {}
        (Some("RollingUpdate"), Some(rolling)) => {
            let at = format!("{at}.rollingUpdate");
            check.not_negative(format!("{at}.partition"), rolling.partition.map(i64::from));
            if let Some(share) = &rolling.max_unavailable {
                let field = format!("{at}.maxUnavailable");
                deployment::validate_share(&field, share, check);
                deployment::at_most_all(&field, share, check);
                if deployment::is_zero(share) {
                    check.invalid(&field, share, "cannot be 0");
                }
            }
        }
        _ => check.invalid(at, strategy, "must be 'RollingUpdate' or 'OnDelete'"),
    }
}
