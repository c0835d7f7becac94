//! Builds small manifests from a few words: `deploy web image=web:1 replicas=2`.

use std::collections::BTreeMap;

use kinds::GitSourceSpec;
use serde_json::{Value, json};

/// The options of one object: `image=web:1 replicas=2`.
pub(super) type ObjectOptions = BTreeMap<String, String>;

/// Parses `key=value` words; a word without `=` has the value `true`.
pub(super) fn words(text: &[&str]) -> ObjectOptions {
    let pair = |word: &&str| match word.split_once('=') {
        Some((key, value)) => (key.to_owned(), value.to_owned()),
        None => ((*word).to_owned(), "true".to_owned()),
    };
    text.iter().map(pair).collect()
}

/// Splits `shop/web`; without a namespace, it is `default`.
pub(super) fn split(name: &str) -> (&str, &str) {
    name.split_once('/').unwrap_or(("default", name))
}

fn number(words: &ObjectOptions, key: &str) -> Option<i64> {
    words.get(key)?.parse().ok()
}

/// A number stays a number; every other value is a text.
fn int_or_text(text: &str) -> Value {
    text.parse::<i64>().map_or_else(|_| text.into(), Value::from)
}

fn metadata(name: &str) -> Value {
    let (namespace, name) = split(name);
    json!({ "name": name, "namespace": namespace })
}

/// A Deployment, or an object of the kind in `kind=` (`kind=StatefulSet`).
///
/// Words: `kind`, `image`, `replicas`, `strategy`, `surge`, `unavailable`, `min-ready`, `deadline`,
/// `history`, `paused`, `cpu`, `memory`, `grace`, `select=label:value`, `tolerate=key[:seconds]`,
/// `spread`, `apart`, `config=name`, `probe=no`, `liveness`, `wave`, `after`, `class`, `claim`; for
/// a large template `pad=bytes`; for a StatefulSet also `partition`, `policy`, `volume=name`; for
/// a release `canary=steps`, `check=cron-job`.
pub(super) fn deployment(name: &str, words: &ObjectOptions) -> Value {
    let (_, app) = split(name);
    let kind = words.get("kind").map_or("Deployment", String::as_str);
    let is_deployment = kind == "Deployment";
    let mut spec = json!({
        "selector": { "matchLabels": { "app": app } },
        "template": { "metadata": { "labels": { "app": app } }, "spec": pod_spec(app, words) },
    });
    for (word, field) in [
        ("min-ready", "minReadySeconds"),
        ("deadline", "progressDeadlineSeconds"),
        ("history", "revisionHistoryLimit"),
    ] {
        if let Some(value) = number(words, word).filter(|_| word != "deadline" || is_deployment) {
            spec[field] = value.into();
        }
    }
    if words.get("paused").is_some_and(|p| p == "true") {
        spec["paused"] = true.into();
    }
    if kind != "DaemonSet" {
        spec["replicas"] = number(words, "replicas").unwrap_or(1).into();
    }
    let strategy = if is_deployment { "strategy" } else { "updateStrategy" };
    let named = words.get("strategy").filter(|name| is_deployment || *name != "Recreate");
    if let Some(name) = named {
        spec[strategy]["type"] = name.as_str().into();
    }
    let shares =
        [("surge", "maxSurge"), ("unavailable", "maxUnavailable"), ("partition", "partition")];
    for (word, field) in shares {
        if let Some(value) = words.get(word) {
            if !is_deployment {
                spec[strategy]["type"] = "RollingUpdate".into();
            }
            spec[strategy]["rollingUpdate"][field] = int_or_text(value);
        }
    }
    if let Some(policy) = words.get("policy") {
        spec["podManagementPolicy"] = policy.as_str().into();
    }
    if let Some(volume) = words.get("volume") {
        spec["volumeClaimTemplates"] = json!([{
            "metadata": { "name": volume },
            "spec": {
                "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } },
            },
        }]);
    }
    let mut api_version = "apps/v1";
    if kind == "ReplicationController" {
        api_version = "v1";
        spec["selector"] = json!({ "app": app });
    }
    let mut meta = metadata(name);
    for (word, annotation) in [
        ("wave", "mainstay.io/wave"),
        ("after", "mainstay.io/depends-on"),
        ("canary", "mainstay.io/canary"),
        ("check", "canary.mainstay.io/job"),
    ] {
        if let Some(text) = words.get(word) {
            meta["annotations"][annotation] = text.as_str().into();
        }
    }
    json!({ "apiVersion": api_version, "kind": kind, "metadata": meta, "spec": spec })
}

/// Environment variables with `bytes` in total. Each is below the limit of Linux for one variable.
fn padding(bytes: usize) -> Value {
    const VARIABLE_BYTES: usize = 64 * 1024;
    let variable = |start: usize| {
        let value = "x".repeat(VARIABLE_BYTES.min(bytes - start));
        json!({ "name": format!("PADDING_{}", start / VARIABLE_BYTES), "value": value })
    };
    (0..bytes).step_by(VARIABLE_BYTES).map(variable).collect()
}

