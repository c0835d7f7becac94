//! A node, two pods and a neighbor as network namespaces of their own.

use std::{
    fs::File,
    io::{ErrorKind, Read, Write},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::unix::fs::MetadataExt,
    process::{Child, Command},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use agent_core::network::rules::{Facts, Family, ProxyMode, SERVICE_NAME_LABEL};
use model::{Cidr, NodeName, Object};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{command::Netns, network::Network, runtime::pause_image};

/// Maximum time of one connection on a busy host.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

/// Time after which a connection counts as dropped. The kernel tries the first packet again after a
/// second.
const SILENCE: Duration = Duration::from_millis(1500);

static LABS: AtomicU32 = AtomicU32::new(0);

/// `node` has the bridge podbr0 (10.244.1.1/24) with `p1` (10.244.1.5) and `p2` (10.244.1.6), and
/// eth1 (192.168.7.2/24) to `out` (192.168.7.1), its default gateway. Each of these addresses has
/// an IPv6 counterpart ([`at`]). Dropping this value removes all of them.
pub(super) struct Lab {
    prefix: String,
    /// For the files of the node's agent.
    pub(super) folder: TempDir,
}

pub(super) const P1: Ipv4Addr = Ipv4Addr::new(10, 244, 1, 5);
pub(super) const P2: Ipv4Addr = Ipv4Addr::new(10, 244, 1, 6);
pub(super) const NODE: Ipv4Addr = Ipv4Addr::new(192, 168, 7, 2);
pub(super) const OUT: Ipv4Addr = Ipv4Addr::new(192, 168, 7, 1);

/// Whether this process may create namespaces; prints the reason if not.
pub(super) fn may_run() -> bool {
    let lacks = |program: &str| Command::new(program).arg("-V").output().is_err();
    let why = if std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() != 0) {
        "needs root"
    } else if ["ip", "nsenter", "iptables", "nft"].into_iter().any(lacks) {
        "needs ip, nsenter, iptables and nft"
    } else {
        return true;
    };
    testutil::skip(&testutil::test_name(), testutil::Missing::Setup, why);
    false
}

impl Lab {
    pub(super) fn new() -> Self {
        let lab = Self {
            prefix: format!("ms{}-{}", std::process::id(), LABS.fetch_add(1, Ordering::Relaxed)),
            folder: tempfile::tempdir().unwrap(),
        };
        for name in ["node", "p1", "p2", "out"] {
            ip(&format!("netns add {}", lab.name(name)));
            lab.ip(name, "link set lo up");
        }
        // A new namespace starts with this enabled. The pod bridge has its own setting.
        lab.tool("node", "sysctl -qw net.bridge.bridge-nf-call-iptables=0");
        lab.tool("node", "sysctl -qw net.ipv6.conf.all.forwarding=1");
        lab.ip("node", "link add podbr0 type bridge nf_call_ip6tables 1");
        lab.address("node", "podbr0", Ipv4Addr::new(10, 244, 1, 1));
        lab.ip("node", "link set podbr0 up");
        for (pod, address) in [("p1", P1), ("p2", P2)] {
            lab.cable("node", pod, pod);
            lab.ip("node", &format!("link set {pod} master podbr0"));
            lab.address(pod, "eth0", address);
            lab.gateway(pod, Ipv4Addr::new(10, 244, 1, 1));
        }
        lab.cable("node", "eth1", "out");
        lab.address("node", "eth1", NODE);
        lab.gateway("node", OUT);
        lab.address("out", "eth0", OUT);
        lab
    }

    fn name(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    pub(super) fn netns(&self, name: &str) -> Netns {
        Netns::at(format!("/run/netns/{}", self.name(name)))
    }

    /// Connects two namespaces by a veth pair: `port` in `a`, eth0 in `b`.
    fn cable(&self, a: &str, port: &str, b: &str) {
        let b_ns = self.name(b);
        self.ip(a, &format!("link add {port} type veth peer name eth0 netns {b_ns}"));
        self.ip(a, &format!("link set {port} up"));
        self.ip(b, "link set eth0 up");
    }

    /// Assigns a device an address of each family, in a subnet of 256 addresses.
    fn address(&self, name: &str, device: &str, ip: Ipv4Addr) {
        self.ip(name, &format!("addr add {ip}/24 dev {device}"));
        self.ip(name, &format!("addr add {}/120 dev {device} nodad", at(Family::Ipv6, ip)));
    }

    fn gateway(&self, name: &str, ip: Ipv4Addr) {
        for family in Family::ALL {
            self.ip(name, &format!("route add default via {}", at(family, ip)));
        }
    }

    /// Starts a pod's sandbox in a namespace, which it leaves for one of its own.
    pub(super) fn sandbox(&self, name: &str) -> Sandbox {
        Sandbox::start(&self.path(name))
    }

    pub(super) fn ip(&self, name: &str, args: &str) {
        ip(&format!("-n {} {args}", self.name(name)));
    }

    /// Runs a program in a namespace and returns its output.
    pub(super) fn tool(&self, name: &str, line: &str) -> String {
        let mut words = line.split(' ');
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.name(name))).args(words.by_ref());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    pub(super) fn path(&self, name: &str) -> String {
        format!("/run/netns/{}", self.name(name))
    }

