//! Structural schemas, compared with responses of Kubernetes 1.37.1 (`tests/oracle/`) and by value.

use std::{collections::BTreeSet, fs, path::Path};

use serde_json::{Value, json};

use super::*;
use crate::meta::field::Check;

const ORACLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/oracle/custom");

#[expect(clippy::disallowed_methods, reason = "test data")]
fn case(name: &str) -> (Value, Value, Value) {
    let path = Path::new(ORACLE).join(name);
    let options = serde_saphyr::options! { legacy_octal_numbers: true };
    let text = fs::read_to_string(path.with_extension("yaml")).unwrap();
    let documents: Vec<Value> = serde_saphyr::from_multiple_with_options(&text, options).unwrap();
    let answer = fs::read_to_string(path.with_extension("json")).unwrap();
    let schema = &documents[0]["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    (schema.clone(), documents[1].clone(), serde_json::from_str(&answer).unwrap())
}

/// The field, reason and message of each error.
fn found(value: &Value, schema: &Value) -> BTreeSet<(String, String, String)> {
    let mut check = Check::default();
    validate(value, schema, "", &mut check);
    let errors = check.errors.into_iter();
    errors.map(|e| (e.field, e.reason.as_cause().to_owned(), e.detail)).collect()
}

#[test]
fn values_are_refused_as_kubernetes_refuses_them() {
    for name in ["custom-object-violates-schema", "custom-object-wrong-type-and-missing"] {
        let (schema, mut value, answer) = case(name);
        default_fields(&mut value, &schema);
        let causes = &answer["steps"][1]["status"]["details"]["causes"];
        let text = |cause: &Value, field: &str| cause[field].as_str().unwrap().to_owned();
        let theirs: BTreeSet<_> = causes
            .as_array()
            .unwrap()
            .iter()
            // This cause only says that validation rules were not checked; the schemas here have
            // none.
            .filter(|cause| cause["field"] != "<nil>")
            .map(|c| (text(c, "field"), text(c, "reason"), text(c, "message")))
            .collect();
        assert_eq!(found(&value, &schema), theirs, "{name}");
    }
}

#[test]
fn cel_rule_violations_match_kubernetes() {
    let (schema, mut value, answer) = case("custom-object-violates-rule");
    default_fields(&mut value, &schema);
    let mut check = Check::default();
    let rules = Rules::read(&schema, "", &mut check);
    rules.validate(&value, ParsedRequest::Alone, &mut check);
    let ours: Vec<Value> = check
        .errors
        .iter()
        .map(|e| json!({ "field": e.field, "reason": e.reason.as_cause(), "message": e.detail }))
        .collect();
    assert_eq!(Value::from(ours), answer["steps"][1]["status"]["details"]["causes"]);
}

#[test]
fn values_are_defaulted_and_pruned_as_kubernetes_does() {
    let (schema, mut value, answer) = case("custom-object-defaulted-and-pruned");
    let mut gone = Vec::new();
    prune(&mut value, &schema, true, "", &mut gone);
    default_fields(&mut value, &schema);
    assert_eq!(value["spec"], answer["spec"]);
    let expected = ["spec.unknown", "spec.nested.other", "spec.list[1].extra"];
    assert_eq!(gone.into_iter().collect::<BTreeSet<_>>(), expected.map(str::to_owned).into());
}

#[test]
fn pruning_keeps_type_and_object_metadata_of_embedded_resources() {
    let schema = json!({
        "type": "object",
        "x-kubernetes-embedded-resource": true,
        "properties": { "spec": { "type": "object" } },
    });
    let mut value = json!({ "kind": "A", "apiVersion": "b/v1", "metadata": { "name": "c" },
        "spec": { "d": 1 }, "e": 2 });
    let mut gone = Vec::new();
    prune(&mut value, &schema, false, "", &mut gone);
    assert_eq!(gone, ["e", "spec.d"]);
    assert_eq!(value["metadata"]["name"], "c");
}

#[test]
fn one_of_any_of_and_not_are_validated() {
    let words = |schema: &Value, value: Value| -> Vec<String> {
        found(&json!({ "a": value }), &json!({ "properties": { "a": schema } }))
            .into_iter()
            .map(|(field, _, detail)| format!("{field}: {detail}"))
            .collect()
    };
    let one = json!({ "oneOf": [{ "minimum": 5 }, { "maximum": 10 }] });
    assert!(words(&one, json!(3)).is_empty());
    assert_eq!(
        words(&one, json!(7)),
        ["a: Invalid value: \"\": \"a\" must validate one and only one schema (oneOf). Found 2 \
          valid alternatives"]
    );
    let any = json!({ "anyOf": [{ "enum": ["x"] }, { "type": "integer" }] });
    assert!(words(&any, json!("x")).is_empty());
    assert_eq!(words(&any, json!("y")).len(), 2);
    assert!(words(&json!({ "not": { "required": ["b"] } }), json!({})).is_empty());
    assert_eq!(words(&json!({ "not": { "required": ["b"] } }), json!({ "b": 1 })).len(), 1);
}

#[test]
fn int_or_string_accepts_integers_and_strings() {
    let schema = json!({ "x-kubernetes-int-or-string": true });
    assert!(found(&json!(1), &schema).is_empty());
    assert!(found(&json!("1"), &schema).is_empty());
    assert_eq!(found(&json!(true), &schema).len(), 1);
    // 2.0 counts as an integer; a fraction does not.
    assert!(found(&json!(2.0), &json!({ "type": "integer" })).is_empty());
    assert_eq!(found(&json!(2.5), &json!({ "type": "integer" })).len(), 1);
}

/// The errors in the validation rules of a schema.
fn wrong_rules(schema: &Value) -> String {
    let mut check = Check::default();
    Rules::read(schema, "s", &mut check);
    check.errors.iter().map(|e| format!("{e}\n")).collect()
}

#[test]
fn invalid_cel_rules_are_reported_with_their_field_path() {
    let rule = |rule: Value| {
        let word = "x-kubernetes-validations";
        json!({
            "type": "object",
            "properties": { "a": { "type": "integer" }, "l": { "type": "array", "items": {
                "type": "string", "maxLength": 9,
            } } },
            word: [rule],
        })
    };
    let at = "s.x-kubernetes-validations[0]";
    for (rule_fields, wanted) in [
        (json!({ "rule": "self.a" }), format!("{at}.rule: Invalid value: ")),
        (json!({ "rule": " " }), format!("{at}.rule: Required value: rule is not specified\n")),
        (
            json!({ "rule": "self.a > 1", "reason": "Nope" }),
            format!("{at}.reason: Unsupported value: \"Nope\": supported values: "),
        ),
        (
            json!({ "rule": "self.a > 1", "fieldPath": ".b" }),
            format!("{at}.fieldPath: Invalid value: \".b\": fieldPath must be a valid path"),
        ),
        (
            json!({ "rule": "self.a > 1", "messageExpression": "self.a" }),
            format!("{at}.messageExpression: Invalid value: "),
        ),
        (
            json!({ "rule": "self.a > 1", "optionalOldSelf": true }),
            format!("{at}.optionalOldSelf: Invalid value: true: may not be set if oldSelf"),
        ),
        (json!({ "rule": "self.a > 1 &&\n true" }), format!("{at}.message: Required value")),
        (json!({ "rule": "self.a.nosuch()" }), format!("{at}.rule: Invalid value: ")),
    ] {
        let errors = wrong_rules(&rule(rule_fields.clone()));
        assert!(errors.starts_with(&wanted), "{rule_fields}: {errors}");
    }
    assert!(wrong_rules(&rule(json!({ "rule": "self.a.nosuch()" }))).contains("'nosuch'"));
    let good = json!({ "rule": "self.a > oldSelf.a", "fieldPath": ".a", "message": "grows" });
    assert_eq!(wrong_rules(&rule(good)), "");
    let mut inside = rule(json!({ "rule": "true" }));
    inside["properties"]["l"]["items"]["x-kubernetes-validations"] =
        json!([{ "rule": "self == oldSelf" }]);
    let lost = "s.properties[l].items.x-kubernetes-validations[0].rule: Invalid value: \"self == \
                oldSelf\": oldSelf cannot be used on the uncorrelatable portion of the schema within \
                s.properties[l].items\n";
    assert_eq!(wrong_rules(&inside), lost);
    inside["properties"]["l"]["x-kubernetes-list-type"] = "map".into();
    inside["properties"]["l"]["x-kubernetes-list-map-keys"] = json!(["k"]);
    assert_eq!(wrong_rules(&inside), "");
}

#[test]
fn transition_rules_see_old_self_inside_atomic_objects() {
    let rules = json!([{ "rule": "self == oldSelf" }]);
    let major = json!({ "type": "integer", "x-kubernetes-validations": rules });
    let atomic = json!({
        "type": "object", "x-kubernetes-map-type": "atomic", "properties": { "major": major },
    });
    let schema = json!({ "type": "object", "properties": { "ref": atomic } });
    assert_eq!(wrong_rules(&schema), "");
    let [old, new] = [1, 2].map(|major| json!({ "ref": { "major": major } }));
    let mut check = Check::default();
    Rules::of(&schema).validate(&new, ParsedRequest::After(&old), &mut check);
    assert_eq!(check.errors.iter().map(|e| e.field.as_str()).collect::<Vec<_>>(), ["ref.major"]);
}

/// A deeply nested value is rejected, so that it cannot exhaust the stack.
#[test]
fn a_value_too_deep_is_refused() {
    let (mut schema, mut value) = (json!({ "type": "string" }), json!("x"));
    for _ in 0..80 {
        schema = json!({ "type": "array", "items": schema });
        value = json!([value]);
    }
    assert_eq!(found(&value, &schema).len(), 1);
}