fn pod_spec(app: &str, words: &ObjectOptions) -> Value {
    let default = format!("{app}:1");
    let image = words.get("image").unwrap_or(&default);
    let mut container = json!({
        "name": "main", "image": image, "ports": [{ "containerPort": 8080 }],
    });
    let probe = json!({ "httpGet": { "port": 8080, "path": "/ready" }, "periodSeconds": 1 });
    if words.get("probe").is_none_or(|p| p != "no") {
        container["readinessProbe"] = probe.clone();
    }
    if words.contains_key("liveness") {
        container["livenessProbe"] = probe;
    }
    for resource in ["cpu", "memory"] {
        if let Some(amount) = words.get(resource) {
            container["resources"]["requests"][resource] = amount.as_str().into();
        }
    }
    if let Some(bytes) = words.get("pad").and_then(|bytes| bytes.parse().ok()) {
        container["env"] = padding(bytes);
    }
    if let Some(config) = words.get("config") {
        container["envFrom"] = json!([{ "configMapRef": { "name": config } }]);
    }
    let mut spec = json!({ "containers": [container] });
    if let Some(seconds) = number(words, "grace") {
        spec["terminationGracePeriodSeconds"] = seconds.into();
    }
    if let Some(class) = words.get("class") {
        spec["priorityClassName"] = class.as_str().into();
    }
    if let Some((label, value)) = words.get("select").and_then(|s| s.split_once(':')) {
        spec["nodeSelector"] = json!({ label: value });
    }
    if let Some(taint) = words.get("tolerate") {
        let (key, seconds) = match taint.split_once(':') {
            Some((key, seconds)) => (key, seconds.parse::<i64>().ok()),
            None => (taint.as_str(), None),
        };
        let mut toleration = json!({ "key": key, "operator": "Exists" });
        if let Some(seconds) = seconds {
            toleration["effect"] = "NoExecute".into();
            toleration["tolerationSeconds"] = seconds.into();
        }
        spec["tolerations"] = json!([toleration]);
    }
    if let Some(claim) = words.get("claim") {
        let volume = json!({ "name": "data", "persistentVolumeClaim": { "claimName": claim } });
        spec["volumes"] = json!([volume]);
    }
    let selector = json!({ "matchLabels": { "app": app } });
    if words.contains_key("spread") {
        spec["topologySpreadConstraints"] = json!([{
            "maxSkew": 1, "topologyKey": "kubernetes.io/hostname",
            "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector,
        }]);
    }
    if words.contains_key("apart") {
        spec["affinity"]["podAntiAffinity"] = json!({
            "requiredDuringSchedulingIgnoredDuringExecution": [{
                "topologyKey": "kubernetes.io/hostname", "labelSelector": selector,
            }],
        });
    }
    spec
}

/// An `autoscaler` with at most `limit` replicas, a `budget` with that many unavailable pods, or a
/// `quota` of that many pods.
pub(super) fn limiter(word: &str, name: &str, limit: u32) -> Value {
    let (_, app) = split(name);
    let (version, kind, spec) = match word {
        "autoscaler" => {
            let target = json!({ "type": "AverageValue", "averageValue": "100Mi" });
            let spec = json!({
                "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": app },
                "minReplicas": 2, "maxReplicas": limit,
                "metrics": [{ "type": "Resource", "resource": { "name": "memory", "target": target } }],
            });
            ("autoscaling/v2", "HorizontalPodAutoscaler", spec)
        }
        "budget" => {
            let spec =
                json!({ "maxUnavailable": limit, "selector": { "matchLabels": { "app": app } } });
            ("policy/v1", "PodDisruptionBudget", spec)
        }
        _ => ("v1", "ResourceQuota", json!({ "hard": { "pods": limit.to_string() } })),
    };
    json!({ "apiVersion": version, "kind": kind, "metadata": metadata(name), "spec": spec })
}

/// A Pod without an owner. Words as for a Deployment, and `restart`, `active` (seconds).
pub(super) fn pod(name: &str, words: &ObjectOptions) -> Value {
    let mut spec = pod_spec(split(name).1, words);
    if let Some(policy) = words.get("restart") {
        spec["restartPolicy"] = policy.as_str().into();
    }
    if let Some(seconds) = number(words, "active") {
        spec["activeDeadlineSeconds"] = seconds.into();
    }
    let mut meta = metadata(name);
    meta["labels"] = json!({ "app": split(name).1 });
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec })
}

