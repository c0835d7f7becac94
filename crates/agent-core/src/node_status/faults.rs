//! The faults of the host, from repeated checks, and their effect on what the node reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};

use k8s_openapi::api::core::v1::PodStatus;
pub use kinds::node_fault::{CLOCK_VALID, NodeFault, RUNTIME_READY};
use model::Timestamp;

/// The time between two checks of one kind.
pub const CHECK_EVERY: Duration = Duration::from_secs(4);

/// The time for which a check must fail before it counts, so that a restart of Docker changes
/// nothing.
const GRACE: Duration = Duration::from_secs(15);

/// The checks that are failing.
#[derive(Debug, Default)]
pub(crate) struct Faults(BTreeMap<NodeFault, Failing>);

#[derive(Debug)]
struct Failing {
    since: Timestamp,
    /// The message, once the grace period is over.
    message: Option<String>,
}

impl Faults {
    /// Records the result of a check; returns whether the fault has begun or ended.
    pub(crate) fn record(
        &mut self,
        fault: NodeFault,
        result: Result<(), String>,
        now: Timestamp,
    ) -> bool {
        let Err(message) = result else {
            return self.0.remove(&fault).is_some_and(|one| one.message.is_some());
        };
        let failing = self.0.entry(fault).or_insert(Failing { since: now, message: None });
        failing.since = failing.since.min(now);
        let begins = failing.message.is_none() && now.since(failing.since) >= GRACE;
        if begins {
            failing.message = Some(message);
        }
        begins
    }

    /// The faults, the worst first, each with its message and its start.
    pub(crate) fn active(&self) -> impl Iterator<Item = (NodeFault, &str, Timestamp)> {
        self.0.iter().filter_map(|(fault, one)| Some((*fault, one.message.as_deref()?, one.since)))
    }

    /// Marks the last known status of a pod as stale while the runtime is down. The pod stays ready
    /// if its network interface is among `attached`, which ends with its containers. A pod on the
    /// host network has none, and shares the fate of the others.
    pub(crate) fn mark_stale(&self, status: &mut PodStatus, attached: &BTreeSet<Ipv4Addr>) {
        let fault = self.active().find(|(fault, ..)| *fault == NodeFault::RuntimeUnavailable);
        let Some((fault, message, since)) =
            fault.filter(|_| status.phase.as_deref() == Some("Running"))
        else {
            return;
        };
        (status.reason, status.message) = (Some("Unknown".to_owned()), Some(message.to_owned()));
        let address = status.pod_ip.as_ref().and_then(|text| text.parse().ok());
        if address.is_some_and(|own| attached.contains(&own))
            || status.pod_ip == status.host_ip && !attached.is_empty()
        {
            return;
        }
        status.container_statuses.iter_mut().flatten().for_each(|one| one.ready = false);
        for ready in status
            .conditions
            .iter_mut()
            .flatten()
            .filter(|one| matches!(&*one.type_, "Ready" | "ContainersReady"))
        {
            (ready.status, ready.last_transition_time) =
                ("False".to_owned(), Some(since.to_time()));
            (ready.reason, ready.message) =
                (Some(fault.reason().to_owned()), Some(message.to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(faults: &mut Faults, answers: bool, seconds: i64) -> bool {
        let result = if answers { Ok(()) } else { Err("no answer".to_owned()) };
        faults.record(NodeFault::RuntimeUnavailable, result, Timestamp(seconds * 1000))
    }

    #[test]
    fn only_a_lasting_failure_is_a_fault() {
        let mut faults = Faults::default();
        let checks = [
            (false, 0),
            (false, 12),
            (true, 16),
            (false, 20),
            (false, 36),
            (false, 40),
            (true, 44),
        ];
        let changes = checks.map(|(answers, seconds)| check(&mut faults, answers, seconds));
        assert_eq!(changes, [false, false, false, false, true, false, true]);
    }

    #[test]
    fn stale_pod_is_unknown_and_ready_only_while_it_is_attached() {
        let mut faults = Faults::default();
        check(&mut faults, false, 0);
        check(&mut faults, false, 20);
        for (address, ready) in [("10.244.0.2", "True"), ("10.244.0.3", "False")] {
            let status = json!({ "phase": "Running", "podIP": address, "conditions": [{ "type": "Ready", "status": "True" }] });
            let mut status: PodStatus = serde_json::from_value(status).unwrap();
            faults.mark_stale(&mut status, &[Ipv4Addr::new(10, 244, 0, 2)].into());
            assert_eq!(
                (status.reason.as_deref(), &*status.conditions.unwrap()[0].status),
                (Some("Unknown"), ready)
            );
        }
    }
}
