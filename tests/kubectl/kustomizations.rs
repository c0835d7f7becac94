//! Writes to a repository with a kustomization, and to one without any commit.

use std::{fs, path::Path};

use expect_test::expect_file;

use super::{
    commits::typed,
    world::{World, git, kubectls},
};

const WEB: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata:
    name: web
spec:
    replicas: 1 # on Sundays
    selector: {matchLabels: {app: web}}
    template:
        metadata: {labels: {app: web}}
        spec:
            containers:
            - name: web
              image: web:1
              envFrom: [{configMapRef: {name: settings}}]
            - {name: side, image: side}
";

const KUSTOMIZATION: &str = "\
resources:
- cluster.yaml
- web.yaml # the front
images:
- name: side
  newTag: \"2\" # the newest
configMapGenerator:
- name: settings
  literals: [mode=fast]
";

/// A repository must accept writes even when a kustomization lists its files.
#[test]
fn kubectl_writes_work_on_objects_of_a_kustomization() {
    let name = "kubectl_writes_work_on_objects_of_a_kustomization";
    let Some(kubectl) = kubectls(name).into_iter().next() else { return };
    let world = World::up(1);
    world.pushes("web.yaml", WEB);
    world.pushes("kustomization.yaml", KUSTOMIZATION);
    let settings = || {
        let all = world.kubectl(0, "kubectl", &["get", "cm", "-o", "name"]).unwrap_or_default();
        all.lines().find(|line| line.contains("/settings-")).map(str::to_owned)
    };
    world.until("the kustomization is admitted", || settings().is_some());
    let patch = format!("patch {} -p {{\"data\":{{\"mode\":\"slow\"}}}}", settings().unwrap());
    let commands = [
        "scale deployment web --replicas=3",
        "set image deployment/web web=web:2",
        "set image deployment/web side=side:3",
        "label deployment web tier=front",
        "rollout restart deployment/web",
        patch.as_str(),
        "create configmap extra --from-literal=a=b",
        "create deployment hello --image=hello:1",
        "scale deployment hello --replicas=2",
        "delete configmap extra",
        "delete deployment hello",
    ];
    let files = tempfile::tempdir().unwrap();
    let all = typed(&world, &kubectl, files.path(), "default", &commands);
    let golden = "tests/kubectl/scripts/kustomizations.golden";
    expect_file![Path::new(env!("CARGO_MANIFEST_DIR")).join(golden)].assert_eq(&all);

    // A selector cannot change: the error names the line that changes it, and the solution.
    world.pulls();
    let labelled = world.git(&["show", "HEAD:kustomization.yaml"]) + "commonLabels: {team: shop}\n";
    world.pushes("kustomization.yaml", &labelled);
    let commit = format!("commit/{}", world.git(&["rev-parse", "HEAD"]).trim());
    let why = ["get", &commit, "-o", "jsonpath={.status.message}"];
    let why = || world.kubectl(0, "kubectl", &why).unwrap_or_default();
    world.until("the commit is refused", || !why().is_empty());
    let (why, line) = (why(), labelled.lines().count());
    let location = format!("kustomization.yaml:{line}: commonLabels: ");
    assert!(why.starts_with(&location) && why.contains("includeSelectors: false"), "{why}");
}

/// The first commit must not require a push, and the last object must be deletable by name.
#[test]
fn first_write_creates_the_initial_commit_and_the_last_object_can_be_deleted() {
    let name = "first_write_creates_the_initial_commit_and_the_last_object_can_be_deleted";
    if kubectls(name).is_empty() {
        return;
    }
    let world = World::start(1, "", |dir| {
        let work = dir.join("work");
        fs::create_dir_all(&work).unwrap();
        git(&work, &["init", "--quiet", "--bare", "--initial-branch", "main", "../repo.git"]);
        String::new()
    });
    let kubectl = |args: &[&str]| world.kubectl(0, "kubectl", args);
    world.until("it answers", || kubectl(&["get", "namespace", "default"]).is_ok());
    let made = kubectl(&["create", "deployment", "hello", "--image=hello:1"]);
    assert_eq!(made.unwrap().trim(), "deployment.apps/hello created");
    let log = || world.git(&["log", "--format=%an: %s", "main"]);
    assert_eq!(log().trim(), "kubernetes-admin: Create Deployment default/hello");
    assert!(world.git(&["show", "main:default/deployment-hello.yaml"]).contains("image: hello:1"));
    kubectl(&["delete", "deployment", "hello"]).unwrap();
    assert!(kubectl(&["get", "deployment", "hello"]).is_err());
    assert_eq!(world.git(&["ls-tree", "--name-only", "main"]), "");
    // The next write works again.
    kubectl(&["create", "configmap", "next", "--from-literal=a=b"]).unwrap();
    assert_eq!(log().lines().count(), 3);
}
