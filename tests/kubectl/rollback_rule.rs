//! Rollbacks with real Git as teams use it: merges, conflicts, kustomizations and other sources.

use std::fs;

use super::{
    rollbacks::{IMAGE, deployment},
    sources::Team,
    world::{World, git, kubectls},
};

fn world() -> Option<World> {
    (!kubectls(&testutil::test_name()).is_empty()).then(|| World::up(1))
}

/// A Deployment that fails only when the test says so, by [`World::fails`].
fn slow(name: &str, replicas: u32, image: &str) -> String {
    deployment(name, replicas, image).replace("Seconds: 3", "Seconds: 600")
}

impl World {
    fn writes(&self, path: &str, text: &str) {
        let path = self.work().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Commits all files of the work tree; returns the commit.
    fn commits(&self, message: &str) -> String {
        git(&self.work(), &["add", "--all"]);
        git(&self.work(), &["commit", "-qm", message]);
        git(&self.work(), &["rev-parse", "HEAD"])
    }

    /// Pushes the work tree's commit, and waits until the cluster has seen it.
    fn publishes(&self) -> String {
        git(&self.work(), &["push", "-q", "../repo.git", "HEAD:main"]);
        let commit = git(&self.work(), &["rev-parse", "HEAD"]);
        self.until("the commit is seen", || {
            !self.field(0, &format!("commit/{commit}"), ".kind").is_empty()
        });
        commit
    }

    /// Makes the rollouts that wait for the Deployments of a file fail, by a later commit that
    /// shortens their progress deadline and also makes `edit`.
    fn fails(&self, path: &str, edit: impl Fn(String) -> String) {
        let text = fs::read_to_string(self.work().join(path)).unwrap();
        self.writes(path, &edit(text.replace("Seconds: 600", "Seconds: 1")));
        self.commits("Shorten the deadline");
        git(&self.work(), &["push", "-q", "../repo.git", "HEAD:main"]);
    }

    fn awaits_revert(&self) -> String {
        let message = || self.git(&["log", "--format=%B", "--grep=Mainstay-Reverts", "main"]);
        self.until("the revert is pushed", || !message().is_empty());
        message()
    }

    fn file(&self, path: &str) -> String {
        self.git(&["show", &format!("main:{path}")]).trim().to_owned()
    }
}

#[test]
fn revert_after_a_pull_keeps_the_work_of_colleagues() {
    let Some(world) = world() else { return };
    let fork = world.rolls_out("web.yaml", &deployment("web", 0, "web:1"));
    let ann = world.rolls_out("orders.yaml", &deployment("orders", 0, "orders:1"));
    git(&world.work(), &["reset", "-q", "--hard", &fork]);
    world.writes("web.yaml", &deployment("web", 1, "web:2"));
    let bob = world.commits("Web 2");
    git(&world.work(), &["pull", "-q", "--no-rebase", "--no-edit", "../repo.git", "main"]);
    world.publishes();

    let message = world.awaits_revert();
    assert!(message.contains(&format!("This reverts commit {bob}")), "{message}");
    assert!(!message.contains(&ann), "{message}");
    assert_eq!(world.file("web.yaml"), deployment("web", 0, "web:1").trim());
    assert_eq!(world.field(0, "deployment/orders", IMAGE), "orders:1");
    let (is_ok, text) = world.run(&["wait", "--commit", &bob, "--timeout", "100s"]);
    assert!(!is_ok && text.contains("rolled back by"), "{text}");
    assert!(world.rollout(&ann));
}

#[test]
fn revert_sets_a_literal_back_next_to_a_later_comment_and_leaves_the_base_alone() {
    let Some(world) = world() else { return };
    let overlay = |version: &str, replicas: u32, comment: &str| {
        format!(
            "resources: [../base]\nreplicas: [{{name: web, count: {replicas}}}]\nconfigMapGenerator:\n  \
             - name: web\n    literals:\n      - VERSION={version}\n{comment}      - LOG=info\n"
        )
    };
    let base = slow("web", 0, "web:1") + "          envFrom: [{configMapRef: {name: web}}]\n";
    world.writes("base/web.yaml", &base);
    world.writes("base/kustomization.yaml", "resources: [web.yaml]\n");
    world.writes("prod/kustomization.yaml", &overlay("1", 0, ""));
    world.commits("Web 1");
    assert!(world.rollout(&world.publishes()));
    world.writes("prod/kustomization.yaml", &overlay("bad", 1, ""));
    world.commits("Web 2");
    world.publishes();
    let comment = "      # info or debug\n";
    world.writes("prod/kustomization.yaml", &overlay("bad", 1, comment));
    world.fails("base/web.yaml", |text| text);

    world.awaits_revert();
    assert_eq!(
        world.git(&["show", "--format=", "--name-only", "main"]).trim(),
        "prod/kustomization.yaml"
    );
    assert_eq!(world.file("prod/kustomization.yaml"), overlay("1", 0, comment).trim());
}

#[test]
fn conflict_in_a_kustomization_is_left_to_a_person() {
    let Some(world) = world() else { return };
    let overlay = |tag: &str, replicas: u32, comment: &str| {
        format!(
            "resources: [web.yaml]\nreplicas: [{{name: web, count: {replicas}}}]\n\
             images: [{{name: web, newTag: \"{tag}\"}}]{comment}\n"
        )
    };
    world.writes("app/web.yaml", &slow("web", 0, "web:1"));
    world.writes("app/kustomization.yaml", &overlay("1", 0, ""));
    world.commits("Web 1");
    assert!(world.rollout(&world.publishes()));
    world.writes("app/kustomization.yaml", &overlay("2", 1, ""));
    world.commits("Web 2");
    let bad = world.publishes();
    world.writes("app/kustomization.yaml", &overlay("2", 1, " # the release"));
    world.fails("app/web.yaml", |text| text);

    let advice =
        format!("conflicts with other changes to its files; run `git revert {}`", &bad[..7]);
    world.until(&advice, || world.run(&["status"]).1.contains(&advice));
    assert_eq!(world.tip(), git(&world.work(), &["rev-parse", "HEAD"]));
    assert_eq!(world.field(0, "deployment/web", IMAGE), "web:2");
}

#[test]
fn one_conflict_in_a_file_of_many_workloads_does_not_keep_any_from_returning() {
    let Some(world) = world() else { return };
    let all = |replicas: u32, image: &str| {
        let each = (0..250).map(|number| slow(&format!("d{number}"), replicas, image));
        each.collect::<Vec<_>>().join("---\n")
    };
    world.rolls_out("all.yaml", &all(0, "app:1"));
    world.writes("all.yaml", &all(0, "app:2").replacen("replicas: 0", "replicas: 1", 1));
    world.commits("App 2");
    world.publishes();
    let shorten = |text: String| text.replacen("Seconds: 600", "Seconds: 1", 1);
    let later = |image| shorten(all(0, image)).replacen("replicas: 0", "replicas: 2", 1);
    world.pushes("all.yaml", &later("app:2"));

    world.awaits_revert();
    assert!(
        world.file("all.yaml") == later("app:1").trim(),
        "{}",
        world.git(&["show", "--stat", "main"])
    );
}

#[test]
fn blocked_rollback_is_explained_and_made_on_request() {
    let Some(world) = world() else { return };
    let role = |verb: &str| {
        format!(
            "{{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {{name: reader}}, \
             rules: [{{apiGroups: [\"\"], resources: [pods], verbs: [{verb}]}}]}}\n---\n"
        )
    };
    world.rolls_out("web.yaml", &(role("delete") + &deployment("web", 0, "web:1")));
    world.pushes("web.yaml", &(role("get") + &deployment("web", 1, "web:2")));
    let bad = world.tip();
    let command = format!("`mainstay rollback --failed {}`", &bad[..7]);
    world.until(&command, || world.run(&["status"]).1.contains(&command));
    let later = world.rolls_out("api.yaml", &deployment("api", 0, "api:1"));
    let (_, status) = world.run(&["status"]);
    assert_eq!(
        status.matches("Role default/reader would revert to its earlier rules").count(),
        1,
        "{status}"
    );
    let blocked = world.field(0, &format!("commit/{bad}"), ".status.rollout.blocked.object");
    assert_eq!(blocked, "Role.rbac.authorization.k8s.io/default/reader");

    let (is_ok, preview) = world.run(&["rollback", "--failed", &bad[..7], "--dry-run"]);
    assert!(is_ok && preview.contains(&format!("reverts: {bad}")), "{preview}");
    assert!(preview.contains("web.yaml:1: Role default/reader would revert to"), "{preview}");
    assert_eq!(world.tip(), later);
    let (is_ok, text) = world.run(&["rollback", "--failed"]);
    assert!(is_ok && text.contains("pushed; follow it"), "{text}");
    assert_eq!(world.field(0, "deployment/web", IMAGE), "web:1");
    assert_eq!(world.field(0, "deployment/api", IMAGE), "api:1");
    world.until("the warning is gone", || !world.run(&["status"]).1.contains(&command));

    // The same failure again; this time only the Deployment is rolled back.
    world.pulls();
    world.pushes("web.yaml", &(role("get") + &deployment("web", 1, "web:3")));
    world.until("the rollback is blocked", || {
        world.run(&["status"]).1.contains("rollback --failed")
    });
    world.kubectl(0, "kubectl", &["rollout", "undo", "deployment/web"]).unwrap();
    assert_eq!(world.field(0, "deployment/web", IMAGE), "web:1");
    assert_eq!(world.field(0, "role/reader", ".rules[0].verbs[0]"), "get");
}

#[test]
fn unpushed_scaling_survives_a_change_of_the_next_line_and_status_shows_a_dropped_one() {
    let Some(world) = world() else { return };
    let web = |replicas: u32, more: &str| {
        slow("web", replicas, "web:1").replace("  progress", &format!("{more}  progress"))
    };
    world.rolls_out("web.yaml", &web(0, ""));
    let while_away = |replicas: &str, text: &str| {
        world.hide(true);
        world.kubectl(0, "kubectl", &["scale", "deployment/web", replicas]).unwrap();
        world.writes("web.yaml", text);
        world.commits("A colleague's change");
        git(&world.work(), &["push", "-q", "../away.git", "HEAD:main"]);
        world.hide(false);
    };
    let history = "  revisionHistoryLimit: 5\n";
    while_away("--replicas=2", &web(0, history));
    world.until("both are on the branch", || world.file("web.yaml") == web(2, history).trim());
    assert!(!world.run(&["status"]).1.contains("dropped"));

    world.pulls();
    while_away("--replicas=3", &web(0, history));
    world.until("the branch wins", || world.field(0, "deployment/web", ".spec.replicas") == "0");
    world.rolls_out("api.yaml", &deployment("api", 0, "api:1"));
    let (_, status) = world.run(&["status"]);
    assert!(status.contains("spec.replicas) was dropped: it conflicts with"), "{status}");
}

#[test]
fn rollback_and_approve_act_only_on_the_source_in_question() {
    let Some(world) = world() else { return };
    let team = Team::of(world);
    let world = &team.world;
    let web = |replicas, image| {
        deployment("web", replicas, image).replacen("web}", "web, namespace: team}", 1)
    };
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: team}, \
                 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}\n";
    let image =
        || team.get(0, &["deployment/web", "-n", "team", "-o", &format!("jsonpath={{{IMAGE}}}")]);
    let checkout = world.work().join("../team");
    let pull = || git(&checkout, &["pull", "-q", "--rebase", "../team.git", "main"]);
    team.pushes("claim.yaml", claim);
    let first = team.pushes("web.yaml", &web(0, "web:1"));
    let main = world.rolls_out("team.yaml", &team.source(", onFailure: hold"));
    world.until("the team's commit runs", || image() == "web:1");
    team.pushes("web.yaml", &web(1, "web:2"));
    world.until("the revert is held", || world.run(&["status"]).1.contains("set to hold"));

    let (is_ok, text) = world.run(&["rollback"]);
    assert!(!is_ok && text.contains("--source team or --source main"), "{text}");
    let (is_ok, text) = world.run(&["rollback", "--source", "team"]);
    assert!(is_ok && text.contains("only needs to be pushed"), "{text}");
    world.until("the revert is pushed", || {
        git(&checkout, &["--git-dir=../team.git", "log", "-1", "--format=%B", "main"])
            .contains("Mainstay-Reverts")
    });

    pull();
    team.pushes("web.yaml", &web(0, "web:3"));
    world.until("the next commit runs", || image() == "web:3");
    let (is_ok, text) = world.run(&["rollback", "--source", "team", &first]);
    assert!(is_ok && text.contains("--source team") && image() == "web:1", "{text}");
    world.until("it is pushed", || !world.run(&["status"]).1.contains("not pushed"));

    pull();
    let deletion = team.pushes("claim.yaml", "");
    world.until("the deletion is rejected", || {
        team.get(0, &["gitsource/team", "-o", "yaml"]).contains("Prune-Approved")
    });
    assert!(!world.run(&["approve", &deletion, "--reason", "unused"]).0);
    let (is_ok, text) = world.run(&["approve", "--source", "team", "--reason", "unused"]);
    assert!(is_ok, "{text}");
    world.until("the PVC is gone", || team.get(0, &["pvc", "-n", "team", "-o", "name"]).is_empty());
    assert_eq!(world.tip(), main);
}

#[test]
fn new_leader_has_the_applied_commit_without_waiting_for_its_next_poll() {
    if kubectls(&testutil::test_name()).is_empty() {
        return;
    }
    let team = Team::up();
    let world = &team.world;
    let web = |image| deployment("web", 0, image).replacen("web}", "web, namespace: team}", 1);
    let first = team.pushes("web.yaml", &web("web:1"));
    world.rolls_out(
        "team.yaml",
        &team.source("").replace("intervalSeconds: 1", "intervalSeconds: 3600"),
    );
    world.until("the first commit runs", || {
        !team.get(0, &["commit", &format!("team.{first}")]).is_empty()
    });
    let second = team.pushes("web.yaml", &web("web:2"));
    for server in &world.servers {
        let mirror = server.kubeconfig().with_file_name("sources/team.git");
        world.until("each server has the commit", || {
            let mut git = std::process::Command::new("git");
            git.arg("--git-dir").arg(&mirror).args(["cat-file", "-e", &second]);
            git.output().unwrap().status.success()
        });
    }
}
