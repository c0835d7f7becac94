//! Small pods that would need much memory.

use serde_json::{Value, json};

use super::{World, one};

fn refusal(container: Value) -> String {
    World::new(one(container)).want().app.remove(0).run.unwrap_err()
}

/// Variables that each contain the previous one ten times; `V0` has ten bytes.
fn tenfold(count: usize) -> Vec<Value> {
    let next =
        |i: usize| json!({"name": format!("V{i}"), "value": format!("$(V{})", i - 1).repeat(10)});
    [json!({"name": "V0", "value": "x".repeat(10)})]
        .into_iter()
        .chain((1..count).map(next))
        .collect()
}

#[test]
fn a_variable_or_argument_that_linux_cannot_pass_is_refused() {
    let text = refusal(json!({"env": tenfold(20)}));
    assert!(
        text.starts_with("environment variable \"V5\" exceeds the Linux limit of 128 KiB"),
        "{text}"
    );
    for field in ["command", "args"] {
        let text = refusal(json!({"env": tenfold(5), field: ["$(V4)".repeat(100_000)]}));
        assert!(text.starts_with("argument \"$(V4)") && text.len() < 300, "{text}");
    }
    let mounts = json!([{"name": "v", "mountPath": "/v", "subPathExpr": "$(V4)$(V4)"}]);
    assert!(refusal(json!({"env": tenfold(5), "volumeMounts": mounts})).starts_with("subPathExpr"));
    assert!(refusal(json!({"args": ["$(".repeat(400_000)]})).contains("128 KiB"));
    let fine = World::new(one(json!({"env": tenfold(5), "args": ["$(V4)"]}))).want();
    assert_eq!(fine.app[0].run.as_ref().unwrap().args[0].len(), 100_000);
}

#[test]
fn many_copies_of_a_value_share_one_budget() {
    let text = refusal(json!({"env": tenfold(5), "args": vec!["$(V4)"; 50_000]}));
    assert!(text.contains("exceed 8 MiB in total"), "{text}");

    let container = |i: usize| json!({"name": format!("c{i}"), "image": "web:1"});
    let mut spec = one(json!({}));
    spec["containers"] = (0..200).map(container).collect();
    spec["securityContext"] = json!({"supplementalGroups": vec![1; 20_000]});
    let want = World::new(spec).want();
    assert!(want.app[0].run.is_ok() && want.app[199].run.is_err());
    assert!(want.app.iter().all(|c| c.run.is_err() || c.security.groups.len() == 20_000));
    assert!(want.app.iter().map(|c| c.security.groups.len()).sum::<usize>() < 300_000);
}

#[test]
fn the_volumes_of_a_pod_share_one_budget() {
    let item = json!({"path": "a", "fieldRef": {"fieldPath": "metadata.annotations['a']"}});
    let volume = |i: usize| json!({"name": format!("v{i}"), "downwardAPI": {"items": [item]}});
    let mut spec = one(json!({}));
    spec["volumes"] = (0..1000).map(volume).collect();
    let mut world = World::new(spec);
    world.pod["metadata"]["annotations"] = json!({"a": "x".repeat(250_000)});
    let volumes = world.want().volumes;
    assert_eq!(volumes.iter().filter(|volume| volume.source.is_ok()).count(), 134);
    assert!(volumes[999].source.as_ref().unwrap_err().contains("exceed 32 MiB in total"));
}
