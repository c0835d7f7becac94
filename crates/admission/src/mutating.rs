//! MutatingAdmissionPolicies and their bindings, which modify an object before it is validated
//! (kubernetes.io/docs/reference/access-authn-authz/mutating-admission-policy).

use k8s_openapi::api::admissionregistration::v1::{
    MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, MutatingAdmissionPolicySpec, ParamRef,
};
use kinds::{Merge, MutationRules};
use model::Object;
use serde_json::Value;

use crate::{
    webhooks::{Veto, reread},
    write::{Scene, Write},
};

/// One policy with one of its bindings.
struct PolicyUse<'a> {
    name: &'a str,
    binding: &'a str,
    spec: &'a MutatingAdmissionPolicySpec,
    rules: &'a MutationRules,
    parameters: Option<&'a ParamRef>,
}

/// Whether any policy applies to a write.
pub(crate) fn has_matching_hooks(write: &Write<'_>) -> bool {
    write.view.kinds().has_mutations() && !bound(&Scene::of(write)).is_empty()
}

/// The object after all policies are applied; `None` if no policy changes it. With `again`, only
/// policies with `reinvocationPolicy: IfNeeded` are evaluated.
pub fn mutate(write: &Write<'_>, merge: Merge<'_>, again: bool) -> Result<Option<Object>, Veto> {
    if !write.view.kinds().has_mutations() || write.new.is_none() {
        return Ok(None);
    }
    let first = Scene::of(write);
    let policies = bound(&first);
    let (mut object, mut last_change) = (None, 0);
    for (i, one) in policies.iter().enumerate().filter(|(_, one)| !again || one.rules.is_repeated())
    {
        if let Some(changed) = one.apply(write, object.as_ref(), merge)? {
            (object, last_change) = (Some(changed), i);
        }
    }
    for one in policies.iter().take(last_change).filter(|one| !again && one.rules.is_repeated()) {
        if let Some(changed) = one.apply(write, object.as_ref(), merge)? {
            object = Some(changed);
        }
    }
    Ok(object)
}

/// The policies that apply to a write, by name.
fn bound<'a>(scene: &Scene<'a>) -> Vec<PolicyUse<'a>> {
    let view = scene.write.view;
    let mut found = Vec::new();
    for (object, policy) in view.list::<MutatingAdmissionPolicy>(None) {
        let rules = view.kinds().mutation(object.key());
        let Some((spec, rules)) = policy.spec.as_ref().zip(rules) else { continue };
        if !spec.match_constraints.as_ref().is_some_and(|of| scene.is_matched(of)) {
            continue;
        }
        for (at, binding) in view.list::<MutatingAdmissionPolicyBinding>(None) {
            let Some(binding) = &binding.spec else { continue };
            let name = object.key().name.as_str();
            let is_own = binding.policy_name.as_deref() == Some(name);
            if is_own && binding.match_resources.as_ref().is_none_or(|of| scene.is_matched(of)) {
                let (binding, parameters) = (at.key().name.as_str(), binding.param_ref.as_ref());
                found.push(PolicyUse { name, binding, spec, rules, parameters });
            }
        }
    }
    found
}

impl PolicyUse<'_> {
    /// The object with the changes of this policy; `None` when it changes nothing.
    fn apply(
        &self,
        write: &Write<'_>,
        changed: Option<&Object>,
        merge: Merge<'_>,
    ) -> Result<Option<Object>, Veto> {
        let write = Write { new: changed.or(write.new), ..*write };
        match self.changed(&write, merge) {
            Ok(object) => Ok(object),
            Err(_) if !self.rules.fails() => Ok(None),
            Err(why) => {
                let Self { name, binding, .. } = self;
                let of = format!("MutatingAdmissionPolicy '{name}' with binding '{binding}'");
                let message = format!("{of} denied request: {why}");
                Err(Veto::Denied { code: 422, reason: "Invalid".to_owned(), message })
            }
        }
    }

    fn changed(&self, write: &Write<'_>, merge: Merge<'_>) -> Result<Option<Object>, String> {
        let scene = Scene::of(write);
        let parameters = match (&self.spec.param_kind, self.parameters) {
            (Some(kind), Some(by)) => {
                let found = scene.parameters(kind, by);
                let found = found.map_err(|why| format!("failed to configure binding: {why}"))?;
                if found.is_empty() && by.parameter_not_found_action.as_deref() != Some("Allow") {
                    return Err("failed to configure binding: no params found for policy binding \
                                with `Deny` parameterNotFoundAction"
                        .to_owned());
                }
                found.into_iter().map(|object| Some(object.value())).collect()
            }
            _ => vec![None],
        };
        let mut value: Option<Value> = None;
        for parameters in &parameters {
            let mut sight = scene.sight(parameters.as_ref());
            sight.object = value.as_ref().or(sight.object);
            let next = self.rules.mutate(sight, merge)?;
            value = next.or(value);
        }
        let Some(value) = value.filter(|value| scene.new.as_ref() != Some(value)) else {
            return Ok(None);
        };
        let object = reread(write, value)?;
        match object.as_ref().filter(|object| Some(object.key()) != write.key()) {
            Some(other) => Err(format!(
                "a mutation must not change the identity of the object (got {})",
                other.key()
            )),
            None => Ok(object),
        }
    }
}
