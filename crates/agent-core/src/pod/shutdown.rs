//! The order in which pods terminate when their node shuts down
//! (kubernetes.io/docs/concepts/cluster-administration/node-shutdown).

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;

use crate::node_status::eviction::Eviction;

/// The pods from one priority up to the priority of the next group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PriorityGroup {
    /// The lowest priority of the group. Pods below all groups terminate with the first group.
    pub priority: i32,
    /// The longest time that the pods of the group may take to stop.
    pub grace: Duration,
}

/// Pods that terminate together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wave {
    /// The uids of the pods.
    pub pods: Vec<String>,
    /// The longest time that the pods may take to stop.
    pub grace: Duration,
}

impl Wave {
    /// The eviction of each pod of the wave, with the kubelet's message.
    pub fn eviction(&self) -> Eviction {
        let message = "Pod was terminated in response to imminent node shutdown.";
        let (reason, grace_max) = ("Terminated".to_owned(), self.grace);
        Eviction { reason, message: message.to_owned(), grace_max }
    }
}

/// The waves in which the pods terminate, the lowest priority first.
pub fn waves(pods: &[Pod], groups: &[PriorityGroup]) -> Vec<Wave> {
    let mut groups = groups.to_vec();
    groups.sort_by_key(|group| group.priority);
    let priority = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or_default();
    let place = |pod: &Pod| {
        groups.iter().rposition(|group| group.priority <= priority(pod)).unwrap_or_default()
    };
    let wave = |(i, group): (usize, &PriorityGroup)| {
        let own = pods.iter().filter(|pod| place(pod) == i);
        Wave { pods: own.filter_map(|pod| pod.metadata.uid.clone()).collect(), grace: group.grace }
    };
    groups.iter().enumerate().map(wave).filter(|wave| !wave.pods.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn pods(priorities: &[i32]) -> Vec<Pod> {
        let pod = |(i, priority): (usize, &i32)| {
            let pod = json!({"metadata": {"uid": i.to_string()},
                "spec": {"priority": priority, "containers": []}});
            serde_json::from_value(pod).unwrap()
        };
        priorities.iter().enumerate().map(pod).collect()
    }

    fn group(priority: i32) -> PriorityGroup {
        PriorityGroup { priority, grace: Duration::from_secs(1) }
    }

    #[test]
    fn system_critical_pods_terminate_last() {
        let waves = waves(&pods(&[2_000_000_000, 0, -5, 7]), &[group(2_000_000_000), group(0)]);
        let uids: Vec<Vec<String>> = waves.into_iter().map(|wave| wave.pods).collect();
        assert_eq!(uids, [vec!["1", "2", "3"], vec!["0"]]);
    }

    proptest! {
        #[test]
        fn each_pod_terminates_once_in_priority_group_order(
            priorities in proptest::collection::vec(-3i32..9, 0..12),
            starts in proptest::collection::btree_set(-2i32..8, 1..4),
        ) {
            let groups: Vec<PriorityGroup> = starts.into_iter().map(group).collect();
            let waves = waves(&pods(&priorities), &groups);
            let all = waves.iter().flat_map(|wave| &wave.pods);
            let order: Vec<usize> = all.map(|uid| uid.parse().unwrap()).collect();
            let mut once = order.clone();
            once.sort_unstable();
            prop_assert_eq!(once, (0..priorities.len()).collect::<Vec<_>>());
            let place = |uid: &usize| {
                groups.iter().rposition(|g| g.priority <= priorities[*uid]).unwrap_or_default()
            };
            prop_assert!(order.iter().map(place).is_sorted());
        }
    }
}
