//! The desired state of a node, assembled from the servers' messages.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, Secret};
use model::{
    Key, Object, Objects, Revision,
    session::{AssignmentUpdate, ObservedPod, Survivor, Welcome},
};

use super::pod::static_pod;

/// Maximum bytes of pods that an agent reports to a new cluster; the cluster recreates the other
/// pods. This is half a frame, so that the statuses fit too: 70 KiB for each of 110 pods.
const SURVIVOR_BYTES_MAX: usize = 8 << 20;

/// The pods that the node should run, and the objects that they and the network need.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DesiredState {
    /// The generation of the last complete set.
    pub generation: Revision,
    /// The settings of the cluster; `None` before the first session.
    pub welcome: Option<Welcome>,
    /// Every object, by key.
    pub objects: Objects,
    /// The objects of an incomplete set; `None` when no set is under way.
    partial: Option<Objects>,
    /// The welcome of a new cluster, while all other fields still belong to the old cluster. The
    /// new cluster replaces the old one when its first set is complete; until then, the node and
    /// its files stay as they are.
    other: Option<Welcome>,
}

/// The error for a set that is older than the agent's: the server is no longer the leader, or
/// belongs to another cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server sent generation {sent}, but this node already has generation {known}")]
pub struct StaleGeneration {
    sent: Revision,
    known: Revision,
}

impl DesiredState {
    /// The state that was complete at a generation.
    pub fn new(generation: Revision, welcome: Option<Welcome>, objects: Objects) -> Self {
        Self { generation, welcome, objects, partial: None, other: None }
    }

    /// The cluster of the desired state; empty when there is none.
    pub fn cluster(&self) -> &str {
        self.welcome.as_ref().map_or("", |welcome| &welcome.cluster)
    }

    /// Whether the connected server belongs to another cluster than the desired state.
    pub fn is_switching_cluster(&self) -> bool {
        self.other.is_some()
    }

    /// Whether the servers support a message that was added after the first release.
    pub fn server_supports(&self, message: &str) -> bool {
        let welcome = self.other.as_ref().or(self.welcome.as_ref());
        welcome.is_some_and(|welcome| welcome.messages.iter().any(|known| known == message))
    }

    /// Stores the settings of the cluster; returns whether the files on disk have to change.
    pub fn set_welcome(&mut self, welcome: Welcome) -> bool {
        let (before, now) = (self.cluster(), welcome.cluster.as_str());
        if !before.is_empty() && !now.is_empty() && before != now {
            self.other = Some(welcome);
            return false;
        }
        self.other = None;
        let changed = self.welcome.as_ref() != Some(&welcome);
        self.welcome = Some(welcome);
        changed
    }

    /// The running pods of the old cluster, for a server of a new cluster, once the state of each
    /// pod is known (`latest`, by uid). `None` before that, and for a server of the same cluster.
    /// StatefulSet pods are also included while they start or stop, because no second instance may
    /// start during that time.
    pub fn survivors(&self, latest: &BTreeMap<String, ObservedPod>) -> Option<Vec<Survivor>> {
        self.other.as_ref()?;
        let is_single =
            |pod: &Object| pod.controller().is_some_and(|c| c.kind.kind == "StatefulSet");
        let pods = self
            .objects
            .of_kind::<Pod>(None)
            .filter(|pod| !static_pod::is_mirror(pod))
            .filter(|pod| !pod.is_terminating() || is_single(pod));
        let seen = pods.map(|pod| Some((pod, latest.get(pod.uid())?)));
        let seen: Vec<(&Object, &ObservedPod)> = seen.collect::<Option<_>>()?;
        let running = seen.into_iter().filter(|(pod, seen)| {
            !seen.gone && (seen.status.phase.as_deref() == Some("Running") || is_single(pod))
        });
        let mut bytes = 0;
        let survivors = running.map_while(|(pod, seen)| {
            bytes += pod.bytes().len();
            let status = seen.status.clone();
            (bytes <= SURVIVOR_BYTES_MAX).then(|| Survivor { pod: pod.clone(), status })
        });
        Some(survivors.collect())
    }

