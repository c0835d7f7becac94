//! Programs and repairs the cluster's Services, routes and DNS on a node.
//!
//! In: [`ProxyInput`], of which only the newest is used. Out: a [`Report`] with the programmed
//! generation. The loop waits in `select`, is scheduled by [`pace::Pace`] (a value), and works
//! through the sibling modules. The agent starts one proxy; the rules remain when the agent exits,
//! so that the pod network keeps working.

mod family_rules;
mod pace;
pub mod rules;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use agent_core::network::{
    balancer::{health_checks, held, held_for_gateways, own_address},
    dns::{Resolvers, Zone},
    encryption::{Keyring, Protection, closed_ranges, protections},
    paths,
    paths::{Path, Summary, Tunnel},
    routes::{Peers, ipv6_routes, plan, unreachable_route},
    rules::{Facts, Family, HostPort, LocalPod, NameServers, zone},
    services::{ServiceObjects, Services},
};
use k8s_openapi::api::core::v1::Node;
use model::{Cidr, Objects, Revision, Timestamp};
use tokio::{
    sync::{Notify, watch},
    task::JoinHandle,
    time::{Instant, sleep_until},
};

use self::{
    family_rules::FamilyRules,
    pace::{Pace, Work},
    rules::Rules,
};
use super::{
    Network, balancer,
    balancer::{HealthPorts, HeldAddresses},
    conntrack, dns,
    dns::Dns,
    encryption,
    encryption::Encryption,
    paths::{Prober, Targets},
    reach::Reach,
    routes, tunnel,
};
use crate::{command::Netns, counters::Loads, error::chain, network};

/// Maximum time that a stopping agent waits for its final rules.
const HAND_OVER_MAX: Duration = Duration::from_secs(3);

/// The configuration of a node's proxy.
#[derive(Clone, Debug)]
pub struct Config {
    /// The facts of the node.
    pub facts: Facts,
    /// The network namespace of the rules and routes.
    pub netns: Netns,
    /// The network of the node's pods.
    pub network: Network,
    /// The address on which the DNS server listens: the gateway of the pod range, to which the
    /// rules redirect pods' queries.
    pub dns: SocketAddr,
    /// The cluster's domain (`cluster.local`).
    pub domain: String,
    /// The node's own resolv.conf, which each check reads again.
    pub resolv_conf: PathBuf,
    /// The resolvers for names outside the cluster, in place of the node's resolvers.
    pub resolvers: Resolvers,
    /// Whether pod traffic to other nodes uses the tunnel.
    pub tunnel: Tunnel,
    /// Whether and how packets of pods are encrypted.
    pub encryption: encryption::Settings,
    /// The counters for loads of rules.
    pub loads: Arc<Loads>,
    /// The search paths of the pods, and the counts of the DNS server.
    pub names: Arc<dns::Context>,
}

/// What the proxy programs.
#[derive(Clone, Debug, Default)]
pub struct ProxyInput {
    /// The generation of these objects.
    pub generation: Revision,
    /// The node's objects. Only Services, EndpointSlices and Nodes are used.
    pub objects: Objects,
    /// The host ports of this node's pods.
    pub host_ports: Vec<HostPort>,
    /// The pods of this node, and the policies that isolate them; `None` without policies.
    pub isolation: Option<Vec<LocalPod>>,
    /// Whether the agent is about to stop.
    pub is_stopping: bool,
}

/// The state of the proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The generation of the programmed rules, routes and DNS records.
    pub programmed: Option<Revision>,
    /// The reasons why the newest generation is not programmed, or a part of the network fails.
    pub problems: Vec<String>,
    /// The changes and repairs on the host by the last pass.
    pub changes: Vec<String>,
    /// The rules of the last repair, after another process had changed them.
    pub repaired: Vec<String>,
    /// The number of such repairs.
    pub repairs: u64,
    /// Why the last attempt to load or repair the rules failed.
    pub rules_error: Option<String>,
    /// The paths to the other nodes.
    pub reach: Reach,
    /// The keys with which other nodes encrypt packets to this node's pods.
    pub keyring: Option<Keyring>,
    /// Whether the rules for a stopping agent were loaded, or failed to load.
    pub is_stopping: bool,
}

