//! Checks whether a host can be a node.
//!
//! In: the results of `agent::preflight` on the host. Out: findings, each with its fix. Called when
//! an agent starts, and by `mainstay agent join --check`.

use std::net::{IpAddr, SocketAddr};

/// The minimum supported engine version.
const ENGINE_MIN: (u32, u32) = (20, 10);

/// The properties of a host that a node depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The engine, or the reason why it is unreachable.
    pub engine: Result<Engine, String>,
    /// The agent's directory.
    pub folder: String,
    /// The binaries that are not installed, each with its package.
    pub missing: Vec<(&'static str, &'static str)>,
    /// The kernel's error for nftables rules, if the agent is configured to write them.
    pub lacks_nf_tables: Option<String>,
    /// Whether the kernel supports VXLAN tunnels.
    pub has_vxlan: bool,
    /// Whether the node must encrypt pods' packets (`network.encryption`) and cannot.
    pub lacks_encryption: bool,
    /// The address of the node; `None` when no interface has a route to the servers.
    pub address: Option<IpAddr>,
    /// The addresses in use by another process, each with the setting that changes it.
    pub taken: Vec<(SocketAddr, &'static str)>,
    /// The unreachable server, and the reason.
    pub silent_server: Option<(String, String)>,
}

/// The information that the engine reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Engine {
    /// `28.2.2`
    pub version: String,
    /// Whether memory limits are enforced.
    pub limits_memory: bool,
    /// The directory that contains its images.
    pub root: String,
    /// Whether it confines containers by SELinux.
    pub has_selinux: bool,
    /// Whether the engine is Podman instead of Docker.
    pub is_podman: bool,
}

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    /// Some or all pods cannot run.
    Problem,
    /// Some functionality is degraded.
    Warning,
}

/// One issue with a host, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The severity.
    pub weight: Weight,
    /// The issue and its consequence.
    pub says: String,
    /// What to do.
    pub fix: String,
}

fn problem(says: impl Into<String>, fix: impl Into<String>) -> Finding {
    Finding { weight: Weight::Problem, says: says.into(), fix: fix.into() }
}

fn warning(says: impl Into<String>, fix: impl Into<String>) -> Finding {
    Finding { weight: Weight::Warning, ..problem(says, fix) }
}

/// The issues with a host, most severe first; empty if there are none.
pub fn findings(machine: &Machine) -> Vec<Finding> {
    let mut all = vec![];
    match &machine.engine {
        Ok(engine) => all.extend(about_engine(engine, &machine.folder)),
        Err(why) => all.push(problem(
            format!("cannot connect to Docker: {why}"),
            "apt-get install docker.io, or `systemctl start docker`",
        )),
    }
    for (program, package) in &machine.missing {
        let says = format!("{program} is not installed");
        all.push(problem(says, format!("apt-get install {package}")));
    }
    if let Some(why) = &machine.lacks_nf_tables {
        all.push(problem(
            format!("the kernel rejects the rules for `network.proxy: nftables`: {why}"),
            "set `network.proxy: iptables` in agent.yaml, or install a kernel with nf_tables",
        ));
    }
    if machine.address.is_none() {
        all.push(problem(
            "no network interface on this host has a route to the servers",
            "set `address` in agent.yaml, or connect the host to the network",
        ));
    }
    if let Some((server, why)) = &machine.silent_server {
        let fix = "allow TCP connections from this host to that port, and start the server";
        all.push(problem(format!("the server at {server} is unreachable: {why}"), fix));
    }
    if !machine.has_vxlan {
        all.push(warning(
            "the kernel does not support VXLAN: pods can reach other nodes only over a network that routes pod \
             addresses",
            "install the kernel's extra modules (linux-modules-extra on Ubuntu)",
        ));
    }
    if machine.lacks_encryption {
        all.push(problem(
            "the kernel has neither WireGuard nor /dev/net/tun: pod traffic to other nodes cannot be encrypted",
            "modprobe wireguard, or modprobe tun",
        ));
    }
    for (address, setting) in &machine.taken {
        let says = format!("{address} is in use by another process");
        all.push(warning(says, format!("stop it, or set `{setting}` in agent.yaml")));
    }
    all.sort_by_key(|finding| finding.weight);
    all
}

