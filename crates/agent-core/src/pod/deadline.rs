//! The time for which a pod may be active on its node (`spec.activeDeadlineSeconds`).

use model::Timestamp;

use super::{assignment::Assignment, progress::is_over, state::PodState};

/// The reason of a pod that was active for too long.
pub const EXCEEDED: &str = "DeadlineExceeded";

/// Kubernetes' message for such a pod.
pub(crate) const EXCEEDED_TEXT: &str =
    "Pod was active on the node longer than the specified deadline";

/// The time until which the pod may be active, counted from the start time in its status. The time
/// changes when the pod's deadline is shortened while it runs.
pub(crate) fn until(want: &Assignment, seen: &PodState, now: Timestamp) -> Option<Timestamp> {
    let known = seen.previous.as_ref().and_then(|status| status.start_time.as_ref());
    let since = known.map(Timestamp::from).or(seen.start_time)?;
    Some(seen.memory.clock_steps.corrected(since, now) + want.active_max?)
}

/// Whether the pod exceeded its deadline. A pod that terminated before its deadline did not, even
/// if its node notices the termination later.
pub fn is_exceeded(want: &Assignment, seen: &PodState, now: Timestamp) -> bool {
    let Some(until) = until(want, seen, now) else { return false };
    let ends = want.app.iter().filter_map(|c| seen.newest(&c.name)?.state.exit());
    let ended = ends.map(|exit| exit.finished).max().filter(|_| is_over(want, seen));
    ended.map_or(now, |at| seen.memory.clock_steps.corrected(at, now)) >= until
}
