//! The driver's record of one pod.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use k8s_openapi::api::core::v1::{Pod as CorePod, PodStatus};
use model::{Key, Object, Objects, Timestamp};

use super::{Settings, retry_after};
use crate::{
    Assignment, Memory,
    network::ipam::Addresses,
    node_status::eviction::Eviction,
    pod::{
        assignment::GRACE,
        credentials::{Credential, CredentialNeed, Credentials},
        event_budget::Budget,
        probe::{Kind, State as ProbeState},
        state::State,
    },
    runtime::RuntimePod,
};

#[derive(Debug)]
pub(super) struct Pod {
    pub(super) key: Key,
    pub(super) object: Option<Object>,
    pub(super) want: Option<Arc<Assignment>>,
    pub(super) want_ips: Addresses,
    pub(super) found: RuntimePod,
    pub(super) memory: Memory,
    pub(super) status: Option<PodStatus>,
    pub(super) reported: Option<PodStatus>,
    pub(super) start_time: Timestamp,
    /// Whether a step or an inspection is in progress.
    pub(super) busy: bool,
    /// Whether the pod changed meanwhile, so that it has to be read again.
    pub(super) again: bool,
    pub(super) wake: Option<Timestamp>,
    /// Whether nothing of the pod is left, and this was reported.
    pub(super) gone: bool,
    /// The address of a sandbox that is being created.
    pub(super) claim: Option<Ipv4Addr>,
    /// The address of its last sandbox.
    last_address: Option<Ipv4Addr>,
    /// Whether it has had containers on this node.
    has_run: bool,
    /// Whether the node has admitted or rejected the pod.
    pub(super) is_checked: bool,
    /// The number of failed steps in a row, and the time of the next attempt.
    pub(super) retry: Option<(u32, Timestamp)>,
    /// The last message about volumes that cannot be created.
    pub(super) unmounted: Option<String>,
    pub(super) touched: u64,
    /// The eviction of the pod, if it is being evicted.
    pub(super) eviction: Option<Eviction>,
    /// The number of events that the pod may still have.
    pub(super) budget: Budget,
    /// The credentials of the pod.
    pub(super) credentials: Credentials,
    /// The state of the requests for each token.
    pub(super) asking: BTreeMap<CredentialNeed, Asking>,
}

/// The state of the requests for one token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asking {
    /// A request is under way.
    Busy {
        /// The number of failed requests in a row.
        failures: u32,
    },
    /// The next request is planned.
    Next {
        /// The time of the next request.
        at: Timestamp,
        /// The number of failed requests in a row.
        failures: u32,
    },
}

impl Pod {
    pub(super) fn new(key: Key, now: Timestamp) -> Self {
        Self {
            key,
            object: None,
            want: None,
            want_ips: Addresses::default(),
            found: RuntimePod::default(),
            memory: Memory::default(),
            status: None,
            reported: None,
            start_time: now,
            busy: false,
            again: false,
            wake: None,
            gone: false,
            claim: None,
            is_checked: false,
            retry: None,
            last_address: None,
            has_run: false,
            unmounted: None,
            touched: 0,
            eviction: None,
            budget: Budget::new(now),
            credentials: Credentials::new(),
            asking: BTreeMap::new(),
        }
    }

    /// The addresses for the pod's containers. A sandbox has its addresses before it starts, so
    /// containers can be created while it starts.
    fn containers_ips(&self) -> Addresses {
        match &self.found.sandbox {
            None => Addresses::default(),
            Some(sandbox) if sandbox.state == State::Created => {
                Addresses::of_pod(self.found.claimed, self.found.claimed6)
            }
            Some(sandbox) => sandbox.ips,
        }
    }

    /// The decoded pod.
    pub(super) fn view(&self) -> Option<&CorePod> {
        self.object.as_ref()?.view()
    }

    /// Whether the pod has parts on the machine, or a status from this node.
    pub(super) fn has_started_here(&self) -> bool {
        let started = self.status.as_ref().is_some_and(|status| status.start_time.is_some());
        started || self.found.sandbox.is_some() || !self.found.containers.is_empty()
    }

    /// Whether the pod has ended, as this node or the servers know it.
    pub(super) fn has_ended(&self) -> bool {
        let stored = self.view().and_then(|pod| pod.status.as_ref());
        let mut phases = self.status.iter().chain(stored).filter_map(|s| s.phase.as_deref());
        phases.any(|phase| matches!(phase, "Succeeded" | "Failed"))
    }

    /// The address that a pod gets back with a new sandbox, and that no other pod gets. Without a
    /// server, nothing could update the endpoints that lead to it.
    pub(super) fn kept_address(&self) -> Option<Ipv4Addr> {
        let stored = || self.view()?.status.as_ref()?.pod_ip.as_ref()?.parse().ok();
        self.last_address.or_else(stored).filter(|_| !self.gone && !self.has_ended())
    }

    pub(super) fn address(&self, want: &Assignment) -> Option<IpAddr> {
        let sandbox = self.found.sandbox.as_ref().and_then(|s| s.ips.first);
        sandbox.or_else(|| want.host_ips.first.filter(|_| want.sandbox.host_network))
    }

