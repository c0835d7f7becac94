//! Writes the rules of `agent_core::network::rules` into the kernel.
//!
//! In: a [`Ruleset`] for IPv4 or for IPv6. Out: the chains in the kernel. The `iptables` crate
//! inserts the jumps from built-in chains one by one. The chains themselves are written by one
//! `iptables-restore --noflush`; after the first load, only changed chains are written. Called by
//! `agent::network::proxy`. This module only decides which chains to write.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use agent_core::network::rules::{
    ChainKey, FIXED_CHAINS, Family, JUMPS, Jump, Ruleset, Table, diff, is_ours,
};
use iptables::IPTables;
use sha2::{Digest, Sha256};

use crate::command::{CommandError, Netns, blocking, run};

/// Maximum time for one load. The first load of 5,000 services takes 1.5 s on the nft variant; the
/// limit is much higher for a busy host, or one that is slow with many chains.
const RESTORE_DEADLINE: Duration = Duration::from_secs(120);

/// Maximum time for one query or one jump rule.
const QUERY_TIMEOUT: Duration = Duration::from_secs(20);

/// Seconds to wait for the lock that all users of the legacy variant share, as in kube-proxy.
const LOCK_WAIT_SECONDS: &str = "5";

/// Maximum number of load attempts while another process holds the lock; after that the caller's
/// back-off applies.
const LOCK_TRIES: usize = 3;

/// Up to this number of rules, each check reads all tables (some 10 ms). With more rules, a check
/// reads only the fixed chains and [`CHAINS_PER_CHECK`] others in turn, because reading 5,000
/// services takes most of a second.
const RULES_READ_WHOLE_MAX: usize = 2_000;

/// The number of per-Service chains that one check of a large rule set reads, at 5 ms each.
const CHAINS_PER_CHECK: usize = 16;

/// An error of iptables; the earlier rules stay unless the text says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The tool is missing, hangs or fails.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// Another process holds the iptables lock; a later attempt may succeed.
    #[error("another process holds the iptables lock")]
    Locked,
    /// iptables rejected a line of a load; its table is unchanged.
    #[error("{program} rejected line {number}, {line:?}: {stderr}")]
    Line {
        /// The program, such as `iptables-restore`.
        program: String,
        /// The number of the line, counted from 1.
        number: usize,
        /// The text of the line.
        line: String,
        /// The error output of iptables-restore.
        stderr: String,
    },
    /// A jump rule could not be read or placed.
    #[error("jump rule in {table} {chain}: {message}")]
    Jump {
        /// The table.
        table: Table,
        /// The built-in chain.
        chain: &'static str,
        /// The error output of iptables.
        message: String,
    },
}

/// The variant of iptables on this host. The rules of both variants interfere with each other, so
/// the agent uses the variant behind the command `iptables`, as Docker does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// iptables over nf_tables.
    Nft,
    /// The older iptables, without nf_tables.
    Legacy,
}

/// The command for a family, and its names for each variant.
struct Names {
    command: &'static str,
    nft: &'static str,
    legacy: &'static str,
}

fn names(family: Family) -> Names {
    match family {
        Family::Ipv4 => {
            Names { command: "iptables", nft: "iptables-nft", legacy: "iptables-legacy" }
        }
        Family::Ipv6 => {
            Names { command: "ip6tables", nft: "ip6tables-nft", legacy: "ip6tables-legacy" }
        }
    }
}

/// The iptables of one network namespace, for one address family.
pub struct Iptables {
    netns: Netns,
    family: Family,
    backend: Backend,
    /// `iptables-nft` or `iptables-legacy` where these names exist, so that a change of the host's
    /// default does not split the rules over both variants; `iptables` elsewhere.
    name: &'static str,
    /// The rules that were last written to the kernel; `None` before the first load and after a
    /// failed one.
    written: Option<Ruleset>,
    /// Whether the jumps were placed once; after that the checks repair them.
    jumps_placed: bool,
    /// A hash of each chain as the kernel printed it after the last write.
    shown: BTreeMap<ChainKey, [u8; 32]>,
    /// The lock of the thread that works on jumps: there is never more than one such thread, even
    /// if it hangs on the iptables lock.
    jumping: Arc<Mutex<()>>,
    /// The chain at which the next check of a large rule set continues.
    next_chain: Option<ChainKey>,
    /// The check of a large rule set that is in progress.
    sample: Option<Sample>,
}

