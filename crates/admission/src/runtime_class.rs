//! The settings that a RuntimeClass adds to its pods: the overhead of the sandbox, and the nodes
//! that have the runtime (kubernetes.io/docs/concepts/containers/runtime-class).

use std::collections::BTreeMap;

use k8s_openapi::{
    api::node::v1::{RuntimeClass, Scheduling},
    apimachinery::pkg::api::resource::Quantity as Text,
};
use model::Quantity;
use serde_json::{Value, json};

use super::{Attempt, Refusal, pod};

type Amounts = BTreeMap<String, Text>;

/// Adds the settings of the pod's runtime class, which must exist.
pub(super) fn fill(attempt: &Attempt<'_>, value: &mut Value) -> Result<(), Refusal> {
    let (_, name) = pod::namespace_and_name(value);
    let spec = &mut value["spec"];
    let refused = |why: String| attempt.refused(&name, &why);
    let class = match pod::text(spec, "runtimeClassName") {
        Some(class) => {
            let found: Option<&RuntimeClass> = attempt.view.get("", &class);
            let why = || refused(format!("pod rejected: RuntimeClass {class:?} not found"));
            Some(found.ok_or_else(why)?)
        }
        None => None,
    };
    let overhead = class.and_then(|class| class.overhead.as_ref());
    overhead_of(overhead.map(|of| of.pod_fixed.clone().unwrap_or_default()), spec)
        .map_err(|why| refused(why.to_owned()))?;
    match class.and_then(|class| class.scheduling.as_ref()) {
        Some(scheduling) => place_with(scheduling, spec).map_err(refused),
        None => Ok(()),
    }
}

/// Sets the overhead of the runtime class; a pod with a different overhead is rejected.
fn overhead_of(fixed: Option<Amounts>, spec: &mut Value) -> Result<(), &'static str> {
    // A pod that cannot be decoded is rejected at admission.
    let own: Amounts = model::read(&spec["overhead"]).unwrap_or_default();
    let read = |amounts: &Amounts| -> BTreeMap<String, Quantity> {
        amounts.iter().map(|(name, amount)| (name.clone(), Quantity::of(amount))).collect()
    };
    match fixed {
        None if own.is_empty() => Ok(()),
        None => Err("pod rejected: Pod Overhead set without corresponding RuntimeClass defined \
                     Overhead"),
        Some(fixed) if own.is_empty() || read(&own) == read(&fixed) => {
            spec["overhead"] = json!(fixed);
            Ok(())
        }
        Some(_) => {
            Err("pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead")
        }
    }
}

/// Adds the labels of the nodes that have the runtime, and tolerations for their taints.
fn place_with(scheduling: &Scheduling, spec: &mut Value) -> Result<(), String> {
    for (label, wanted) in scheduling.node_selector.iter().flatten() {
        let own = spec["nodeSelector"].get(label).and_then(Value::as_str);
        if let Some(own) = own.filter(|own| own != wanted) {
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{label}] = {wanted}; \
                 pod.spec.nodeSelector[{label}] = {own}"
            ));
        }
        match spec["nodeSelector"].as_object_mut() {
            Some(labels) => drop(labels.insert(label.clone(), wanted.as_str().into())),
            None => spec["nodeSelector"] = json!({ label: wanted }),
        }
    }
    let tolerations: Vec<Value> =
        scheduling.tolerations.iter().flatten().map(|t| json!(t)).collect();
    if let Some(list) = spec["tolerations"].as_array_mut() {
        let missing = tolerations.into_iter().filter(|toleration| !list.contains(toleration));
        let missing: Vec<Value> = missing.collect();
        list.extend(missing);
    }
    Ok(())
}
