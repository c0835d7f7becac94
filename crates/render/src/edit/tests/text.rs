//! The text of a YAML file after a change of a value.

use expect_test::{Expect, expect};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::super::{
    Delta,
    document::DocumentText,
    emit::{self, Style},
    text::{self, Edits, ValuePosition},
};
use crate::yaml;

/// Changes the first document of a text; returns the changed lines.
fn edited(text: &str, change: impl Fn(&mut Value)) -> String {
    let read = DocumentText::of(text).unwrap();
    let (document, old) = &read.documents[0];
    let mut new = old.clone();
    change(&mut new);
    let mut edits = Edits::new(text, text::style(text, &document.root));
    edits.value(&document.root, old, &new, &ValuePosition::Document);
    let out = edits.finish();
    let read = yaml::documents(out.as_bytes()).unwrap_or_else(|e| panic!("{e:?}: {out}"));
    assert_eq!(read.first().unwrap_or(&Value::Null), &new, "{out}");
    out
}

fn check(text: &str, change: impl Fn(&mut Value), expected: Expect) {
    expected.assert_eq(&edited(text, change));
}

const WEB: &str = "\
# The shop's front.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: 'web'   # short
  labels: {app: web, tier: \"front\"}
spec:
  # Two is enough on Sundays.
  replicas: 2 # see above
  template:
    spec:
      containers:
      - name: web
        image: \"web:1\" # the image
        args: [\"-a\", '-b']
        env:
        # Where it listens.
        - {name: PORT, value: \"80\"}
        - name: LEVEL
          value: info

      # Looks after it.
      - image: side:1
        name: side
  notes: |
    one
    two
  folded: >-
    a
    b
";

fn container(value: &mut Value, at: usize) -> &mut Value {
    &mut value["spec"]["template"]["spec"]["containers"][at]
}

#[test]
fn scalar_is_edited_in_place_and_keeps_its_quote_style() {
    check(
        "a: 1 # one\nb: 'x'\nc: \"y\"\nd: plain text\ne:\nf: ~\n",
        |v| {
            *v = json!({ "a": 2, "b": "it's", "c": "z", "d": "yes", "e": "new", "f": true });
        },
        expect![[r#"
            a: 2 # one
            b: 'it''s'
            c: "z"
            d: "yes"
            e: new
            f: true
        "#]],
    );
}

#[test]
fn editing_deployment_fields_preserves_the_rest_of_the_file() {
    check(
        WEB,
        |v| {
            v["spec"]["replicas"] = 5.into();
            container(v, 0)["image"] = "web:2".into();
            container(v, 0)["env"][0]["value"] = "8080".into();
            v["metadata"]["labels"]["tier"] = "back".into();
        },
        expect![[r##"
            # The shop's front.
            apiVersion: apps/v1
            kind: Deployment
            metadata:
              name: 'web'   # short
              labels: {app: web, tier: "back"}
            spec:
              # Two is enough on Sundays.
              replicas: 5 # see above
              template:
                spec:
                  containers:
                  - name: web
                    image: "web:2" # the image
                    args: ["-a", '-b']
                    env:
                    # Where it listens.
                    - {name: PORT, value: "8080"}
                    - name: LEVEL
                      value: info

                  # Looks after it.
                  - image: side:1
                    name: side
              notes: |
                one
                two
              folded: >-
                a
                b
        "##]],
    );
}

#[test]
fn map_keys_and_list_items_can_be_added_and_removed() {
    check(
        WEB,
        |v| {
            v["metadata"]["annotations"] = json!({ "who": "ann", "a/b": "on" });
            v["metadata"]["labels"]["new"] = "l".into();
            v["metadata"]["labels"].as_object_mut().unwrap().remove("app");
            container(v, 0)["env"].as_array_mut().unwrap().remove(0);
            let more = json!({ "name": "MORE", "value": "1" });
            container(v, 0)["env"].as_array_mut().unwrap().push(more);
            container(v, 0)["args"] = json!(["-a", "-c", "-b"]);
            container(v, 1).as_object_mut().unwrap().remove("image");
            v["spec"].as_object_mut().unwrap().remove("folded");
            v["spec"]["notes"] = "one\nthree\n".into();
        },
        expect![[r##"
            # The shop's front.
            apiVersion: apps/v1
            kind: Deployment
            metadata:
              name: 'web'   # short
              labels: {tier: "front", new: l}
              annotations:
                a/b: "on"
                who: ann
            spec:
              # Two is enough on Sundays.
              replicas: 2 # see above
              template:
                spec:
                  containers:
                  - name: web
                    image: "web:1" # the image
                    args: ["-a", "-c", '-b']
                    env:
                    # Where it listens.
                    - name: LEVEL
                      value: info
                    - name: MORE
                      value: "1"

                  # Looks after it.
                  - name: side
              notes: |
                one
                three
        "##]],
    );
}

#[test]
fn list_items_can_be_replaced_appended_and_cleared() {
    check(
        "list:\n  - a\n  # about b\n  - b\n  - c\n",
        |v| v["list"] = json!(["z", "b", "c", "d"]),
        expect![[r#"
            list:
              - z
              # about b
              - b
              - c
              - d
        "#]],
    );
    check(
        "list:\n- a\nx: 1\n",
        |v| v["list"] = json!([]),
        expect![[r#"
        list: []
        x: 1
    "#]],
    );
    check(
        "list: []\nx: 1\n",
        |v| v["list"] = json!(["a", { "b": 1 }]),
        expect![[r#"
        list:
          - a
          - b: 1
        x: 1
    "#]],
    );
    check(
        "list: [a]\n",
        |v| v["list"] = json!([]),
        expect![[r#"
        list: []
    "#]],
    );
}

#[test]
fn appending_handles_a_missing_final_newline_and_crlf() {
    check(
        "a: 1",
        |v| v["b"] = json!({ "c": [1, 2] }),
        expect![[r#"
        a: 1
        b:
          c:
            - 1
            - 2"#]],
    );
    let out = edited("a:\r\n  b: 1\r\n", |v| v["a"]["c"] = json!(2));
    assert_eq!(out, "a:\r\n  b: 1\r\n  c: 2\r\n");
}

#[test]
fn json_stays_json() {
    let text = "{\n  \"kind\": \"X\",\n  \"spec\": {\n    \"a\": 1,\n    \"l\": [\n      \"x\"\n    ]\n  }\n}\n";
    check(
        text,
        |v| {
            v["spec"]["b"] = "yes".into();
            v["spec"]["l"] = json!(["x", "y"]);
            v["spec"].as_object_mut().unwrap().remove("a");
        },
        expect![[r#"
            {
              "kind": "X",
              "spec": {
                "l": [
                  "x",
                  "y"
                ],
                "b": "yes"
              }
            }
        "#]],
    );
}

/// What must not happen: one changed line that changes the indentation of the whole text.
#[test]
fn a_file_keeps_its_own_indentation() {
    check(
        "metadata:\n    name: page\ndata:\n    web.conf: |\n        port = 8080\n        workers = 2\n    b: |2\n          odd\n",
        |v| {
            v["data"]["web.conf"] = "port = 8080\nworkers = 4\n".into();
            v["data"]["more"] = "a\nb\n".into();
            v["metadata"]["annotations"] = json!({ "who": "ann" });
        },
        expect![[r#"
            metadata:
                name: page
                annotations:
                    who: ann
            data:
                web.conf: |
                    port = 8080
                    workers = 4
                b: |2
                      odd
                more: |
                    a
                    b
        "#]],
    );
}

#[test]
fn multi_line_strings_are_written_as_block_scalars() {
    check(
        "t: |-\n    one\n    two\n\n# c\nz: 1\n",
        |v| v["t"] = "x\n\ny".into(),
        expect![[r#"
            t: |-
                x

                y

            # c
            z: 1
        "#]],
    );
    check(
        "t: short\nz: 1\n",
        |v| v["t"] = "x\ny\n".into(),
        expect![[r#"
        t: |
          x
          y
        z: 1
    "#]],
    );
    check(
        "t: |\n  x\nz: 1\n",
        |v| v["t"] = "one".into(),
        expect![[r#"
        t: one
        z: 1
    "#]],
    );
    // The spaces at the end of the line belong to the value.
    check(
        "t: |-\n  x\n  y \n\nz: 1\n",
        |v| v["t"] = "x\ny".into(),
        expect![[r#"
        t: |-
          x
          y

        z: 1
    "#]],
    );
    check(
        "t: |+\n  x\n\nz: 1\n",
        |v| v["y"] = "one".into(),
        expect![[r#"
        t: |+
          x

        z: 1
        "y": one
    "#]],
    );
}

#[test]
fn delta_applies_to_a_diverged_value_and_reports_conflicts() {
    let list = |a: u32, b: &str| json!({ "c": [{ "name": "a", "n": a }, { "name": "b", "t": b }] });
    let delta = Delta::between(&list(1, "x"), &list(2, "x"));
    let other = json!({ "c": [{ "name": "b", "t": "y" }, { "name": "a", "n": 1, "m": 0 }] });
    expect![[r#"{"c":[{"m":0,"n":2,"name":"a"},{"name":"b","t":"y"}]}"#]]
        .assert_eq(&delta.apply(Some(&other)).unwrap().to_string());
    assert_eq!(delta.fields(), ["c[a].n"]);
    let conflicts = |now: &Value| delta.conflicts(Some(&list(1, "x")), Some(now));
    assert_eq!(conflicts(&list(1, "z")), [""; 0]);
    assert_eq!(conflicts(&list(2, "z")), [""; 0]);
    assert_eq!(conflicts(&list(3, "x")), ["c[a].n"]);
}

fn leaf() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i32>().prop_map(Value::from),
        "[ -~]{0,8}".prop_map(Value::from),
        "([a-z :#]{0,4}\n){0,3}[a-z]{0,2}".prop_map(Value::from),
    ]
}

fn tree() -> impl Strategy<Value = Value> {
    leaf().prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map("[a-d]", inner, 0..4)
                .prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    })
}

fn document() -> impl Strategy<Value = Value> {
    prop::collection::btree_map("[a-e]", tree(), 1..5)
        .prop_map(|map| Value::Object(map.into_iter().collect()))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    /// An edited value has exactly the new content, in each style of YAML; the rest of the text
    /// keeps its bytes.
    #[test]
    fn edited_yaml_parses_to_the_new_value_in_every_style(old in document(), new in document(), flow in 0..3) {
        let map = old.as_object().unwrap();
        let text = match flow {
            0 => format!("# top\n{}\n# end\n", emit::block_map(map, 0, Style::default())),
            1 => format!("{}\n", emit::block_map(map, 0, Style { lists_at_key: true, quoted: true, ..Style::default() })),
            _ => serde_json::to_string_pretty(&old).unwrap(),
        };
        prop_assert_eq!(yaml::documents(text.as_bytes()).unwrap(), vec![old.clone()]);
        let out = edited(&text, |value| *value = new.clone());
        prop_assert!(flow != 0 || out.starts_with("# top\n") && out.ends_with("# end\n"));
        prop_assert_eq!(edited(&text, |_| ()), text);
    }

    /// Applying the delta between two values to the old value gives the new one.
    #[test]
    fn delta_applied_to_the_old_value_gives_the_new_value(old in document(), new in document()) {
        prop_assert_eq!(Delta::between(&old, &new).apply(Some(&old)), Some(new));
    }
}
