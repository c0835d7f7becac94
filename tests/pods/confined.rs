//! Tests that a pod's settings for its confinement, names and restarts reach Docker.

use serde_json::{Value, json};

use super::{Agent, ObservedPod, container, is_running, node, pod, waits_for};

/// Allows all system calls except `socket`, which a server needs.
const NO_SOCKETS: &str = r#"{"defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [{"names": ["socket"], "action": "SCMP_ACT_ERRNO"}]}"#;

fn server(more: Value) -> Value {
    let mut container = json!({"name": "c", "image": node::IMAGE, "imagePullPolicy": "Never",
        "args": ["serve", "8080"]});
    container.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    container
}

#[test]
fn pod_security_context_hostname_and_restart_rules_are_applied() {
    node::inside(&testutil::test_name(), async {
        let dir = tempfile::tempdir().unwrap();
        node::load_image().await;
        std::fs::create_dir(dir.path().join("seccomp")).unwrap();
        std::fs::write(dir.path().join("seccomp/no-sockets.json"), NO_SOCKETS).unwrap();
        let profile = |file: &str| json!({"type": "Localhost", "localhostProfile": file});
        let filtered = |name: &str, file: &str| {
            let security = json!({ "seccompProfile": profile(file) });
            let rule = json!({"action": "Restart",
                "exitCodes": {"operator": "In", "values": [101]}});
            let own = server(json!({"securityContext": security, "restartPolicy": "Never",
                "restartPolicyRules": [rule]}));
            pod(name, json!({"restartPolicy": "Never", "containers": [own]}))
        };
        let open = server(json!({"securityContext": {"procMount": "Unmasked"},
            "lifecycle": {"preStop": {"tcpSocket": {"port": 9}}}}));
        // Docker makes the network of a pod with a runtime of its own.
        let runtime = json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass",
            "metadata": {"name": "named"}, "handler": "runc"});
        let open = json!({"subdomain": "s", "setHostnameAsFQDN": true, "containers": [open],
            "runtimeClassName": "named",
            "securityContext": {"runAsGroup": 5, "supplementalGroupsPolicy": "Strict"}});
        let every = json!({"action": "RestartAllContainers",
            "exitCodes": {"operator": "In", "values": [42]}});
        let ending = json!({"name": "ending", "image": node::IMAGE, "imagePullPolicy": "Never",
            "args": ["exit", "42"], "restartPolicyRules": [every]});
        let armored = server(json!({"securityContext": {"appArmorProfile": profile("none-such")}}));
        let mut agent = Agent::start(dir.path()).await;
        agent
            .desired(&[
                filtered("filtered", "no-sockets.json"),
                filtered("unfiltered", "absent.json"),
                pod("open", open),
                runtime,
                pod(
                    "rounds",
                    json!({"restartPolicy": "Never", "containers": [server(json!({})), ending],
                    "terminationGracePeriodSeconds": 1}),
                ),
                pod("armored", json!({ "containers": [armored] })),
            ])
            .await;

        let again = |p: &ObservedPod| container(p, "c").restart_count > 0;
        let seen = agent.until("its rule restarts it", "filtered", again).await;
        let last = container(&seen, "c").last_state.clone().unwrap().terminated.unwrap();
        assert_eq!(last.exit_code, 101, "a server without sockets fails");

        agent.until("all containers restart", "rounds", again).await;

        let refused =
            |p: &ObservedPod| waits_for(p, "c").as_deref() == Some("CreateContainerError");
        let why = |p: &ObservedPod| container(p, "c").state.clone().unwrap().waiting.unwrap();
        let seen = agent.until("no profile", "unfiltered", refused).await;
        let text = why(&seen).message.unwrap();
        assert!(
            text.contains("seccomp/absent.json") && text.contains("copy the profile to that path"),
            "{text}"
        );
        let seen = agent.until("no AppArmor", "armored", |p| {
            refused(p) || waits_for(p, "c").as_deref() == Some("RunContainerError")
        });
        let text = why(&seen.await).message.unwrap();
        assert!(text.to_lowercase().contains("apparmor"), "{text}");

        let seen = agent.until("open", "open", |p| is_running(p, "c")).await;
        let ip = seen.status.pod_ip.clone().unwrap();
        node::until_answers(&ip, 8080).await;
        let name = node::get(&ip, 8080, "/file/proc/sys/kernel/hostname").await;
        assert_eq!(name.trim(), "open.s.shop.svc.cluster.local");
        let status = node::get(&ip, 8080, "/file/proc/self/status").await;
        assert!(status.contains("Gid:\t5\t5"), "{status}");
        let mounts = node::get(&ip, 8080, "/file/proc/self/mountinfo").await;
        assert!(mounts.contains(" /proc ") && !mounts.contains(" /proc/"), "{mounts}");

        agent.desired(&[]).await;
        agent.until("gone", "open", |p| p.gone).await;
        let failed = agent.events.iter().find(|e| e.starts_with("open FailedPreStopHook"));
        assert!(failed.is_some_and(|e| e.contains("dial tcp")), "{:#?}", agent.events);
        node::until_empty(dir.path()).await;
        agent.die().await;
    });
}
