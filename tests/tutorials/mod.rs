//! The commands and manifests from articles about Kubernetes, typed as printed, with the official
//! kubectl against a `mainstay dev` cluster. Needs root, dockerd, git, rustc and kubectl; without
//! them, the test is skipped.

use crate::pods::node;

use std::{
    process::{Command, Output},
    time::{Duration, Instant},
};

/// Generous, because everything is slow on two busy cores.
const DEADLINE: Duration = Duration::from_secs(180);
/// The time between two checks where no event can be awaited.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The articles. Commands begin with `$ `; the lines below a command are parts of its output.
const ARTICLES: [&str; 4] = [
    include_str!("first_look.txt"),
    include_str!("by_hand.txt"),
    include_str!("hello_world.txt"),
    include_str!("nginx.txt"),
];

/// Commands that change nothing, so that they can be repeated until they print the expected text.
const READING: [&str; 5] =
    ["kubectl get", "kubectl describe", "kubectl logs", "kubectl top", "curl"];

/// A `mainstay dev` cluster, and the directory in which commands are typed.
struct TaskRunner {
    dir: tempfile::TempDir,
}

impl TaskRunner {
    fn new() -> Self {
        let desk = Self { dir: tempfile::tempdir().unwrap() };
        let started = desk.mainstay(&["dev", "--detach"]);
        assert!(started.status.success(), "{started:?}\n{}", desk.log());
        desk
    }

    fn mainstay(&self, args: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mainstay"));
        command.args(args).arg("--dir").arg(self.dir.path().join("dev")).output().unwrap()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("dev/dev.log")).unwrap_or_default()
    }

    /// Runs a command and returns its whole output.
    fn type_in(&self, command: &str) -> String {
        let output = Command::new("bash")
            .args(["-c", command])
            .current_dir(self.dir.path())
            .env("HOME", self.dir.path())
            .envs(["AUTHOR", "COMMITTER"].map(|role| (format!("GIT_{role}_NAME"), "Ada")))
            .envs(
                ["AUTHOR", "COMMITTER"].map(|role| (format!("GIT_{role}_EMAIL"), "a@example.org")),
            )
            .env("KUBECONFIG", self.dir.path().join("dev/kubeconfig"))
            .output()
            .unwrap();
        [output.stdout, output.stderr]
            .map(|text| String::from_utf8_lossy(&text).into_owned())
            .concat()
    }

    fn follow(&self, article: &str) {
        for step in article.split("\n$ ").skip(1) {
            // The input of a command ends with this line.
            let typed = step.find("\nEOF").map(|at| at + "\nEOF".len());
            let end = typed.or(step.find('\n')).unwrap_or(step.len());
            let (command, expected) = (&step[..end], step[end..].trim());
            let reads = READING.iter().any(|verb| command.starts_with(verb));
            let deadline = Instant::now() + DEADLINE;
            loop {
                let printed = self.type_in(command);
                let missing = expected.lines().find(|line| !printed.contains(*line));
                let Some(missing) = missing else { break };
                assert!(
                    reads && Instant::now() < deadline,
                    "{missing:?} is not what this prints:\n$ {command}\n{printed}\n{}",
                    self.log()
                );
                std::thread::sleep(LOOK_EVERY);
            }
            eprintln!("ok $ {}", command.lines().next().unwrap_or_default());
        }
    }
}

impl Drop for TaskRunner {
    fn drop(&mut self) {
        let stopped = self.mainstay(&["dev", "stop", "--clean"]);
        if !stopped.status.success() {
            eprintln!("not cleaned: {}", String::from_utf8_lossy(&stopped.stderr));
        }
    }
}

#[test]
fn commands_from_kubernetes_tutorials_work() {
    let test = "commands_from_kubernetes_tutorials_work";
    if Command::new("kubectl").args(["version", "--client"]).output().is_err() {
        testutil::skip(test, testutil::Missing::Setup, "needs kubectl");
        return;
    }
    node::inside(&testutil::test_name(), async {
        node::load_as(&["nginx:1.14.2", "nginx:1.16.1"], &["/testpod", "serve", "80"]).await;
        node::load_as(&["hello-world:1.0"], &["/testpod", "serve", "8080"]).await;
        let desk = TaskRunner::new();
        for article in ARTICLES {
            desk.follow(article);
        }
    });
}
