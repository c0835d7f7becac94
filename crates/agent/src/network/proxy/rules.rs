//! The rules of a node in both modes, for one address family.
//!
//! In: a [`Program`]. Out: its rules are in the kernel, and those of the other mode are removed.

use agent_core::network::rules::{Family, Program};

use super::super::{iptables, iptables::Iptables, nftables, nftables::Nftables};
use crate::command::{CommandError, Netns};

/// An error from iptables or nft; the earlier rules stay unless the message says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// iptables failed.
    #[error(transparent)]
    Iptables(#[from] iptables::Error),
    /// nft failed.
    #[error(transparent)]
    Nftables(#[from] CommandError),
}

/// The rules of one network namespace for one family.
pub struct Rules {
    netns: Netns,
    family: Family,
    iptables: Iptables,
    /// `None` in iptables mode, once the table of an earlier run is removed.
    nftables: Option<Nftables>,
}

impl Rules {
    /// Changes nothing in the namespace. An error when iptables is not installed.
    pub async fn open(netns: Netns, family: Family) -> Result<Self, Error> {
        let iptables = Iptables::open(netns.clone(), family).await?;
        let nftables = Some(Nftables::new(netns.clone(), family));
        Ok(Self { netns, family, iptables, nftables })
    }

    /// Writes the rules into the kernel. When the mode has changed, the new rules for Services are
    /// there before the old ones are removed.
    pub async fn sync(&mut self, program: &Program) -> Result<(), Error> {
        if let Some(table) = &program.table {
            let new = || Nftables::new(self.netns.clone(), self.family);
            self.nftables.get_or_insert_with(new).sync(table).await?;
        }
        self.iptables.sync(&program.rules).await?;
        if program.table.is_none() && self.nftables.is_some() {
            nftables::remove(&self.netns, self.family).await?;
            self.nftables = None;
        }
        Ok(())
    }

    /// Performs a short step of the next [`check`](Self::check). Returns whether a step was left.
    pub async fn read_ahead(&mut self) -> Result<bool, Error> {
        Ok(self.iptables.read_ahead().await?)
    }

    /// Repairs rules that another process has changed. Returns a message for each repair.
    pub async fn check(&mut self) -> Result<Vec<String>, Error> {
        let mut done = self.iptables.check().await?;
        if let Some(nftables) = &mut self.nftables {
            done.extend(nftables.check().await?);
        }
        Ok(done)
    }

    /// The filter table of iptables with the kernel's counts.
    pub async fn counts(&self) -> Result<String, Error> {
        Ok(self.iptables.counts().await?)
    }

    /// Removes all rules of the agent from the kernel.
    pub async fn remove_all(&mut self) -> Result<(), Error> {
        let removed = nftables::remove(&self.netns, self.family).await;
        self.iptables.remove_all().await?;
        self.nftables = Some(Nftables::new(self.netns.clone(), self.family));
        Ok(removed?)
    }
}

/// Removes the rules that an earlier run left for a family. The tools that write such rules need
/// not be installed.
pub async fn remove(netns: &Netns, family: Family) -> Result<(), Error> {
    let removed = nftables::remove(netns, family).await;
    iptables::remove(netns, family).await?;
    Ok(removed?)
}
