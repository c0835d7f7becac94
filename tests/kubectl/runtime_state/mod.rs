//! What controllers write, with a small database operator that has the token of its pod.

mod accounts;
mod health;
mod recovery;
mod writes;

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use super::world::{World, git, kubectls, repository};

const USER: &str = "system:serviceaccount:default:operator";

const OPERATOR: &str = "\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: stores.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {kind: Store, plural: stores}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties: {mode: {type: string, default: safe}}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: operator, namespace: default}]
";

/// A webhook for Secrets that selects none of them.
const WEBHOOK: &str = "\
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.org
  admissionReviewVersions: [v1]
  sideEffects: None
  objectSelector: {matchLabels: {guarded: 'true'}}
  rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [secrets]}]
  clientConfig: {service: {namespace: default, name: guard}}
";

const STORE: &str =
    "apiVersion: example.org/v1\nkind: Store\nmetadata:\n  name: db\nspec:\n  size: 1\n";

/// A server with an age key, whose repository has the operator and nothing that needs a node.
struct Cluster {
    world: World,
}

impl Cluster {
    fn up() -> Option<Self> {
        Self::up_with("")
    }

    /// `source` has further fields for the configuration of the source.
    fn up_with(source: &str) -> Option<Self> {
        kubectls(&testutil::test_name()).first()?;
        let world = World::start(1, "", |dir| {
            repository(dir, &[]);
            let work = dir.join("work");
            git(&work, &["rm", "--quiet", "-r", "."]);
            fs::write(work.join("operator.yaml"), OPERATOR).unwrap();
            git(&work, &["add", "."]);
            git(&work, &["commit", "--quiet", "--message", "Add the operator"]);
            git(&work, &["push", "--quiet", "../repo.git", "main"]);
            settings(dir, &mainstay::sops::generate("now").0) + source
        });
        Some(Self { world }.with_operator())
    }

    /// Gives the operator a pod and its token. It is kubectl under another name.
    fn with_operator(self) -> Self {
        self.synced();
        self.kubectl(r#"run operator --image=operator:1 --overrides={"spec":{"serviceAccountName":"operator"}}"#).unwrap();
        let token = self
            .kubectl("create token operator --bound-object-kind=Pod --bound-object-name=operator")
            .unwrap();
        let kubectl = kubectls(&testutil::test_name()).remove(0);
        std::os::unix::fs::symlink(kubectl, self.dir().join("manager")).unwrap();
        self.kubectl(&format!("config set-credentials operator --token={}", token.trim())).unwrap();
        self
    }

    /// A new cluster from a clone.
    fn rebuild(&self, key: &str) -> Self {
        let world = World::start(1, "", |dir| {
            let old = format!("file://{}/repo.git", self.dir().display());
            git(dir, &["clone", "--quiet", "--mirror", &old, "repo.git"]);
            git(dir, &["clone", "--quiet", "--no-local", "--branch=main", "repo.git", "work"]);
            settings(dir, key)
        });
        Self { world }
    }

    fn dir(&self) -> PathBuf {
        self.world.work().parent().unwrap().to_owned()
    }

    fn key(&self) -> String {
        fs::read_to_string(self.dir().join("age.key")).unwrap()
    }

    fn tip(&self) -> String {
        self.world.git(&["rev-parse", "main"]).trim().to_owned()
    }

    fn synced(&self) {
        let tip = self.tip();
        self.world.until("the commit is applied", || {
            !self.get(&format!("commit {tip}"), ".status.timings.admittedAt").is_empty()
        });
    }

    fn push(&self, path: &str, text: &str) {
        self.world.pushes(path, text);
        self.synced();
    }

    fn revert(&self) {
        self.world.pulls();
        git(&self.world.work(), &["revert", "--no-edit", "HEAD"]);
        git(&self.world.work(), &["push", "--quiet", "../repo.git", "main"]);
        self.synced();
    }

    fn file(&self, path: &str) -> String {
        self.world.git(&["show", &format!("main:{path}")])
    }

    /// Runs kubectl as a person.
    fn kubectl(&self, line: &str) -> Result<String, String> {
        self.world.kubectl(0, "kubectl", &Vec::from_iter(line.split(' ')))
    }

    fn get(&self, object: &str, path: &str) -> String {
        self.kubectl(&format!("get {object} -o jsonpath={{{path}}}")).unwrap_or_default()
    }

    fn secret(&self, name: &str, key: &str) -> String {
        self.kubectl(&format!("get secret {name} -o go-template={{{{.data.{key}|base64decode}}}}"))
            .unwrap()
    }

    fn mainstay(&self, line: &str) -> String {
        let output = self.world.asks(&Vec::from_iter(line.split(' ')));
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes)).concat()
    }

    fn operator(&self, line: &str, input: &str) -> Result<String, String> {
        let args = Vec::from_iter(line.split(' ').chain(["--user=operator"]));
        self.world.feed(0, self.dir().join("manager").to_str().unwrap(), &args, input)
    }

    fn operator_patches(&self, object: &str, patch: Value) -> Result<String, String> {
        self.operator(&format!("patch {object} --type=merge -p {patch}"), "")
    }

    /// Creates an object with the name of the Store, which owns it.
    fn operator_creates(&self, kind: &str, mut object: Value) {
        let uid = self.get("store db", ".metadata.uid");
        (object["apiVersion"], object["kind"], object["metadata"]["name"]) =
            ("v1".into(), kind.into(), "db".into());
        object["metadata"]["ownerReferences"] = json!([{ "apiVersion": "example.org/v1", "kind": "Store", "name": "db", "uid": uid, "controller": true }]);
        self.operator("create -f -", &object.to_string()).unwrap();
    }

    /// One pass of the operator: it initializes the Store with a password, unless it finds a PVC
    /// with its label. Returns whether it did.
    fn reconcile(&self, password: &str) -> bool {
        if !self.operator("get pvc -l store=db -o name", "").unwrap().is_empty() {
            return false;
        }
        self.operator_creates("Secret", json!({ "stringData": { "password": password } }));
        let metadata = json!({ "labels": { "store": "db" }, "annotations": { "serial": "1" } });
        let spec = json!({ "storageClassName": "", "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Mi" } } });
        self.operator_creates(
            "PersistentVolumeClaim",
            json!({ "metadata": metadata, "spec": spec }),
        );
        true
    }
}

fn settings(dir: &Path, key: &str) -> String {
    let file = dir.join("age.key");
    fs::write(&file, key).unwrap();
    format!(", intervalSeconds: 1, decryption: {{ageKeyFile: {file:?}}}")
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}
