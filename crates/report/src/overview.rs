//! An overview of the cluster: the first view of the web UI, which requests it after every change.

use model::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{MAIN_SOURCE, View};

use super::{
    cluster::{ClusterStatus, LogFacts, status},
    history::{CommitLine, history},
    unhealthy::{HealthLine, others, workloads},
};

/// Maximum commits in an overview; `mainstay history` lists the others.
pub(super) const COMMITS_MAX: usize = 12;

/// An overview of the cluster: its status, its latest commits and the health of each workload.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    /// The current time on the responding server (RFC 3339).
    pub at: String,
    /// The namespace that the overview is limited to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The status of the cluster.
    pub status: ClusterStatus,
    /// The source of `commits`, and of the commit in `status`: the only source of the namespace, or
    /// else `main`.
    #[serde(default)]
    pub source: String,
    /// The newest commits of that source, the newest first.
    pub commits: Vec<CommitLine>,
    /// The workloads that no other object controls, excluding mainstay's own components, sorted by
    /// kind and name.
    pub workloads: Vec<HealthLine>,
    /// The objects of other kinds that are not healthy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<HealthLine>,
}

impl Overview {
    /// The overview at the given time; see [`ClusterStatus::at`].
    #[must_use]
    pub fn at(self, now: Timestamp) -> Self {
        let workloads = self.workloads.into_iter().map(|line| line.at(now)).collect();
        let others = self.others.into_iter().map(|line| line.at(now)).collect();
        Self { at: now.to_string(), status: self.status.at(now), workloads, others, ..self }
    }
}

/// An overview of the cluster. A View has no clock, so [`Overview::at`] adds the time-dependent
/// parts.
pub fn overview(view: &View, log: LogFacts) -> Overview {
    let line = |object| HealthLine::of(view, object);
    Overview {
        namespace: None,
        source: MAIN_SOURCE.to_owned(),
        at: String::new(),
        status: status(view, log),
        commits: history(view, MAIN_SOURCE).into_iter().take(COMMITS_MAX).collect(),
        others: others(view).into_iter().map(line).filter(|line| !line.settled).collect(),
        workloads: workloads(view).into_iter().map(line).collect(),
    }
}

#[cfg(test)]
mod tests {
    use testutil::{Cluster, FIRST, START};

    use super::*;

    #[test]
    fn overview_lists_each_workload_once_and_other_unhealthy_objects() {
        let mut cluster = Cluster::web();
        cluster.endpoints(&["10.244.0.10"]);
        let seen = overview(cluster.state.view(), LogFacts::default()).at(Timestamp(START));
        assert_eq!(seen.at, "2026-11-21T00:00:00Z");
        let [web] = &*seen.workloads else { panic!("{:?}", seen.workloads) };
        assert_eq!(
            (&*web.kind, &*web.name, web.ready, web.settled),
            ("Deployment", "web", 2, true)
        );
        assert_eq!(web.commit.as_deref(), Some(FIRST));
        assert_eq!(seen.others, []);
        let commits: Vec<_> =
            seen.commits.iter().map(|line| (&*line.commit, line.running)).collect();
        assert_eq!(commits, [(FIRST, true)]);

        cluster.put(&serde_json::json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": "web", "namespace": "shop" },
            "spec": { "type": "LoadBalancer", "ports": [{ "port": 80 }] },
            "status": { "conditions": [{
                "type": "LoadBalancerReady", "status": "False", "reason": "NoAddress",
                "message": "no address is free", "lastTransitionTime": "2026-11-21T00:00:00Z",
            }] },
        }));
        let seen = overview(cluster.state.view(), LogFacts::default());
        let others: Vec<_> = seen.others.iter().map(|line| (&*line.kind, &*line.message)).collect();
        assert_eq!(others, [("Service", "no address is free")]);
    }
}