/// A running proxy. Dropping it ends the loop, and leaves all rules and routes in place.
pub struct Proxy {
    desired: watch::Sender<Option<Arc<ProxyInput>>>,
    report: watch::Receiver<Report>,
    nudge: Arc<Notify>,
    task: JoinHandle<()>,
    flush_watch: JoinHandle<()>,
}

impl Proxy {
    /// Starts the loop. It changes no rule before the first [`ProxyInput`], so the rules of an
    /// earlier run stay until then.
    pub fn start(config: Config) -> Self {
        let (desired, wanted) = watch::channel(None);
        let (tell, report) = watch::channel(Report::default());
        let nudge = Arc::new(Notify::new());
        let (netns, flushed) = (config.netns.clone(), nudge.clone());
        let flush_watch = supervisor::spawn(async move {
            if let Err(error) = super::flush_watch::watch(&netns, &flushed).await {
                tracing::info!(event = "firewall changes are found by polling only", %error);
            }
        });
        let task = supervisor::spawn(Loop::new(config, wanted, tell, nudge.clone()).run());
        Self { desired, report, nudge, task, flush_watch }
    }

    /// Sets the input for the next programming. The caller must skip outdated inputs: the proxy
    /// cannot detect them, because the generations of a new cluster may be lower.
    pub fn desire(&self, desired: ProxyInput) {
        self.desired.send_replace(Some(Arc::new(desired)));
    }

    /// Redirects pods' DNS queries to another node's DNS server, because this one is about to stop.
    /// The next agent's rules redirect them back.
    pub async fn hand_over_names(&self) {
        let input = self.desired.borrow().as_deref().cloned();
        let Some(input) = input else { return };
        self.desire(ProxyInput { is_stopping: true, ..input });
        let mut report = self.report();
        let done = report.wait_for(|report| report.is_stopping);
        if tokio::time::timeout(HAND_OVER_MAX, done).await.is_err() {
            tracing::warn!(
                event = "pods reach a name server only through their second resolver",
                "DNS handover timed out on shutdown; pods fall back to their second nameserver"
            );
        }
    }

    /// Requests a check of the host soon, for example after a pod got a port on the bridge.
    pub fn look(&self) {
        self.nudge.notify_one();
    }

    /// The state of the proxy, with all later changes.
    pub fn report(&self) -> watch::Receiver<Report> {
        self.report.clone()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
        self.flush_watch.abort();
    }
}

