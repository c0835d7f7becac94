//! The pushed branches with their plans, for users deciding what to merge.

use std::time::Duration;

use model::CommitId;
use report::BranchLine;

use crate::{error::Error, plan::branch_plans::is_planned, source::SourceSync};

/// Timeout in seconds for listing the remote's branches while a user waits.
const REMOTE_SECONDS_MAX: u64 = 20;

impl SourceSync {
    /// The branches that may be merged into the applied commit, the latest commit first.
    pub async fn branches(&self) -> Result<Vec<BranchLine>, Error> {
        let (mirror, reference) = (self.mirror.clone(), self.plan_notes());
        // The leader writes the notes; another server has to fetch them.
        let (head, has_notes) = (self.applied_commit(&self.store.view()), self.store.is_leader());
        let list = move || {
            let within = Duration::from_secs(REMOTE_SECONDS_MAX);
            let tips = mirror.branches(&|name| is_planned(&mirror, name), within)?;
            if !has_notes && !tips.is_empty() {
                mirror.fetch_notes(&reference, within)?;
            }
            let reader = mirror.reader()?;
            let mut found = Vec::new();
            let is_merged = |tip: &CommitId| {
                head.as_ref().is_some_and(|head| reader.contains(head, tip).unwrap_or(false))
            };
            for (name, tip) in tips.into_iter().filter(|(_, tip)| !is_merged(tip)) {
                let commit = reader.commit(&tip)?;
                let plan = mirror.note(&reference, &tip)?;
                let line = BranchLine {
                    name,
                    commit: tip.to_string(),
                    subject: commit.subject,
                    author: commit.author.name,
                    committed_at: commit.committer.at.to_string(),
                    verdict: plan.as_deref().and_then(report::verdict_of_note),
                    plan,
                };
                found.push((std::cmp::Reverse(commit.committer.at), line));
            }
            found.sort_by(|(a, x), (b, y)| (a, &x.name).cmp(&(b, &y.name)));
            Ok::<_, git::Error>(found.into_iter().map(|(_, line)| line).collect())
        };
        Ok(tokio::task::spawn_blocking(list).await??)
    }
}
