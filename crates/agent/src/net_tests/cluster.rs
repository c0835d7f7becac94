//! Two nodes with a real dockerd each, whose iptables settings are Docker's defaults.

use std::{fs, net::Ipv4Addr, path::Path, process::Command};

use agent_core::network::rules::Facts;
use model::{NodeName, Revision};
use tokio::time::timeout;

use super::{
    super::{
        command::Netns,
        network::{
            Network,
            proxy::{Config, Proxy, ProxyInput},
            veth::{VethConfig, connect},
        },
        runtime::{
            docker::DockerRuntime,
            engine::NetworkService,
            pod_network::{ensure, remove},
        },
    },
    WEB_IP, config_in,
    lab::{PATIENCE, Sandbox, calls, facts, may_run, node, serve},
    web, web_at,
};

/// Docker's defaults, except for a network range that differs from the host's.
const FLAGS: &str = "--bip=10.200.0.1/24 --ip6tables=false";

/// Nodes of the harness under `tests/harness`; they are removed when this value is dropped.
struct Cluster {
    name: String,
}

impl Cluster {
    fn up(nodes: u8) -> Self {
        let cluster = Self { name: format!("mc{}", std::process::id()) };
        cluster.run(&["up", &nodes.to_string()]);
        cluster
    }

    fn command(&self, args: &[&str]) -> Command {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/harness/cluster.sh");
        let mut command = Command::new("bash");
        command.arg(script).args(args);
        command.env("MS_NAME", &self.name).env("MS_DOCKERD_FLAGS", FLAGS);
        command.env("MS_NET", "172.31.78.");
        command
    }

    fn run(&self, args: &[&str]) -> String {
        let output = self.command(args).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "cluster.sh {args:?}: {stderr}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    fn netns(&self, node: u8) -> String {
        format!("/run/netns/{}-n{node}", self.name)
    }

    /// Loads an image with the program `sleep` from the host's own files.
    fn load_image(&self, node: u8) {
        let closure = Command::new("ldd").arg("/bin/sleep").output().unwrap();
        let closure = String::from_utf8(closure.stdout).unwrap();
        let paths = closure.split_whitespace().filter_map(|word| word.strip_prefix('/'));
        let tar = format!("/tmp/{}-cluster/n{node}/sleep.tar", self.name);
        let mut pack = Command::new("tar");
        pack.args(["-C", "/", "-chf", &tar, "bin/sleep"]).args(paths);
        assert!(pack.status().unwrap().success());
        self.run(&["docker", &node.to_string(), "import", &tar, "sleep"]);
    }

    /// Starts a container and returns the path of its network namespace.
    fn pod(&self, node: u8, name: &str, ip: &str) -> String {
        let node = node.to_string();
        let mut run = vec!["docker", &node, "run", "-d", "--name", name, "--network", "podbr0"];
        run.extend(["--ip", ip, "sleep", "/bin/sleep", "1000000"]);
        self.run(&run);
        let format = "{{.NetworkSettings.SandboxKey}}";
        let key = self.run(&["docker", &node, "inspect", "-f", format, name]);
        let holder = format!("/tmp/{}-cluster/n{node}/holder.pid", self.name);
        let holder = fs::read_to_string(holder).unwrap();
        let holder = holder.trim();
        let children =
            fs::read_to_string(format!("/proc/{holder}/task/{holder}/children")).unwrap();
        let init = children.split_whitespace().next().unwrap();
        format!("/proc/{init}/root{}", key.replacen("/var/run", "/run", 1))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        drop(self.command(&["down"]).output());
    }
}

fn pods_of(node: u8) -> Network {
    let pods = format!("10.244.{node}.0/24").parse().unwrap();
    let node = Ipv4Addr::new(172, 31, 78, node).into();
    Network { bridge: "podbr0".into(), pods, ipv6: None, node }
}

fn config(cluster: &Cluster, node: u8) -> Config {
    let name = NodeName::new(&format!("n{node}"));
    let facts = Facts { node: name, pod_cidr: pods_of(node).pods, ..facts() };
    let folder = format!("/tmp/{}-cluster/n{node}", cluster.name);
    config_in(Netns::at(cluster.netns(node)), facts, pods_of(node), Path::new(&folder))
}