/// The chains that one check of a large rule set reads.
struct Sample {
    unread: std::vec::IntoIter<ChainKey>,
    damaged: Vec<ChainKey>,
}

impl Iptables {
    /// Detects the variant of the host. An error when the command for the family is not installed.
    pub async fn open(netns: Netns, family: Family) -> Result<Self, Error> {
        let Names { command, nft, legacy } = names(family);
        let version = run(&netns, command, &["-V"], "", QUERY_TIMEOUT).await?;
        let (backend, variant) = match version.contains("nf_tables") {
            true => (Backend::Nft, nft),
            false => (Backend::Legacy, legacy),
        };
        let named = run(&netns, variant, &["-V"], "", QUERY_TIMEOUT).await.is_ok();
        Ok(Self {
            netns,
            family,
            backend,
            name: if named { variant } else { command },
            written: None,
            jumps_placed: false,
            shown: BTreeMap::new(),
            jumping: Arc::default(),
            next_chain: None,
            sample: None,
        })
    }

    /// The variant of the host.
    pub fn backend(&self) -> Backend {
        self.backend
    }

    /// The name of a command of this variant, such as `iptables-restore`.
    fn program(&self, suffix: &str) -> String {
        format!("{}{suffix}", self.name)
    }

    /// Writes `want` into the kernel: the chains that differ from the last write, or all after a
    /// failure, and then the jumps. Costs nothing when no chain changed and the jumps are placed.
    pub async fn sync(&mut self, want: &Ruleset) -> Result<(), Error> {
        let text = match &self.written {
            Some(written) => diff(written, want),
            None => self.whole(want).await?,
        };
        if !text.is_empty() {
            let before = self.written.take();
            self.restore(&text).await?;
            let same = |key: &ChainKey| {
                before.as_ref().is_some_and(|b| b.chains().get(key) == want.chains().get(key))
            };
            self.shown.retain(|key, _| same(key));
            self.written = Some(want.clone());
        }
        if !self.jumps_placed {
            self.place_jumps().await?;
            self.jumps_placed = true;
        }
        Ok(())
    }

    /// The text of a load with all chains, and with the removal of chains from an earlier run.
    async fn whole(&self, want: &Ruleset) -> Result<String, Error> {
        let there = self.chains_of_ours().await?;
        let stale: Vec<_> = there.iter().filter(|key| !want.chains().contains_key(*key)).collect();
        Ok(want.to_restore_of(want.chains().keys(), stale))
    }

    /// The agent's chains in the kernel.
    async fn chains_of_ours(&self) -> Result<BTreeSet<ChainKey>, Error> {
        let mut found = BTreeSet::new();
        for table in Table::ALL {
            let saved = self.save(table).await?;
            let names = saved.lines().filter_map(|line| line.strip_prefix(':')?.split(' ').next());
            found.extend(names.filter(|c| is_ours(table, c)).map(|c| (table, c.into())));
        }
        Ok(found)
    }

    async fn save(&self, table: Table) -> Result<String, Error> {
        let (program, args) = (self.program("-save"), ["-t", table.as_str()]);
        Ok(run(&self.netns, &program, &args, "", QUERY_TIMEOUT).await?)
    }

    /// The filter table with the kernel's counters.
    pub async fn counts(&self) -> Result<String, Error> {
        let (program, args) = (self.program("-save"), ["-c", "-t", Table::Filter.as_str()]);
        Ok(run(&self.netns, &program, &args, "", QUERY_TIMEOUT).await?)
    }

    /// Loads rules from text; retries a few times while another process holds the lock.
    pub(crate) async fn restore(&self, text: &str) -> Result<(), Error> {
        let program = self.program("-restore");
        let args = ["--noflush", "-w", LOCK_WAIT_SECONDS];
        for _ in 0..LOCK_TRIES {
            match run(&self.netns, &program, &args, text, RESTORE_DEADLINE).await {
                Err(CommandError::Failed { stderr, .. }) if stderr.contains("xtables lock") => {}
                Err(cause) => return Err(explain(cause, program, text)),
                Ok(_) => return Ok(()),
            }
        }
        Err(Error::Locked)
    }