    /// Adds one part of a set; returns whether the set is complete. Rejects an older generation of
    /// the same cluster.
    pub fn apply_update(&mut self, desired: AssignmentUpdate) -> Result<bool, StaleGeneration> {
        if desired.generation < self.generation && self.other.is_none() {
            return Err(StaleGeneration { sent: desired.generation, known: self.generation });
        }
        let mut objects = match (desired.whole, self.partial.take()) {
            (true, _) => Objects::default(),
            (false, Some(partial)) => partial,
            (false, None) => self.objects.clone(),
        };
        for key in &desired.deletes {
            objects.remove(key);
        }
        objects.extend(desired.upserts);
        if desired.more {
            self.partial = Some(objects);
            return Ok(false);
        }
        self.objects = objects;
        self.generation = desired.generation;
        self.welcome = self.other.take().or(self.welcome.take());
        Ok(true)
    }

    /// The objects for the node's pods: with its static pods in place of their mirrors.
    pub fn with_static_pods(&self, pods: &[Object]) -> Objects {
        let mut objects = self.objects.clone();
        let mirrors = self.objects.of_kind::<Pod>(None).filter(|pod| static_pod::is_mirror(pod));
        mirrors.for_each(|mirror| objects.remove(mirror.key()));
        objects.extend(pods.iter().cloned());
        objects
    }

    /// The pods that need Secrets which the agent does not have, as after a reboot.
    pub fn without_secrets(&self) -> Vec<String> {
        let pods = self.objects.list::<Pod>();
        let lacks = |pod: &Pod| {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            let is_known =
                |name: &str| self.objects.get(&Key::of::<Secret>(namespace, name)).is_some();
            secrets_of(pod).any(|name| !is_known(name))
        };
        let waiting = pods.filter(|(_, pod)| lacks(pod));
        waiting.map(|(o, _)| format!("{}/{}", o.key().namespace, o.key().name)).collect()
    }

    /// Drops an incomplete set, because its session ended.
    pub fn discard_partial(&mut self) {
        self.partial = None;
        self.other = None;
    }
}

