//! The pushed branches with their plans, for users deciding what to merge.

use std::{sync::Arc, time::Duration};

use git::{Mirror, PLAN_NOTES_REFERENCE};
use model::CommitId;
use report::BranchLine;

use crate::{error::Error, plan::preview::is_planned};

/// Timeout in seconds for listing the remote's branches while a user waits.
const REMOTE_SECONDS_MAX: u64 = 20;

/// The branches that may be merged into the applied commit `head`, the latest commit first. The
/// leader writes the notes, so it `has_notes`; another server has to fetch them.
pub async fn branches(
    mirror: Arc<Mirror>,
    head: Option<CommitId>,
    has_notes: bool,
) -> Result<Vec<BranchLine>, Error> {
    let list = move || {
        let within = Duration::from_secs(REMOTE_SECONDS_MAX);
        let tips = mirror.branches(&|name| is_planned(&mirror, name), within)?;
        if !has_notes && !tips.is_empty() {
            mirror.fetch_notes(PLAN_NOTES_REFERENCE, within)?;
        }
        let reader = mirror.reader()?;
        let mut found = Vec::new();
        let is_merged = |tip: &CommitId| {
            head.as_ref().is_some_and(|head| reader.contains(head, tip).unwrap_or(false))
        };
        for (name, tip) in tips.into_iter().filter(|(_, tip)| !is_merged(tip)) {
            let commit = reader.commit(&tip)?;
            let line = BranchLine {
                name,
                commit: tip.to_string(),
                subject: commit.subject,
                author: commit.author.name,
                committed_at: commit.committer.at.to_string(),
                plan: mirror.note(PLAN_NOTES_REFERENCE, &tip)?,
            };
            found.push((std::cmp::Reverse(commit.committer.at), line));
        }
        found.sort_by(|(a, x), (b, y)| (a, &x.name).cmp(&(b, &y.name)));
        Ok::<_, git::Error>(found.into_iter().map(|(_, line)| line).collect())
    };
    Ok(tokio::task::spawn_blocking(list).await??)
}
