//! The hashes of containers and volumes must not change with a new version of the agent. With a
//! different hash, an agent rewrites the files of a volume, and after a downgrade the older agent
//! restarts the container.

use expect_test::expect;
use serde_json::json;

use super::World;

#[test]
fn container_and_volume_spec_hashes_are_stable() {
    let mut world = World::new(json!({
        "volumes": [
            {"name": "cfg", "configMap": {"name": "cfg", "defaultMode": 420}},
            {"name": "tmp", "emptyDir": {"medium": "Memory"}},
            {"name": "logs", "hostPath": {"path": "/var/log", "type": "Directory"}},
        ],
        "initContainers": [{"name": "first", "image": "a:1", "command": ["sh", "-c", "true"]}],
        "containers": [
            {"name": "plain", "image": "a:1"},
            {
                "name": "full", "image": "registry/web:1@sha256:0123", "args": ["--port", "80"],
                "env": [{"name": "A", "value": "1"},
                    {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
                "envFrom": [{"configMapRef": {"name": "cfg"}}],
                "ports": [{"name": "http", "containerPort": 80, "protocol": "TCP"}],
                "resources": {"limits": {"cpu": "1"}},
                "volumeMounts": [{"name": "cfg", "mountPath": "/etc/web", "readOnly": true},
                    {"name": "tmp", "mountPath": "/tmp", "subPath": "a/b"}],
                "readinessProbe": {"httpGet": {"path": "/", "port": 80}, "periodSeconds": 1},
                "lifecycle": {"preStop": {"exec": {"command": ["sleep", "1"]}}},
                "securityContext": {"runAsUser": 1000, "capabilities": {"drop": ["ALL"]}},
                "imagePullPolicy": "IfNotPresent",
                "terminationMessagePath": "/dev/termination-log",
            },
        ],
    }));
    world.objects = vec![json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "cfg", "namespace": "shop"}, "data": {"a": "1"}})];
    let want = world.want();
    let containers = want.containers().map(|c| format!("{} {}\n", c.name, c.hash));
    let volumes = want.volumes.iter().map(|v| format!("{} {}\n", v.name, v.hash()));
    let all: String = containers.chain(volumes).collect();
    expect![[r#"
        first 6a7a470bd3cba16e
        plain ab02208a077587d9
        full e4c77f91cc7de6b4
        cfg 8dfdb903dbc0e1b1
        tmp empty-true
        logs 6f0fd2fe6487d8f2
    "#]]
    .assert_eq(&all);
}
