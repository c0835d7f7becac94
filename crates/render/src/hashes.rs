//! The hashes by which a later commit recognizes an unchanged object.
//!
//! State keeps both for years, and each release compares them with its own: the known values in the
//! tests hold for all releases.

use serde_json::Value;
use sha2::{Digest, Sha256};
use smol_str::{SmolStr, format_smolstr};

/// The version of [`manifest_hash`]. It is incremented when a release hashes the same manifest
/// differently: hashes of different versions are never compared.
const VERSION: u8 = 1;

/// The first 128 bits of the SHA-256 of an object with its defaults.
pub(super) fn digest(object: &[u8]) -> u128 {
    Sha256::digest(object).iter().take(16).fold(0, |sum, byte| (sum << 8) | u128::from(*byte))
}

/// The hash of a manifest as written, before defaulting: `1:` and 80 bits of the SHA-256 of its
/// canonical JSON, which a [`SmolStr`] stores inline.
pub(super) fn manifest_hash(manifest: &Value) -> SmolStr {
    let hash = Sha256::digest(manifest.to_string());
    let bits = hash.iter().take(10).fold(0_u128, |sum, byte| (sum << 8) | u128::from(*byte));
    format_smolstr!("{VERSION}:{bits:020x}")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use crate::render_file;

    /// One manifest for each kind whose change costs the most: Jobs that run again, and pods that
    /// are replaced.
    const MANIFESTS: &str = "\
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, namespace: shop}
spec:
  ttlSecondsAfterFinished: 60
  template:
    spec:
      restartPolicy: Never
      containers:
      - {name: migrate, image: 'shop:1', args: [migrate], resources: {limits: {memory: 64Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: once, namespace: shop}
spec:
  containers:
  - name: web
    image: web:1
    ports: [{containerPort: 80}]
    readinessProbe: {httpGet: {port: 80}}
    env: [{name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
  volumes: [{name: cfg, configMap: {name: cfg}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: web:1}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: db:1}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs, namespace: shop}
spec:
  selector: {matchLabels: {app: logs}}
  template:
    metadata: {labels: {app: logs}}
    spec: {containers: [{name: logs, image: logs:1}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report, namespace: shop}
spec:
  schedule: 0 3 * * *
  jobTemplate: {spec: {template: {spec: {
    restartPolicy: Never, containers: [{name: report, image: 'shop:1'}]}}}}
";

    /// The first column is in the State of clusters that no release since 9a41561 has touched:
    /// there, a finished Job whose digest changes runs again with the next commit. A new default
    /// must therefore be left out of the digest, unless the author wrote it. The second column does
    /// not depend on defaults.
    #[test]
    fn manifest_hashes_are_stable_across_releases() {
        let file = render_file("a.yaml", MANIFESTS.as_bytes());
        assert_eq!(file.problems, []);
        let line = |found: &crate::FileObject| {
            let kind = &found.object.key().kind.kind;
            format!("{:032x} {} {kind}\n", found.digest, found.manifest_hash)
        };
        let all: String = file.objects.iter().map(line).collect();
        expect![[r#"
            35feb144d4e56d5631f5de13b85cce27 1:fa760fddcdb58d6d6dd9 Job
            ab906ae9d3e75daa3cacf3c8e5ecc29c 1:1bc983958afae7bceedd Pod
            aba1129168a19e8b8e7d6e8318146b2d 1:37367b0ac9c1b2bec564 Deployment
            fa07b0a923af5959ad78ad6dba4f0bf8 1:33a317cfda9b489cb77c StatefulSet
            9969a18423a89262d6e6c1cd4cbf4c64 1:b0c1bc94c9969e160e6d DaemonSet
            77d7ff4aeb80faf3df140bc657063d2e 1:3069b7b6feb4d90a9867 CronJob
        "#]]
        .assert_eq(&all);
    }

    /// A commit of the first release, with the digests in its State (`tests/stored/9a41561`).
    #[test]
    fn the_first_release_had_the_same_digests() {
        let file = render_file(
            "all.yaml",
            br#"
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: hours, namespace: shop}
data: {open: "9", close: "17"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: web, image: "held/web:1", resources: {requests: {cpu: 10m}}}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly, namespace: shop}
spec: {schedule: "0 3 * * *", jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: "held/web:1", command: ["true"]}]}}}}}
"#,
        );
        let digests: Vec<u128> = file.objects.iter().map(|found| found.digest).collect();
        let known = [
            0xed31f497bdd793ea88cf761233c5e443,
            0x21404ca07828bd84d43759a9fab0a1c5,
            0x701ce23c68db1bcb98557bffd8a61b1e,
            0xd5c16655d409d280b4959743de463b9d,
            0x490be3b2fb14859b37e0797e9b90621b,
        ];
        assert_eq!(digests, known);
    }

    #[test]
    fn manifest_hash_ignores_formatting_and_comments() {
        let hash = |text: &str| {
            let file = render_file("a.yaml", text.as_bytes());
            assert_eq!(file.problems, []);
            file.objects[0].manifest_hash.clone()
        };
        let one = hash("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {b: c}}");
        let other =
            "# a comment\nkind: ConfigMap\napiVersion: v1\ndata: {b: 'c'}\nmetadata:\n  name: a\n";
        assert_eq!(one, hash(other), "form and comments");
        assert_eq!(one.len(), 22);
        assert!(!one.is_heap_allocated());
        assert_ne!(one, hash(&other.replace("'c'", "d")));
    }
}
