//! ValidatingAdmissionPolicies and their bindings, which reject a write or warn its author
//! (kubernetes.io/docs/reference/access-authn-authz/validating-admission-policy).

use k8s_openapi::api::admissionregistration::v1::{
    ParamKind, ParamRef, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
    ValidatingAdmissionPolicySpec,
};
use kinds::{KindInfo, Objection, PolicyRules};
use model::Object;
use serde_json::Value;
use state::View;

use crate::write::{Scene, Write, selects};

/// A denial by a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The name of the policy, and its message.
    pub why: String,
    /// The reason in the response: `Invalid`, `Forbidden`.
    pub reason: String,
}

/// Whether a policy could reject a write. Costs nothing when there is no policy.
pub fn concerns(view: &View, info: &KindInfo) -> bool {
    // A broken policy must not block its own fix.
    view.kinds().has_policies() && info.group != "admissionregistration.k8s.io"
}

/// Evaluates every policy with a binding, and returns warnings for the author.
pub fn validate(write: &Write<'_>) -> Result<Vec<String>, Denial> {
    if !concerns(write.view, write.info) {
        return Ok(Vec::new());
    }
    let scene = Scene::of(write);
    let (mut warnings, mut denied) = (Vec::new(), None);
    for (object, policy) in write.view.list::<ValidatingAdmissionPolicy>(None) {
        let (Some(spec), Some(rules)) = (&policy.spec, write.view.kinds().policy(object.key()))
        else {
            continue;
        };
        if !spec.match_constraints.as_ref().is_some_and(|of| scene.is_matched(of)) {
            continue;
        }
        let name = &*object.key().name;
        let bindings = write.view.list::<ValidatingAdmissionPolicyBinding>(None);
        let own = bindings.filter(|(_, binding)| binding.spec.policy_name == name);
        for (at, binding) in own {
            if binding.spec.match_resources.as_ref().is_some_and(|of| !scene.is_matched(of)) {
                continue;
            }
            let of = format!("ValidatingAdmissionPolicy '{name}' with binding '{}'", at.key().name);
            let does = |action: &str| binding.spec.validation_actions.iter().any(|a| a == action);
            for objection in scene.objections(spec, rules, binding.spec.param_ref.as_ref()) {
                let message = &objection.message;
                if does("Warn") {
                    warnings.push(format!("Validation failed for {of}: {message}"));
                }
                if does("Deny") && denied.is_none() {
                    let why = format!("{of} denied request: {message}");
                    denied = Some(Denial { why, reason: objection.reason });
                }
            }
        }
    }
    denied.map_or(Ok(warnings), Err)
}

impl<'a> Scene<'a> {
    /// The violations of a policy by the write, using the parameters of a binding.
    fn objections(
        &self,
        spec: &ValidatingAdmissionPolicySpec,
        rules: &PolicyRules,
        by: Option<&ParamRef>,
    ) -> Vec<Objection> {
        let evaluate = |params: Option<&Value>| rules.evaluate(self.sight(params));
        let (Some(kind), Some(by)) = (&spec.param_kind, by) else { return evaluate(None) };
        let refused = |message: String| {
            let ignored = spec.failure_policy.as_deref() == Some("Ignore");
            let one = Objection { message, reason: "Invalid".to_owned() };
            if ignored { Vec::new() } else { vec![one] }
        };
        let found = match self.parameters(kind, by) {
            Ok(found) => found,
            Err(why) => return refused(format!("failed to configure binding: {why}")),
        };
        let allowed = by.parameter_not_found_action.as_deref() == Some("Allow");
        match found.is_empty() {
            true if allowed => Vec::new(),
            true => refused(
                "failed to configure binding: no params found for policy binding with `Deny` \
                 parameterNotFoundAction"
                    .to_owned(),
            ),
            false => found.iter().flat_map(|params| evaluate(Some(&params.value()))).collect(),
        }
    }

    /// The objects that a binding uses as parameters.
    pub(crate) fn parameters(
        &self,
        kind: &ParamKind,
        by: &ParamRef,
    ) -> Result<Vec<&'a Object>, String> {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let (api_version, kind) = (text(&kind.api_version), text(&kind.kind));
        let view = self.write.view;
        let (info, _) = view.kinds().served(&api_version, &kind).ok_or_else(|| {
            format!("failed to find resource referenced by paramKind: '{api_version}, Kind={kind}'")
        })?;
        let own = self.write.key().map(|key| key.namespace.to_string()).unwrap_or_default();
        let namespace = match (info.namespaced, text(&by.namespace)) {
            (false, _) => String::new(),
            (true, named) if !named.is_empty() => named,
            (true, _) if own.is_empty() => {
                return Err("cannot use namespaced paramRef in policy binding that matches \
                            cluster-scoped resources"
                    .to_owned());
            }
            (true, _) => own,
        };
        let within = Some(namespace.as_str()).filter(|_| info.namespaced);
        let name = by.name.as_deref().filter(|name| !name.is_empty());
        let all = view.of_kind(&info.group_kind(), within);
        Ok(all
            .filter(|object| match (name, &by.selector) {
                (Some(name), _) => object.key().name == name,
                (None, Some(selector)) => selects(selector, object),
                (None, None) => false,
            })
            .collect())
    }
}
