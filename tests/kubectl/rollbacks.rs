//! Rollbacks and operational writes, with real Git and kubectl.

use std::fs;

use super::world::{World, git, kubectls};

/// A Deployment in `default`. No node exists, so it is only ready without replicas.
pub(super) fn deployment(name: &str, replicas: u32, image: &str) -> String {
    format!(
        "apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  replicas: {replicas}
  progressDeadlineSeconds: 3
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      containers:
        - name: main
          image: {image}
"
    )
}

const CLAIM: &str = "\
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: orders}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

const HOOK: &str = "\
apiVersion: batch/v1
kind: Job
metadata: {name: slow, namespace: lab, annotations: {mainstay.io/hook: PreSync}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: none}]}}}
";

impl World {
    pub(super) fn tip(&self) -> String {
        self.git(&["rev-parse", "main"]).trim().to_owned()
    }

    /// Runs mainstay; returns whether it succeeded, and all its output.
    pub(super) fn run(&self, args: &[&str]) -> (bool, String) {
        let output = self.asks(args);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), text)
    }

    /// Waits for the rollout of a commit; returns whether it succeeded.
    pub(super) fn rollout(&self, commit: &str) -> bool {
        let (is_complete, text) =
            self.run(&["wait", "--rollout", "--commit", commit, "--timeout", "100s"]);
        assert!(!text.contains("within"), "{text}");
        is_complete
    }

    pub(super) fn rolls_out(&self, path: &str, text: &str) -> String {
        self.pushes(path, text);
        let commit = self.tip();
        assert!(self.rollout(&commit), "{path}");
        commit
    }

    /// Commits the changed files of the work tree with an approval of deletions, and pushes them.
    fn pushes_approved(&self, subject: &str) {
        git(&self.work(), &["commit", "-qam", &format!("{subject}\n\nPrune-Approved: yes")]);
        git(&self.work(), &["push", "-q", "../repo.git", "HEAD:main"]);
    }

    pub(super) fn field(&self, at: usize, object: &str, path: &str) -> String {
        self.kubectl(at, "kubectl", &["get", object, "-o", &format!("jsonpath={{{path}}}")])
            .unwrap_or_default()
    }
}

pub(super) const IMAGE: &str = ".spec.template.spec.containers[0].image";

#[test]
fn rollback_previews_its_target_and_reports_a_no_op() {
    if kubectls("rollback_previews_its_target_and_reports_a_no_op").is_empty() {
        return;
    }
    let world = World::up(1);
    let first = world.rolls_out("web.yaml", &deployment("web", 0, "web:1"));
    let second = world.rolls_out("web.yaml", &deployment("web", 0, "web:2"));
    let (is_ok, preview) = world.run(&["rollback", "--dry-run"]);
    assert!(is_ok && preview.contains(&format!("target: {first}")), "{preview}");
    assert!(preview.contains("web:2") && preview.contains("web:1"), "{preview}");
    assert_eq!(world.tip(), second);

    let (is_ok, text) = world.run(&["rollback"]);
    assert!(is_ok && text.contains("pushed; follow it"), "{text}");
    assert_eq!(world.field(0, "deployment/web", IMAGE), "web:1");
    let tip = world.tip();
    assert!(
        world.git(&["log", "-1", "--format=%B"]).contains(&format!("This reverts commit {second}"))
    );
    let (is_ok, text) = world.run(&["rollback", &first]);
    assert!(is_ok && text.contains("nothing to roll back") && !text.contains("pushed"), "{text}");
    assert_eq!(world.tip(), tip);
}