#[tokio::test]
async fn pods_reach_pods_and_services_on_other_nodes() {
    if !may_run() {
        return;
    }
    if Command::new("dockerd").arg("--version").output().is_err() {
        testutil::skip(&testutil::test_name(), testutil::Missing::Setup, "needs dockerd");
        return;
    }
    let cluster = Cluster::up(2);
    let (a, b) = (Ipv4Addr::new(10, 244, 1, 5), Ipv4Addr::new(10, 244, 2, 5));
    let mut proxies = vec![];
    let (mut pods, mut sandboxes) = (vec![], vec![]);
    for (number, ip, name) in [(1, a, "p1"), (2, b, "p2")] {
        let socket = cluster.run(&["sock", &number.to_string()]);
        let docker = DockerRuntime::connect(&socket).await.unwrap();
        let netns = Netns::at(cluster.netns(number));
        // The bridge is created, then found unchanged, then updated when its range differs.
        let other = Network { pods: "10.245.0.0/24".parse().unwrap(), ..pods_of(number) };
        let network = pods_of(number);
        assert_eq!(ensure(&docker, &netns, &other).await.unwrap().len(), 1);
        assert_eq!(ensure(&docker, &netns, &network).await.unwrap().len(), 1);
        assert_eq!(ensure(&docker, &netns, &network).await.unwrap(), Vec::<String>::new());
        // One pod is in Docker's network on that bridge, as on an engine with user namespaces; the
        // other one is connected by the agent.
        let pod = match number {
            1 => {
                docker.ensure_network(&network, 1500).await.unwrap();
                cluster.load_image(number);
                let pod = cluster.pod(number, name, &ip.to_string());
                assert!(remove(&docker, &netns, "podbr0").await.is_err());
                pod
            }
            _ => {
                let sandbox = Sandbox::start(&cluster.netns(number));
                let veth_config =
                    VethConfig { process: sandbox.process(), ip, ip6: None, sysctls: [].into() };
                connect(&netns, &network, 1500, veth_config).await.unwrap();
                let pod = sandbox.netns();
                sandboxes.push(sandbox);
                pod
            }
        };
        let in_use = ensure(&docker, &netns, &other).await.unwrap_err().to_string();
        assert!(in_use.contains("10.245.0.0/24 and is in use by 1 pods"), "{in_use}");
        serve(&pod, name, 8080);
        pods.push(pod);
        proxies.push(Proxy::start(config(&cluster, number)));
    }
    let objects = [
        web(),
        web_at(&[(a, "n1"), (b, "n2")]),
        node("n1", "10.244.1.0/24", "172.31.78.1"),
        node("n2", "10.244.2.0/24", "172.31.78.2"),
    ];
    for proxy in &proxies {
        proxy.desire(ProxyInput {
            generation: Revision(1),
            objects: objects.iter().cloned().collect(),
            ..ProxyInput::default()
        });
        proxy.look();
        let mut report = proxy.report();
        let done = report.wait_for(|r| r.programmed == Some(Revision(1)));
        let report = timeout(PATIENCE * 6, done).await.unwrap().unwrap().clone();
        assert_eq!(report.problems, Vec::<String>::new());
    }
    let (p1, p2) = (pods[0].as_str(), pods[1].as_str());
    assert_eq!(calls(p1, (b, 8080)), ["p2 called by 10.244.1.5"]);
    assert_eq!(calls(p2, (a, 8080)), ["p1 called by 10.244.2.5"]);
    assert_eq!(calls(p1, (WEB_IP, 80)), ["p1 called by 10.244.1.1", "p2 called by 10.244.1.5"]);
    assert_eq!(calls(p2, (WEB_IP, 80)), ["p1 called by 10.244.2.5", "p2 called by 10.244.2.1"]);
    let fabric = format!("/run/netns/{}-fab", cluster.name);
    for address in [Ipv4Addr::new(172, 31, 78, 1), Ipv4Addr::new(172, 31, 78, 2)] {
        assert_eq!(calls(&fabric, (address, 30080)).len(), 2);
    }
    assert_eq!(calls(&cluster.netns(1), (Ipv4Addr::LOCALHOST, 30080)).len(), 2);
}
