//! `mainstay bootstrap`: one command starts a cluster that follows a repository.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use super::{
    git_server::HttpServer,
    ssh_server::Sshd,
    world::{git, kubectls, until},
};

/// Writes a configuration with free ports into a directory; returns its path.
fn config(dir: &Path) -> String {
    let path = dir.join("server.yaml");
    let (port, metrics) = (testutil::reserve_port(), testutil::reserve_port());
    let text = format!("listen: 127.0.0.1:{port}\nmetrics: 127.0.0.1:{metrics}\n");
    fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Runs mainstay; returns its stderr and its exit code.
fn mainstay(args: &[&str]) -> (String, Option<i32>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mainstay"));
    let output = command.args(args).stdin(Stdio::null()).output().unwrap();
    (String::from_utf8_lossy(&output.stderr).into_owned(), output.status.code())
}

/// Stops the server of a directory when the test ends, even after a failure.
struct Stops<'a>(&'a str);

impl Drop for Stops<'_> {
    fn drop(&mut self) {
        mainstay(&["server", "stop", "--dir", self.0]);
    }
}

/// Must not create an initial commit in a non-empty repository, a second cluster in one directory,
/// or a cluster for an unreachable repository.
#[test]
fn bootstrap_creates_a_cluster_that_syncs_the_repository() {
    let name = "bootstrap_creates_a_cluster_that_syncs_the_repository";
    if kubectls(name).is_empty() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    git(dir.path(), &["init", "--quiet", "--bare", "--initial-branch", "main", "repo.git"]);
    let repository = dir.path().join("repo.git");
    git(&repository, &["config", "http.receivepack", "true"]);
    let http = HttpServer::start(dir.path(), None);
    let (url, config) = (http.url("repo.git"), config(dir.path()));
    let server_dir = dir.path().join("s").to_str().unwrap().to_owned();
    let bootstrap = |url: &str| {
        mainstay(&["bootstrap", url, "--dir", &server_dir, "--config", &config, "--detach"])
    };
    let (output, code) = bootstrap(&http.url("nowhere.git"));
    assert!(code == Some(2) && output.contains("nowhere.git"), "{code:?}: {output}");
    assert!(!Path::new(&server_dir).join("pki").exists(), "a cluster was begun of nothing");

    let (output, code) = bootstrap(&url);
    let _stops = Stops(&server_dir);
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("initialized ") && output.contains(" with commit "), "{output}");
    let files = git(&repository, &["ls-tree", "-r", "--name-only", "main"]);
    assert_eq!(files, "README.md\napps/configmap-hello.yaml\ncluster/namespace-apps.yaml");
    let kubeconfig = Path::new(&server_dir).join("kubeconfig");
    let hello = || {
        let mut kubectl = Command::new("kubectl");
        kubectl.arg("--kubeconfig").arg(&kubeconfig).arg("--cache-dir").arg(dir.path());
        kubectl.args(["get", "cm", "hello", "-n", "apps", "-o", "jsonpath={.data.text}"]);
        String::from_utf8_lossy(&kubectl.output().unwrap().stdout).into_owned()
    };
    until("the first commit runs", || hello() == "from Git");
    let work = dir.path().join("work");
    git(dir.path(), &["clone", "--quiet", repository.to_str().unwrap(), "work"]);
    let file = work.join("apps/configmap-hello.yaml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("from Git", "from a push")).unwrap();
    git(&work, &["commit", "--quiet", "--all", "--message", "change"]);
    git(&work, &["push", "--quiet", "origin", "main"]);
    until("the push runs", || hello() == "from a push");
    until("what happened is told", || {
        git(&repository, &["for-each-ref"]).contains("refs/heads/mainstay/status")
    });

    let (output, code) = bootstrap(&url);
    assert!(code == Some(0) && output.starts_with("nothing to do"), "{code:?}: {output}");
    assert_eq!(git(&repository, &["rev-list", "--count", "main"]), "2");
    let (output, code) = mainstay(&["bootstrap", &url, "--dir", &server_dir, "--username", "ci"]);
    assert!(code == Some(2) && output.contains("another `source.username`"), "{code:?}: {output}");
    let (output, code) = bootstrap("https://git.example.org/other.git");
    assert!(code == Some(2) && output.contains("follows http://127.0.0.1"), "{code:?}: {output}");

    // A repository with commits gets no new one.
    let other = dir.path().join("t").to_str().unwrap().to_owned();
    let config = self::config(dir.path());
    let folder = repository.to_str().unwrap();
    let (output, code) =
        mainstay(&["bootstrap", folder, "--dir", &other, "--config", &config, "--detach"]);
    let _stops = Stops(&other);
    assert!(code == Some(0) && output.contains("nothing was committed"), "{code:?}: {output}");
    assert_eq!(git(&repository, &["rev-list", "--count", "main"]), "2");
}

