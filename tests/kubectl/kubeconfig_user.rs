//! A user with `edit` in one namespace, who has only a kubeconfig and a clone.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Command, Output},
};

use super::{
    sources::{Team, map},
    world::{World, git, kubectls},
};

const ROLES: &str = "---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: ann, namespace: team}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: ann}]
";

/// Another team, whose Deployment cannot run either.
const BANK: &str = "{apiVersion: v1, kind: Namespace, metadata: {name: bank}}\n---\n";

fn deployment(namespace: &str, replicas: u32, image: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: web, namespace: {namespace}}}\nspec:\n  \
         replicas: {replicas}\n  selector: {{matchLabels: {{app: web}}}}\n  template:\n    \
         metadata: {{labels: {{app: web}}}}\n    spec: {{containers: [{{name: web, image: \"{image}\"}}]}}\n"
    )
}

struct Ann {
    team: Team,
    home: tempfile::TempDir,
}

impl Ann {
    /// `source` returns the manifests that define the namespace and its source.
    fn up(source: impl FnOnce(&Team) -> String) -> Self {
        let team = Team::of(World::up(1));
        team.world.pushes("bank.yaml", &format!("{BANK}{}", deployment("bank", 1, "vault:1")));
        let source = source(&team);
        team.world.pushes("team.yaml", &format!("{source}{ROLES}"));
        team.is("one", "first");
        let home = tempfile::tempdir().unwrap();
        let made = team.world.asks(&["kubeconfig", "--user", "ann", "--namespace", "team"]);
        fs::write(home.path().join("config"), made.stdout).unwrap();
        Self { team, home }
    }

    fn with_source() -> Self {
        Self::up(|team| {
            team.pushes("one.yaml", &map("one", "team", "first"));
            team.source("")
        })
    }

    fn clone_dir(&self) -> PathBuf {
        self.team.world.work().join("../team")
    }

    /// Runs a command line in the clone. No output may name the other team.
    fn output(&self, line: &str) -> (String, i32) {
        let mut words = line.split(' ');
        let program = words.next().unwrap().replace("mainstay", env!("CARGO_BIN_EXE_mainstay"));
        let mut command = Command::new(program);
        command.args(words).current_dir(self.clone_dir()).env_remove("MAINSTAY_DIR");
        command.env("HOME", self.home.path()).env("KUBECONFIG", self.home.path().join("config"));
        let Output { status, stdout, stderr } = command.output().unwrap();
        let text = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert!(!text.contains("vault") && !text.contains("bank.yaml"), "{line}: {text}");
        (text, status.code().unwrap())
    }

    #[track_caller]
    fn runs(&self, line: &str, code: i32, expected: &str) {
        let (text, found) = self.output(line);
        assert!(found == code && text.contains(expected), "{line}: exit {found}: {text}");
        assert!(code != 0 || !text.contains("bank"), "{line}: {text}");
    }

    fn awaits(&self, line: &str, expected: &str) {
        self.team.world.until(expected, || self.output(line).0.contains(expected));
    }
}

#[test]
fn user_deploys_waits_explains_scales_and_rolls_back_in_one_namespace() {
    if kubectls("user_deploys_waits_explains_scales_and_rolls_back_in_one_namespace").is_empty() {
        return;
    }
    let ann = Ann::with_source();
    ann.runs("mainstay version", 0, "Server Version: v1.");
    fs::write(ann.clone_dir().join("web.yaml"), deployment("team", 0, "web:1")).unwrap();
    ann.runs("mainstay vet web.yaml", 0, "1 object, no problems");
    ann.runs("mainstay diff", 1, "+ Deployment team/web");
    let good = ann.team.pushes("web.yaml", &deployment("team", 0, "web:1"));
    ann.runs("mainstay wait", 0, &format!("{good:.7} is healthy"));
    ann.runs(&format!("mainstay wait {good:.7}"), 0, "is healthy");
    ann.runs("mainstay status", 0, &format!("{good:.7} Healthy"));

    // This cluster has no nodes.
    ann.runs("kubectl scale deployment web --replicas=2", 0, "scaled");
    ann.awaits("mainstay why deployment/web", "no nodes available");
    let file = || ann.team.git(&["show", "main:web.yaml"]);
    ann.team.world.until("the write is pushed", || file().contains("replicas: 2"));
    ann.runs("mainstay history", 0, "ann");
    for line in ["mainstay events", "mainstay tree", "mainstay status -o json"] {
        ann.runs(line, 0, "team");
    }
    ann.runs(&format!("mainstay rollback {good:.7}"), 0, "spec.replicas: 2 → 0");
    ann.team.world.until("the rollback is pushed", || file().contains("replicas: 0"));
    ann.team.pulls();
    ann.runs("mainstay wait HEAD", 0, "is healthy");

    // A rollback cannot deploy a branch that was never merged.
    fs::write(ann.clone_dir().join("web.yaml"), deployment("team", 0, "web:unreviewed")).unwrap();
    git(&ann.clone_dir(), &["commit", "--quiet", "--all", "--message", "unreviewed"]);
    git(&ann.clone_dir(), &["push", "--quiet", "../team.git", "HEAD:refs/heads/unreviewed"]);
    ann.runs("mainstay plan", 0, "web:unreviewed");
    ann.runs("mainstay rollback unreviewed", 2, "");
    assert!(file().contains("web:1"));

    // A draft cannot probe for the objects of others.
    fs::write(ann.clone_dir().join("web.yaml"), deployment("bank", 1, "web:1")).unwrap();
    let expected = "::error file=web.yaml,line=1::source team is restricted";
    ann.runs("mainstay diff --annotations github", 2, expected);
    for line in [
        "status -A",
        "status -n bank",
        "events -A",
        "why deployment/bank/web",
        "logs deployment/web -n bank",
        "history --source main",
        "diff --source main",
        "rollback --source main --dry-run",
        "volume list",
    ] {
        ann.runs(&format!("mainstay {line}"), 2, "forbidden");
    }
}

#[test]
fn only_operational_writes_work_with_read_only_credentials() {
    if kubectls("only_operational_writes_work_with_read_only_credentials").is_empty() {
        return;
    }
    let ann = Ann::with_source();
    ann.team.pushes("web.yaml", &deployment("team", 0, "web:1"));
    ann.runs("mainstay wait", 0, "is healthy");
    let hook = ann.clone_dir().join("../team.git/hooks/pre-receive");
    fs::create_dir_all(hook.parent().unwrap()).unwrap();
    fs::write(&hook, "#!/bin/sh\necho read-only\nexit 1\n").unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).unwrap();
    ann.runs("kubectl set image deployment/web web=web:2", 1, "rejected the push");
    ann.runs("kubectl scale deployment web --replicas=3", 0, "scaled");
    ann.runs("kubectl get deployment web -o jsonpath={.spec.replicas}", 0, "3");
    ann.runs("mainstay status", 0, "is applied but not pushed yet");
    // The clone cannot have the applied commit.
    ann.team.pulls();
    fs::write(ann.clone_dir().join("one.yaml"), map("one", "team", "second")).unwrap();
    ann.runs("mainstay diff --merged", 1, "~ ConfigMap team/one");
}

/// The base belongs to every unit, so a write must change only the unit's own directory.
#[test]
fn write_to_a_unit_stays_in_its_directory() {
    if kubectls("write_to_a_unit_stays_in_its_directory").is_empty() {
        return;
    }
    let ann = Ann::up(|team| {
        for dir in ["base", "apps/a", "apps/b"] {
            fs::create_dir_all(team.world.work().join("../team").join(dir)).unwrap();
        }
        team.pushes("base/web.yaml", &deployment("team", 0, "web:1"));
        team.pushes("base/kustomization.yaml", "resources: [web.yaml]\n");
        team.pushes("apps/a/kustomization.yaml", "resources: [../../base]\n");
        team.pushes("apps/b/one.yaml", &map("one", "team", "first"));
        team.source(", path: apps, atomic: unit")
    });
    ann.awaits("kubectl get deployments", "web");
    ann.runs("mainstay wait --source team-a", 0, "is healthy");
    ann.team.pushes("base/web.yaml", &deployment("team", 0, "web:5"));
    ann.runs("mainstay wait --source team-a", 0, "is healthy");
    ann.runs("mainstay rollback --source team-a", 2, "ask an administrator to roll back");
    let start = ann.team.git(&["rev-parse", "main"]);
    ann.runs("kubectl label configmap one tier=web", 0, "labeled");
    ann.runs("kubectl set image deployment/web web=web:2", 0, "updated");
    ann.runs("kubectl scale deployment web --replicas=3", 0, "scaled");
    let count = || ann.team.git(&["rev-list", "--count", &format!("{start}..main")]);
    ann.team.world.until("all writes are pushed", || count() == "3");
    assert_eq!(ann.team.git(&["diff", "--name-only", &start, "main", "--", "base"]), "");
    ann.runs("kubectl get deployment web -o wide", 0, "web:2");
    ann.runs("mainstay history", 2, "several sources: team-a, team-b");
    ann.runs("mainstay history --source team-a", 0, "ann");
}

#[test]
fn namespace_in_the_main_source_has_its_own_history_and_wait() {
    if kubectls("namespace_in_the_main_source_has_its_own_history_and_wait").is_empty() {
        return;
    }
    let ann = Ann::up(|_| format!("{}{}", super::sources::TEAM, map("one", "team", "first")));
    let commit = ann.team.world.git(&["rev-parse", "main"]);
    // The other team's Deployment never becomes ready.
    ann.runs(&format!("mainstay wait {commit:.7}"), 0, "is healthy in namespace team");
    ann.runs("mainstay history", 0, "team.yaml");
    ann.runs("mainstay rollback", 2, "has no source of its own");
    ann.team.world.pushes("bank.yaml", &format!("{BANK}{}vault: 1\n", deployment("bank", 1, "a")));
    let rejected = ann.team.world.git(&["rev-parse", "main"]);
    ann.runs(&format!("mainstay wait {}", rejected.trim()), 1, "was rejected");
    ann.runs("kubectl create configmap new", 1, "in source main: ask an administrator");
}
