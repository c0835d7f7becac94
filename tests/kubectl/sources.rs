//! A `GitSource` beside the main source: a team's own repository, in its own namespace.

use std::{fs, process::Command};

use super::{
    git_server::HttpServer,
    world::{World, git, kubectls, repository},
};

pub(crate) const TEAM: &str = "{apiVersion: v1, kind: Namespace, metadata: {name: team}}\n---\n";

pub(crate) fn map(name: &str, namespace: &str, value: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, namespace: {namespace}}}, \
         data: {{a: {value}}}}}\n"
    )
}

/// A cluster, and a team with a repository of its own.
pub(crate) struct Team {
    pub(crate) world: World,
}

impl Team {
    pub(crate) fn up() -> Self {
        Self::of(World::up(3))
    }

    pub(crate) fn of(world: World) -> Self {
        let checkout = world.work().join("../team");
        git(&world.work(), &["init", "--quiet", "--bare", "--initial-branch=main", "../team.git"]);
        git(&world.work(), &["init", "--quiet", "--initial-branch=main", "../team"]);
        fs::create_dir_all(checkout).unwrap();
        Self { world }
    }

    /// The manifest of the team's `GitSource`, with more fields in its spec.
    pub(crate) fn source(&self, more: &str) -> String {
        let url = fs::canonicalize(self.world.work().join("../team.git")).unwrap();
        format!(
            "{TEAM}apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {{name: team}}\n\
             spec: {{url: \"file://{}\", namespaces: [team], intervalSeconds: 1{more}}}\n",
            url.display()
        )
    }

    /// Commits a file in the team's repository; an empty text deletes the file.
    pub(crate) fn pushes(&self, path: &str, text: &str) -> String {
        let checkout = self.world.work().join("../team");
        match text {
            "" => fs::remove_file(checkout.join(path)).unwrap(),
            text => fs::write(checkout.join(path), text).unwrap(),
        }
        git(&checkout, &["add", "--all"]);
        git(&checkout, &["commit", "--quiet", "--message", path]);
        git(&checkout, &["push", "--quiet", "../team.git", "HEAD:main"]);
        git(&checkout, &["rev-parse", "HEAD"])
    }

    /// Runs `kubectl get` against the given server.
    pub(crate) fn get(&self, at: usize, args: &[&str]) -> String {
        self.world.kubectl(at, "kubectl", &[&["get"], args].concat()).unwrap_or_default()
    }

    pub(crate) fn value(&self, name: &str) -> String {
        self.get(0, &["cm", name, "-n", "team", "-o", "jsonpath={.data.a}"])
    }

    pub(crate) fn is(&self, name: &str, value: &str) {
        self.world.until(&format!("{name} is {value:?}"), || self.value(name) == value);
    }

    fn says(&self, what: &str) {
        let status_text = || self.get(1, &["gitsource", "team", "-o", "jsonpath={.status}"]);
        self.world.until(what, || status_text().contains(what));
    }
}

