//! Volumes with the files of an image.

use expect_test::expect;
use serde_json::json;

use super::{World, one};
use crate::pod::state::Image;

fn world(policy: &str) -> World {
    let mounts = json!([{"name": "model", "mountPath": "/model", "subPath": "small"}]);
    let mut spec = one(json!({ "volumeMounts": mounts }));
    spec["volumes"] = json!([
        {"name": "model", "image": {"reference": "model:7", "pullPolicy": policy}},
        {"name": "unused", "image": {"reference": "unused:1", "pullPolicy": "Always"}},
    ]);
    World::new(spec)
}

/// Each image of a volume is pulled by its own policy before the container is created.
#[test]
fn images_of_volumes_are_pulled_first() {
    let mut world = world("IfNotPresent");
    world.settle().wait(1).end("c-0", 1).settle();
    world.check(expect![[r#"
        0s WriteVolumes
        0s FindImage { image: "model:7" }
        0s FindImage { image: "web:1" }
        0s CreateSandbox
        0s StartSandbox { id: "s1" }
        0s PullImage web:1
        0s PullImage model:7
        0s CreateContainer c attempt 0, then back-off 0s
        0s Start c-0
        0s settled
           Running initialized ready 10.244.1.2
              c=running(0)
        1s CreateContainer c attempt 1, then back-off 10s
        1s Start c-1
        1s settled
           Running initialized ready 10.244.1.2
              c=running(1) after 1
    "#]]);
}

#[test]
fn missing_volume_image_with_pull_policy_never_reports_err_image_never_pull() {
    let mut world = world("Never");
    world.settle();
    world.check(expect![[r#"
        0s WriteVolumes
        0s FindImage { image: "model:7" }
        0s FindImage { image: "web:1" }
        0s CreateSandbox
        0s StartSandbox { id: "s1" }
        0s PullImage web:1
        0s settled
           Pending initialized 10.244.1.2
              c=ErrImageNeverPull(0)
    "#]]);
    let present = Image::Present { id: "docker://sha256:7".into(), user: "root".into() };
    world.seen.images.insert("model:7".into(), present);
    world.lines.clear();
    world.settle();
    world.check(expect![[r#"
        0s CreateContainer c attempt 0, then back-off 0s
        0s Start c-0
        0s settled
           Running initialized ready 10.244.1.2
              c=running(0)
    "#]]);
}
