//! The metrics of canary and blue-green releases.

use canary::{Phase, Version};
use state::View;

use crate::{
    Sample,
    canaries::{CanaryReport, all},
};

pub(crate) fn samples(view: &View, out: &mut Vec<Sample>) {
    for CanaryReport { status, versions, commit, .. } in all(view, None) {
        let phase = if status.phase == Phase::Progressing && status.paused {
            "Paused".to_owned()
        } else {
            format!("{:?}", status.phase)
        };
        for one in &versions {
            let labels = [one.namespace.as_str(), &one.deployment, one.version.as_str()];
            let mut add = |name, value: Option<f64>| {
                out.extend(value.map(|value| Sample::new(name, &labels, value)))
            };
            add("mainstay_canary_available_pods", Some(one.available.into()));
            add(
                "mainstay_canary_error_ratio",
                (one.requests > 0).then(|| one.errors as f64 / one.requests as f64),
            );
            add("mainstay_canary_latency_seconds", one.p90_ms.map(|ms| ms / 1000.0));
            add("mainstay_canary_requests", Some(one.requests as f64));
            add("mainstay_canary_weight_ratio", Some(f64::from(one.weight) / 100.0));
            if one.version == Version::Canary {
                out.push(Sample::new(
                    "mainstay_canary_info",
                    &[labels[0], labels[1], &commit, &phase],
                    1.0,
                ));
                out.push(Sample::new(
                    "mainstay_canary_steps",
                    &labels[..2],
                    status.steps.len() as f64,
                ));
                out.push(Sample::new(
                    "mainstay_canary_steps_finished",
                    &labels[..2],
                    status.step as f64,
                ));
            }
        }
    }
}
