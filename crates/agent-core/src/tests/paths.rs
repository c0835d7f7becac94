//! Paths in volumes that contain environment variables.

use expect_test::expect;
use serde_json::json;

use super::{World, one};

/// The container waits with an error while the path is invalid, and starts once the annotation is
/// corrected.
#[test]
fn container_waits_until_an_invalid_sub_path_expr_is_fixed() {
    let mut spec = one(json!({
        "env": [{"name": "DIR", "valueFrom": {"fieldRef":
            {"fieldPath": "metadata.annotations['dir']"}}}],
        "volumeMounts": [{"name": "v", "mountPath": "/v", "subPathExpr": "$(DIR)/logs"}],
    }));
    spec["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
    let mut world = World::new(spec);
    world.settle();
    world.check(expect![[r#"
        0s WriteVolumes
        0s FindImage { image: "web:1" }
        0s CreateSandbox
        0s StartSandbox { id: "s1" }
        0s PullImage web:1
        0s settled
           Pending initialized 10.244.1.2
              c=CreateContainerConfigError(0)
    "#]]);
    let waiting = |world: &World| {
        let status = world.seen.previous.as_ref().unwrap().container_statuses.clone().unwrap();
        status[0].state.as_ref().unwrap().waiting.as_ref().and_then(|w| w.message.clone())
    };
    expect!["error SubPath `/logs` must not be an absolute path"]
        .assert_eq(&waiting(&world).unwrap_or_default());
    world.lines.clear();
    world.pod["metadata"]["annotations"] = json!({ "dir": "web" });
    world.settle();
    world.check(expect![[r#"
        0s CreateContainer c attempt 0, then back-off 0s
        0s Start c-0
        0s settled
           Running initialized ready 10.244.1.2
              c=running(0)
    "#]]);
    assert_eq!(world.want().app[0].mounts[0].sub_path, "web/logs");
}

#[test]
fn sub_path_expr_with_an_undefined_variable_is_an_error() {
    let mounts = json!({"volumeMounts":
        [{"name": "v", "mountPath": "/v", "subPathExpr": "$(NOBODY)"}]});
    let run = World::new(one(mounts)).want().app.remove(0).run;
    assert_eq!(run.unwrap_err(), "missing value for \"NOBODY\"");
}