#[test]
fn team_source_syncs_its_repository_into_its_namespace_only() {
    let test = "team_source_syncs_its_repository_into_its_namespace_only";
    if kubectls(test).is_empty() {
        return;
    }
    let team = Team::up();
    let first = team.pushes("one.yaml", &map("one", "team", "first"));
    team.world.pushes("team.yaml", &team.source(""));
    team.is("one", "first");
    team.says(&first);
    let wait = ["wait", "gitsource/team", "--for=condition=Ready", "--timeout=30s"];
    team.world.kubectl(0, "kubectl", &wait).unwrap();
    let jsonpath = "jsonpath={.metadata.annotations.mainstay\\.io/source}";
    assert_eq!(team.get(2, &["cm", "one", "-n", "team", "-o", jsonpath]), "team:one.yaml:1");

    // An object outside the team's namespace is rejected with its whole commit; the problem names
    // file and line.
    let foreign = map("far", "free", "x") + "---\n" + &map("one", "team", "second");
    team.pushes("one.yaml", &foreign);
    team.says("one.yaml:1: source team is restricted to namespaces team and cannot contain objects in free");
    assert_eq!(team.value("one"), "first");
    let ready =
        ["gitsource", "team", "-o", "jsonpath={.status.conditions[?(@.type==\"Ready\")].reason}"];
    assert_eq!(team.get(0, &ready), "Refused");
    team.pushes("one.yaml", &map("one", "team", "third"));
    team.is("one", "third");

    // A write through the API becomes a commit in the team's repository, through any server.
    let main = team.world.git(&["rev-parse", "HEAD"]);
    for (at, value) in ["mine", "yours", "third"].into_iter().enumerate() {
        let patch = format!("{{\"data\":{{\"a\":\"{value}\"}}}}");
        team.world
            .kubectl(at, "kubectl", &["patch", "cm", "one", "-n", "team", "-p", &patch])
            .unwrap();
        assert_eq!(team.git(&["show", "main:one.yaml"]), map("one", "team", value).trim());
    }
    assert_eq!(team.world.git(&["rev-parse", "HEAD"]), main);
    team.pulls();

    // The next leader continues, and the main source does not delete the team's objects.
    let leader = team.world.leader();
    team.world.kill(leader);
    team.world.until("another leads", || team.world.leader() != leader);
    team.world.start_again(leader);
    team.world.pushes("more.yaml", &map("more", "team", "main"));
    team.is("more", "main");
    team.pushes("two.yaml", &map("two", "team", "two"));
    team.is("two", "two");
    assert_eq!(team.value("one"), "third");
    team.pushes("two.yaml", "");
    team.is("two", "");

    // A source cannot take over an object of the main source.
    team.pushes("two.yaml", &map("more", "team", "theirs"));
    team.says("ConfigMap team/more is already managed by source main (more.yaml:1)");
    team.pushes("two.yaml", "");

    // A narrower policy also rejects the applied commit, but its objects remain; a wider policy
    // accepts it again.
    team.world.pushes("team.yaml", &team.source(", kinds: [Secret]"));
    team.says("source team is only allowed to contain Secret, not ConfigMap");
    assert_eq!(team.value("one"), "third");
    team.world.pushes("team.yaml", &team.source(", kinds: [ConfigMap]"));
    team.world.kubectl(0, "kubectl", &wait).unwrap();

    // The next fetch sees a role that was added later.
    let account = "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: ci, namespace: team}\n";
    let role = "apiVersion: rbac.authorization.k8s.io/v1\nkind: RoleBinding\n\
                metadata: {name: ci, namespace: team}\nroleRef: {apiGroup: rbac.authorization.k8s.io, \
                kind: ClusterRole, name: edit}\nsubjects: [{kind: ServiceAccount, name: ci, \
                namespace: team}]\n";
    let acting = format!("{}---\n{account}", team.source(", serviceAccount: team/ci"));
    team.world.pushes("team.yaml", &acting);
    team.pushes("one.yaml", &map("one", "team", "fourth"));
    team.says("system:serviceaccount:team:ci is not allowed to update ConfigMap team/one");
    team.world.pushes("role.yaml", role);
    team.is("one", "fourth");

    // A missing Secret is reported, and the objects stay; without a source they are deleted.
    team.world.pushes("team.yaml", &team.source(", secret: team/none"));
    team.says("Secret team/none not found");
    assert_eq!(team.value("one"), "fourth");
    team.world.pushes("team.yaml", TEAM);
    team.is("one", "");
    assert_eq!(team.value("more"), "main");
}

