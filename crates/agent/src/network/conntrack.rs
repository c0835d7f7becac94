//! Deletes connection-tracking entries that no longer match the rules, and counts all entries.
//!
//! In: the list from `agent_core::network::rules::stale`. Out: the entries are deleted. Without the
//! tool `conntrack` (Debian package of that name) no entry is deleted; [`Conntrack::problem`] says
//! so.

use std::time::Duration;

use agent_core::network::rules::{Family, Fronts, StaleFlow, stale, stale_entries, with_entries};

use crate::command::{CommandError, Netns, blocking, run};

/// Maximum time for one call; a table of 262,144 entries is listed in a second.
const DEADLINE: Duration = Duration::from_secs(10);

/// Maximum number of flows that are deleted in one run, at 3 ms each. Only the deletion of a large
/// service has more; the others expire after `nf_conntrack_udp_timeout_stream` (120 s).
const FLOWS_MAX: usize = 1_000;

/// Selects the entries of UDP.
const UDP: &[&str] = &["-p", "udp"];

/// Selects the TCP connections that are not established. The others end on their own, and dropping
/// their entries would break those that are closing.
const UNANSWERED_TCP: &[&str] = &["-p", "tcp", "--state", "SYN_SENT"];

/// A table is considered full at this percentage of its limit, because the count fluctuates at the
/// limit.
const FULL_PERCENT: u64 = 95;

/// How many connections the kernel tracks. At its limit, it drops the packets of new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableSize {
    /// The number of tracked connections.
    pub entries: u64,
    /// The maximum number; 0 means unlimited.
    pub limit: u64,
}

impl TableSize {
    /// Reads the size for this thread's network namespace; `None` while the kernel tracks nothing.
    pub fn read() -> Option<Self> {
        let number = |name: &str| {
            let path = format!("/proc/sys/net/netfilter/nf_conntrack_{name}");
            std::fs::read_to_string(path).ok()?.trim().parse().ok()
        };
        Some(Self { entries: number("count")?, limit: number("max")? })
    }
}

/// The limit of a namespace's table, if the table is full.
pub async fn limit_if_full(netns: &Netns) -> Result<Option<u64>, CommandError> {
    let size = blocking(netns, "sysctl", DEADLINE, TableSize::read).await?;
    let is_full =
        |size: &TableSize| size.limit > 0 && size.entries * 100 >= size.limit * FULL_PERCENT;
    Ok(size.filter(is_full).map(|size| size.limit))
}

/// The connection tracking of one network namespace, for one address family.
#[derive(Debug)]
pub struct Conntrack {
    netns: Netns,
    family: Family,
    missing: bool,
}

impl Conntrack {
    /// The connection tracking of a namespace.
    pub fn new(netns: Netns, family: Family) -> Self {
        Self { netns, family, missing: false }
    }

    /// Deletes the UDP entries of `flows`.
    pub async fn drop_flows(&mut self, flows: &[StaleFlow]) -> Result<(), CommandError> {
        self.delete(UDP, flows).await
    }

    /// Deletes the entries of the TCP connections that still wait for an endpoint that is not in
    /// `now`; their next SYN reaches a current one. `before` is unknown at the start of the agent.
    pub async fn drop_unanswered(
        &mut self,
        before: Option<&Fronts>,
        now: &Fronts,
    ) -> Result<(), CommandError> {
        let removed = before.map(|before| stale(before, now));
        let may_exist = |flows: &Vec<StaleFlow>| flows.iter().any(|flow| flow.endpoint.is_some());
        if !removed.as_ref().map_or(!now.is_empty(), may_exist) {
            return Ok(());
        }
        // One listing is cheaper than a deletion for each endpoint: each reads the whole table.
        let listing = self.list(UNANSWERED_TCP).await?;
        let flows = match removed {
            Some(removed) => with_entries(&removed, &listing),
            None => stale_entries(&listing, now),
        };
        self.delete(UNANSWERED_TCP, &flows).await
    }

    async fn list(&mut self, filter: &[&str]) -> Result<String, CommandError> {
        self.conntrack(&[&["-L", "-f", word(self.family)], filter].concat()).await
    }

    /// The deleted entries are not counted, because entries may also expire meanwhile.
    async fn delete(&mut self, filter: &[&str], flows: &[StaleFlow]) -> Result<(), CommandError> {
        for flow in flows.iter().take(FLOWS_MAX) {
            let args = arguments(filter, flow, self.family);
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            match self.conntrack(&args).await {
                // For "0 flow entries have been deleted" the exit status is 1.
                Err(CommandError::Failed { stderr, .. }) if stderr.contains("0 flow entries") => {}
                Err(other) => return Err(other),
                Ok(_) if self.missing => return Ok(()),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    /// Deletes stale flows when the earlier rules are unknown: at the start of the agent.
    pub async fn reconcile(&mut self, now: &Fronts) -> Result<(), CommandError> {
        if now.is_empty() {
            return Ok(());
        }
        let listing = self.list(UDP).await?;
        self.drop_flows(&stale_entries(&listing, now)).await
    }

    /// The user-facing problem if the tool is not installed.
    pub fn problem(&self) -> Option<&'static str> {
        self.missing.then_some(
            "conntrack is not installed: clients may keep sending to deleted pods for up to 2 minutes; \
             install the conntrack package",
        )
    }

    /// Runs the tool. When the tool is missing, this returns no output, logs that once, and looks
    /// for the tool again next time.
    async fn conntrack(&mut self, args: &[&str]) -> Result<String, CommandError> {
        match run(&self.netns, "conntrack", args, "", DEADLINE).await {
            Err(cause) if is_missing(&cause) => {
                if !self.missing {
                    tracing::warn!("{cause}");
                }
                self.missing = true;
                Ok(String::new())
            }
            other => {
                self.missing = false;
                other
            }
        }
    }
}

/// Whether the tool is not installed, also when `nsenter` tried to start it.
fn is_missing(cause: &CommandError) -> bool {
    match cause {
        CommandError::Missing(_) => true,
        CommandError::Failed { stderr, .. } => stderr.contains("failed to execute"),
        _ => false,
    }
}

/// conntrack's name for the family.
fn word(family: Family) -> &'static str {
    match family {
        Family::Ipv4 => "ipv4",
        Family::Ipv6 => "ipv6",
    }
}

/// `conntrack -D` for one flow.
fn arguments(filter: &[&str], flow: &StaleFlow, family: Family) -> Vec<String> {
    let start = [&["-D", "-f", word(family)], filter].concat();
    let mut args: Vec<String> = start.into_iter().map(str::to_owned).collect();
    let mut add = |name: &str, value: String| args.extend([name.to_owned(), value]);
    if let Some(address) = flow.front.address {
        add("--orig-dst", address.to_string());
    }
    add("--orig-port-dst", flow.front.port.to_string());
    if let Some(endpoint) = flow.endpoint {
        add("--reply-src", endpoint.ip().to_string());
        add("--reply-port-src", endpoint.port().to_string());
    }
    args
}
