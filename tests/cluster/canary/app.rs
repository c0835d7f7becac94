//! The manifests for the web server of `examples/canary`.

use serde_json::{Value, json};

pub(crate) const IMAGE: &str = "mainstay.test/versioned:1";
pub(crate) const SOURCE: &str = "examples/canary/web.rs";

/// A Deployment in the namespace `shop`, with settings such as `("replicas", "5")`.
pub(crate) fn deployment(
    name: &str,
    version: &str,
    errors: u8,
    settings: &[(&str, &str)],
) -> Value {
    let container = json!({
        "name": "web", "image": IMAGE, "imagePullPolicy": "Never",
        "env": [{"name": "VERSION", "value": version}, {"name": "ERRORS", "value": errors.to_string()}],
        "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 5},
    });
    let annotations = Value::from_iter(
        settings.iter().map(|(name, value)| (format!("canary.mainstay.io/{name}"), *value)),
    );
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": name, "namespace": "shop", "annotations": annotations},
        "spec": {
            "replicas": 2, "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [container], "terminationGracePeriodSeconds": 1},
            },
        },
    })
}
