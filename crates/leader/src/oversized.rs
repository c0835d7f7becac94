//! Tracks the objects whose plans have a command that no log entry can hold.

use std::{collections::BTreeMap, time::Duration};

use controllers::{Proposal, oversized::OversizedStep};
use model::{Clocks, Key};
use state::View;

use super::entries::{COMMANDS_BYTES_MAX, command_bytes};

/// The time after its last oversized plan for which an object counts as failing. It is planned
/// again every few seconds, so one that is not seen for this long was fixed or deleted.
const FAILING_FOR: Duration = Duration::from_secs(30);

/// The uptime at which each controller last made an oversized plan for an object.
#[derive(Clone, Debug, Default)]
pub(super) struct OversizedPlans(BTreeMap<(&'static str, Key), Duration>);

impl OversizedPlans {
    /// Replaces an oversized command of a plan, and the commands after it, by a report of the
    /// failure. Returns whether there was one.
    pub(super) fn replace(&mut self, view: &View, proposal: &mut Proposal, clocks: Clocks) -> bool {
        let mut sizes = proposal.commands.iter().map(command_bytes).enumerate();
        let Some((at, bytes)) = sizes.find(|(_, bytes)| *bytes > COMMANDS_BYTES_MAX) else {
            return false;
        };
        proposal.commands.truncate(at);
        let controller = proposal.controller;
        let is_new = self.0.insert((controller, proposal.key.clone()), clocks.uptime).is_none();
        if let Some(object) = view.object(&proposal.key) {
            let step = OversizedStep { object, controller, bytes };
            proposal.commands.extend(step.report(is_new, clocks.now));
        }
        true
    }

    /// Forgets the objects that have stopped failing.
    pub(super) fn expire(&mut self, uptime: Duration) {
        self.0.retain(|_, seen| uptime.saturating_sub(*seen) < FAILING_FOR);
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }
}