#[test]
fn the_preview_of_a_rollback_warns_of_its_risks() {
    if kubectls("the_preview_of_a_rollback_warns_of_its_risks").is_empty() {
        return;
    }
    let world = World::up(1);
    let database = |replicas: u32, image: &str| {
        let volumes = "      volumes: [{name: data, persistentVolumeClaim: {claimName: orders}}]\n";
        format!("{CLAIM}---\n{}{volumes}", deployment("db", replicas, image))
    };
    let first = world.rolls_out("db.yaml", &database(0, "db:1"));
    world.rolls_out("db.yaml", &database(0, "db:2"));
    world.kubectl(0, "kubectl", &["rollout", "restart", "deployment/db"]).unwrap();
    let (_, preview) = world.run(&["rollback", "--dry-run"]);
    let hint = format!(
        "only reverts operational writes, such as scaling or a restart; `mainstay rollback {}`",
        &first[..7]
    );
    assert!(preview.contains(&hint) && !preview.contains("migrated"), "{preview}");
    let (_, preview) = world.run(&["rollback", "--dry-run", &first]);
    assert!(preview.contains("db would run an earlier image"), "{preview}");
    assert!(!preview.contains("operational") && !preview.contains("failed"), "{preview}");

    world.pushes("web.yaml", &deployment("web", 1, "web:1"));
    let failed = world.tip();
    assert!(!world.rollout(&failed));
    world.until("the revert is pushed", || world.tip() != failed);
    let (_, preview) = world.run(&["rollback", "--dry-run", &failed]);
    assert!(preview.contains(&format!("the target {} failed", &failed[..7])), "{preview}");
}

#[test]
fn auto_revert_undoes_only_the_failed_changes_and_retains_pvcs() {
    if kubectls("auto_revert_undoes_only_the_failed_changes_and_retains_pvcs").is_empty() {
        return;
    }
    let world = World::up(1);
    let both =
        |web: String, api: &str| format!("{web}---\n# The API.\n{}", deployment("api", 0, api));
    world.rolls_out("apps.yaml", &both(deployment("web", 0, "web:1"), "api:1"));
    fs::write(world.work().join("claim.yaml"), CLAIM).unwrap();
    world.pushes("apps.yaml", &both(deployment("web", 1, "web:2"), "api:1"));
    let bad = world.tip();
    world.until("the commit runs", || {
        world.field(0, "deployment/web", IMAGE) != "web:1" || world.tip() != bad
    });
    world.until("the claim exists", || !world.field(0, "pvc/orders", ".metadata.uid").is_empty());
    let uid = world.field(0, "pvc/orders", ".metadata.uid");
    world.kubectl(0, "kubectl", &["set", "image", "deployment/api", "main=api:2"]).unwrap();
    assert!(!world.rollout(&bad));

    world.until("the revert is pushed", || {
        world.git(&["log", "--format=%B"]).contains("Mainstay-Reverts")
    });
    assert_eq!(
        world.git(&["show", "main:apps.yaml"]).trim(),
        both(deployment("web", 0, "web:1"), "api:2").trim()
    );
    let message = world.git(&["log", "--format=%B", "--grep=Mainstay-Reverts"]);
    assert!(message.contains("- PersistentVolumeClaim default/orders"), "{message}");
    assert!(!message.contains("Prune-Approved"), "{message}");
    let (_, status) = world.run(&["status"]);
    assert!(status.contains("default/orders was retained by a rollback"), "{status}");
    world.pulls();
    world.rolls_out("claim.yaml", CLAIM);
    assert_eq!(world.field(0, "pvc/orders", ".metadata.uid"), uid);
    assert!(!world.run(&["status"]).1.contains("retained"));
}