/// Each directory of one repository is a source of its own: a rejected directory does not hold up
/// the others.
#[test]
fn directories_of_one_repository_sync_independently() {
    if kubectls("directories_of_one_repository_sync_independently").is_empty() {
        return;
    }
    let team = Team::of(World::up(1));
    let checkout = team.world.work().join("../team");
    fs::create_dir_all(checkout.join("a")).unwrap();
    fs::create_dir_all(checkout.join("b")).unwrap();
    team.pushes("a/map.yaml", &map("of-a", "team", "one"));
    team.pushes("b/map.yaml", &map("of-b", "team", "one"));
    let url = fs::canonicalize(team.world.work().join("../team.git")).unwrap();
    let of = |folder: &str| {
        format!(
            "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {{name: team-{folder}}}\n\
             spec: {{url: \"file://{}\", path: {folder}, intervalSeconds: 1}}\n",
            url.display()
        )
    };
    team.world.pushes("team.yaml", &format!("{TEAM}{}---\n{}", of("a"), of("b")));
    team.is("of-a", "one");
    team.is("of-b", "one");
    fs::write(checkout.join("a/bad.yaml"), "kind: Nonsense\n").unwrap();
    fs::write(checkout.join("a/map.yaml"), map("of-a", "team", "two")).unwrap();
    team.pushes("b/map.yaml", &map("of-b", "team", "two"));
    team.is("of-b", "two");
    let refused = ["gitsource", "team-a", "-o", "jsonpath={.status.problems}"];
    team.world.until("a is refused", || team.get(0, &refused).contains("bad.yaml"));
    assert_eq!(team.value("of-a"), "one");
}

/// A Git host may send its hook to any server; the leader fetches the new commit.
#[test]
fn webhook_sent_to_any_server_triggers_a_fetch_on_the_leader() {
    if kubectls("webhook_sent_to_any_server_triggers_a_fetch_on_the_leader").is_empty() {
        return;
    }
    let world = World::up_from(3, "", |dir| {
        repository(dir, &[]);
        let secret = dir.join("hook-secret");
        fs::write(&secret, "s3cret").unwrap();
        format!(", hookSecretFile: {}", secret.display())
    });
    let team = Team::of(world);
    team.pushes("one.yaml", &map("one", "team", "first"));
    let http = HttpServer::start(team.world.work().parent().unwrap(), None);
    // Without the hook the next fetch would be in an hour.
    let source = format!(
        "{TEAM}apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {{name: team}}\n\
         spec: {{url: \"{}\", namespaces: [team], intervalSeconds: 3600}}\n",
        http.url("team.git")
    );
    team.world.pushes("team.yaml", &source);
    team.is("one", "first");
    for (at, server) in team.world.servers.iter().enumerate() {
        let value = format!("v{at}");
        team.pushes("one.yaml", &map("one", "team", &value));
        let body = r#"{"ref": "refs/heads/main"}"#;
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"s3cret");
        let tag = ring::hmac::sign(&key, body.as_bytes());
        let hex: String = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let url = format!("https://{}/hooks/git", server.address());
        let signed = format!("x-hub-signature-256: sha256={hex}");
        let args = ["--silent", "--insecure", "--fail", "--header", &signed, "--data", body, &url];
        assert!(Command::new("curl").args(args).status().unwrap().success(), "{url}");
        team.is("one", &value);
    }
}

/// A workload that never gets ready, as there is no node.
pub(crate) fn stuck(namespace: &str) -> String {
    format!(
        "---\n{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: web, namespace: \
         {namespace}}}, spec: {{selector: {{matchLabels: {{a: b}}}}, template: {{metadata: \
         {{labels: {{a: b}}}}, spec: {{containers: [{{name: c, image: none}}]}}}}}}}}\n"
    )
}

/// As [`stuck`] in the namespace `team`, configured by a ConfigMap.
fn stuck_with(map: &str) -> String {
    stuck("team").replace("none", &format!("none, envFrom: [{{configMapRef: {{name: {map}}}}}]"))
}

impl Team {
    pub(crate) fn git(&self, args: &[&str]) -> String {
        git(&self.world.work().join("../team.git"), args)
    }

    /// The number of commits on a branch that revert the failed commit `bad`.
    pub(crate) fn reverts(&self, branch: &str, bad: &str) -> usize {
        let grep = format!("--grep=^Mainstay-Reverts: {bad}$");
        self.git(&["log", "--format=%H", &grep, branch]).lines().count()
    }

    /// Moves the team's repository away, or back.
    fn hide(&self, away: bool) {
        let (here, there) = ("../team.git", "../away.git");
        let (from, to) = if away { (here, there) } else { (there, here) };
        fs::rename(self.world.work().join(from), self.world.work().join(to)).unwrap();
    }