    /// Repairs rules that another process has changed. Returns a message for each repair.
    pub async fn check(&mut self) -> Result<Vec<String>, Error> {
        let Some(written) = self.written.clone() else { return Ok(vec![]) };
        while self.read_ahead().await? {}
        let sample = self.sample.take();
        let damaged = if written.rule_count() <= RULES_READ_WHOLE_MAX {
            self.damaged_of_all(&written).await?
        } else {
            sample.map(|sample| sample.damaged).unwrap_or_default()
        };
        let mut done = vec![];
        if !damaged.is_empty() {
            // A large rule set is only sampled: one damaged chain means that others may be damaged
            // too.
            let text = if written.rule_count() <= RULES_READ_WHOLE_MAX {
                written.to_restore_of(&damaged, [])
            } else {
                self.whole(&written).await?
            };
            self.restore(&text).await?;
            let names: Vec<_> =
                damaged.iter().map(|(table, chain)| format!("{table} {chain}")).collect();
            done.push(format!(
                "restored rules that were modified externally: {}",
                names.join(", ")
            ));
        }
        done.extend(self.place_jumps().await?);
        Ok(done)
    }

    async fn damaged_of_all(&mut self, written: &Ruleset) -> Result<Vec<ChainKey>, Error> {
        let mut damaged = vec![];
        for table in Table::ALL {
            let mut found: BTreeMap<ChainKey, Vec<String>> = BTreeMap::new();
            for line in self.save(table).await?.lines() {
                if let Some(chain) = line.strip_prefix(':').and_then(|l| l.split(' ').next()) {
                    found.entry((table, chain.into())).or_default();
                } else if let Some(rule) = line.strip_prefix("-A ") {
                    let chain = rule.split(' ').next().unwrap_or_default();
                    found.entry((table, chain.into())).or_default().push(line.to_owned());
                }
            }
            for (key, rules) in written.chains().iter().filter(|((t, _), _)| *t == table) {
                if !self.is_intact(key, rules.len(), found.get(key).map(Vec::as_slice)) {
                    damaged.push(key.clone());
                }
            }
        }
        Ok(damaged)
    }

    /// Reads one chain for the next [`check`](Self::check) of a large rule set, so that the caller
    /// can write changes between two reads. Returns whether a chain was left to read.
    pub async fn read_ahead(&mut self) -> Result<bool, Error> {
        let Some(written) = self.written.clone() else { return Ok(false) };
        if self.sample.is_none() && written.rule_count() > RULES_READ_WHOLE_MAX {
            self.sample = Some(self.next_sample(&written));
        }
        let next = self.sample.as_mut().and_then(|sample| sample.unread.next());
        let Some(key) = next else { return Ok(false) };
        let Some(rules) = written.chains().get(&key) else { return Ok(true) };
        let lines = self.read_chain(&key).await?;
        if !self.is_intact(&key, rules.len(), lines.as_deref())
            && let Some(sample) = &mut self.sample
        {
            sample.damaged.push(key);
        }
        Ok(true)
    }

    /// The fixed chains, and the next per-Service chains.
    fn next_sample(&mut self, written: &Ruleset) -> Sample {
        let fixed = FIXED_CHAINS.map(|(table, chain)| (table, chain.into()));
        let own = |key: &&ChainKey| !FIXED_CHAINS.contains(&(key.0, key.1.as_str()));
        let from = self.next_chain.take();
        let later = written.chains().keys().filter(own);
        let mut later = later.skip_while(|key| from.as_ref().is_some_and(|from| *key < from));
        let mut keys: Vec<ChainKey> = fixed.into_iter().collect();
        keys.extend(later.by_ref().take(CHAINS_PER_CHECK).cloned());
        self.next_chain = later.next().cloned();
        Sample { unread: keys.into_iter(), damaged: vec![] }
    }

    /// The rules of a chain in the kernel; `None` when the chain is missing.
    async fn read_chain(&self, (table, chain): &ChainKey) -> Result<Option<Vec<String>>, Error> {
        let args = ["-w", LOCK_WAIT_SECONDS, "-t", table.as_str(), "-S", chain.as_str()];
        let text = match run(&self.netns, &self.program(""), &args, "", QUERY_TIMEOUT).await {
            Err(CommandError::Failed { stderr, .. }) if is_missing_chain(&stderr) => {
                return Ok(None);
            }
            text => text?,
        };
        Ok(Some(text.lines().filter(|line| line.starts_with("-A ")).map(str::to_owned).collect()))
    }

    /// Whether a chain is unchanged: it has the same number of rules, and the same text as in the
    /// first check after the write. (iptables prints rules in its own form, so they cannot be
    /// compared with the written text.)
    fn is_intact(&mut self, key: &ChainKey, count: usize, found: Option<&[String]>) -> bool {
        let Some(lines) = found.filter(|lines| lines.len() == count) else {
            self.shown.remove(key);
            return false;
        };
        let hash: [u8; 32] = Sha256::digest(lines.join("\n")).into();
        let same = *self.shown.entry(key.clone()).or_insert(hash) == hash;
        if !same {
            self.shown.remove(key);
        }
        same
    }

