//! Writes the table of `agent_core::network::rules::nftables` into the kernel.
//!
//! In: its [`Contents`]. Out: the table in the kernel. Each change is one lock-free transaction
//! with only the differences: over netlink if only elements changed, otherwise with `nft -f -`. The
//! first load replaces what an earlier run left. Called by `agent::network::proxy`.

mod netlink;

use std::{sync::Arc, time::Duration};

use agent_core::network::rules::{
    Family,
    nftables::{Contents, ElementChanges, Listing, diff, element_changes, table},
};
use netlink_sys::Socket;

use crate::command::{CommandError, Netns, blocking, run};

/// Maximum time for one call. The first load of 10,000 Services takes a second; the limit is much
/// higher for a busy host.
const DEADLINE: Duration = Duration::from_secs(60);

/// Up to this number of elements, each check reads all of them. With more, a check reads the chains
/// and writes [`ELEMENTS_PER_CHECK`] of each map again, because reading 10,000 Services takes a
/// second of CPU time.
const ELEMENTS_READ_MAX: usize = 2_000;

/// Elements of each map that one check of a large table writes again.
const ELEMENTS_PER_CHECK: usize = 200;

/// The agent's table for one address family in one network namespace.
pub struct Nftables {
    netns: Netns,
    family: Family,
    /// The contents that were last written; `None` before the first load and after a failed one.
    written: Option<Arc<Contents>>,
    /// The first listing after the last change of a chain.
    shown: Option<Listing>,
    /// The number of the element at which the next check of a large table continues.
    next_element: usize,
    /// The socket of the last change of elements, if that succeeded.
    socket: Option<Socket>,
}

impl Nftables {
    /// A handle for the table of a namespace; changes nothing there.
    pub fn new(netns: Netns, family: Family) -> Self {
        Self { netns, family, written: None, shown: None, next_element: 0, socket: None }
    }

    /// Updates the table to `want`: writes the differences from the last write, or everything after
    /// a failure.
    pub async fn sync(&mut self, want: &Arc<Contents>) -> Result<(), CommandError> {
        let before = match self.written.take() {
            Some(written) => written,
            None => self.begin(want).await?,
        };
        match element_changes(&before, want) {
            Some(changes) if changes.is_empty() => {}
            Some(changes) => self.change(changes).await?,
            None => self.load(&diff(&before, want)).await?,
        }
        if !before.has_chains_of(want) {
            self.shown = None;
        }
        self.written = Some(want.clone());
        Ok(())
    }

    /// Replaces the table's contents, and returns the new contents. Working Services must not be
    /// interrupted, so only a new table gets its elements afterwards.
    async fn begin(&mut self, want: &Arc<Contents>) -> Result<Arc<Contents>, CommandError> {
        let found = self.list().await?;
        let first = if found.is_empty() { Arc::new(want.frame()) } else { want.clone() };
        self.shown = None;
        self.load(&first.replace(&found)).await?;
        Ok(first)
    }

    async fn change(&mut self, changes: Vec<ElementChanges>) -> Result<(), CommandError> {
        const WHAT: &str = "the nftables element update";
        let (socket, family) = (self.socket.take(), self.family);
        let change = move || {
            let socket = socket.map_or_else(netlink::connect, Ok)?;
            netlink::apply(&socket, family, changes).map(|()| socket)
        };
        let changed = blocking(&self.netns, WHAT, DEADLINE, change).await?;
        let failed = |cause| CommandError::Start { program: WHAT.to_owned(), cause };
        self.socket = Some(changed.map_err(failed)?);
        Ok(())
    }

    /// Repairs the table when another process has changed it. Returns a message for each repair.
    pub async fn check(&mut self) -> Result<Vec<String>, CommandError> {
        let Some(written) = self.written.clone() else { return Ok(vec![]) };
        let found = self.list().await?;
        let mut damaged = found.damaged_parts(&written, self.shown.as_ref());
        if damaged.is_empty() {
            damaged = self.damaged_elements(&written).await?;
        }
        if damaged.is_empty() {
            self.shown.get_or_insert(found);
            return Ok(vec![]);
        }
        self.shown = None;
        self.load(&written.replace(&found)).await?;
        let names = damaged.join(", ");
        Ok(vec![format!("restored rules that were modified externally: nftables {names}")])
    }

    async fn damaged_elements(&mut self, written: &Contents) -> Result<Vec<String>, CommandError> {
        if written.element_count() > ELEMENTS_READ_MAX {
            let has_samples = self.has_samples(written).await?;
            return Ok(if has_samples { vec![] } else { vec!["elements".to_owned()] });
        }
        let table = table(self.family).split(' ');
        let args: Vec<&str> = ["-n", "list", "table"].into_iter().chain(table).collect();
        let text = run(&self.netns, "nft", &args, "", DEADLINE).await?;
        Ok(Listing::parse(&text, self.family).damaged_elements(written))
    }

    /// Writes some elements again, and returns whether all of them were there.
    async fn has_samples(&mut self, written: &Contents) -> Result<bool, CommandError> {
        let text = written.rewrite(self.next_element, ELEMENTS_PER_CHECK);
        self.next_element = self.next_element.wrapping_add(ELEMENTS_PER_CHECK);
        match self.load(&text).await {
            Ok(()) => Ok(true),
            Err(CommandError::Failed { .. }) => Ok(false),
            Err(other) => Err(other),
        }
    }

    async fn load(&self, text: &str) -> Result<(), CommandError> {
        run(&self.netns, "nft", &["-f", "-"], text, DEADLINE).await.map(drop)
    }

    /// Reads the table without elements. nft skips fetching them from the kernel only when it lists
    /// all tables.
    async fn list(&self) -> Result<Listing, CommandError> {
        let args = ["-n", "-t", "list", "ruleset", nft_family(self.family)];
        Ok(Listing::parse(&run(&self.netns, "nft", &args, "", DEADLINE).await?, self.family))
    }
}

/// nft's name for the family of the agent's table.
fn nft_family(family: Family) -> &'static str {
    table(family).split(' ').next().unwrap_or_default()
}

/// Removes the table for a family. Where nft is not installed, or the kernel has no nf_tables,
/// there is none.
pub async fn remove(netns: &Netns, family: Family) -> Result<(), CommandError> {
    let (table, args) = (table(family), ["list", "tables", nft_family(family)]);
    let tables = match run(netns, "nft", &args, "", DEADLINE).await {
        Err(CommandError::Missing(_) | CommandError::Failed { .. }) => return Ok(()),
        listed => listed?,
    };
    if !tables.lines().any(|line| line.strip_prefix("table ") == Some(table)) {
        return Ok(());
    }
    run(netns, "nft", &["-f", "-"], &format!("delete table {table}\n"), DEADLINE).await.map(drop)
}
