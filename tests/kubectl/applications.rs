//! Delivery works alike for `main`, a second source and a unit: each scenario runs for all three.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf};

use serde_json::Value;

use super::{
    git_server::HttpServer,
    notices::{Fake, TOKEN},
    sources::{TEAM, Team, map, stuck},
    world::{World, git, kubectls},
};

pub(crate) const WIDGET: &str =
    "{apiVersion: example.org/v1, kind: Widget, metadata: {name: w, namespace: team}}\n";

pub(crate) const WIDGET_CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";

const PROTECTED: &str =
    "#!/bin/sh\nif grep -q ' refs/heads/main$'; then echo 'protected branch' >&2; exit 1; fi\n";

/// Runs a subcommand; returns whether it succeeded, and everything that it printed.
pub(crate) fn run(world: &World, line: &str) -> (bool, String) {
    let output = world.asks(&Vec::from_iter(line.split(' ')));
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

#[derive(Clone, Copy, PartialEq)]
enum Shape {
    Main,
    Source,
    Unit,
}

/// The directory `apps/web` of a repository, which has the ConfigMap `team/web`.
struct Application {
    team: Team,
    /// The source or unit that applies the directory.
    name: &'static str,
    /// The name of the checkout, and with `.git` that of the repository.
    repository: (&'static str, &'static str),
    host: Fake,
    _git: HttpServer,
    _token: tempfile::NamedTempFile,
}

impl Application {
    fn start(shape: Shape) -> Option<Self> {
        kubectls(&testutil::test_name()).first()?;
        let (host, token) = (Fake::start(0), tempfile::NamedTempFile::new().unwrap());
        fs::write(token.path(), TOKEN).unwrap();
        let config = format!(
            "notify: [{{name: host, kind: github, url: \"http://127.0.0.1:{}/github\", tokenFile: {:?}, context: prod, sources: [main, team]}}]\n",
            host.port,
            token.path()
        );
        let mut http = None;
        let world = World::up_from(1, config.leak(), |dir| {
            super::world::repository(dir, &[]);
            let url = http.insert(HttpServer::start(dir, None)).url("repo.git");
            git(&dir.join("repo.git"), &["config", "http.receivepack", "true"]);
            format!("url: {url:?}, intervalSeconds: 1, deadlines: [{{path: apps, seconds: 4}}]")
        });
        let (team, http) = (Team::of(world), http.unwrap());
        team.git(&["config", "http.receivepack", "true"]);
        let (name, repository, declaration) = match shape {
            Shape::Main => ("main", ("work", "repo.git"), TEAM.to_owned()),
            Shape::Source => {
                ("team", ("team", "team.git"), team.source(", path: apps/web, deadlineSeconds: 4"))
            }
            Shape::Unit => (
                "team-web",
                ("team", "team.git"),
                team.by_unit(", namespaces: [team], deadlineSeconds: 4"),
            ),
        };
        if shape != Shape::Main {
            team.writes("apps/web/map.yaml", &map("web", "team", "first"));
            team.pushes_all("first");
        }
        // A push to a local path runs no hooks.
        let local = format!(
            "file://{}",
            fs::canonicalize(team.world.work().join("../team.git")).unwrap().display()
        );
        team.world.pushes("team.yaml", &declaration.replace(&local, &http.url("team.git")));
        let application = Self { team, name, repository, host, _git: http, _token: token };
        application.push("map.yaml", &map("web", "team", "one"));
        application.team.is("web", "one");
        application.becomes("Healthy");
        Some(application)
    }

    fn bare(&self) -> PathBuf {
        self.team.world.work().join("..").join(self.repository.1)
    }

    /// Commits a file of the directory and pushes it; an empty text deletes the file.
    fn push(&self, file: &str, text: &str) -> String {
        let (checkout, bare) =
            (self.team.world.work().join("..").join(self.repository.0), self.bare());
        git(&checkout, &["pull", "--quiet", "--rebase", bare.to_str().unwrap(), "main"]);
        let path = checkout.join("apps/web").join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        if text.is_empty() { fs::remove_file(path) } else { fs::write(path, text) }.unwrap();
        git(&checkout, &["add", "--all"]);
        git(&checkout, &["commit", "--quiet", "--message", file]);
        git(&checkout, &["push", "--quiet", bare.to_str().unwrap(), "HEAD:main"]);
        git(&checkout, &["rev-parse", "HEAD"])
    }

    fn run(&self, line: &str) -> (bool, String) {
        run(&self.team.world, &format!("{line} --source {}", self.name))
    }

    fn kubectl(&self, line: &str) -> Result<String, String> {
        self.team.world.kubectl(0, "kubectl", &Vec::from_iter(line.split(' ')))
    }

    fn report(&self) -> Value {
        let report =
            self.kubectl(&format!("get --raw /mainstay/v1/application?source={}", self.name));
        serde_json::from_str(&report.unwrap_or_default()).unwrap_or_default()
    }

    fn becomes(&self, state: &str) {
        self.team.world.until(state, || self.report()["application"]["state"] == state);
    }

    /// Waits for a series of this source whose line contains all these texts.
    fn exports(&self, metric: &str, texts: &[&str]) {
        let source = format!("source=\"{}\"", self.name);
        self.team.world.until(&format!("{metric} has {texts:?}"), || {
            let page = self.kubectl("get --raw /metrics").unwrap();
            page.lines().any(|line| {
                line.starts_with(metric)
                    && line.contains(&source)
                    && texts.iter().all(|text| line.contains(text))
            })
        });
    }

    /// Waits for the note of a commit, and for its status on the Git host.
    fn reports(&self, commit: &str, note: &str, status: &str) {
        let context =
            if self.name == "main" { "prod".to_owned() } else { format!("prod/{}", self.name) };
        self.team.world.until(&format!("the status is {status}"), || {
            let all = self.host.to(&format!("/github/statuses/{commit}"));
            all.last()
                .is_some_and(|(_, body)| body["state"] == status && body["context"] == context)
        });
        self.team.world.until(&format!("the note says {note}"), || {
            git(&self.bare(), &["log", "-1", "--notes=mainstay", "--format=%N", commit])
                .contains(note)
        });
    }
}

fn commits_report_their_state(application: &Application) {
    let good = application.push("map.yaml", &map("web", "team", "two"));
    assert!(application.run(&format!("wait {good}")).0);
    application.reports(&good, "Healthy", "success");
    application.exports("mainstay_source_commit_info", &[&good]);

    let bad = application.push("bad.yaml", "kind: Nonsense\n");
    let (is_ok, text) = application.run("sync");
    assert!(!is_ok && text.contains("is Rejected: apps/web/bad.yaml:1"), "{text}");
    application.reports(&bad, "apps/web/bad.yaml:1", "error");
    application.exports("mainstay_source_commit_state", &["Refused", "} 1"]);
    let report = application.report()["application"].take();
    assert_eq!((&report["latestCommit"], &report["appliedCommit"]), (&bad.into(), &good.into()));
    let status = run(&application.team.world, "status").1;
    assert!(
        status.lines().any(|row| row.split_whitespace().take(2).eq([application.name, "Rejected"])),
        "{status}"
    );

    let waiting = application.push("bad.yaml", WIDGET);
    application.becomes("Waiting");
    application.reports(&waiting, "waiting for a CustomResourceDefinition", "pending");
    application.exports("mainstay_source_commit_waiting", &["WaitingForCRD", &waiting[..7]]);
    application.team.world.pushes("crd.yaml", WIDGET_CRD);
    application.becomes("Healthy");
    application.kubectl("get widget w -n team").unwrap();
}

fn rollbacks_name_their_source_and_commit(application: &Application) {
    let failed = application.push("web.yaml", stuck("team").trim_start_matches("---\n"));
    assert!(!application.run(&format!("wait {failed}")).0);
    application.exports("mainstay_commit_reverted_timestamp_seconds", &[&failed[..7]]);
    application.team.world.until("the revert is pushed", || {
        git(&application.bare(), &["rev-parse", "main"]) != failed
    });
    application.becomes("Healthy");

    let seen = application.push("map.yaml", &map("web", "team", "two"));
    assert!(application.run(&format!("wait {seen}")).0);
    let later = application.push("map.yaml", &map("web", "team", "three"));
    assert!(application.run(&format!("wait {later}")).0);
    let rollback = |head: &str| {
        application.kubectl(&format!(
            "create -f /dev/null --raw /mainstay/v1/rollback?source={}&head={head}",
            application.name
        ))
    };
    let refusal = rollback(&seen).unwrap_err();
    assert!(refusal.contains("another commit was applied in the meantime"), "{refusal}");
    rollback(&later).unwrap();
    application.team.is("web", "two");
}

fn writes_go_to_the_source_or_to_a_branch(application: &Application) {
    application.kubectl("create cm new -n team --from-literal a=b").unwrap();
    let origin = application
        .kubectl(r"get cm new -n team -o jsonpath={.metadata.annotations.mainstay\.io/source}")
        .unwrap();
    assert_eq!(
        origin.starts_with(&format!("{}:apps/web/", application.name)),
        application.name != "main",
        "{origin}"
    );
    application.kubectl("create quota limit -n team --hard pods=9").unwrap();
    assert!(application.team.world.git(&["grep", "-l", "ResourceQuota", "main"]).contains("limit"));

    let hook = application.bare().join("hooks/pre-receive");
    fs::write(&hook, PROTECTED).unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).unwrap();
    let refusal =
        application.kubectl(r#"patch cm web -n team -p {"data":{"a":"proposed"}}"#).unwrap_err();
    let branch = git(
        &application.bare(),
        &["for-each-ref", "--format=%(refname:short)", "refs/heads/mainstay/write"],
    );
    assert!(!branch.is_empty() && refusal.contains(&branch), "{refusal}");
    assert_eq!(application.team.value("web"), "one");
    let (is_ok, text) = application.run(&format!("plan {branch} --merged"));
    assert!(is_ok && text.contains("proposed"), "{text}");

    // The merge of the pull request.
    git(&application.bare(), &["update-ref", "refs/heads/main", &branch]);
    application.team.is("web", "proposed");
}

macro_rules! for_every_shape {
    ($($scenario:ident),*) => {$(
        mod $scenario {
            use super::{Application, Shape};

            #[test]
            fn in_main() {
                Application::start(Shape::Main).iter().for_each(super::$scenario);
            }

            #[test]
            fn in_a_source() {
                Application::start(Shape::Source).iter().for_each(super::$scenario);
            }

            #[test]
            fn in_a_unit() {
                Application::start(Shape::Unit).iter().for_each(super::$scenario);
            }
        }
    )*};
}

for_every_shape!(
    commits_report_their_state,
    rollbacks_name_their_source_and_commit,
    writes_go_to_the_source_or_to_a_branch
);

#[test]
fn freeze_takes_effect_although_the_branch_is_protected() {
    let Some(application) = Application::start(Shape::Source) else { return };
    let world = &application.team.world;
    world.guard(PROTECTED);

    let (is_ok, text) = run(world, "freeze --for 1h --reason incident");
    assert!(is_ok, "{text}");
    application.push("map.yaml", &map("web", "team", "two"));

    application.becomes("Frozen");
    assert_eq!(application.team.value("web"), "one");
    assert_eq!(application.report()["commits"][0]["canApprove"], true);
    assert!(world.git(&["grep", "-l", "incident", "mainstay/unpushed/main"]).contains(".yaml"));
    let hook = application.bare().join("hooks/pre-receive");
    fs::copy(world.work().join("../repo.git/hooks/pre-receive"), &hook).unwrap();
    let (is_ok, text) = application.run("approve --reason urgent");
    let branch =
        text.split_whitespace().find(|word| word.starts_with("mainstay/write/")).filter(|_| !is_ok);
    git(
        &application.bare(),
        &["update-ref", "refs/heads/main", branch.unwrap_or_else(|| panic!("{text}"))],
    );
    application.team.is("web", "two");

    fs::remove_file(hook).unwrap();
    application.push("map.yaml", &map("web", "team", "three"));
    application.becomes("Frozen");
    let (is_ok, text) = run(world, "thaw");
    assert!(is_ok, "{text}");
    application.team.is("web", "three");
}