    /// Moves the jumps to the head of their chains where needed. Returns a message for each changed
    /// chain.
    async fn place_jumps(&self) -> Result<Vec<String>, Error> {
        let (jumping, family, name) = (self.jumping.clone(), self.family, self.name);
        let work = move || {
            let _held = match jumping.try_lock() {
                Ok(held) => held,
                Err(std::sync::TryLockError::WouldBlock) => return Err(Error::Locked),
                Err(std::sync::TryLockError::Poisoned(held)) => PoisonError::into_inner(held),
            };
            place_all(&open_crate(family, name)?)
        };
        self.on_jumps(work).await
    }

    /// Runs work on jump rules; its calls wait indefinitely for the iptables lock.
    async fn on_jumps<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        match blocking(&self.netns, "iptables", QUERY_TIMEOUT, work).await {
            Err(CommandError::TimedOut { .. }) if self.backend == Backend::Legacy => {
                Err(Error::Locked)
            }
            ended => ended?,
        }
    }

    /// Removes all rules of the agent from the kernel: the jumps, then the chains.
    pub async fn remove_all(&mut self) -> Result<(), Error> {
        self.written = None;
        self.jumps_placed = false;
        self.shown.clear();
        let (family, name) = (self.family, self.name);
        let work = move || remove_jumps(&open_crate(family, name)?);
        self.on_jumps(work).await?;
        let there = self.chains_of_ours().await?;
        let text = Ruleset::default().to_restore_of([], &there);
        if text.is_empty() { Ok(()) } else { self.restore(&text).await }
    }
}

/// Removes the rules that an earlier run left for a family. Where the command is not installed, or
/// the kernel does not have the family, there are none.
pub async fn remove(netns: &Netns, family: Family) -> Result<(), Error> {
    // Without a table's name, this lists the tables that exist and creates none.
    let save = format!("{}-save", names(family).command);
    let saved = match run(netns, &save, &[], "", QUERY_TIMEOUT).await {
        Err(CommandError::Missing(_) | CommandError::Failed { .. }) => return Ok(()),
        saved => saved?,
    };
    if !saved.lines().any(|line| line.starts_with(":KUBE-")) {
        return Ok(());
    }
    Iptables::open(netns.clone(), family).await?.remove_all().await
}

/// Adds to an error the line that iptables-restore rejected.
fn explain(cause: CommandError, program: String, text: &str) -> Error {
    let CommandError::Failed { stderr, .. } = &cause else { return Error::Command(cause) };
    let digits = |rest: &str| -> String { rest.chars().take_while(char::is_ascii_digit).collect() };
    let mut numbers =
        stderr.split("line").skip(1).map(|rest| digits(rest.trim_start_matches([':', ' '])));
    let number: Option<usize> = numbers.find_map(|number| number.parse().ok());
    let line = number.and_then(|n| text.lines().nth(n.checked_sub(1)?));
    match number.zip(line) {
        Some((number, line)) => {
            Error::Line { program, number, line: line.to_owned(), stderr: stderr.clone() }
        }
        None => Error::Command(cause),
    }
}

/// The `iptables` crate with the variant of this host.
fn open_crate(family: Family, name: &'static str) -> Result<IPTables, Error> {
    let mut handle = ::iptables::new(family == Family::Ipv6).map_err(|cause| Error::Jump {
        table: Table::Filter,
        chain: "FORWARD",
        message: format!("{cause}; is {name} installed?"),
    })?;
    handle.cmd = name;
    Ok(handle)
}

