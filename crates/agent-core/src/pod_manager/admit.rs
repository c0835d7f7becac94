//! The admission of pods that are new on the node.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod as CorePod};
use model::{Key, Timestamp};

use super::{Effect, Pods, record::Pod};
use crate::{
    node_status::eviction::Eviction,
    pod::{admission, admission::Refusal},
};

/// The kubelet's message for a preempted pod.
const PREEMPTED: &str = "Preempted in order to admit critical pod";

impl Pods {
    /// Admits or permanently rejects each pod that is new on the node, the oldest first. Pods that
    /// are already running are never rejected.
    pub(super) fn admit(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        if !self.listed || !self.desired {
            return;
        }
        let mut new = vec![];
        for (uid, pod) in self.pods.iter_mut().filter(|(_, pod)| !pod.is_checked) {
            let Some(object) = &pod.object else { continue };
            pod.is_checked = pod.has_started_here() || pod.has_ended() || object.is_terminating();
            if !pod.is_checked {
                new.push((object.meta().creation_timestamp.clone(), uid.clone()));
            }
        }
        new.sort();
        for (_, uid) in new {
            let admitted = self.check_admission(&uid);
            let Some(pod) = self.pods.get_mut(&uid) else { continue };
            pod.is_checked = true;
            let leaving = match admitted {
                Ok(leaving) => leaving,
                Err(refusal) => {
                    pod.status = pod.view().map(|object| refusal.status(object, now));
                    self.record_event(&uid, true, &refusal.reason, refusal.message, now, out);
                    continue;
                }
            };
            for uid in leaving {
                let (reason, message) = ("Preempting".to_owned(), PREEMPTED.to_owned());
                let eviction = Eviction { reason, message, grace_max: Duration::MAX };
                self.on_evict(&uid, eviction, now, out);
            }
        }
    }

    /// The uids of the pods to preempt for a new one, or the reason why the node rejects it.
    fn check_admission(&self, uid: &str) -> Result<Vec<String>, Refusal> {
        let is_other =
            |pod: &&Pod| pod.is_checked && !pod.gone && !pod.has_ended() && pod.eviction.is_none();
        let others: Vec<&CorePod> =
            self.pods.values().filter(is_other).filter_map(Pod::view).collect();
        let Some(pod) = self.pods.get(uid).and_then(Pod::view) else { return Ok(vec![]) };
        let node = self.objects.get(&Key::of::<Node>("", self.settings.node.name.as_str()));
        let leaving = admission::admit(pod, &others, node)?;
        Ok(leaving.into_iter().filter_map(|pod| pod.metadata.uid.clone()).collect())
    }
}