/// The Secrets that a pod needs to start.
fn secrets_of(pod: &Pod) -> impl Iterator<Item = &str> {
    let spec = pod.spec.iter();
    let volumes = spec.clone().flat_map(|spec| spec.volumes.iter().flatten());
    let mounted =
        volumes.filter_map(|volume| volume.secret.as_ref()).filter(|s| s.optional != Some(true));
    let containers =
        spec.flat_map(|s| s.containers.iter().chain(s.init_containers.iter().flatten()));
    let read = containers.flat_map(|container| container.env.iter().flatten());
    let read = read.filter_map(|env| env.value_from.as_ref()?.secret_key_ref.as_ref());
    let read = read.filter(|key| key.optional != Some(true)).map(|key| key.name.as_str());
    mounted.filter_map(|secret| secret.secret_name.as_deref()).chain(read)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::PodStatus;
    use serde_json::json;

    use super::*;

    fn object(name: &str) -> Object {
        let value =
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name } });
        Object::from_value(&value).unwrap()
    }

    fn part(generation: u64, whole: bool, more: bool, names: &[&str]) -> AssignmentUpdate {
        let upserts = names.iter().map(|n| object(n)).collect();
        AssignmentUpdate { generation: Revision(generation), whole, more, upserts, deletes: vec![] }
    }

    fn names(known: &DesiredState) -> Vec<&str> {
        known.objects.iter().map(|object| object.key().name.as_str()).collect()
    }

    #[test]
    fn multipart_update_is_applied_atomically() {
        let mut known = DesiredState::default();
        assert_eq!(known.apply_update(part(5, true, false, &["a"])), Ok(true));
        assert_eq!(known.apply_update(part(6, true, true, &["b"])), Ok(false));
        assert_eq!(names(&known), ["a"]);
        assert_eq!(known.apply_update(part(6, false, false, &["c"])), Ok(true));
        assert_eq!(names(&known), ["b", "c"]);
    }

    #[test]
    fn incomplete_update_is_dropped_when_the_session_ends() {
        let mut known = DesiredState::default();
        known.apply_update(part(5, true, true, &["a"])).unwrap();
        known.discard_partial();
        known.apply_update(part(6, false, false, &["b"])).unwrap();
        assert_eq!(names(&known), ["b"]);
    }

    #[test]
    fn an_older_generation_is_refused() {
        let mut known = DesiredState::default();
        known.apply_update(part(5, true, false, &["a"])).unwrap();
        known.apply_update(part(4, true, false, &["b"])).unwrap_err();
        assert_eq!(names(&known), ["a"]);
    }

    fn welcome(cluster: &str) -> Welcome {
        Welcome {
            cluster: cluster.into(),
            cluster_cidr: String::new(),
            servers: vec![],
            messages: vec![],
            roots: String::new(),
        }
    }

    /// Must not happen: a node stops its pods before the new cluster has sent its first desired
    /// state, or rejects that state as stale.
    #[test]
    fn node_switches_cluster_only_after_a_complete_first_update() {
        let mut known = DesiredState::default();
        assert!(known.set_welcome(welcome("one")));
        assert!(!known.set_welcome(welcome("one")), "nothing new");
        known.apply_update(part(50, true, false, &["a"])).unwrap();
        assert!(!known.set_welcome(welcome("two")));
        assert_eq!((known.cluster(), known.is_switching_cluster()), ("one", true));
        assert_eq!(known.apply_update(part(3, true, true, &["b"])), Ok(false));
        known.discard_partial();
        assert_eq!((known.cluster(), names(&known)), ("one", vec!["a"]));
        known.apply_update(part(3, true, false, &["b"])).unwrap_err();
        known.set_welcome(welcome("two"));
        known.apply_update(part(3, true, true, &["b"])).unwrap();
        assert_eq!(known.apply_update(part(3, false, false, &["c"])), Ok(true));
        assert_eq!((known.cluster(), names(&known)), ("two", vec!["b", "c"]));
        assert_eq!(known.generation, Revision(3));
        known.apply_update(part(2, true, false, &["b"])).unwrap_err();
        // An older agent did not store its cluster's name: it stays with the cluster that issued
        // its certificate.
        let mut nameless = DesiredState { welcome: Some(welcome("")), ..known };
        assert!(nameless.set_welcome(welcome("three")));
        assert!(!nameless.is_switching_cluster());
    }

    #[test]
    fn surviving_pods_are_reported_to_a_new_cluster_once_all_are_observed() {
        let pod = |name: &str| {
            let value = json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "uid": name },
            });
            Object::from_value(&value).unwrap()
        };
        let seen = |pod: &Object, phase: &str, gone| {
            let status = PodStatus { phase: Some(phase.into()), ..PodStatus::default() };
            let (key, uid) = (pod.key().clone(), pod.uid().to_owned());
            (uid.clone(), ObservedPod { key, uid, status: Box::new(status), gone })
        };
        let pods = [pod("runs"), pod("waits"), pod("ended"), pod("gone")];
        let mut known = DesiredState::default();
        known.set_welcome(welcome("one"));
        let upserts = pods.to_vec();
        known.apply_update(AssignmentUpdate { upserts, ..part(1, true, false, &["a"]) }).unwrap();
        let mut latest = BTreeMap::from([
            seen(&pods[0], "Running", false),
            seen(&pods[1], "Pending", false),
            seen(&pods[2], "Succeeded", false),
        ]);
        assert_eq!(known.survivors(&latest), None, "it is of this cluster");
        known.set_welcome(welcome("two"));
        assert_eq!(known.survivors(&latest), None, "one was not seen yet");
        latest.extend([seen(&pods[3], "Running", true)]);
        let brought = known.survivors(&latest).unwrap();
        let names: Vec<&str> = brought.iter().map(|s| s.pod.key().name.as_str()).collect();
        assert_eq!(names, ["runs"]);
    }
}