    /// Runs a function inside a namespace.
    pub(super) fn inside<T: Send>(&self, name: &str, work: impl FnOnce() -> T + Send) -> T {
        inside(&self.path(name), work)
    }

    /// Starts a TCP server that responds with its name and the client's address.
    pub(super) fn serve(&self, name: &'static str, port: u16) {
        serve(&self.path(name), name, port);
    }

    /// Starts a UDP server that responds with its name.
    pub(super) fn serve_udp(&self, name: &'static str, port: u16) {
        let at = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
        let socket = self.inside(name, || UdpSocket::bind(at).unwrap());
        std::thread::spawn(move || {
            let mut buffer = [0; 64];
            while let Ok((_, from)) = socket.recv_from(&mut buffer) {
                drop(socket.send_to(name.as_bytes(), from));
            }
        });
    }

    /// Connects to a TCP server and returns its response, or the error of the connection.
    pub(super) fn call(
        &self,
        from: &str,
        to: impl Into<SocketAddr>,
    ) -> Result<String, std::io::Error> {
        call(&self.path(from), to.into())
    }

    /// Whether connections to this address are silently dropped.
    pub(super) fn is_silent(&self, from: &str, to: impl Into<SocketAddr>) -> bool {
        let to = to.into();
        let tried = self.inside(from, || TcpStream::connect_timeout(&to, SILENCE));
        tried.is_err_and(|cause| cause.kind() == ErrorKind::TimedOut)
    }

    /// The distinct responses to many calls, sorted.
    pub(super) fn calls(&self, from: &str, to: impl Into<SocketAddr>) -> Vec<String> {
        calls(&self.path(from), to)
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for name in ["node", "p1", "p2", "out"] {
            drop(Command::new("ip").args(["netns", "del", &self.name(name)]).status());
        }
    }
}

/// The process of a pod's sandbox, without a container. Dropping this value ends the process.
pub(super) struct Sandbox(Child);

impl Sandbox {
    /// Starts the sandbox in the namespace at this path.
    pub(super) fn start(netns: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (bytes, program) = (dir.path().join("bytes"), dir.path().join("pause"));
        std::fs::write(&bytes, pause_image::program()).unwrap();
        // The kernel does not execute a file that is open for writing, and a child of another test
        // may have inherited the file that this process wrote.
        let copied = Command::new("install").arg(&bytes).arg(&program).status().unwrap();
        assert!(copied.success());
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={netns}")).arg(&program).arg(pause_image::OWN_NETWORK);
        let sandbox = Self(command.spawn().unwrap());
        // The file may be deleted once the process runs it.
        let exe = format!("/proc/{}/exe", sandbox.process());
        while std::fs::read_link(&exe).unwrap() != program {
            std::thread::yield_now();
        }
        sandbox
    }

    /// The id of the process.
    pub(super) fn process(&self) -> i64 {
        self.0.id().into()
    }

    /// The path of the sandbox's namespace.
    pub(super) fn netns(&self) -> String {
        format!("/proc/{}/ns/net", self.process())
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Runs a function on a thread inside a namespace; its sockets stay in that namespace.
pub(super) fn inside<T: Send>(netns: &str, work: impl FnOnce() -> T + Send) -> T {
    let file = File::open(netns).unwrap();
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            nix::sched::setns(file, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            work()
        });
        thread.join().unwrap()
    })
}

/// Starts a dual-stack TCP server that responds with its name and the client's IPv4 address, or the
/// IPv4 address embedded at the end of the client's IPv6 address.
pub(super) fn serve(netns: &str, name: &'static str, port: u16) {
    let at = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
    let listener = inside(netns, || TcpListener::bind(at).unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let from = match stream.peer_addr().unwrap().ip() {
                IpAddr::V4(ip) => ip,
                IpAddr::V6(ip) => {
                    let [.., a, b, c, d] = ip.octets();
                    Ipv4Addr::new(a, b, c, d)
                }
            };
            // The client may have closed the connection before its response.
            drop(writeln!(stream, "{name} called by {from}"));
        }
    });
}

