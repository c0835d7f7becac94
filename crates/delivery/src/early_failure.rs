//! Decides whether the pods of a version cannot become ready without intervention, so that the
//! rollout can fail before its deadline.
//!
//! This is the case when no pod of the version is ready and one of them has an unrecoverable
//! container: it was restarted `RESTARTS_MAX` times, its image pull failed `PULLS_MAX` times, or
//! the node could not create it within `BLOCKED_SECONDS` for a known reason. The node reports each
//! attempt, so a slow cluster only delays the decision.

use controller_core::{Inputs, pods};
use k8s_openapi::api::core::v1::{ContainerStatus, Event, Pod};
use model::{Object, Timestamp};
use state::View;

/// Restarts after which a container is considered unrecoverable. The backoff delays before them are
/// at least 0, 10, 20 and 40 seconds, so a container that waits for another one has had more than a
/// minute.
const RESTARTS_MAX: i32 = 4;

/// Failed pulls after which an image is considered unavailable; the backoff is the same as for
/// restarts.
const PULLS_MAX: i32 = 4;

/// Seconds for which an object that the container names (such as a ConfigMap or its key) may be
/// missing. A commit creates all its objects at once, so only an object of another source can still
/// appear.
const BLOCKED_SECONDS: i64 = 60;

/// Container waiting reasons that retries do not resolve.
const BLOCKED: [&str; 3] = ["CreateContainerConfigError", "ErrImageNeverPull", "InvalidImageName"];

/// Whether the pods of a version can still become ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadinessForecast {
    /// The pods may still become ready; at this time, they must be checked again even if no object
    /// changes.
    Open(Option<Timestamp>),
    /// The pods will not become ready.
    Unrecoverable {
        /// The one-word Kubernetes reason.
        reason: String,
        /// The number of failed attempts, as text.
        text: String,
    },
}

/// Checks the pods of one version.
pub fn outlook(view: &View, all: &[&Object], inputs: &Inputs<'_>) -> ReadinessForecast {
    let pods: Vec<(&Object, &Pod)> = all
        .iter()
        .filter_map(|o| Some((*o, o.view::<Pod>()?)))
        .filter(|(object, pod)| pods::is_active(object, pod))
        .collect();
    if pods.iter().any(|(_, pod)| pods::is_ready(pod)) {
        return ReadinessForecast::Open(None);
    }
    let mut again: Option<Timestamp> = None;
    for (object, pod) in pods {
        match of_pod(view, object, pod, inputs) {
            ReadinessForecast::Open(at) => again = again.into_iter().chain(at).min(),
            unrecoverable => return unrecoverable,
        }
    }
    ReadinessForecast::Open(again)
}

fn of_pod(view: &View, object: &Object, pod: &Pod, inputs: &Inputs<'_>) -> ReadinessForecast {
    let Some(health::Cause { reason, .. }) = health::cause(pod) else {
        return ReadinessForecast::Open(None);
    };
    let unrecoverable =
        |text: String| ReadinessForecast::Unrecoverable { reason: reason.clone(), text };
    let restarts = containers(pod).filter(|c| !c.ready).map(|c| c.restart_count).max().unwrap_or(0);
    // A Job's own limit applies to its restarts.
    let of_job = object.owners().iter().any(|o| o.kind == "Job");
    if reason == "CrashLoopBackOff" && restarts >= RESTARTS_MAX && !of_job {
        return unrecoverable(format!("gave up after {restarts} restarts"));
    }
    if reason == "ImagePullBackOff" {
        let pulls = pulls(view, object);
        return match pulls >= PULLS_MAX {
            true => unrecoverable(format!("gave up after {pulls} failed pulls")),
            false => ReadinessForecast::Open(None),
        };
    }
    let scheduled = pods::condition(pod, "PodScheduled").filter(|c| c.status == "True");
    let since = scheduled.and_then(|c| c.last_transition_time.as_ref()).map(Timestamp::from);
    let since = since.filter(|_| BLOCKED.contains(&reason.as_str()));
    match since.map(|since| inputs.after_leader(since, BLOCKED_SECONDS)) {
        Some(until) if until <= inputs.now => {
            unrecoverable(format!("gave up after {BLOCKED_SECONDS} seconds"))
        }
        until => ReadinessForecast::Open(until),
    }
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = pod.status.as_ref();
    let init = status.and_then(|s| s.init_container_statuses.as_ref());
    let main = status.and_then(|s| s.container_statuses.as_ref());
    init.into_iter().chain(main).flatten()
}

/// The number of failed pulls of an image that the node has reported.
fn pulls(view: &View, pod: &Object) -> i32 {
    let failed = |event: &Event| {
        event.involved_object.uid.as_deref() == Some(pod.uid())
            && event.message.as_deref() == Some("Error: ErrImagePull")
    };
    let events = view.list::<Event>(Some(&pod.key().namespace));
    let counts = events.filter(|(_, e)| failed(e)).map(|(_, e)| e.count.unwrap_or(1));
    counts.max().unwrap_or(0)
}
