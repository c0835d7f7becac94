//! The release that the trailers of new commits ask for.

use canary::settings::Plan;
use model::Problem;
use state::DesiredObject;

use crate::{candidate::PerCommit, purpose};

/// The trailer with the steps for all Deployments that a commit changes.
pub const TRAILER: &str = "Deploy-Canary";

/// Its value for no steps.
pub(crate) const SKIP: &str = "skip";

/// What the messages of the new commits say about releases.
#[derive(Clone, Debug, Default)]
pub struct CanaryRequest {
    /// The most cautious steps that any of them asks for.
    pub(super) plan: Option<Plan>,
    /// Whether a person wants the changes without steps, even in the middle of a release.
    pub(super) skips: bool,
    /// Whether all of them ask for steps, so that these are also meant for an earlier version.
    pub(super) insists: bool,
    /// Whether any of them asks to skip the steps.
    pub(super) has_skip: bool,
    /// Whether the steps give way to more cautious ones in a manifest.
    pub(super) only_adds_caution: bool,
    /// Whether a person wants an aborted version to be tried again.
    pub(super) retries: bool,
    /// Whether the cluster made the commit in order to revert a failed one.
    pub(super) is_automatic_rollback: bool,
    /// For the first commit of a rebuilt cluster: the releases that continue, with their objects.
    pub resumed: Vec<DesiredObject>,
}

impl CanaryRequest {
    /// Invalid steps in `trailers` are added to `problems`.
    pub(crate) fn of(
        trailers: &[(String, String)],
        per_commit: &PerCommit,
        requests_retry: bool,
        problems: &mut Vec<Problem>,
    ) -> Self {
        let own = purpose::trailer(trailers, TRAILER);
        let error = own.filter(|text| *text != SKIP).and_then(|text| text.parse::<Plan>().err());
        problems.extend(
            error.map(|why| Problem { message: format!("{TRAILER}: {why}"), ..Problem::default() }),
        );
        let mut each =
            Vec::from_iter(per_commit.settings.iter().map(|one| purpose::trailer(one, TRAILER)));
        each.extend(each.is_empty().then_some(own));
        let plans =
            each.iter().flatten().filter(|text| **text != SKIP).flat_map(|text| text.parse());
        let is_automatic_rollback = purpose::trailer(trailers, purpose::REVERT_TRAILER).is_some();
        Self {
            plan: plans.min_by_key(Plan::risk),
            skips: each.iter().all(|text| *text == Some(SKIP)),
            insists: !per_commit.has_misplaced_steps
                && each.iter().all(|text| text.is_some_and(|text| text != SKIP)),
            has_skip: each.contains(&Some(SKIP)),
            only_adds_caution: per_commit.has_misplaced_steps,
            retries: !is_automatic_rollback && requests_retry,
            is_automatic_rollback,
            resumed: Vec::new(),
        }
    }
}