    /// Reads the assignment again. A pod that is no longer desired keeps its last assignment, with
    /// the goal to remove the pod.
    pub(super) fn refresh(&mut self, uid: &str, objects: &Objects, settings: &Settings) {
        self.want_ips = self.containers_ips();
        let want = match &self.object {
            Some(object) => {
                let (node, dns) = (&settings.node, &settings.dns);
                Assignment::of(object, objects, node, dns, self.want_ips, &self.credentials)
            }
            None => None,
        };
        let want = want.unwrap_or_else(|| match self.want.as_deref() {
            Some(before) => before.clone().gone(),
            None => {
                let grace = self.found.grace.unwrap_or(GRACE);
                Assignment::orphan(self.key.clone(), uid, grace)
            }
        });
        self.want = Some(Arc::new(want));
    }

    /// The credentials to request now, and the time at which the next request is due.
    pub(super) fn due_credentials(
        &mut self,
        now: Timestamp,
    ) -> (Vec<CredentialNeed>, Option<Timestamp>) {
        let (mut due, mut wake) = (vec![], None);
        let want = self.want.clone();
        for need in want.iter().flat_map(|w| w.credential_needs.iter()) {
            let failures = match self.asking.get(need) {
                Some(Asking::Busy { .. }) => continue,
                Some(Asking::Next { at, .. }) if *at > now => {
                    wake = wake.into_iter().chain([*at]).min();
                    continue;
                }
                Some(Asking::Next { failures, .. }) => *failures,
                None => 0,
            };
            self.asking.insert(need.clone(), Asking::Busy { failures });
            due.push(need.clone());
        }
        (due, wake)
    }

    /// Stores a token, or the reason why the request failed; after a failure, a valid older token
    /// stays.
    pub(super) fn take_credential(
        &mut self,
        need: CredentialNeed,
        result: Result<Credential, String>,
        now: Timestamp,
    ) {
        let failures = match self.asking.get(&need) {
            Some(Asking::Busy { failures } | Asking::Next { failures, .. }) => *failures,
            None => 0,
        };
        let (next, kept) = match &result {
            Ok(token) => (Asking::Next { at: token.refresh_at(now), failures: 0 }, false),
            Err(_) => {
                let failures = failures.saturating_add(1);
                let at = now + retry_after(failures - 1);
                let good =
                    |t: &Result<Credential, String>| t.as_ref().is_ok_and(|t| t.expires > now);
                (Asking::Next { at, failures }, self.credentials.get(&need).is_some_and(good))
            }
        };
        self.asking.insert(need.clone(), next);
        if result.is_err() && !kept && failures > 0 && self.restarts_without(&need) {
            let empty =
                Credential { text: String::new(), expires: Timestamp(i64::MAX), renew_at: None };
            self.credentials.insert(need, Ok(empty));
        } else if !kept {
            self.credentials.insert(need, result);
        }
    }

    /// Whether a pod that a reboot has stopped starts with an empty file in place of a credential.
    /// Every pod has a token for the API, few use it, and it is of no use without a server.
    fn restarts_without(&self, need: &CredentialNeed) -> bool {
        matches!(need, CredentialNeed::Token { audience, .. } if audience.is_empty())
            && self.has_run
            && !self.found.containers.values().flatten().any(|one| one.state.is_running())
    }

    /// Takes the results of probes from the status. The status and the list of the machine come in
    /// either order.
    pub(super) fn restore_probes(&mut self) {
        for container in self.found.containers.values().flatten().filter(|c| c.state.is_running()) {
            seed(&mut self.memory, self.status.as_ref(), &container.id);
        }
    }

    /// Stores the pod's present state on the machine.
    pub(super) fn see(
        &mut self,
        uid: &str,
        found: RuntimePod,
        objects: &Objects,
        settings: &Settings,
    ) {
        if found.unknown {
            // A state with missing parts is useless: the earlier one stays.
            self.found.unknown = true;
            return;
        }
        self.last_address = found.claimed.or(self.last_address);
        self.has_run |= !found.containers.is_empty();
        self.found = found;
        if self.found.sandbox.is_some() {
            self.claim = None;
        }
        let containers = self.found.containers.values().flatten();
        let mut ids: Vec<&str> = containers.map(|c| c.id.as_str()).collect();
        ids.extend(self.found.sandbox.iter().map(|s| s.id.as_str()));
        self.memory.probes.retain(|(id, _), _| ids.contains(&id.as_str()));
        self.memory.stopping.retain(|id, _| ids.contains(&id.as_str()));
        self.memory.resized.retain(|id, _| ids.contains(&id.as_str()));
        let newest = |name: &String| self.found.containers.get(name)?.last().map(|c| c.attempt);
        self.memory.pulled.retain(|(name, attempt)| newest(name) <= Some(*attempt));
        self.restore_probes();
        if self.object.is_some() && self.want_ips != self.containers_ips() {
            self.refresh(uid, objects, settings);
        }
    }
}

/// Keeps a container ready until a probe fails, if an earlier agent or an earlier inspection found
/// it ready, so that restarting the agent removes no endpoint.
fn seed(memory: &mut Memory, status: Option<&PodStatus>, id: &str) {
    let known = format!("docker://{id}");
    let lists = status
        .into_iter()
        .flat_map(|s| s.container_statuses.iter().chain(&s.init_container_statuses).flatten());
    let mut lists = lists.filter(|s| s.container_id.as_ref() == Some(&known));
    let Some(status) = lists.next() else { return };
    let verdicts = [(Kind::Readiness, status.ready), (Kind::Startup, status.started == Some(true))];
    for (kind, holds) in verdicts {
        if holds {
            let state = ProbeState { result: Some(true), ..ProbeState::default() };
            memory.probes.entry((id.to_owned(), kind)).or_insert(state);
        }
    }
}