    /// Resets the team's checkout to the tip of the branch.
    pub(crate) fn pulls(&self) {
        let checkout = self.world.work().join("../team");
        git(&checkout, &["fetch", "--quiet", "../team.git", "main"]);
        git(&checkout, &["reset", "--quiet", "--hard", "FETCH_HEAD"]);
    }
}

/// A team's failed rollout must be reverted exactly once, without changing other teams' objects.
#[test]
fn failed_team_rollout_is_rolled_back_and_reverted_exactly_once() {
    if kubectls("failed_team_rollout_is_rolled_back_and_reverted_exactly_once").is_empty() {
        return;
    }
    let team = Team::up();
    team.pushes("one.yaml", &map("one", "team", "first"));
    let source = team.source(", deadlineSeconds: 8");
    team.world.pushes("team.yaml", &(source.clone() + "---\n" + &map("mine", "default", "x")));
    team.is("one", "first");

    // The repository is unreachable, and the leader dies: the cluster still returns to the good
    // commit.
    let bad = team.pushes("one.yaml", &(map("one", "team", "second") + &stuck_with("one")));
    team.is("one", "second");
    team.hide(true);
    let leader = team.world.leader();
    team.world.kill(leader);
    team.world.until("another leads", || team.world.leader() != leader);
    team.world.start_again(leader);
    team.is("one", "first");
    assert_eq!(team.get(0, &["deploy", "-n", "team", "-o", "name"]), "");
    team.says("which has not been pushed yet");
    // The leader dies once more, before the revert could be pushed.
    let leader = team.world.leader();
    team.world.kill(leader);
    team.world.until("another leads", || team.world.leader() != leader);
    team.world.start_again(leader);
    team.hide(false);
    let name = format!("team.{bad}");
    team.world.until("the revert is pushed", || team.reverts("main", &name) == 1);
    let wait = ["wait", "gitsource/team", "--for=condition=Ready", "--timeout=30s"];
    team.world.kubectl(0, "kubectl", &wait).unwrap();
    let message = team.git(&["log", "-1", "--format=%B", "main"]);
    for words in ["Revert \"one.yaml\"", "DeadlineExceeded", "one.yaml:3"] {
        assert!(message.contains(words), "{words} in {message}");
    }
    let state = ["commit", &name, "-o", "jsonpath={.status.failure.revert}"];
    assert_eq!(team.get(1, &state), "Pushed");

    // The content of the failed commit is rejected also in other files; no trailer in the message
    // allows it.
    team.pulls();
    team.pushes("two.yaml", &stuck_with("one"));
    team.pushes("one.yaml", &map("one", "team", "second"));
    team.says("whose rollout failed");
    assert_eq!(team.value("one"), "first");
    team.pushes("two.yaml", "");
    team.is("one", "second");
    assert_eq!(team.reverts("main", &name), 1);
    assert_eq!(team.get(0, &["cm", "mine", "-o", "jsonpath={.data.a}"]), "x");
}

