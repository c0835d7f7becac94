//! Drawings of the cluster as SVG, which Git hosts and browsers show.
//!
//! In: a View or a report. Out: the text of an SVG file: equal for equal facts, of bounded size,
//! without scripts, fonts or links. `files` puts [`cluster_svg`] on the status branch, `mainstay
//! tree --svg` prints [`tree_svg`]. Not here: times and ages, which would change the file each
//! second.

mod canvas;
mod cluster;
mod tree;

pub(super) use cluster::cluster_svg;
pub use tree::tree_svg;

use canvas::Tone;
use kinds::CommitState;

#[cfg(test)]
mod tests;

/// The tone of an object with this health. A few reasons are transient; every other reason is a
/// fault.
fn tone_of(settled: bool, reason: &str) -> Tone {
    const TAKES_TIME: [&str; 9] = [
        "ContainerCreating",
        "Paused",
        "Pending",
        "PodInitializing",
        "Progressing",
        "Running",
        "Suspended",
        "Terminating",
        "Waiting",
    ];
    match (settled, TAKES_TIME.contains(&reason)) {
        (true, _) => Tone::Good,
        (false, true) => Tone::Busy,
        (false, false) => Tone::Bad,
    }
}

fn tone_of_commit(state: CommitState) -> Tone {
    match state {
        CommitState::Healthy => Tone::Good,
        CommitState::Admitted | CommitState::Progressing | CommitState::Held => Tone::Busy,
        CommitState::Degraded | CommitState::Refused => Tone::Bad,
        CommitState::Superseded => Tone::Quiet,
    }
}
