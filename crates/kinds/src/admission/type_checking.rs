//! Checks the expressions of a ValidatingAdmissionPolicy against the kinds that it matches. The
//! results are warnings for its status, and do not affect admission.

use std::collections::BTreeMap;

use cel::{Rule, Type};
use k8s_openapi::api::admissionregistration::v1::{
    ExpressionWarning, ValidatingAdmissionPolicySpec,
};
use serde_json::Value;

use super::policy_rules::{read_variables, scope_of_policy};
use crate::{
    KindInfo, Kinds,
    codec::types::{self, Type as FieldType},
    meta::field::Check,
};

/// Maximum number of kinds that are checked, as in Kubernetes.
const KINDS_MAX: usize = 10;

/// The type errors of each validation. Wildcards, subresources and unknown kinds are skipped.
pub fn expression_warnings(
    kinds: &Kinds,
    spec: &ValidatingAdmissionPolicySpec,
) -> Vec<ExpressionWarning> {
    let params = spec.param_kind.as_ref().and_then(|kind| {
        let version = kind.api_version.as_deref()?;
        Some(of_kind(kinds.served(version, kind.kind.as_deref()?)?.0, version))
    });
    let rules = spec.match_constraints.iter().flat_map(|all| all.resource_rules.iter().flatten());
    let has = |list: &Option<Vec<String>>, name: &str| list.iter().flatten().any(|one| one == name);
    let served =
        kinds.iter().flat_map(|info| info.group_versions().map(move |names| (info, names)));
    let matched = served.filter(|(info, (group, version, _))| {
        rules.clone().any(|rule| {
            has(&rule.api_groups, group)
                && has(&rule.api_versions, version)
                && has(&rule.resources, &info.plural)
        })
    });
    let mut errors = BTreeMap::<_, Vec<String>>::new();
    for (info, (group, version, api_version)) in matched.take(KINDS_MAX) {
        let (mut scope, object) =
            (scope_of_policy(spec.param_kind.is_some()), of_kind(info, api_version));
        scope.declare("oldObject", object.clone());
        scope.declare("object", object);
        params.iter().for_each(|params| scope.declare("params", params.clone()));
        read_variables(spec.variables.as_ref(), &mut scope, &mut Check::default());
        for (i, validation) in spec.validations.iter().flatten().enumerate() {
            let message = validation.message_expression.as_ref().filter(|text| !text.is_empty());
            for (field, text) in
                [("expression", Some(&validation.expression)), ("messageExpression", message)]
            {
                if let Some(Err(error)) = text.map(|text| Rule::compile(text, &scope)) {
                    errors
                        .entry((i, field))
                        .or_default()
                        .push(format!("{group}/{version}, Kind={}: {error:.2000}", info.kind));
                }
            }
        }
    }
    Vec::from_iter(errors.into_iter().map(|((i, field), errors)| ExpressionWarning {
        field_ref: format!("spec.validations[{i}].{field}"),
        warning: errors.join("\n"),
    }))
}

fn of_kind(info: &KindInfo, api_version: &str) -> Type {
    let named = |name| of_field(&FieldType::Message(name), &[]);
    let Some(schema) = info.structural_schema(api_version) else {
        return types::of_kind(api_version, &info.kind).map_or(Type::Any, named);
    };
    let Value::Object(properties) = &schema["properties"] else { return Type::Any };
    let own = properties
        .iter()
        .map(|(name, inner)| (name.as_str(), Type::of_schema(inner).unwrap_or(Type::Any)));
    Type::object(own.chain([
        ("apiVersion", Type::Text),
        ("kind", Type::Text),
        ("metadata", named("meta.v1.ObjectMeta")),
    ]))
}

/// `outer` has the enclosing messages; the schemas of CRDs contain themselves.
fn of_field(field: &FieldType, outer: &[&str]) -> Type {
    match field {
        FieldType::String => Type::Text,
        FieldType::Bool => Type::Bool,
        FieldType::Int => Type::Int,
        FieldType::List(item) => Type::list(of_field(item, outer)),
        FieldType::Map(value) => Type::map(of_field(value, outer)),
        FieldType::Message(name) if !outer.contains(name) => {
            let outer = [outer, &[name]].concat();
            let fields = types::message(name).into_iter().flat_map(types::Message::fields);
            Type::object(fields.map(|field| (field.name, of_field(&field.typ, &outer))))
        }
        _ => Type::Any,
    }
}