#[test]
fn init_warns_about_a_repository_that_it_cannot_read() {
    let dir = tempfile::tempdir().unwrap();
    git(dir.path(), &["init", "--quiet", "--bare", "--initial-branch", "main", "repo.git"]);
    let http = HttpServer::start(dir.path(), Some("ci:secret"));
    let password = dir.path().join("password");
    fs::write(&password, "\u{feff}secret\r\n").unwrap();
    let credentials = ["--username", "ci", "--password-file", password.to_str().unwrap()];
    for (name, flags) in [("without", &[][..]), ("with", &credentials)] {
        let (own, config) =
            (dir.path().join(name).to_str().unwrap().to_owned(), config(dir.path()));
        let init = [
            "init",
            "--source",
            &http.url("repo.git"),
            "--dir",
            &own,
            "--config",
            &config,
            "--detach",
        ];
        let (output, code) = mainstay(&[&init[..], flags].concat());
        let _stops = Stops(&own);
        assert_eq!(code, Some(0), "{output}");
        assert_eq!(output.contains("warning: nothing is deployed"), flags.is_empty(), "{output}");
        assert_eq!(output.contains("--password-file"), flags.is_empty(), "{output}");
    }
}

/// Without the two keys that ssh needs, bootstrap names them and creates nothing.
#[test]
fn bootstrap_over_ssh_reports_missing_keys_then_succeeds() {
    let name = "bootstrap_over_ssh_reports_missing_keys_then_succeeds";
    if kubectls(name).is_empty() {
        return;
    }
    let (dir, keys) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let Some(sshd) = Sshd::start(keys.path()) else { return };
    git(dir.path(), &["init", "--quiet", "--bare", "--initial-branch", "main", "repo.git"]);
    let repository = dir.path().join("repo.git");
    let known = dir.path().join("known_hosts");
    fs::write(&known, sshd.known_host("host")).unwrap();
    let (url, config) = (sshd.url(&repository), config(dir.path()));
    let server_dir = dir.path().join("s").to_str().unwrap().to_owned();
    let bootstrap = |key: &str, known: Option<&Path>| {
        let key = sshd.key(key).to_str().unwrap().to_owned();
        let mut args =
            vec!["bootstrap", &url, "--dir", &server_dir, "--config", &config, "--detach"];
        args.extend(["--ssh-key-file", &key]);
        args.extend(
            known.and_then(Path::to_str).into_iter().flat_map(|k| ["--known-hosts-file", k]),
        );
        mainstay(&args)
    };
    let (output, code) = bootstrap("client", None);
    assert!(code == Some(2) && output.contains("ssh-keyscan -p"), "{code:?}: {output}");
    let (output, code) = bootstrap("client-other", Some(&known));
    let public = fs::read_to_string(sshd.key("client-other.pub")).unwrap();
    let public = public.split_whitespace().nth(1).unwrap();
    assert!(code == Some(2) && output.contains(public), "{code:?}: {output}");
    assert!(!Path::new(&server_dir).join("pki").exists(), "a cluster was begun of nothing");

    let (output, code) = bootstrap("client", Some(&known));
    let _stops = Stops(&server_dir);
    assert!(
        code == Some(0) && output.contains("initialized ") && output.contains(" with commit "),
        "{code:?}: {output}"
    );
    until("what happened is told", || {
        git(&repository, &["for-each-ref"]).contains("refs/heads/mainstay/status")
    });
}

/// Without root, the same commands fail for that reason.
#[test]
fn commands_that_run_pods_fail_before_they_create_anything_without_docker() {
    let temp = tempfile::tempdir().unwrap();
    let config = format!("docker: {}\n", temp.path().join("none.sock").display());
    std::fs::write(temp.path().join("agent.yaml"), config).unwrap();
    for line in [
        "dev --detach --docker none.sock",
        "agent join 127.0.0.1:1 --token a --discovery-token-ca-cert-hash b --config agent.yaml",
        "init --source file:///none --branch main --detach --agent --agent-dir a --agent-config agent.yaml",
    ] {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_mainstay"));
        command.args(line.split(' ')).args(["--dir", "made"]).current_dir(temp.path());
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{line}: {text}");
        assert!(
            text.contains("cannot connect to Docker") || text.contains("requires root"),
            "{text}"
        );
        assert!(!temp.path().join("made").exists(), "{line}");
    }
}
