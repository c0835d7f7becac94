//! Invalid requests whose responses were compared with kube-apiserver 1.34. Where it returns 500
//! for an unreadable body, mainstay returns 400.

use super::*;

fn pod(grace_seconds: i64) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "a" },
        "spec": {
            "terminationGracePeriodSeconds": grace_seconds,
            "containers": [{ "name": "c", "image": "i" }],
        },
    })
}

#[tokio::test]
async fn selectors_are_parsed_as_in_kubernetes() {
    let get = |query: &str| format!("{MAPS}?{query}");
    let mut invalid = deployment("d");
    invalid["spec"]["selector"] =
        json!({ "matchExpressions": [{ "key": "a", "operator": "Foo" }] });
    check(
        &demo(),
        &[
            ("GET", &get("labelSelector=a,,b"), Value::Null),
            ("GET", &get("fieldSelector=metadata.name=a=b"), Value::Null),
            ("GET", &get("fieldSelector=metadata.name=a%5Cb"), Value::Null),
            ("GET", &get("fieldSelector=metadata.name=a%5C,b"), Value::Null),
            ("GET", "/apis/batch/v1/jobs?fieldSelector=foo=b", Value::Null),
            ("POST", "/apis/apps/v1/namespaces/demo/deployments", invalid),
        ],
        expect![[r#"
            400 BadRequest: found ',', expected: identifier after ','
            400 BadRequest: invalid field selector: unescaped character in value: 61
            400 BadRequest: invalid field selector: invalid escape sequence: \b
            200 ConfigMapList 
            400 BadRequest: field label "foo" not supported for Job
            422 Invalid: Deployment.apps "d" is invalid: [spec.selector.matchExpressions[0].operator: Invalid value: "Foo": not a valid selector operator, spec.selector: Invalid value: {"matchExpressions":[{"key":"a","operator":"Foo"}]}: invalid label selector]
        "#]],
    )
    .await;
}

#[tokio::test]
async fn grace_periods_and_evictions_are_checked_as_in_kubernetes() {
    let (backend, one) = (demo(), format!("{PODS}/a"));
    let (_, mut stored) = reply(&backend, "POST", PODS, pod(-1)).await;
    assert_eq!(stored["spec"]["terminationGracePeriodSeconds"], 1);
    stored["metadata"]["deletionGracePeriodSeconds"] = 5.into();
    let mut probed = pod(30);
    probed["spec"]["containers"][0]["readinessProbe"] =
        json!({ "exec": { "command": ["a"] }, "terminationGracePeriodSeconds": 0 });
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": "a", "namespace": "other" },
    });
    check(
        &backend,
        &[
            ("POST", PODS, probed),
            ("PUT", &one, stored),
            ("DELETE", &one, json!({ "gracePeriodSeconds": "x" })),
            ("POST", &format!("{one}/eviction"), eviction),
            ("GET", &one, Value::Null),
        ],
        expect![[r#"
            422 Invalid: Pod "a" is invalid: [spec.containers[0].readinessProbe.terminationGracePeriodSeconds: Invalid value: 0: must be greater than 0, spec.containers[0].readinessProbe.terminationGracePeriodSeconds: Invalid value: 0: must not be set for readinessProbes]
            422 Invalid: Pod "a" is invalid: metadata.deletionGracePeriodSeconds: Invalid value: 5: field is immutable
            400 BadRequest: gracePeriodSeconds: "x" is not an integer
            400 BadRequest: the namespace of the provided object does not match the namespace sent on the request
            200 Pod a
        "#]],
    )
    .await;
}

#[tokio::test]
async fn definitions_are_checked_as_in_kubernetes() {
    let definition = |property: Value, more: Value| {
        let schema = json!({ "type": "object", "properties": { "x": property } });
        let mut definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": "as.a.example" },
            "spec": {
                "group": "a.example", "scope": "Cluster", "names": { "plural": "as", "kind": "A" },
                "versions": [{
                    "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema },
                }],
            },
        });
        json_patch::merge(&mut definition["spec"], &more);
        definition
    };
    let all = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let (text, none) = (json!({ "type": "string" }), json!({}));
    let both =
        json!({ "type": "object", "properties": { "a": text }, "additionalProperties": text });
    let list = json!({ "type": "array", "items": text, "x-kubernetes-list-type": "foo" });
    let backend = demo();
    check(
        &backend,
        &[
            ("POST", all, definition(text.clone(), json!({ "scope": "" }))),
            ("POST", all, definition(text.clone(), json!({ "preserveUnknownFields": true }))),
            ("POST", all, definition(both, none.clone())),
            ("POST", all, definition(list, none.clone())),
        ],
        expect![[r#"
            422 Invalid: CustomResourceDefinition.apiextensions.k8s.io "as.a.example" is invalid: spec.scope: Required value
            422 Invalid: CustomResourceDefinition.apiextensions.k8s.io "as.a.example" is invalid: spec.preserveUnknownFields: Invalid value: true: cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead
            422 Invalid: CustomResourceDefinition.apiextensions.k8s.io "as.a.example" is invalid: spec.validation.openAPIV3Schema.properties[x].additionalProperties: Forbidden: additionalProperties and properties are mutual exclusive
            422 Invalid: CustomResourceDefinition.apiextensions.k8s.io "as.a.example" is invalid: spec.validation.openAPIV3Schema.properties[x].x-kubernetes-list-type: Unsupported value: "foo": supported values: "atomic", "set", "map"
        "#]],
    )
    .await;
    let changed = |pointer: &str, field: &str, value: Value| {
        let mut changed = definition(text.clone(), none.clone());
        changed.pointer_mut(&format!("/spec/versions/0{pointer}")).unwrap()[field] = value;
        changed
    };
    let (properties, x) =
        ("/schema/openAPIV3Schema/properties", "/schema/openAPIV3Schema/properties/x");
    let labels = json!({ "type": "object", "properties": { "labels": { "type": "object" } } });
    let one = format!("{all}/as.a.example");
    let (_, mut renamed) = reply(
        &backend,
        "POST",
        all,
        changed("", "selectableFields", json!([{ "jsonPath": ".x" }])),
    )
    .await;
    renamed["spec"]["versions"][0]["name"] = "v2".into();
    check(
        &backend,
        &[
            ("POST", all, changed(x, "pattern", "(".into())),
            ("POST", all, changed(x, "x-kubernetes-preserve-unknown-fields", false.into())),
            ("POST", all, changed(properties, "metadata", labels)),
            ("POST", all, changed("", "selectableFields", json!([{ "jsonPath": ".spec.zz" }]))),
            ("PUT", &one, renamed),
        ],
        expect![[r#"
            422 Invalid: CustomResourceDefinition.apiextensions.k8s.io "as.a.example" is invalid: spec.validation.openAPIV3Schema.properties[x].pattern: Invalid value: "(": must be a valid regular expression, but isn't: a parenthesis is not matched
            422 Invalid: CustomResourceDefinition.apiextensions.k8s.io "as.a.example" is invalid: spec.validation.openAPIV3Schema.properties[x].x-kubernetes-preserve-unknown-fields: Invalid value: false: must be true or undefined
            422 Invalid: CustomResourceDefinition.apiextensions.k8s.io "as.a.example" is invalid: spec.validation.openAPIV3Schema.properties[metadata]: Forbidden: must not specify anything other than name and generateName, but metadata is implicitly specified
            422 Invalid: CustomResourceDefinition.apiextensions.k8s.io "as.a.example" is invalid: spec.selectableFields[0].jsonPath: Invalid value: ".spec.zz": is an invalid path: does not refer to a valid field
            422 Invalid: CustomResourceDefinition.apiextensions.k8s.io "as.a.example" is invalid: status.storedVersions[0]: Invalid value: "v1": missing from spec.versions; v1 was previously a storage version, and must remain in spec.versions until a storage migration ensures no data remains persisted in v1 and removes v1 from status.storedVersions
        "#]],
    )
    .await;
    let backend = demo();
    let unchecked = definition(json!({ "type": "string", "pattern": r"\Q(\E" }), none);
    let response = answer(&backend, "POST", all, &unchecked).await;
    let warning = response.headers()[header::WARNING].to_str().unwrap();
    assert!(warning.contains("properties[x].pattern"), "{warning}");
}
