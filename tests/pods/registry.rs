//! Images from a registry that requires a login: Debian's docker-registry, in the node of the test.

use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use mainstay::{
    agent::{
        eviction_manager::{EvictionManager, Rules},
        runtime::engine::ImageService,
    },
    agent_core::node_status::image_gc::ImageRules,
};
use serde_json::{Value, json};

use super::{Agent, is_running, node, pod, waits_for};

const PORT: u16 = 5055;
const USER: (&str, &str) = ("ada", "hunter2");
/// The bcrypt hash of the password.
const HASH: &str = "$2b$04$gmKp/qqnKOKZo6WAmAM1oOnyhyghIIcRaW9fJBOmnO6q7vN.If66u";

/// The path of the registry program: unpacked by `tests/run`, or installed on the machine.
fn program() -> Option<PathBuf> {
    let unpacked = concat!(env!("CARGO_MANIFEST_DIR"), "/target/tools/usr/bin/docker-registry");
    let works = |path: &&&str| {
        let run = Command::new(path).arg("--version").stdout(Stdio::null()).status();
        run.is_ok_and(|status| status.success())
    };
    [unpacked, "docker-registry"].iter().find(works).map(PathBuf::from)
}

/// A running registry; it is killed when this value is dropped.
struct Registry(Child);

impl Drop for Registry {
    fn drop(&mut self) {
        let _gone = self.0.kill();
        let _status = self.0.wait();
    }
}

fn start(program: &Path, dir: &Path) -> Registry {
    std::fs::write(dir.join("users"), format!("{}:{HASH}\n", USER.0)).unwrap();
    let config = json!({
        "version": 0.1,
        "storage": { "filesystem": { "rootdirectory": dir.join("images") } },
        "http": { "addr": format!("127.0.0.1:{PORT}"), "secret": "s" },
        "auth": { "htpasswd": { "realm": "test", "path": dir.join("users") } },
    });
    std::fs::write(dir.join("config.yml"), config.to_string()).unwrap();
    let mut command = Command::new(program);
    command.arg("serve").arg(dir.join("config.yml"));
    Registry(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
}

fn secret(password: &str) -> Value {
    let auth = BASE64_STANDARD.encode(format!("{}:{password}", USER.0));
    let config = json!({ "auths": { (format!("127.0.0.1:{PORT}")): { "auth": auth } } });
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/dockerconfigjson",
        "metadata": { "name": "registry", "namespace": "shop" },
        "data": { ".dockerconfigjson": BASE64_STANDARD.encode(config.to_string()) },
    })
}

/// Runs disk cleanup for a node whose disk is always too full.
async fn sweep(agent: &Agent, dir: &Path) {
    let images = ImageRules {
        high_percent: 0,
        low_percent: 0,
        age_min: Duration::ZERO,
        ..ImageRules::default()
    };
    let mut rules = Rules { images, ..Rules::default() };
    rules.eviction.hard.clear();
    let mut manager = EvictionManager::new(rules, dir.to_owned(), agent.handle.clone());
    // An image counts as used when it is seen for the first time.
    manager.synchronize().await;
    manager.sweep_again();
    manager.synchronize().await;
}

#[test]
fn a_private_image_is_pulled_as_who_the_pod_names() {
    let test = "registry::a_private_image_is_pulled_as_who_the_pod_names";
    let Some(program) = program() else {
        return testutil::skip(test, testutil::Missing::Setup, "needs docker-registry");
    };
    node::inside(&testutil::test_name(), async move {
        let dir = tempfile::tempdir().unwrap();
        node::load_image().await;
        let _registry = start(&program, dir.path());
        node::until_answers("127.0.0.1", PORT).await;
        let image = format!("127.0.0.1:{PORT}/team/testpod");
        node::push(&image, USER.0, USER.1).await;
        let of = |name: &str, secrets: Value| {
            pod(
                name,
                json!({"terminationGracePeriodSeconds": 1, "imagePullSecrets": secrets,
                "containers": [{
                    "name": "web", "image": format!("{image}:1"), "imagePullPolicy": "Always",
                    "args": ["serve", "8080"],
                }]}),
            )
        };
        let mut agent = Agent::start(dir.path()).await;
        let named = json!([{ "name": "absent" }, { "name": "registry" }]);
        agent.desired(&[of("nobody", json!([])), secret("wrong")]).await;
        let refused = |p: &mainstay::model::session::ObservedPod| {
            waits_for(p, "web").is_some_and(|why| why.starts_with("ErrImage"))
        };
        agent.until("nobody gets nothing", "nobody", refused).await;
        agent.desired(&[of("wrong", named.clone()), secret("wrong")]).await;
        agent.until("a wrong password neither", "wrong", refused).await;
        agent.desired(&[of("right", named), secret(USER.1)]).await;
        agent.until("it runs", "right", |p| is_running(p, "web")).await;
        let leaks = agent.events.iter().filter(|event| event.contains(USER.1)).count();
        assert_eq!(leaks, 0, "no password is in an event");
        let image = format!("{image}:1");
        let names = || async { agent.handle.runtime().engine().image_names().await.unwrap() };
        sweep(&agent, dir.path()).await;
        assert!(names().await.contains_key(&image), "a pod uses it");
        agent.desired(&[]).await;
        node::until_empty(dir.path()).await;
        sweep(&agent, dir.path()).await;
        let left = names().await;
        assert!(!left.contains_key(&image), "the agent pulled it, and no pod uses it: {left:?}");
        assert!(left.contains_key(node::IMAGE), "somebody else's image stays: {left:?}");
        agent.die().await;
    });
}
