//! Volumes with the files of an image.

use mainstay::{
    agent::runtime::{
        engine::LogOptions,
        pause_image::{File, archive},
    },
    model::session::ObservedPod,
};
use serde_json::json;

use super::{Agent, container, node, pod};

const IMAGE: &str = "mainstay.test/words:1";

#[test]
fn image_volume_exposes_the_image_files_read_only() {
    node::inside(&testutil::test_name(), async {
        let dir = tempfile::tempdir().unwrap();
        node::load_image().await;
        let file = File { path: "words/hello", mode: 0o644, bytes: b"good morning" };
        node::runtime().await.load_image(archive(IMAGE, &[file], &[]).unwrap()).await.unwrap();

        let part = |name: &str, args: &[&str], sub_path: &str| {
            json!({
                "name": name, "image": node::IMAGE, "imagePullPolicy": "Never", "args": args,
                "volumeMounts": [{"name": "words", "mountPath": "/shown", "subPath": sub_path}],
            })
        };
        let mut agent = Agent::start(dir.path()).await;
        let reader = pod(
            "reader",
            json!({
                "restartPolicy": "Never",
                "volumes": [{"name": "words", "image": {"reference": IMAGE, "pullPolicy": "Never"}}],
                "containers": [
                    part("all", &["cat", "/shown/words/hello"], ""),
                    part("part", &["cat", "/shown/hello"], "words"),
                    part("writer", &["write", "/shown/new", "text"], ""),
                ],
            }),
        );
        agent.desired(&[reader]).await;
        let shows_parts = node::mounts_images().await;
        let shown: &[&str] = if shows_parts { &["all", "part"] } else { &["all"] };
        for name in shown.iter().chain(&["writer"]) {
            agent.until("over", "reader", |p| exit_code(p, name).is_some()).await;
        }
        for name in shown {
            assert_eq!(agent.log("reader", name, LogOptions::default()).await, "good morning");
        }
        let seen =
            agent.until("said", "reader", |p| shows_parts || waits(p, "part").is_some()).await;
        assert_ne!(exit_code(&seen, "writer"), Some(0), "nobody writes into an image");
        if !shows_parts {
            let why = waits(&seen, "part").unwrap_or_default();
            assert!(why.contains("requires Docker 28 or newer"), "{why}");
        }
        agent.desired(&[]).await;
        agent.until("gone", "reader", |p| p.gone).await;
        agent.die().await;
    });
}

/// The exit code of a container that has ended.
fn exit_code(pod: &ObservedPod, name: &str) -> Option<i32> {
    Some(container(pod, name).state.as_ref()?.terminated.as_ref()?.exit_code)
}

/// The reason why a container cannot be created, once the agent reports it.
fn waits(pod: &ObservedPod, name: &str) -> Option<String> {
    container(pod, name).state.as_ref()?.waiting.as_ref()?.message.clone()
}