pub(super) fn call(netns: &str, to: SocketAddr) -> Result<String, std::io::Error> {
    inside(netns, || {
        let mut stream = TcpStream::connect_timeout(&to, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(text.trim().to_owned())
    })
}

/// The distinct responses to many calls, sorted.
pub(super) fn calls(netns: &str, to: impl Into<SocketAddr>) -> Vec<String> {
    /// With two endpoints, 24 calls miss one of them in 1 of 2^23 runs.
    const CALLS: usize = 24;
    // The first error ends the series: a broken network fails every call, and each would wait for
    // its timeout.
    let (to, mut all) = (to.into(), vec![]);
    for _ in 0..CALLS {
        match call(netns, to) {
            Ok(answer) => all.push(answer),
            Err(cause) => return vec![cause.to_string()],
        }
    }
    all.sort();
    all.dedup();
    all
}

pub(super) fn ip(args: &str) {
    let output = Command::new("ip").args(args.split(' ')).output().unwrap();
    assert!(output.status.success(), "ip {args}: {}", String::from_utf8_lossy(&output.stderr));
}

pub(super) fn network() -> Network {
    Network { bridge: "podbr0".into(), pods: facts().pod_cidr, ipv6: None, node: NODE.into() }
}

pub(super) fn facts() -> Facts {
    Facts {
        mode: ProxyMode::Iptables,
        node: NodeName::new("n1"),
        zone: None,
        pod_cidr: "10.244.1.0/24".parse().unwrap(),
        cluster_cidr: "10.244.0.0/16".parse().unwrap(),
        node_port_addresses: vec![],
        host_ports: vec![],
        isolation: None,
        tunnel: None,
        encrypted: vec![],
        name_servers: Default::default(),
    }
}

/// The range of all IPv6 addresses in the lab, those of Services included.
pub(super) fn ipv6() -> Cidr<Ipv6Addr> {
    "fd00::/96".parse().unwrap()
}

/// Maps an IPv4 address of the lab to a family: the address itself, or its IPv6 counterpart.
pub(super) fn at(family: Family, ip: Ipv4Addr) -> IpAddr {
    match family {
        Family::Ipv4 => ip.into(),
        Family::Ipv6 => ipv6().embed(ip).into(),
    }
}

pub(super) fn facts_in(family: Family) -> Facts<IpAddr> {
    match family {
        Family::Ipv4 => facts().into(),
        Family::Ipv6 => facts().in_ipv6(ipv6()),
    }
}

/// The value with its IPv4 addresses and ranges replaced by IPv6 ones.
fn twin(value: &Value) -> Value {
    match value {
        Value::String(text) => match (text.parse(), text.parse::<Cidr>()) {
            (Ok(ip), _) => json!(at(Family::Ipv6, ip)),
            (_, Ok(range)) => json!(ipv6().embed_range(range)),
            _ => json!(text.replace("IPv4", "IPv6")),
        },
        Value::Array(all) => all.iter().map(twin).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, field)| (name.clone(), twin(field))).collect()
        }
        other => other.clone(),
    }
}

/// Adds the IPv6 counterparts to each list of addresses.
fn extend(value: &mut Value) {
    match value {
        Value::Array(all) => {
            let twins = all.iter().map(twin).filter(|twin| !all.contains(twin));
            let twins: Vec<Value> = twins.collect();
            all.extend(twins);
        }
        Value::Object(fields) => fields.values_mut().for_each(extend),
        _ => {}
    }
}

/// The objects of a dual-stack cluster, derived from IPv4 Services and EndpointSlices.
pub(super) fn of_both_families(objects: &[Object]) -> Vec<Object> {
    let both = |object: &Object| {
        let mut value = object.value();
        match object.key().kind.kind.as_str() {
            "EndpointSlice" => {
                value = twin(&value);
                value["metadata"]["name"] = format!("{}-ipv6", object.key().name).into();
                vec![object.clone(), Object::from_value(&value).unwrap()]
            }
            "Service" => {
                value["spec"]["clusterIPs"] = json!([value["spec"]["clusterIP"]]);
                extend(&mut value);
                vec![Object::from_value(&value).unwrap()]
            }
            _ => vec![object.clone()],
        }
    };
    objects.iter().flat_map(both).collect()
}

pub(super) fn object(mut value: Value, api_version: &str, kind: &str) -> Object {
    value["apiVersion"] = api_version.into();
    value["kind"] = kind.into();
    Object::from_value(&value).unwrap()
}

/// A Service in namespace `shop`.
pub(super) fn service(name: &str, spec: Value) -> Object {
    object(json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec}), "v1", "Service")
}

/// Ready endpoints of a Service at one port.
pub(super) fn slice(
    service: &str,
    port: (&str, u16),
    protocol: &str,
    endpoints: &[(Ipv4Addr, &str)],
) -> Object {
    let endpoint = |(ip, node): &(Ipv4Addr, &str)| json!({"addresses": [ip], "nodeName": node, "conditions": {"ready": true}});
    let value = json!({
        "metadata": {"name": format!("{service}-{}", port.0), "namespace": "shop",
            "labels": {SERVICE_NAME_LABEL: service}},
        "addressType": "IPv4",
        "endpoints": endpoints.iter().map(endpoint).collect::<Vec<_>>(),
        "ports": [{"name": port.0, "port": port.1, "protocol": protocol}],
    });
    object(value, "discovery.k8s.io/v1", "EndpointSlice")
}

pub(super) fn node(name: &str, cidr: &str, ip: &str) -> Object {
    let value = json!({"metadata": {"name": name}, "spec": {"podCIDR": cidr},
        "status": {"addresses": [{"type": "InternalIP", "address": ip}]}});
    object(value, "v1", "Node")
}