/// A built-in chain and its jumps to the agent's chains.
type JumpsFrom = ((Table, &'static str), Vec<&'static Jump>);

/// The built-in chains with jumps, in the order of [`JUMPS`], each with its jumps in order.
fn jumps_by_chain() -> Vec<JumpsFrom> {
    let mut all: Vec<JumpsFrom> = Vec::new();
    for jump in &JUMPS {
        let chain = (jump.table, jump.from);
        match all.iter_mut().find(|(known, _)| *known == chain) {
            Some((_, jumps)) => jumps.push(jump),
            None => all.push((chain, vec![jump])),
        }
    }
    all
}

fn place_all(handle: &IPTables) -> Result<Vec<String>, Error> {
    let mut done = vec![];
    for ((table, chain), jumps) in jumps_by_chain() {
        let fail = |cause: Box<dyn std::error::Error>| Error::Jump {
            table,
            chain,
            message: cause.to_string(),
        };
        let there = rules_of(handle, table, chain).map_err(fail)?;
        let wanted: Vec<String> = jumps.iter().map(|j| format!("-A {chain} {}", j.rule)).collect();
        let ours = there.iter().filter(|rule| is_jump_of_ours(table, rule)).count();
        if there.starts_with(&wanted) && ours == wanted.len() {
            continue;
        }
        // The new jumps are placed before the old ones are deleted, from the last up, so that a
        // jump exists at all times.
        for jump in jumps.iter().rev() {
            handle.insert(table.as_str(), chain, jump.rule, 1).map_err(fail)?;
        }
        let old = wanted.len() + 1;
        for (i, _) in there.iter().enumerate().rev().filter(|(_, r)| is_jump_of_ours(table, r)) {
            delete_at(handle, table, chain, old + i).map_err(fail)?;
        }
        done.push(format!("inserted the agent's jump rules at the top of {table} {chain}"));
    }
    Ok(done)
}

fn remove_jumps(handle: &IPTables) -> Result<(), Error> {
    // The jumps for address translation are removed first, and those that accept translated packets
    // last.
    for ((table, chain), _) in jumps_by_chain().into_iter().rev() {
        let fail = |cause: Box<dyn std::error::Error>| Error::Jump {
            table,
            chain,
            message: cause.to_string(),
        };
        let there = rules_of(handle, table, chain).map_err(fail)?;
        for (i, _) in there.iter().enumerate().rev().filter(|(_, r)| is_jump_of_ours(table, r)) {
            delete_at(handle, table, chain, i + 1).map_err(fail)?;
        }
    }
    Ok(())
}

/// The rules of a built-in chain, without its policy.
fn rules_of(
    handle: &IPTables,
    table: Table,
    chain: &str,
) -> Result<Vec<String>, Box<dyn std::error::Error>> {
    let lines = handle.list(table.as_str(), chain)?;
    Ok(lines.into_iter().filter(|line| line.starts_with("-A ")).collect())
}

fn delete_at(
    handle: &IPTables,
    table: Table,
    chain: &str,
    number: usize,
) -> Result<(), Box<dyn std::error::Error>> {
    let output = handle.execute(table.as_str(), &format!("-D {chain} {number}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).trim().into())
}

/// Whether a printed rule jumps to one of the agent's chains.
fn is_jump_of_ours(table: Table, rule: &str) -> bool {
    let target = rule.rsplit_once("-j ").map_or("", |(_, target)| target);
    JUMPS.iter().any(|jump| jump.table == table && jump.to == target)
}

/// Whether `iptables -S CHAIN` failed because the chain or its table does not exist. Some releases
/// of iptables-nft report a missing chain as incompatible.
fn is_missing_chain(stderr: &str) -> bool {
    let messages = ["No chain/target/match by that name", "is incompatible", "does not exist"];
    messages.iter().any(|message| stderr.contains(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_timeout_is_not_a_missing_chain() {
        assert!(is_missing_chain("iptables: No chain/target/match by that name."));
        assert!(is_missing_chain(
            "iptables v1.8.9 (nf_tables): chain `X' in table `nat' is incompatible, use 'nft' tool."
        ));
        assert!(!is_missing_chain(
            "Another app is currently holding the xtables lock. Stopped waiting after 5s."
        ));
    }

    /// Must not happen: a connection reaches a pod before the rules that accept and masquerade it
    /// exist, because the kernel treats every packet like the first.
    #[test]
    fn accept_and_masquerade_jumps_are_installed_before_dnat_jumps() {
        let chains: Vec<_> = jumps_by_chain().into_iter().map(|(chain, _)| chain).collect();
        let (raw, filter, nat) = (Table::Raw, Table::Filter, Table::Nat);
        let order = [
            (raw, "PREROUTING"),
            (raw, "OUTPUT"),
            (filter, "INPUT"),
            (filter, "FORWARD"),
            (filter, "OUTPUT"),
            (nat, "POSTROUTING"),
            (nat, "PREROUTING"),
            (nat, "OUTPUT"),
        ];
        assert_eq!(chains, order);
        let placed: usize = jumps_by_chain().iter().map(|(_, jumps)| jumps.len()).sum();
        assert_eq!(placed, JUMPS.len());
    }
}
