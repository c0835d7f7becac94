//! Shows the static pods of nodes in the API.
//!
//! A node reports its static pods, which it runs from files. Each gets a mirror pod in the API, for
//! display only: changes of a mirror pod do not reach the node, and a deleted one is created again.

use controller_core::references::used_by;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kinds::MIRROR;
use model::{NodeName, Object};
use state::{Command, Expect, Op, Part, View};

/// The annotation with the hash of a static pod's manifest.
const HASH: &str = "kubernetes.io/config.hash";

/// The command that makes the API show exactly these pods of a node; `None` if it does already.
pub(super) fn mirrors(view: &View, node: &NodeName, pods: &[Object]) -> Option<Command> {
    let wanted: Vec<Object> = pods.iter().filter_map(|pod| mirror(pod, node)).collect();
    let is_wanted = |shown: &&Object| {
        let same = |pod: &Object| {
            pod.key() == shown.key() && pod.annotation(MIRROR) == shown.annotation(MIRROR)
        };
        wanted.iter().any(same)
    };
    let is_mirror = |pod: &&Object| pod.annotation(MIRROR).is_some() && !kinds::is_part_pod(pod);
    let shown = view.pods_on(node).filter(is_mirror);
    let (kept, old): (Vec<&Object>, Vec<&Object>) = shown.partition(is_wanted);
    let remove = |pod: &Object| Op::Delete {
        key: pod.key().clone(),
        uid: pod.uid().to_owned(),
        grace_seconds: Some(0),
    };
    let is_free = |pod: &&Object| {
        let has_namespace = view.get::<Namespace>("", &pod.key().namespace).is_some();
        let is_new = view.object(pod.key()).is_none() || old.iter().any(|o| o.key() == pod.key());
        has_namespace && is_new && !kept.iter().any(|kept| kept.key() == pod.key())
    };
    let create = |pod: &Object| Op::Put {
        object: kinds::create(pod),
        expect: Expect::Absent,
        part: Part::Main,
    };
    let mut ops: Vec<Op> = old.iter().map(|pod| remove(pod)).collect();
    ops.extend(wanted.iter().filter(is_free).map(create));
    (!ops.is_empty()).then_some(Command::Write(ops))
}

/// The mirror pod of a static pod; `None` for a pod of another node, and for a pod that uses
/// ConfigMaps, Secrets or PVCs, because a node must not gain access to such objects by reporting a
/// pod.
fn mirror(pod: &Object, node: &NodeName) -> Option<Object> {
    let spec = pod.view::<Pod>()?.spec.as_ref()?;
    let is_own = spec.node_name.as_deref() == Some(node.as_str())
        && pod.key().name.ends_with(&format!("-{node}"));
    let claims = scheduler::volumes::claims(pod.key(), spec);
    if !is_own || !used_by(spec, &pod.key().namespace).is_empty() || claims.count() > 0 {
        return None;
    }
    let mut value = pod.value();
    let hash = pod.annotation(HASH)?.to_owned();
    value["metadata"]["annotations"][MIRROR] = hash.into();
    value["metadata"].as_object_mut()?.remove("uid");
    Object::from_value(&value).ok()
}
