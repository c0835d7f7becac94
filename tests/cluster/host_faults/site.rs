//! A small cluster under traffic, and the invariant that is checked during every fault.

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::atomic::{AtomicBool, AtomicU8, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::cluster::{
    look::{self, Pod, is_ready},
    world::{CALM, DISK_OF_OTHERS, NAMESPACE, World, deployment, run, service, until, within},
};

/// The time after which `status` must show a fault.
const NOTICED_WITHIN: Duration = Duration::from_secs(60);

/// The pause between two rounds of requests.
const PAUSE: Duration = Duration::from_millis(500);

/// Two applications, each with its node port.
const APPS: [(&str, u16); 2] = [("web", 30080), ("api", 30081)];

/// A server with an agent on node 1, and the pods on node 2. No address is configured.
pub(super) struct Site {
    pub(super) w: World,
    /// The last part of the address of each node.
    hosts: [AtomicU8; 2],
}

impl Site {
    /// Starts a site, and runs `faults` while a client sends requests. `prepare` runs before any
    /// part of the cluster starts.
    pub(super) fn under_traffic(prepare: impl Fn(&World), faults: impl FnOnce(&Self)) {
        let Some(w) = World::up(&testutil::test_name(), 2) else { return };
        prepare(&w);
        let site = &Self { w, hosts: [1, 2].map(AtomicU8::new) };
        site.start();
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| site.check_invariant(&is_over));
            let ended = catch_unwind(AssertUnwindSafe(|| faults(site)));
            is_over.store(true, Relaxed);
            ended.unwrap_or_else(|panic| resume_unwind(panic));
        });
    }

    fn start(&self) {
        let w = &self.w;
        let path = |name: &str| w.path(name).display().to_string();
        fs::write(path("server.yaml"), CALM).unwrap();
        fs::write(path("agent.yaml"), DISK_OF_OTHERS).unwrap();
        let words = |line: String| Vec::from_iter(line.split(' ').map(str::to_owned));
        let mainstay =
            |node, line| w.ok(node, &Vec::from_iter(words(line).iter().map(String::as_str)));
        let [repository, server, agent] = ["repo.git", "server.yaml", "agent.yaml"].map(path);
        let [s1, a1, a2] = ["s1", "a1", "a2"].map(path);
        mainstay(
            1,
            format!(
                "init --source file://{repository} --dir {s1} --config {server} --agent --agent-dir {a1} --agent-config {agent} --detach"
            ),
        );
        let (at, token, hash) = w.join_parts();
        mainstay(
            2,
            format!(
                "agent join {at} --token {token} --ca-hash {hash} --dir {a2} --config {agent} --detach"
            ),
        );
        w.settled(1, &w.push(&[("ns.yaml", NAMESPACE), ("apps.yaml", &self.manifests())], "apps"));
        self.recovers();
    }

    pub(super) fn manifests(&self) -> String {
        let metadata = json!({ "name": "web", "namespace": "shop" });
        let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
        let mut all = vec![
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": { "greeting": "hello" } }).to_string(),
            json!({ "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": { "defaultBackend": backend } }).to_string(),
        ];
        for (name, port) in APPS {
            let mut app: Value = serde_json::from_str(&deployment(name, 1, "1")).unwrap();
            let pod = &mut app["spec"]["template"]["spec"];
            pod["nodeSelector"] = json!({ "kubernetes.io/hostname": self.w.host(2) });
            pod["volumes"] = json!([{ "name": "config", "configMap": { "name": "web" } }]);
            pod["containers"][0]["volumeMounts"] =
                json!([{ "name": "config", "mountPath": "/config" }]);
            all.extend([app.to_string(), service(name, port)]);
        }
        all.join("\n---\n")
    }

    /// Fails if requests have failed for too long while `status` is Healthy, or if a request
    /// reaches the other application.
    fn check_invariant(&self, is_over: &AtomicBool) {
        let mut served_at = Instant::now();
        while !is_over.load(Relaxed) {
            thread::sleep(PAUSE);
            if self.serves_at(2) {
                served_at = Instant::now();
            } else if served_at.elapsed() > NOTICED_WITHIN + PAUSE * 4 {
                let status = self.status();
                assert!(
                    !status.contains("Healthy") || self.serves_at(2),
                    "requests fail:\n{status}"
                );
            }
        }
    }

    pub(super) fn on_node(&self, node: u8, script: &str) {
        run(self.w.inside(node, &["sh", "-ec", script]));
    }

    /// Gives a node another address, as a DHCP client does.
    pub(super) fn move_node(&self, node: u8, host: u8) {
        let (address, router) = (World::address(host), World::address(254));
        self.on_node(node, &format!("ip addr flush dev eth0; ip addr add {address}/24 dev eth0; ip route add default via {router}"));
        self.hosts[usize::from(node) - 1].store(host, Relaxed);
    }

    /// The body of a successful response to a client outside the cluster.
    pub(super) fn get(&self, node: u8, port: u16) -> Option<String> {
        let host = World::address(self.hosts[usize::from(node) - 1].load(Relaxed));
        let curl = [
            "exec",
            "fab",
            "curl",
            "-sf",
            "--max-time",
            "1",
            &format!("http://{host}:{port}/name"),
        ];
        let output = self.w.harness(&curl).output().unwrap();
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Whether both applications answer at the node ports of a node.
    pub(super) fn serves_at(&self, node: u8) -> bool {
        APPS.iter().all(|(name, port)| {
            let check =
                |pod: &String| assert!(pod.starts_with(name), "{pod} has answered for {name}");
            self.get(node, *port).inspect(check).is_some()
        })
    }

    /// The running pod of an application.
    pub(super) fn pod(&self, name: &str) -> Pod {
        let pods = || look::pods(&self.w, &[2], &format!("shop/{name}-"));
        until("the pod runs", || pods().into_iter().find(|pod| pod.running.contains_key("web")))
    }

    /// Whether a pod can resolve the name of a Service.
    pub(super) fn resolves(&self) -> bool {
        self.pod("api").run(&self.w, "web", &["resolve", "web"]).1.starts_with("10.")
    }

    pub(super) fn status(&self) -> String {
        let output =
            self.w.mainstay(1, &["status", "--dir", self.w.server_dir(1).to_str().unwrap()]);
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Waits until `status` is not Healthy and names a cause; returns its text.
    pub(super) fn names(&self, cause: &str) -> String {
        within(NOTICED_WITHIN, cause, || {
            thread::sleep(PAUSE);
            Some(self.status()).filter(|text| text.contains(cause) && !text.contains("Healthy"))
        })
    }

    /// Waits until requests succeed at both nodes, and `status` agrees.
    pub(super) fn recovers(&self) {
        until("requests succeed", || (self.serves_at(1) && self.serves_at(2)).then_some(()));
        until("the nodes are ready", || {
            (is_ready(&self.w, 1)? && is_ready(&self.w, 2)?).then_some(())
        });
        until("the commit is healthy", || self.status().contains("Healthy").then_some(()));
    }

    /// Checks that the cluster still follows Git and starts pods.
    pub(super) fn deploys(&self, version: &str) {
        let manifests =
            self.manifests().replace(r#""value":"1""#, &format!(r#""value":"{version}""#));
        self.w.settled(1, &self.w.push(&[("apps.yaml", &manifests)], version));
        self.recovers();
    }
}