fn about_engine(engine: &Engine, folder: &str) -> Vec<Finding> {
    let mut all = vec![];
    let Engine { version, root, .. } = engine;
    if engine.is_podman {
        let says = format!("the container engine is Podman {version}, which is not supported");
        return vec![problem(says, "apt-get install docker.io")];
    }
    let mut numbers = version.split('.').map_while(|part| part.parse::<u32>().ok());
    if numbers.next().zip(numbers.next()).is_some_and(|found| found < ENGINE_MIN) {
        let (major, minor) = ENGINE_MIN;
        let says = format!("Docker {version} is too old");
        all.push(problem(says, format!("install Docker {major}.{minor} or newer")));
    }
    if root.starts_with("/var/snap/") {
        all.push(problem(
            format!("Docker is installed as a snap, which cannot access {folder}: containers cannot start"),
            "snap remove docker; apt-get install docker.io",
        ));
    }
    if engine.has_selinux {
        all.push(warning(
            format!(
                "Docker confines containers with SELinux: they must be allowed to read {folder}"
            ),
            format!(
                "semanage fcontext -a -t container_file_t '{folder}(/.*)?'; restorecon -R {folder}"
            ),
        ));
    }
    if !engine.limits_memory {
        all.push(warning(
            "the kernel does not enforce memory limits: a single pod can use all of this host's memory",
            "add `cgroup_enable=memory cgroup_memory=1` to the kernel command line (/boot/firmware/cmdline.txt on \
             a Raspberry Pi) and reboot",
        ));
    }
    all
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn good() -> Machine {
        Machine {
            engine: Ok(Engine {
                version: "28.2.2".into(),
                limits_memory: true,
                root: "/var/lib/docker".into(),
                has_selinux: false,
                is_podman: false,
            }),
            folder: "/var/lib/mainstay/agent".into(),
            missing: vec![],
            lacks_nf_tables: None,
            has_vxlan: true,
            lacks_encryption: false,
            address: Some([10, 0, 0, 11].into()),
            taken: vec![],
            silent_server: None,
        }
    }

    fn text(machine: &Machine) -> String {
        let line = |f: Finding| format!("{:?}: {}\n  {}\n", f.weight, f.says, f.fix);
        findings(machine).into_iter().map(line).collect()
    }

    #[test]
    fn a_good_machine_has_no_findings() {
        assert_eq!(findings(&good()), []);
    }

    #[test]
    fn each_finding_includes_a_fix() {
        let bad = Machine {
            engine: Ok(Engine {
                version: "19.03.8".into(),
                limits_memory: false,
                root: "/var/snap/docker/common/var-lib-docker".into(),
                has_selinux: true,
                is_podman: false,
            }),
            missing: vec![("conntrack", "conntrack")],
            lacks_nf_tables: Some("nft failed (exit status: 1): Protocol not supported".into()),
            has_vxlan: false,
            lacks_encryption: true,
            address: None,
            taken: vec![("0.0.0.0:80".parse().unwrap(), "ingress.http")],
            silent_server: Some(("10.0.0.1:6443".into(), "connection refused".into())),
            ..good()
        };
        expect![[r#"
            Problem: Docker 19.03.8 is too old
              install Docker 20.10 or newer
            Problem: Docker is installed as a snap, which cannot access /var/lib/mainstay/agent: containers cannot start
              snap remove docker; apt-get install docker.io
            Problem: conntrack is not installed
              apt-get install conntrack
            Problem: the kernel rejects the rules for `network.proxy: nftables`: nft failed (exit status: 1): Protocol not supported
              set `network.proxy: iptables` in agent.yaml, or install a kernel with nf_tables
            Problem: no network interface on this host has a route to the servers
              set `address` in agent.yaml, or connect the host to the network
            Problem: the server at 10.0.0.1:6443 is unreachable: connection refused
              allow TCP connections from this host to that port, and start the server
            Problem: the kernel has neither WireGuard nor /dev/net/tun: pod traffic to other nodes cannot be encrypted
              modprobe wireguard, or modprobe tun
            Warning: Docker confines containers with SELinux: they must be allowed to read /var/lib/mainstay/agent
              semanage fcontext -a -t container_file_t '/var/lib/mainstay/agent(/.*)?'; restorecon -R /var/lib/mainstay/agent
            Warning: the kernel does not enforce memory limits: a single pod can use all of this host's memory
              add `cgroup_enable=memory cgroup_memory=1` to the kernel command line (/boot/firmware/cmdline.txt on a Raspberry Pi) and reboot
            Warning: the kernel does not support VXLAN: pods can reach other nodes only over a network that routes pod addresses
              install the kernel's extra modules (linux-modules-extra on Ubuntu)
            Warning: 0.0.0.0:80 is in use by another process
              stop it, or set `ingress.http` in agent.yaml
        "#]].assert_eq(&text(&bad));
        let none = Machine { engine: Err("no such file".into()), ..good() };
        expect![[r#"
            Problem: cannot connect to Docker: no such file
              apt-get install docker.io, or `systemctl start docker`
        "#]]
        .assert_eq(&text(&none));
    }

    #[test]
    fn podman_is_reported_as_unsupported_not_as_old_docker() {
        let podman = Engine { version: "4.3.1".into(), is_podman: true, ..Engine::default() };
        expect![[r#"
            Problem: the container engine is Podman 4.3.1, which is not supported
              apt-get install docker.io
        "#]]
        .assert_eq(&text(&Machine { engine: Ok(podman), ..good() }));
    }
}
