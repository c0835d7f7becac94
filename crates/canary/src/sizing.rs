//! How many pods the new version of a Deployment has during its release.
//!
//! The stable version keeps its full size until the promotion, so that an abort never waits for
//! pods. The promotion is a rolling update, unless the stable pods are meant to stay.

use model::Object;
use state::View;

use crate::{Release, Strategy, settings::Settings, versions};

/// How long the stable pods of a blue-green release stay by default.
const BLUE_GREEN_KEEP_SECONDS: u32 = 600;

/// The sizes for one Deployment of a release.
pub struct CanarySizing<'a> {
    release: &'a Release,
    settings: Settings,
    desired: i32,
    /// Without a Service, no weight keeps work away from a pod.
    has_service: bool,
}

impl<'a> CanarySizing<'a> {
    /// The sizes for a Deployment with this manifest.
    pub fn new(view: &View, release: &'a Release, deployment: &Object) -> Self {
        Self {
            release,
            settings: Settings::of(deployment),
            desired: versions::desired(deployment),
            has_service: versions::selecting(view, deployment).next().is_some(),
        }
    }

    /// For a promotion that switches all traffic at once: how long the stable pods then stay.
    pub fn standby_seconds(&self) -> Option<u32> {
        let status = &self.release.status;
        match status.strategy {
            _ if !self.has_service || status.steps.is_empty() => None,
            Strategy::BlueGreen => self.settings.keep_seconds.or(Some(BLUE_GREEN_KEEP_SECONDS)),
            Strategy::Canary => self.settings.keep_seconds.filter(|seconds| *seconds > 0),
        }
    }

    /// The size for the current step, or for the promotion after the last one.
    pub fn current(&self) -> i32 {
        let status = &self.release.status;
        match status.steps.get(status.step) {
            Some(step) => self.at_weight(step.weight),
            None if self.standby_seconds().is_some() => self.desired,
            None => self.at_weight(status.weight),
        }
    }

    /// The available pods without which the release does not continue.
    pub fn required(&self) -> i32 {
        let has_step = self.release.status.step < self.release.status.steps.len();
        if has_step || self.standby_seconds().is_some() { self.current() } else { 0 }
    }

    /// The most pods that run beside all stable pods.
    pub fn peak(&self) -> i32 {
        let steps = self.release.status.steps.iter().map(|step| self.at_weight(step.weight));
        steps.chain(self.standby_seconds().map(|_| self.desired)).max().unwrap_or(0)
    }

    fn at_weight(&self, weight: u8) -> i32 {
        let Settings { replicas, http_check, queries, job, .. } = &self.settings;
        let is_asked_for =
            replicas.is_some() || http_check.is_some() || job.is_some() || !queries.is_empty();
        if self.desired == 0 || weight == 0 && !self.has_service && !is_asked_for {
            return 0;
        }
        let share = self.desired.saturating_mul(weight.into()).saturating_add(99) / 100;
        match self.release.status.strategy {
            Strategy::Canary => replicas.unwrap_or(share.max(1)),
            Strategy::BlueGreen => self.desired,
        }
    }
}

/// Whether the new version of a Deployment has fewer available pods than its release needs.
pub fn lacks_pods(view: &View, release: &Release, deployment: &Object) -> bool {
    versions::available(versions::newest(view, deployment.key()))
        < CanarySizing::new(view, release, deployment).required()
}
