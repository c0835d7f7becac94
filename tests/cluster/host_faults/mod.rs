//! One invariant for every fault of a host, seen from outside: if requests have failed for 60
//! seconds, `status` is not Healthy and names the cause, and once the fault is removed they succeed
//! again without a restart by hand.

mod site;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, iter, thread,
    time::Duration,
};

use serde_json::json;

use self::site::Site;
use super::{
    clocks::{own_clocks, set_clock},
    ingress::statuses,
    look::{is_ready, why},
    world::{World, run, throughout, until, within},
};

fn under_traffic(faults: impl FnOnce(&Site)) {
    Site::under_traffic(|_| {}, faults);
}

fn harness(site: &Site, args: &[&str]) {
    run(site.w.harness(args));
}

fn log_has(site: &Site, file: &str, text: &str) {
    until(text, || fs::read_to_string(site.w.path(file)).ok()?.contains(text).then_some(()));
}

#[test]
fn stopped_docker_is_named_and_only_dead_pods_lose_their_endpoints() {
    under_traffic(|site| {
        let containers = site.w.containers(2);
        harness(site, &["killd", "2"]);
        harness(site, &["startd", "2"]);
        throughout(Duration::from_secs(5), "a restart changes nothing", || {
            site.serves_at(2) && is_ready(&site.w, 2) == Some(true)
        });
        assert_eq!(site.w.containers(2), containers);

        harness(site, &["killd", "2"]);
        site.names("Docker does not answer");
        assert_eq!(is_ready(&site.w, 2), Some(false));
        throughout(Duration::from_secs(3), "running pods serve", || site.serves_at(1));

        for container in containers.iter().filter(|one| one.pid > 0) {
            site.on_node(2, &format!("kill -KILL {}", container.pid));
        }
        site.names("Deployment shop/web is down");
        harness(site, &["startd", "2"]);
        site.recovers();
    });
}

#[test]
fn node_without_power_and_one_that_boots_without_docker_are_named() {
    under_traffic(|site| {
        harness(site, &["poweroff", "2"]);
        site.names("Deployment shop/web is down");
        let answer = why(&site.w, "deployment/web");
        assert!(answer.contains("Unknown"), "a stale pod is not shown as running: {answer}");

        harness(site, &["boot", "2"]);
        harness(site, &["killd", "2"]);
        let (program, dir) = (env!("CARGO_BIN_EXE_mainstay"), site.w.agent_dir(2));
        site.on_node(
            2,
            &format!("setsid -f {program} agent --dir {0} >>{0}/agent.log 2>&1", dir.display()),
        );
        site.names("Docker does not answer");
        harness(site, &["startd", "2"]);
        site.recovers();
    });
}

#[test]
fn host_firewall_is_named_with_rules_that_repair_it() {
    under_traffic(|site| {
        let own = "ct state established,related accept; iif lo accept; udp dport 9347-9348 accept";
        // Node 1 has no pods, and only forwards requests.
        for (node, hook) in [(2, "forward"), (2, "input"), (1, "forward")] {
            let chain =
                format!("chain {hook} {{ type filter hook {hook} priority 0; {own}; reject; }}");
            site.on_node(node, &format!("nft 'table inet host {{ {chain}; }}'"));
            let status = site.names(&format!("inet host {hook}"));
            assert!(!site.serves_at(node) || !site.resolves());
            for rule in status.split('`').filter(|part| part.ends_with(" accept")) {
                site.on_node(node, &format!("nft insert rule inet host {hook} {rule}"));
            }
            site.recovers();
            assert!(site.resolves());
        }
    });
}

#[test]
fn blocked_path_between_nodes_and_a_read_only_directory_are_named() {
    under_traffic(|site| {
        let filter = |action: &str| {
            for packets in ["-p udp --dport 9347", "-d 10.244.0.0/16"] {
                harness(
                    site,
                    &[
                        "exec",
                        "fab",
                        "sh",
                        "-c",
                        &format!("iptables {action} FORWARD {packets} -j DROP"),
                    ],
                );
            }
        };
        filter("-A");
        site.names("open UDP port 9347");
        assert!(!site.serves_at(1));
        filter("-D");
        site.recovers();

        let dir = site.w.agent_dir(2).display().to_string();
        site.on_node(2, &format!("mount --rbind {dir} {dir}; mount -o remount,bind,ro {dir}"));
        until("the cause is named", || site.status().contains("cannot write to").then_some(()));
        assert!(is_ready(&site.w, 2) == Some(false) && site.serves_at(1));
        site.on_node(2, &format!("mount -o remount,bind,rw {dir}"));
        site.recovers();
    });
}