/// A Job. Words as for a Deployment, and `completions`, `parallelism`, `limit` (of failures),
/// `ttl`, `deadline` (of the Job), `restart`, `hook`, `hook-delete`.
pub(super) fn job(name: &str, words: &ObjectOptions) -> Value {
    let mut pod = pod_spec(split(name).1, words);
    pod["restartPolicy"] = words.get("restart").map_or("Never", String::as_str).into();
    if let Some(containers) = pod["containers"].as_array_mut() {
        // Containers that run to completion are never ready, so they have no probes.
        containers.iter_mut().filter_map(Value::as_object_mut).for_each(|container| {
            container.remove("readinessProbe");
        });
    }
    let mut spec = json!({ "template": { "spec": pod } });
    for (word, field) in [
        ("completions", "completions"),
        ("parallelism", "parallelism"),
        ("limit", "backoffLimit"),
        ("ttl", "ttlSecondsAfterFinished"),
        ("deadline", "activeDeadlineSeconds"),
    ] {
        if let Some(value) = number(words, word) {
            spec[field] = value.into();
        }
    }
    let mut meta = metadata(name);
    for (word, annotation) in [
        ("wave", "mainstay.io/wave"),
        ("after", "mainstay.io/depends-on"),
        ("hook", "argocd.argoproj.io/hook"),
        ("hook-delete", "argocd.argoproj.io/hook-delete-policy"),
    ] {
        if let Some(text) = words.get(word) {
            meta["annotations"][annotation] = text.as_str().into();
        }
    }
    json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": meta, "spec": spec })
}

/// A CronJob. Words as for a Job, and `schedule` (with `_` for spaces), `zone`, `policy`, `late`
/// (seconds), `suspend`, `keep` (the number of successful Jobs to keep).
pub(super) fn cron_job(name: &str, words: &ObjectOptions) -> Value {
    let schedule = words.get("schedule").map_or("* * * * *".to_owned(), |s| s.replace('_', " "));
    let template = json!({ "spec": job(name, words)["spec"] });
    let mut spec = json!({ "schedule": schedule, "jobTemplate": template });
    for (word, field) in [("zone", "timeZone"), ("policy", "concurrencyPolicy")] {
        if let Some(text) = words.get(word) {
            spec[field] = text.as_str().into();
        }
    }
    let numbers = [("late", "startingDeadlineSeconds"), ("keep", "successfulJobsHistoryLimit")];
    for (word, field) in numbers {
        if let Some(value) = number(words, word) {
            spec[field] = value.into();
        }
    }
    if words.contains_key("suspend") {
        spec["suspend"] = true.into();
    }
    json!({
        "apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata(name), "spec": spec,
    })
}

/// A Service for the pods of the Deployment with the same name (or the name in `app=`). Words:
/// `type`, `port`, `node-port`.
pub(super) fn service(name: &str, words: &ObjectOptions) -> Value {
    let app = words.get("app").map_or(split(name).1, String::as_str);
    let mut port = json!({ "port": number(words, "port").unwrap_or(80), "targetPort": 8080 });
    if let Some(number) = number(words, "node-port") {
        port["nodePort"] = number.into();
    }
    let mut spec = json!({ "selector": { "app": app }, "ports": [port] });
    if let Some(kind) = words.get("type") {
        spec["type"] = kind.as_str().into();
    }
    json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata(name), "spec": spec })
}

/// A Deployment, and a kustomization that generates its ConfigMap. Words as for a Deployment, and
/// `level`, the value in the ConfigMap.
pub(super) fn generated(name: &str, words: &ObjectOptions) -> (Value, Value) {
    let config = format!("{name}-settings");
    let level = format!("level={}", words.get("level").map_or("0", String::as_str));
    let kustomization = json!({
        "namespace": "default", "resources": ["deployment.yaml"],
        "configMapGenerator": [{ "name": config, "literals": [level] }],
    });
    let mut words = words.clone();
    words.insert("config".to_owned(), config);
    (deployment(name, &words), kustomization)
}

/// A PVC. Words: `size`, `class`, `mode`.
pub(super) fn claim(name: &str, words: &ObjectOptions) -> Value {
    let word = |key: &str, or: &str| words.get(key).cloned().unwrap_or_else(|| or.to_owned());
    let mut spec = json!({
        "accessModes": [word("mode", "ReadWriteOnce")],
        "resources": { "requests": { "storage": word("size", "1Gi") } },
    });
    if let Some(class) = words.get("class") {
        spec["storageClassName"] = class.as_str().into();
    }
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata(name),
        "spec": spec,
    })
}

/// A ConfigMap with these words as its data.
pub(super) fn config_map(name: &str, words: &ObjectOptions) -> Value {
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata(name), "data": words })
}

/// A Namespace.
pub(super) fn namespace(name: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } })
}

/// A source in the same repository as `main`: `path=apps atomic=unit after=db`.
pub(super) fn source(name: &str, main: &GitSourceSpec, words: &ObjectOptions) -> Value {
    let word = |key: &str| words.get(key).map(String::as_str).unwrap_or_default();
    let after: Vec<&str> = word("after").split(',').filter(|name| !name.is_empty()).collect();
    let mut spec = json!({
        "url": main.url, "reference": main.reference, "path": word("path"), "dependsOn": after,
    });
    if let Some(atomic) = words.get("atomic") {
        spec["atomic"] = atomic.as_str().into();
    }
    json!({
        "apiVersion": "mainstay.io/v1", "kind": "GitSource", "metadata": { "name": name },
        "spec": spec,
    })
}

/// The text of a manifest, as a person would write it.
pub(super) fn yaml(value: &Value) -> Vec<u8> {
    serde_yaml::to_string(value)
        .unwrap_or_else(|e| panic!("cannot serialize JSON as YAML: {e}"))
        .into_bytes()
}
