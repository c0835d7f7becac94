//! The release that the trailers of new commits ask for.

use canary::settings::Plan;
use model::Problem;
use state::DesiredObject;

use crate::{candidate::PerCommit, purpose};

/// The trailer with the steps for all Deployments that a commit changes.
pub const TRAILER: &str = "Deploy-Canary";

const SKIP: &str = "skip";

/// What the messages of the new commits say about releases.
#[derive(Clone, Debug, Default)]
pub struct CanaryRequest {
    /// The most cautious steps that any of them asks for.
    pub(super) plan: Option<Plan>,
    /// Whether a person wants the changes without steps, even in the middle of a release.
    pub(super) skips: bool,
    /// Whether all of them are reverts.
    pub(super) is_revert: bool,
    /// For the first commit of a rebuilt cluster: the releases that continue, with their objects.
    pub resumed: Vec<DesiredObject>,
}

impl CanaryRequest {
    /// An invalid trailer is a problem at the tip. Below it, no later commit could correct it, so
    /// the new version waits for a person.
    pub(crate) fn of(
        trailers: &[(String, String)],
        per_commit: &PerCommit,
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
        let plans = each
            .iter()
            .flatten()
            .filter(|text| **text != SKIP)
            .flat_map(|text| text.parse().or_else(|_| "0%:manual".parse()));
        let is_manual_rollback = per_commit.are_reverts
            && purpose::trailer(trailers, purpose::VIA_TRAILER) == Some(purpose::VIA_ROLLBACK);
        Self {
            plan: plans.min_by_key(Plan::risk),
            skips: is_manual_rollback || each.iter().all(|text| *text == Some(SKIP)),
            is_revert: per_commit.are_reverts,
            resumed: Vec::new(),
        }
    }
}