#[test]
fn writes_during_a_git_outage_are_pushed_by_the_next_leader() {
    if kubectls("writes_during_a_git_outage_are_pushed_by_the_next_leader").is_empty() {
        return;
    }
    let world = World::up(3);
    world.rolls_out("web.yaml", &deployment("web", 0, "web:1"));
    world.rolls_out("web.yaml", &deployment("web", 0, "web:2"));
    world.hide(true);
    let (is_ok, text) = world.run(&["rollback"]);
    assert!(is_ok && text.contains("applied but not pushed yet"), "{text}");
    world.kubectl(1, "kubectl", &["scale", "deployment/web", "--replicas=2"]).unwrap();
    assert!(world.kubectl(1, "kubectl", &["create", "configmap", "note"]).is_err());
    let (_, status) = world.run(&["status"]);
    assert_eq!(status.matches("is applied but not pushed yet").count(), 2, "{status}");

    let leader = world.leader();
    world.kill(leader);
    world.hide(false);
    world.pushes("api.yaml", &deployment("api", 0, "api:1"));
    let other = (leader + 1) % 3;
    world.until("all three are on the branch and run", || {
        world.git(&["show", "main:web.yaml"]).trim() == deployment("web", 2, "web:1").trim()
            && world.field(other, "deployment/api", IMAGE) == "api:1"
    });
    assert_eq!(world.field(other, "deployment/web", ".spec.replicas"), "2");
    assert_eq!(
        world.field(other, "deployment/web", ".metadata.generation"),
        "4",
        "it never ran web:2 again"
    );
    assert!(!world.git(&["ls-tree", "-r", "main"]).contains("note"));
    world.until("the packs are deleted", || {
        let secrets = world.kubectl(other, "kubectl", &["get", "secrets", "-n", "kube-system"]);
        secrets.is_ok_and(|secrets| !secrets.contains("mainstay-unpushed"))
    });
}

#[test]
fn git_overrides_a_conflicting_unpushed_write_and_emits_an_event() {
    if kubectls("git_overrides_a_conflicting_unpushed_write_and_emits_an_event").is_empty() {
        return;
    }
    let world = World::up(1);
    world.rolls_out("web.yaml", &deployment("web", 0, "web:1"));
    world.pushes("broken.yaml", "kind: [");
    let rejected = world.tip();
    assert!(!world.rollout(&rejected));
    world.kubectl(0, "kubectl", &["scale", "deployment/web", "--replicas=5"]).unwrap();
    assert_eq!(
        (world.field(0, "deployment/web", ".spec.replicas"), world.tip()),
        ("5".into(), rejected)
    );

    fs::remove_file(world.work().join("broken.yaml")).unwrap();
    world.rolls_out("web.yaml", &deployment("web", 3, "web:1"));
    assert_eq!(world.field(0, "deployment/web", ".spec.replicas"), "3");
    let events = world.kubectl(0, "kubectl", &["get", "events", "-A"]).unwrap();
    assert!(
        events.contains("UnpushedCommitDropped") && events.contains("spec.replicas"),
        "{events}"
    );
}

#[test]
fn hook_created_through_the_api_blocks_only_its_namespace() {
    if kubectls("hook_created_through_the_api_blocks_only_its_namespace").is_empty() {
        return;
    }
    let world = World::up(1);
    world.kubectl(0, "kubectl", &["create", "namespace", "lab"]).unwrap();
    world.feed(0, "kubectl", &["apply", "-f", "-"], HOOK).unwrap();
    let scope = [
        "get",
        "job/slow",
        "-n",
        "lab",
        "-o",
        r"jsonpath={.metadata.annotations.mainstay\.io/hook-scope}",
    ];
    assert_eq!(world.kubectl(0, "kubectl", &scope).unwrap(), "Namespace");
    world.pulls();
    // The hook never ends, as it has no node.
    world.rolls_out("web.yaml", &deployment("web", 0, "web:1"));
}

#[test]
fn a_hook_cannot_be_deleted_while_a_workload_waits_for_it() {
    if kubectls("a_hook_cannot_be_deleted_while_a_workload_waits_for_it").is_empty() {
        return;
    }
    let world = World::up(1);
    world.rolls_out("web.yaml", &deployment("web", 0, "web:1"));
    let hook = HOOK.replace("namespace: lab, ", "");
    world.pushes("web.yaml", &format!("{hook}---\n{}", deployment("web", 1, "web:2")));
    let tip = world.tip();
    world.until("the commit is admitted", || world.field(0, "deployment/web", IMAGE) == "web:2");
    let refusal = world.kubectl(0, "kubectl", &["delete", "job/slow"]).unwrap_err();
    assert!(refusal.contains("Deployment default/web is waiting for hook"), "{refusal}");
    assert_eq!(world.tip(), tip);
    let (is_ok, text) = world.run(&["rollback"]);
    assert!(is_ok && world.field(0, "deployment/web", IMAGE) == "web:1", "{text}");
}

