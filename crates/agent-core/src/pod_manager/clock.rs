//! Preserves the length of every wait when the node's clock is stepped.

use model::{ClockStep, Timestamp};

use super::{
    Pods,
    record::{Asking, Pod},
};
use crate::pod::state::Image;

impl Pods {
    /// Moves all remembered times with the clock.
    pub(super) fn follow_clock(&mut self, step: ClockStep) {
        let pulls = self.images.values_mut().filter_map(|image| match image {
            Image::Failed { at, .. } => Some(at),
            _ => None,
        });
        pulls.chain(&mut self.heard).chain(&mut self.relist_at).for_each(|at| step.shift(at));
        for pod in self.pods.values_mut() {
            pod.times().for_each(|at| step.shift(at));
            pod.memory.clock_steps.push(step);
        }
    }
}

impl Pod {
    /// The times from which, or until which, the pod waits.
    fn times(&mut self) -> impl Iterator<Item = &mut Timestamp> {
        let memory = &mut self.memory;
        let probes = memory.probes.values_mut().flat_map(|probe| &mut probe.begun);
        let stops = memory.stopping.values_mut();
        let stops = stops.flat_map(|stop| stop.killed.iter_mut().chain([&mut stop.deadline]));
        let failures = memory.failures.values_mut().map(|failure| &mut failure.at);
        let requests = self.asking.values_mut().filter_map(|asking| match asking {
            Asking::Next { at, .. } => Some(at),
            Asking::Busy { .. } => None,
        });
        let retry = self.retry.iter_mut().map(|(_, at)| at);
        probes.chain(stops).chain(failures).chain(requests).chain(retry).chain(&mut self.wake)
    }
}
