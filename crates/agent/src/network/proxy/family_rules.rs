//! Programs the rules of one address family, and drops the flows that no longer match.
//!
//! In: the facts of the node and the cluster's Services. Out: the kernel follows them, or an error
//! in one line.

use std::{net::IpAddr, sync::Arc};

use agent_core::network::{
    rules::{Facts, Family, Fronts, Renderer, stale},
    services::Services,
};

use super::{super::conntrack::Conntrack, rules, rules::Rules};
use crate::{command::Netns, counters::Loads, error::chain};

/// The rules of one family in the kernel, and the UDP flows that they translate.
pub(super) struct FamilyRules {
    netns: Netns,
    family: Family,
    loads: Arc<Loads>,
    renderer: Renderer,
    /// `None` until the first rules are written.
    rules: Option<Rules>,
    /// Whether an earlier run may have left stale rules.
    has_leftovers: bool,
    conntrack: Conntrack,
    /// The UDP front ends of the rules in the kernel; unknown at the start.
    udp: Option<Fronts>,
    /// The same for TCP.
    tcp: Option<Fronts>,
}

impl FamilyRules {
    /// Changes nothing.
    pub(super) fn new(netns: Netns, family: Family, loads: Arc<Loads>) -> Self {
        let conntrack = Conntrack::new(netns.clone(), family);
        Self {
            netns,
            family,
            loads,
            renderer: Renderer::default(),
            rules: None,
            has_leftovers: true,
            conntrack,
            udp: None,
            tcp: None,
        }
    }

    /// Writes the rules, then drops the connection-tracking entries that they made stale.
    pub(super) async fn sync(
        &mut self,
        facts: &Facts<IpAddr>,
        services: &Services,
    ) -> Result<(), String> {
        let program = self.renderer.render(facts, services);
        if self.rules.is_none() {
            let opened = Rules::open(self.netns.clone(), self.family).await;
            self.rules = Some(opened.map_err(|e| chain(&e))?);
        }
        if let Some(rules) = &mut self.rules {
            let loaded = rules.sync(&program).await;
            self.loads.count(loaded.is_ok());
            loaded.map_err(|e| chain(&e))?;
        }
        let dropped = match &self.udp {
            Some(before) => self.conntrack.drop_flows(&stale(before, &program.udp)).await,
            None => self.conntrack.reconcile(&program.udp).await,
        };
        dropped.map_err(|e| chain(&e))?;
        self.udp = Some(program.udp);
        let dropped = self.conntrack.drop_unanswered(self.tcp.as_ref(), &program.tcp).await;
        dropped.map_err(|e| chain(&e))?;
        self.tcp = Some(program.tcp);
        Ok(())
    }

    /// Removes what an earlier run left, on a node whose pods have no addresses of the family.
    pub(super) async fn remove_leftovers(&mut self) -> Result<(), String> {
        if self.has_leftovers {
            rules::remove(&self.netns, self.family).await.map_err(|e| chain(&e))?;
            self.has_leftovers = false;
        }
        Ok(())
    }

    /// Whether the rules were programmed once.
    pub(super) fn is_programmed(&self) -> bool {
        self.udp.is_some()
    }

    /// Performs a short step of the next [`check`](Self::check). Returns whether a step was left.
    pub(super) async fn read_ahead(&mut self) -> Result<bool, String> {
        match &mut self.rules {
            Some(rules) => rules.read_ahead().await.map_err(|e| chain(&e)),
            None => Ok(false),
        }
    }

    /// Repairs rules that another process has changed. Returns a message for each repair.
    pub(super) async fn check(&mut self) -> Result<Vec<String>, String> {
        match &mut self.rules {
            Some(rules) => rules.check().await.map_err(|e| chain(&e)),
            None => Ok(vec![]),
        }
    }

    /// The filter table of iptables with the kernel's counts; empty before the first rules.
    pub(super) async fn counts(&self) -> Result<String, String> {
        match &self.rules {
            Some(rules) => rules.counts().await.map_err(|e| chain(&e)),
            None => Ok(String::new()),
        }
    }

    /// The user-facing problem if a tool is not installed.
    pub(super) fn problem(&self) -> Option<&'static str> {
        self.conntrack.problem()
    }
}