#[test]
fn an_approval_of_other_changes_does_not_cover_a_refused_deletion() {
    if kubectls("an_approval_of_other_changes_does_not_cover_a_refused_deletion").is_empty() {
        return;
    }
    let world = World::up(1);
    let web = deployment("web", 0, "web:1");
    world.rolls_out("all.yaml", &format!("{CLAIM}---\n{web}"));
    world.pushes("all.yaml", &web);
    let careless = world.tip();
    assert!(!world.rollout(&careless));
    fs::write(world.work().join("all.yaml"), deployment("web", 0, "web:2")).unwrap();
    world.pushes_approved("Update web");
    let (is_ok, text) = world.run(&["wait", "--commit", &world.tip(), "--timeout", "100s"]);
    assert!(!is_ok && text.contains("deletes PersistentVolumeClaim default/orders"), "{text}");
    assert!(world.run(&["status"]).1.contains("covers only the deletions of its own commit"));
    assert_eq!(world.field(0, "pvc/orders", ".metadata.name"), "orders");
    let (is_ok, text) = world.run(&["approve", "--reason", "the orders are archived"]);
    assert!(is_ok, "{text}");
    world.until("the claim is gone", || world.field(0, "pvc/orders", ".metadata.name").is_empty());
}

#[test]
fn an_old_approval_deletes_nothing_when_the_branch_is_reset_to_it() {
    if kubectls("an_old_approval_deletes_nothing_when_the_branch_is_reset_to_it").is_empty() {
        return;
    }
    // With an unpushed commit, the cluster rebases that on the old commit first.
    for has_unpushed in [false, true] {
        let world = World::up(1);
        world.rolls_out("web.yaml", &deployment("web", 0, "web:1"));
        fs::write(world.work().join("web.yaml"), deployment("web", 0, "web:2")).unwrap();
        world.pushes_approved("Update web");
        let old = world.tip();
        assert!(world.rollout(&old));
        world.rolls_out("claim.yaml", CLAIM);
        let reset = |remote| git(&world.work(), &["push", "-qf", remote, &format!("{old}:main")]);
        if has_unpushed {
            world.hide(true);
            world.kubectl(0, "kubectl", &["scale", "deployment/web", "--replicas=1"]).unwrap();
            reset("../away.git");
            world.hide(false);
        } else {
            reset("../repo.git");
        }
        world.until("the reset is refused", || {
            world.run(&["status"]).1.contains("deletes PersistentVolumeClaim default/orders")
        });
        assert_eq!(world.field(0, "pvc/orders", ".metadata.name"), "orders");
    }
}

#[test]
fn a_write_over_the_storage_quota_pushes_nothing() {
    if kubectls("a_write_over_the_storage_quota_pushes_nothing").is_empty() {
        return;
    }
    let world = World::up_with(1, "raft: {stateMebibytesMax: 1}\n");
    let create = |name: &str| {
        let data = "x".repeat(400_000);
        let map = format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {{a: {data}}}\n"
        );
        let before = world.tip();
        world.feed(0, "kubectl", &["create", "-f", "-"], &map).err().map(|error| (before, error))
    };
    let (before, error) =
        ["a", "b", "c"].into_iter().find_map(create).expect("one is over the quota");
    assert!(error.contains("its storage quota is 1 MiB"), "{error}");
    assert_eq!(world.tip(), before);
    world.kubectl(0, "kubectl", &["delete", "configmap", "a"]).unwrap();
}