#[test]
fn node_that_boots_without_a_server_serves_and_repairs_a_flushed_firewall() {
    under_traffic(|site| {
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": { "name": "api", "namespace": "shop" },
            "spec": { "podSelector": { "matchLabels": { "app": "api" } }, "policyTypes": ["Egress"] },
        });
        site.w.healthy(1, &site.w.push(&[("policy.yaml", &policy.to_string())], "no egress"));
        let addresses = || ["web", "api"].map(|name| site.pod(name).ip);
        let before = addresses();
        let is_isolated =
            || site.pod("api").get(&site.w, &format!("{}:8080", before[0]), "/name").is_err();
        until("the policy acts", || is_isolated().then_some(()));

        site.w.stop_server(1);
        site.w.stop_agent(2);
        harness(site, &["poweroff", "2"]);
        // A power cut empties the files that were not flushed, and leaves the locks of a fetch.
        let volumes = site.w.agent_dir(2).join("pods");
        site.on_node(
            1,
            &format!(
                "find {} -type f -name greeting -exec truncate -s 0 {{}} +",
                volumes.display()
            ),
        );
        fs::write(site.w.server_dir(1).join("mirror.git/refs/mainstay/tip.lock"), "").unwrap();
        harness(site, &["boot", "2"]);
        site.w.start_agent(2);
        assert!(is_isolated());
        until("requests succeed", || (site.serves_at(1) && site.serves_at(2)).then_some(()));
        assert_eq!(addresses(), before);
        assert!(site.get(2, 80).is_some() && site.resolves() && is_isolated());
        assert_eq!(site.pod("web").run(&site.w, "web", &["cat", "/config/greeting"]).1, "hello");

        // Polling alone would take ten seconds for all but the first.
        for _ in 0..3 {
            site.on_node(2, "nft flush ruleset");
            within(Duration::from_secs(6), "the rules are back", || {
                (site.serves_at(2) && is_isolated()).then_some(())
            });
        }
        site.w.start_server(1);
        site.deploys("2");
    });
}

#[test]
fn ingress_of_a_restarting_agent_never_answers_404() {
    under_traffic(|site| {
        until("the Ingress answers", || site.get(2, 80));
        let statuses = thread::scope(|scope| {
            let restarts = scope.spawn(|| {
                for _ in 0..3 {
                    site.w.stop_agent(2);
                    site.w.start_agent(2);
                }
            });
            let rounds =
                iter::from_fn(|| (!restarts.is_finished()).then(|| statuses(&site.w, 2, 200)));
            BTreeSet::from_iter(rounds.flat_map(BTreeMap::into_keys))
        });
        // 000 is a connection that was refused while no agent ran.
        assert!(
            statuses.iter().all(|code| ["000", "200"].contains(&code.as_str())),
            "{statuses:?}"
        );
        site.recovers();
    });
}

#[test]
fn agent_and_server_follow_a_new_address() {
    under_traffic(|site| {
        let containers = site.w.containers(2);
        site.move_node(2, 22);
        site.recovers();
        assert_eq!(site.w.containers(2), containers);

        // Nothing can tell the other node where the only server is now.
        site.move_node(1, 11);
        log_has(site, "s1/server.log", "add it to `servers` in agent.yaml");
        log_has(site, "a2/agent.log", "correct `servers` in agent.yaml");
        assert!(site.serves_at(2));
        until("its own agent is back", || is_ready(&site.w, 1)?.then_some(()));
        let file = site.w.agent_dir(2).join("agent.yaml");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(file, text.replace(&site.w.api(1), &format!("{}:6443", World::address(11))))
            .unwrap();
        site.w.stop_agent(2);
        site.w.start_agent(2);
        site.deploys("2");
    });
}

#[test]
fn cluster_works_again_after_its_clocks_were_wrong() {
    const DAY: i64 = 86_400;
    Site::under_traffic(
        |w| own_clocks(w, &[1, 2]),
        |site| {
            let set = |seconds| [1, 2].map(|node| set_clock(&site.w, node, seconds));
            // The certificates of nodes are due for renewal then, and still valid.
            set(70 * DAY);
            for file in ["a1/agent.log", "a2/agent.log"] {
                log_has(site, file, "certificate renewed");
            }
            set(0);
            // An open session would hide a certificate that no server accepts.
            site.w.stop_server(1);
            site.w.start_server(1);
            site.deploys("2");

            // A machine without a battery boots with a date before its certificates.
            site.w.stop_agent(2);
            harness(site, &["poweroff", "2"]);
            set_clock(&site.w, 2, -1000 * DAY);
            harness(site, &["boot", "2"]);
            site.w.start_agent(2);
            until("requests succeed", || site.serves_at(2).then_some(()));
            until("the cause is named", || {
                site.status().contains("the clock of this host is behind").then_some(())
            });
            set_clock(&site.w, 2, 0);
            site.deploys("3");
        },
    );
}

#[test]
fn pods_get_the_hard_limit_on_open_files_and_no_address_that_was_just_freed() {
    let low_limit = |w: &World| {
        let flags =
            "--bridge=none --iptables=false --ip6tables=false --default-ulimit nofile=1024:4096";
        fs::write(w.path("nodes/dockerd.flags"), flags).unwrap();
        run(w.harness(&["killd", "2"]));
        run(w.harness(&["startd", "2"]));
    };
    Site::under_traffic(low_limit, |site| {
        let limits = site.pod("web").run(&site.w, "web", &["cat", "/proc/self/limits"]).1;
        let line = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
        assert_eq!(Vec::from_iter(line.split_whitespace()), ["4096", "4096", "files"]);

        let freed = ["web", "api"].map(|name| site.pod(name).ip);
        site.w.healthy(
            1,
            &site.w.push(
                &[("apps.yaml", &site.manifests().replace(r#""replicas":1"#, r#""replicas":0"#))],
                "none",
            ),
        );
        super::look::nothing_left(&site.w, &[2], "shop/");
        site.w.stop_agent(2);
        site.w.start_agent(2);
        site.deploys("2");
        assert!(["web", "api"].iter().all(|name| !freed.contains(&site.pod(name).ip)), "{freed:?}");
    });
}