/// The source follows a tag, to which no revert can be pushed: the last good commit stays, the
/// revert is pushed to a branch of its own, and status and events say so.
#[test]
fn failed_rollout_from_a_tag_is_rolled_back_with_a_revert_on_a_side_branch() {
    if kubectls("failed_rollout_from_a_tag_is_rolled_back_with_a_revert_on_a_side_branch")
        .is_empty()
    {
        return;
    }
    let team = Team::of(World::up(1));
    let releases = || {
        team.git(&["tag", "--force", "v1", "main"]);
    };
    team.pushes("one.yaml", &map("one", "team", "first"));
    releases();
    let source = team.source(", reference: {tag: v1}, deadlineSeconds: 5");
    team.world.pushes("team.yaml", &source);
    let value = || team.get(0, &["cm", "one", "-n", "team", "-o", "jsonpath={.data.a}"]);
    team.world.until("the first runs", || value() == "first");
    let bad = team.pushes("one.yaml", &(map("one", "team", "second") + &stuck_with("one")));
    releases();
    let branch = format!("mainstay/revert/team.{bad}");
    let status_text = || team.get(0, &["gitsource", "team", "-o", "jsonpath={.status}"]);
    let words = format!("merge the branch {branch}");
    team.world.until("it is proposed", || status_text().contains(&words));
    assert_eq!(value(), "first");
    assert_eq!(team.reverts(&branch, &format!("team.{bad}")), 1);
    assert_eq!(team.git(&["rev-parse", "v1"]), bad);
    let events = ["events", "-A", "-o", "jsonpath={.items[*].reason}"];
    team.world.until("an event says so", || team.get(0, &events).contains("RevertNotPushed"));
    // With `onFailure: hold` nothing is pushed.
    let hold = team.source(", reference: {tag: v1}, deadlineSeconds: 5, onFailure: hold");
    team.world.pushes("team.yaml", &hold);
    let third = team.pushes("one.yaml", &(map("one", "team", "third") + &stuck_with("one")));
    releases();
    let advice =
        format!("`mainstay rollback --source team`, revert {}, or push a fix", &third[..7]);
    team.world.until("it is held", || status_text().contains(&advice));
    // The earlier commit added the failed workload; this one changed its configuration.
    let workloads = || team.get(0, &["deploy", "-n", "team", "-o", "name"]);
    team.world.until("the failed workload is removed", || workloads().is_empty());
    assert_eq!(value(), "first");
    let branches = team.git(&["for-each-ref", "--format=%(refname)", "refs/heads/mainstay/revert"]);
    assert!(!branches.contains(&third), "{branches}");
}

/// Directories of one repository as sources that depend on each other: of one push, the second
/// directory is admitted when the first is ready; when the first directory fails, only that
/// directory is reverted.
#[test]
fn source_syncs_after_its_dependencies() {
    if kubectls("source_syncs_after_its_dependencies").is_empty() {
        return;
    }
    let team = Team::of(World::up(1));
    let checkout = team.world.work().join("../team");
    let url = fs::canonicalize(team.world.work().join("../team.git")).unwrap();
    let of = |folder: &str, more: &str| {
        format!(
            "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {{name: {folder}}}\n\
             spec: {{url: \"file://{}\", path: {folder}, intervalSeconds: 1, deadlineSeconds: 10{more}}}\n",
            url.display()
        )
    };
    let sources = |before: &str| {
        format!(
            "{TEAM}{}---\n{}",
            of("first", ""),
            of("second", &format!(", dependsOn: [{before}]"))
        )
    };
    team.world.pushes("team.yaml", &sources("nowhere"));
    let refused = || team.get(0, &["commits", "-o", "jsonpath={.items[*].status.problems}"]);
    team.world.until("who is nowhere is told", || {
        refused().contains("second depends on source nowhere, which does not exist: add it")
    });
    fs::create_dir_all(checkout.join("first")).unwrap();
    fs::create_dir_all(checkout.join("second")).unwrap();
    fs::write(checkout.join("first/map.yaml"), map("of-first", "team", "one")).unwrap();
    team.pushes("second/map.yaml", &map("of-second", "team", "one"));
    team.world.pushes("team.yaml", &sources("first"));
    let value = |name: &str| team.get(0, &["cm", name, "-n", "team", "-o", "jsonpath={.data.a}"]);
    team.world.until("both run", || value("of-first") == "one" && value("of-second") == "one");

    fs::write(
        checkout.join("first/map.yaml"),
        map("of-first", "team", "two") + &stuck_with("of-first"),
    )
    .unwrap();
    let bad = team.pushes("second/map.yaml", &map("of-second", "team", "two"));
    let status_text =
        || team.get(0, &["gitsource", "second", "-o", "jsonpath={.status.conditions}"]);
    team.world.until("the second waits", || status_text().contains("DependencyNotReady"));
    assert_eq!(value("of-second"), "one");
    let name = format!("first.{bad}");
    team.world.until("the first is taken back", || team.reverts("main", &name) == 1);
    // After the revert of the first directory, the second directory is admitted.
    team.world.until("the second runs", || value("of-second") == "two");
    assert_eq!(value("of-first"), "one");
    assert!(team.git(&["show", "main:second/map.yaml"]).contains("two"));
    assert!(!team.git(&["show", "main:first/map.yaml"]).contains("two"));
}
