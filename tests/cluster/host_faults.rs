//! One invariant for every fault of a host, seen from outside: if requests have failed for 60
//! seconds, `status` is not Healthy and names the cause, and once the fault is removed they succeed
//! again without a restart by hand.

use std::time::Duration;

use super::{
    look::is_ready,
    world::{CALM, NAMESPACE, World, deployment, run, service, throughout, until, within},
};

/// The time after which `status` must show a fault.
const NOTICED_WITHIN: Duration = Duration::from_secs(60);

/// Two applications, each with its node port.
const APPS: [(&str, u16); 2] = [("web", 30080), ("api", 30081)];

/// A server on node 1, and the pods on node 2.
struct Site(World);

impl Site {
    fn up() -> Option<Self> {
        let w = World::up(&testutil::test_name(), 2)?;
        w.servers(1, CALM);
        w.agents(&[2]);
        let apps = APPS.map(|(name, port)| {
            format!("{}\n---\n{}\n", deployment(name, 1, "1"), service(name, port))
        });
        w.settled(
            1,
            &w.push(&[("ns.yaml", NAMESPACE), ("apps.yaml", &apps.join("---\n"))], "apps"),
        );
        let site = Self(w);
        site.recovers();
        Some(site)
    }

    fn on_node(&self, script: &str) {
        run(self.0.inside(2, &["sh", "-ec", script]));
    }

    fn serves_at(&self, host: u8) -> bool {
        APPS.iter().all(|(name, port)| {
            let answer = self.0.get(1, &format!("http://{}:{port}/name", World::address(host)));
            answer
                .inspect(|pod| assert!(pod.starts_with(name), "{pod} has answered for {name}"))
                .is_some()
        })
    }

    fn status(&self) -> String {
        String::from_utf8_lossy(
            &self
                .0
                .mainstay(1, &["status", "--dir", self.0.server_dir(1).to_str().unwrap()])
                .stdout,
        )
        .into_owned()
    }

    fn names(&self, cause: &str) {
        within(NOTICED_WITHIN, cause, || {
            Some(self.status()).filter(|text| text.contains(cause) && !text.contains("Healthy"))
        });
    }

    fn recovers(&self) {
        until("requests succeed", || self.serves_at(2).then_some(()));
        until("the commit is healthy", || self.status().contains("Healthy").then_some(()));
        until("the node is ready", || is_ready(&self.0, 2)?.then_some(()));
    }
}

#[test]
fn stopped_docker_is_named_and_only_dead_pods_lose_their_endpoints() {
    let Some(site) = Site::up() else { return };
    let containers = site.0.containers(2);
    run(site.0.harness(&["killd", "2"]));
    site.names("Docker does not answer");
    assert_eq!(is_ready(&site.0, 2), Some(false));
    throughout(Duration::from_secs(3), "running pods serve", || site.serves_at(2));

    for container in containers.iter().filter(|one| one.pid > 0) {
        site.on_node(&format!("kill -KILL {}", container.pid));
    }
    site.names("Deployment shop/web is down");
    run(site.0.harness(&["startd", "2"]));
    site.recovers();
}

#[test]
fn host_firewall_is_named_with_its_fix_and_a_flush_is_repaired() {
    let Some(site) = Site::up() else { return };
    site.on_node("nft 'table inet filter { chain forward { type filter hook forward priority 0; policy drop; }; }'");
    site.names("inet filter forward");
    assert!(!site.serves_at(2));
    for rule in site.status().split('`').filter(|part| part.ends_with(" accept")) {
        site.on_node(&format!("nft add rule inet filter forward {rule}"));
    }
    site.recovers();

    // Polling alone would take ten seconds for all but the first.
    for _ in 0..3 {
        site.on_node("nft flush ruleset");
        within(Duration::from_secs(6), "the rules are back", || site.serves_at(2).then_some(()));
    }
}

#[test]
fn node_that_boots_without_a_server_serves_its_pods() {
    let Some(site) = Site::up() else { return };
    site.0.stop_server(1);
    site.0.stop_agent(2);
    run(site.0.harness(&["poweroff", "2"]));
    run(site.0.harness(&["boot", "2"]));
    site.0.start_agent(2);
    until("requests succeed without a server", || site.serves_at(2).then_some(()));

    // A crash during a fetch leaves this lock.
    std::fs::write(
        site.0.server_dir(1).join("mirror.git/refs/mainstay/fetched/heads%main.lock"),
        "",
    )
    .unwrap();
    site.0.start_server(1);
    site.0.healthy(1, &site.0.push(&[("README.md", "A change")], "change"));
    site.recovers();
}