/// Removes all rules and routes of the agent from the node, for `--clean`. Returns an error for
/// each remaining part.
pub async fn remove_all(netns: &Netns) -> Result<(), Vec<String>> {
    let mut problems = vec![];
    match Rules::open(netns.clone(), Family::Ipv4).await {
        Ok(mut rules) => problems.extend(rules.remove_all().await.err().map(|e| chain(&e))),
        Err(cause) => problems.push(chain(&cause)),
    }
    problems.extend(rules::remove(netns, Family::Ipv6).await.err().map(|e| chain(&e)));
    problems.extend(routes::remove_all(netns).await.err().map(|e| chain(&e)));
    problems.extend(tunnel::remove(netns).await.err().map(|e| chain(&e)));
    problems.extend(encryption::remove(netns).await.err().map(|e| chain(&e)));
    problems.extend(balancer::remove_all(netns).await.err().map(|e| chain(&e)));
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

/// The events of the loop.
enum Event {
    Desired,
    Nudged,
    Due,
    NoNames(String),
    /// The probes have new results.
    Paths,
    Over,
}

struct Loop {
    config: Config,
    wanted: watch::Receiver<Option<Arc<ProxyInput>>>,
    tell: watch::Sender<Report>,
    nudge: Arc<Notify>,
    /// The time origin. Only differences are used, and they do not depend on the wall clock.
    epoch: Instant,
    pace: Pace,
    ipv4: FamilyRules,
    ipv6: FamilyRules,
    /// Why the rules for the last input are not loaded.
    load_error: Option<String>,
    dns: Option<Dns>,
    /// The Services of the last input, and their DNS records.
    services: Services,
    zone: Arc<Zone>,
    peers: Option<Peers>,
    /// The protection of the packets to each other node.
    protections: BTreeMap<Cidr, Protection>,
    encryption: Encryption,
    /// The pod ranges of the nodes that must answer probes.
    answering: BTreeSet<Cidr>,
    /// The IPv6 addresses of the other nodes that have one.
    ipv6_nodes: BTreeMap<Cidr, Ipv6Addr>,
    /// The node's own address.
    address: Option<IpAddr>,
    prober: Option<Prober>,
    /// The path to each node, as last set; unknown at the start.
    used: Option<BTreeMap<Cidr, Path>>,
    /// The last results of the probes that the routes follow.
    summary: Summary,
    held: Option<HeldAddresses>,
    health: HealthPorts,
}

impl Loop {
    fn new(
        config: Config,
        wanted: watch::Receiver<Option<Arc<ProxyInput>>>,
        tell: watch::Sender<Report>,
        nudge: Arc<Notify>,
    ) -> Self {
        let [ipv4, ipv6] = Family::ALL
            .map(|family| FamilyRules::new(config.netns.clone(), family, config.loads.clone()));
        let (netns, pods) = (config.netns.clone(), config.network.ipv6);
        let encryption = Encryption::new(netns, config.encryption.clone(), pods);
        let zone = Arc::new(Zone::new(&config.domain, [], []).with_resolver(config.dns.ip()));
        Self {
            config,
            wanted,
            tell,
            nudge,
            epoch: Instant::now(),
            pace: Pace::default(),
            ipv4,
            ipv6,
            load_error: None,
            dns: None,
            services: Services::default(),
            zone,
            peers: None,
            protections: BTreeMap::new(),
            encryption,
            answering: BTreeSet::new(),
            ipv6_nodes: BTreeMap::new(),
            address: None,
            prober: None,
            used: None,
            summary: Summary::default(),
            held: None,
            health: HealthPorts::default(),
        }
    }

    async fn run(mut self) {
        loop {
            match self.pace.due(self.now()) {
                Some(Work::Program) => self.program().await,
                Some(Work::Check) => self.check().await,
                None => match self.select().await {
                    Event::Desired => self.pace.wanted(),
                    Event::Nudged | Event::Paths => self.pace.nudged(),
                    Event::Due => {}
                    Event::NoNames(why) => {
                        tracing::warn!("{why}");
                        self.dns = None;
                        self.pace.nudged();
                    }
                    Event::Over => return,
                },
            }
        }
    }

    fn now(&self) -> Timestamp {
        Timestamp(i64::try_from(self.epoch.elapsed().as_millis()).unwrap_or(i64::MAX))
    }

    async fn select(&mut self) -> Event {
        let millis = u64::try_from(self.pace.wake_at().0).unwrap_or(0);
        let wake_at = self.epoch + Duration::from_millis(millis);
        let names = async {
            match &mut self.dns {
                Some(dns) => dns.failed().await,
                None => pending().await,
            }
        };
        let mut probed = self.prober.as_ref().map(Prober::summary);
        let paths = async {
            match &mut probed {
                Some(probed) => drop(probed.wait_for(|new| *new != self.summary).await),
                None => pending().await,
            }
        };
        tokio::select! {
            changed = self.wanted.changed() => match changed {
                Ok(()) => Event::Desired,
                Err(_) => Event::Over,
            },
            () = self.nudge.notified() => Event::Nudged,
            () = sleep_until(wake_at) => Event::Due,
            () = paths => Event::Paths,
            why = names => Event::NoNames(why),
        }
    }

    /// Programs the newest desired state: the rules, then the connection-tracking entries that they
    /// made stale, the routes and DNS. When one part fails, the others are still programmed.
    async fn program(&mut self) {
        let Some(desired) = self.wanted.borrow_and_update().clone() else { return };
        let mut report = self.fresh_report();
        let nodes = || desired.objects.views::<Node>();
        let before = self.services.clone();
        self.services.follow(&desired.objects);
        let Facts { node, pod_cidr, cluster_cidr, .. } = self.config.facts.clone();
        let plan = plan(nodes(), &node, pod_cidr, cluster_cidr);
        report.problems.extend(plan.problems);
        let must_encrypt = self.config.encryption.is_required;
        self.protections = protections(&plan.peers, &plan.keyrings, must_encrypt);
        let facts = Facts {
            zone: zone(nodes(), &node),
            host_ports: desired.host_ports.clone(),
            isolation: desired.isolation.clone(),
            tunnel: (self.tunnel() != Tunnel::Never)
                .then(|| plan.peers.values().copied().collect()),
            encrypted: closed_ranges(&self.protections, must_encrypt, pod_cidr, cluster_cidr),
            name_servers: NameServers::of(pod_cidr, &plan.answering, desired.is_stopping),
            ..self.config.facts.clone()
        };
        let mut failures = self.put_rules(facts).await;
        self.load_error = failures.first().cloned();
        report.rules_error.clone_from(&self.load_error);
        report.is_stopping = desired.is_stopping;
        (self.peers, self.answering) = (Some(plan.peers), plan.answering);
        self.ipv6_nodes = plan.ipv6;
        self.address = own_address(nodes(), &node);
        failures.extend(self.put_routes(&mut report).await.err());
        let services = || self.services.balanced().filter_map(ServiceObjects::service);
        let slices = || self.services.balanced().flat_map(ServiceObjects::slices);
        let checks = health_checks(services(), slices(), &node);
        // Pool addresses are IPv4, and so are the addresses that announce them.
        self.held = match self.address {
            Some(IpAddr::V4(by)) => {
                let mut addresses = held(services(), slices(), nodes(), &node);
                addresses.extend(held_for_gateways(desired.objects.views(), nodes(), &node));
                Some(HeldAddresses { addresses, by })
            }
            _ => None,
        };
        failures.extend(self.hold(&mut report).await.err());
        report.problems.extend(self.health.serve(&self.config.netns, checks).await);
        Arc::make_mut(&mut self.zone).follow(&before, &self.services);
        failures.extend(self.put_names().await.err());
        report.problems.extend(self.ipv4.problem().map(str::to_owned));
        if failures.is_empty() {
            report.programmed = Some(desired.generation);
        }
        self.pace.programmed(failures.is_empty(), self.now());
        report.problems.splice(0..0, failures);
        self.say(report);
    }

    /// Programs the rules of both families. Returns an error for each part that is not programmed.
    async fn put_rules(&mut self, facts: Facts) -> Vec<String> {
        let ipv6 = match self.config.network.ipv6 {
            Some(pods) => self.ipv6.sync(&facts.clone().in_ipv6(pods), &self.services).await,
            None => self.ipv6.remove_leftovers().await,
        };
        let ipv4 = self.ipv4.sync(&facts.into(), &self.services).await;
        [ipv4, ipv6].into_iter().filter_map(Result::err).collect()
    }

    /// Sets the routes to the other nodes, each by the path that the probes found.
    async fn put_routes(&mut self, report: &mut Report) -> Result<(), String> {
        let Some(peers) = self.peers.clone() else { return Ok(()) };
        let netns = self.config.netns.clone();
        let before = match self.used.take() {
            Some(used) => used,
            None => routes::read(&netns).await.map_err(|e| chain(&e))?.used(),
        };
        let tunnel = self.put_tunnel(&peers, report).await;
        let preferred = self.put_encryption(&peers, report).await;
        if let Some(prober) = &self.prober {
            self.summary = prober.summary().borrow().clone();
        }
        let path_of = |range: Cidr| {
            let known = self.summary.used.get(&range).or(before.get(&range)).copied();
            Some(paths::choose(*preferred.get(&range)?, tunnel, known))
        };
        let used: BTreeMap<Cidr, Path> =
            peers.keys().filter_map(|range| Some((*range, path_of(*range)?))).collect();
        let mut want = agent_core::network::routes::routes(&peers, tunnel, path_of);
        if self.config.encryption.is_required {
            want.extend([unreachable_route(self.config.facts.cluster_cidr)]);
        }
        if let Some(pods) = self.config.network.ipv6 {
            let (cluster, has_tunnel) = (self.config.facts.cluster_cidr, tunnel != Tunnel::Never);
            want.extend(ipv6_routes(&want, pods, cluster, has_tunnel, &self.ipv6_nodes));
        }
        let synced = routes::sync(&netns, &want).await;
        let count = |path: fn(&Path) -> bool| used.values().filter(|used| path(used)).count();
        let addresses = |ranges: &mut dyn Iterator<Item = &Cidr>| {
            ranges.filter_map(|range| peers.get(range).copied()).collect()
        };
        let keyless = self.protections.iter().filter(|(_, how)| **how == Protection::Refused);
        report.reach = Reach {
            direct: count(|path| *path == Path::Direct),
            tunnel: count(|path| *path == Path::Tunnel),
            encrypted: count(|path| matches!(path, Path::Encrypted(_))),
            silent: addresses(&mut self.summary.silent.intersection(&self.answering)),
            keyless: addresses(&mut keyless.map(|(range, _)| range)),
            ..std::mem::take(&mut report.reach)
        };
        self.used = Some(used.clone());
        let synced = synced.map_err(|e| chain(&e))?;
        report.changes.extend(synced.made);
        // Where the kernel rejects a direct route, the probes soon select the tunnel.
        report.problems.extend(synced.refused.into_iter().filter(|_| tunnel != Tunnel::Auto));
        let targets = Targets { preferred, used, direct: synced.found.direct };
        if tunnel == Tunnel::Auto || report.reach.encrypted > 0 {
            let loosened = tunnel::take_both_paths(&netns, targets.devices()).await;
            report.changes.extend(loosened.map_err(|e| chain(&e))?);
        }
        let gateway = self.config.facts.pod_cidr.gateway();
        let prober = self.prober.get_or_insert_with(|| Prober::start(netns, gateway));
        prober.set(targets);
        Ok(())
    }

    /// Creates the encryption devices if a node requires them. Returns the preferred path to each
    /// node, omitting nodes that must not be reached unencrypted and cannot be reached otherwise.
    async fn put_encryption(&mut self, peers: &Peers, report: &mut Report) -> BTreeMap<Cidr, Path> {
        let own = self.address.map(|node| (node, self.config.facts.pod_cidr));
        let synced = match self.encryption.keyring() {
            Ok(keyring) => {
                report.keyring = Some(keyring);
                self.encryption.sync(own, peers, &self.protections).await
            }
            Err(cause) => Err(cause),
        };
        let is_needed = self.protections.values().any(|how| *how != Protection::Plain);
        let failure = synced.as_ref().err().map(|cause| chain(cause));
        report.problems.extend(failure.iter().map(|why| format!("encryption: {why}")));
        let encrypted = failure.is_none().then(|| Path::Encrypted(self.encryption.slot()));
        report.reach.failure = failure.filter(|_| is_needed);
        let synced = synced.unwrap_or_default();
        if synced.made {
            // Its sockets are bound to the deleted device.
            self.prober = None;
        }
        report.changes.extend(synced.changes);
        let path = |how: &Protection| match how {
            Protection::Plain => Some(Path::Direct),
            Protection::Encrypted(_) => encrypted,
            Protection::Refused => None,
        };
        let reached = self.protections.iter().filter_map(|(range, how)| Some((*range, path(how)?)));
        reached.collect()
    }

    /// Whether unencrypted pod traffic uses the tunnel. There is none if all traffic is encrypted.
    fn tunnel(&self) -> Tunnel {
        if self.config.encryption.is_required { Tunnel::Never } else { self.config.tunnel }
    }

    /// Creates the tunnel unless it is disabled. Returns how the routes may use it: not at all if
    /// it cannot be created.
    async fn put_tunnel(&mut self, peers: &Peers, report: &mut Report) -> Tunnel {
        let (netns, pods) = (&self.config.netns, self.config.facts.pod_cidr);
        let (Some(node), true) = (self.address, self.tunnel() != Tunnel::Never) else {
            return Tunnel::Never;
        };
        let has_ipv6 = self.config.network.ipv6.is_some();
        match (tunnel::Tunnel { node, pods, has_ipv6 }).sync(netns, peers).await {
            Ok(synced) => {
                if synced.made {
                    // Its sockets are bound to the deleted device.
                    self.prober = None;
                }
                report.changes.extend(synced.changes);
                self.config.tunnel
            }
            Err(cause) => {
                report.problems.push(format!("tunnel: {}", chain(&cause)));
                Tunnel::Never
            }
        }
    }

    /// Assigns the addresses from the cluster's pool that belong to this node.
    async fn hold(&self, report: &mut Report) -> Result<(), String> {
        let Some(want) = &self.held else { return Ok(()) };
        let synced = balancer::sync(&self.config.netns, want).await.map_err(|e| chain(&e))?;
        report.changes.extend(synced);
        Ok(())
    }

    /// Starts the DNS server if it is not running, and gives it the zone.
    async fn put_names(&mut self) -> Result<(), String> {
        let at = self.config.dns;
        let resolvers = self.resolvers().await;
        if self.dns.is_none() {
            let started = Dns::start(at, resolvers.clone(), self.config.names.clone()).await;
            self.dns = Some(started.map_err(|e| format!("cannot serve DNS on {at}: {e}"))?);
        }
        if let Some(dns) = &self.dns {
            dns.set_resolvers(resolvers);
            dns.set_zone(self.zone.clone());
        }
        Ok(())
    }

    /// The configured resolvers, or else the node's. Empty if the node's file cannot be read; then
    /// only cluster names resolve.
    async fn resolvers(&self) -> Resolvers {
        let own: IpAddr = self.config.dns.ip();
        let text = tokio::fs::read_to_string(&self.config.resolv_conf).await;
        self.config.resolvers.or_of_node(&text.unwrap_or_default(), own)
    }

    /// Checks the settings and rules on the host, and repairs them. That takes up to a fifth of a
    /// second, so new inputs are programmed between the steps.
    async fn check(&mut self) {
        let (mut changes, mut problems, mut repaired) = (vec![], vec![], vec![]);
        match network::ensure_host(&self.config.netns, &self.config.network).await {
            Ok(checked) => (changes, problems) = (checked.changed, checked.problems),
            Err(cause) => problems.push(chain(&cause)),
        }
        let mut rules_error = None;
        for family in Family::ALL {
            match self.check_rules(family).await {
                Ok(done) => repaired.extend(done),
                Err(cause) => problems.push(rules_error.insert(cause).clone()),
            }
        }
        let rules_error = self.load_error.clone().or(rules_error);
        changes.extend(repaired.iter().cloned());
        let mut report = Report { changes, problems, repaired, rules_error, ..self.fresh_report() };
        match conntrack::limit_if_full(&self.config.netns).await {
            Ok(limit) => report.reach.connections_max = limit,
            Err(cause) => report.problems.push(chain(&cause)),
        }
        let counted = self.count_rejections().await.err();
        report.problems.extend(counted);
        let routes = self.put_routes(&mut report).await.err();
        report.problems.extend(routes);
        let held = self.hold(&mut report).await.err();
        report.problems.extend(held);
        if self.ipv4.is_programmed() {
            let names = self.put_names().await.err();
            report.problems.extend(names);
        }
        report.problems.extend(self.ipv4.problem().map(str::to_owned));
        self.pace.checked(self.now());
        self.say(report);
    }

    /// Repairs the rules of one family. Returns a message for each repair.
    async fn check_rules(&mut self, family: Family) -> Result<Vec<String>, String> {
        loop {
            if self.wanted.has_changed().unwrap_or(false) {
                self.pace.wanted();
            }
            if self.pace.due(self.now()) == Some(Work::Program) {
                self.program().await;
            }
            let rules = if family == Family::Ipv4 { &mut self.ipv4 } else { &mut self.ipv6 };
            if !rules.read_ahead().await? {
                return rules.check().await;
            }
        }
    }

    /// Reads how many connections the policies of the node rejected.
    async fn count_rejections(&self) -> Result<(), String> {
        let has_policies =
            self.wanted.borrow().as_ref().is_some_and(|wanted| wanted.isolation.is_some());
        if has_policies {
            let listing = self.ipv4.counts().await? + &self.ipv6.counts().await?;
            self.config.loads.count_rejections(&listing);
        }
        Ok(())
    }

    /// A report with no new changes.
    fn fresh_report(&self) -> Report {
        let before = self.tell.borrow();
        let Report { programmed, keyring, is_stopping, .. } = *before;
        Report {
            programmed,
            keyring,
            is_stopping,
            reach: before.reach.clone(),
            ..Report::default()
        }
    }

    fn say(&self, mut report: Report) {
        let before = self.tell.borrow().clone();
        report.repairs = before.repairs + u64::from(!report.repaired.is_empty());
        if report.repaired.is_empty() {
            report.repaired = before.repaired;
        }
        report.changes.iter().for_each(|change| tracing::info!("{change}"));
        let known = self.tell.borrow().problems.clone();
        let new = report.problems.iter().filter(|problem| !known.contains(problem));
        new.for_each(|problem| tracing::warn!("{problem}"));
        self.tell.send_if_modified(|before| {
            let differs = *before != report;
            *before = report;
            differs
        });
    }
}
