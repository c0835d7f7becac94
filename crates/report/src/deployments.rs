//! Applied commits as deployments: when each happened, how long it took, whether it failed, and
//! when the service was restored. Prometheus aggregates them over any time.

use kinds::{Commit, CommitPurpose};
use model::CommitId;
use state::View;

use crate::Sample;

/// Maximum number of commits with samples. A scrape must see each only once after it has ended.
const EXPORTED_MAX: usize = 100;

pub(crate) const ROLLBACK: &str = "rollback";

/// An applied commit. Times are milliseconds since the Unix epoch.
pub(crate) struct Deployment<'a> {
    pub(crate) source: &'a str,
    pub(crate) id: CommitId,
    pub(crate) commit: &'a Commit,
    pub(crate) applied_at: i64,
}

/// The applied commits of all sources, the oldest first.
pub(crate) fn all(view: &View) -> Vec<Deployment<'_>> {
    let mut all = Vec::from_iter(view.heads().flat_map(|(source, _)| {
        view.commits_of(source).filter_map(move |(name, _, commit)| {
            Some(Deployment {
                source,
                id: name.id,
                commit,
                applied_at: commit.status.timings.admitted_at?,
            })
        })
    }));
    all.sort_by_key(|one| one.applied_at);
    all
}

impl Deployment<'_> {
    /// The subject of the commit that `git revert` has reverted with this one.
    fn reverted_subject(&self) -> Option<&str> {
        let subject = self.commit.spec.subject.strip_prefix("Revert \"")?.rsplit_once('"')?.0;
        Some(subject).filter(|subject| !subject.starts_with("Revert \""))
    }

    pub(crate) fn purpose(&self) -> &'static str {
        match self.commit.status.rollout.as_ref().map(|rollout| rollout.purpose) {
            Some(CommitPurpose::Operation) => "operation",
            purpose
                if purpose == Some(CommitPurpose::Rollback)
                    || self.reverted_subject().is_some() =>
            {
                ROLLBACK
            }
            _ => "change",
        }
    }

    /// `None` unless the rollout failed or a later commit reverted this one; otherwise when the
    /// source was healthy again, if it has been.
    fn failure(&self, later: &[Self]) -> Option<Option<i64>> {
        let later = Vec::from_iter(later.iter().filter(|one| one.source == self.source));
        let healthy =
            |from: usize| later[from..].iter().find_map(|one| one.commit.status.timings.healthy_at);
        let (subject, timings) = (self.commit.spec.subject.as_str(), &self.commit.status.timings);
        let next = later.iter().position(|one| one.purpose() != "operation");
        let mut candidates =
            later.iter().enumerate().take_while(|(_, one)| one.commit.spec.subject != subject);
        let revert = candidates.position(|(at, one)| match one.reverted_subject() {
            Some(reverted) => reverted == subject,
            None => one.purpose() == ROLLBACK && Some(at) == next && self.purpose() == "change",
        });
        // An outage after a successful rollout may have any cause.
        let has_failed = timings
            .failed_at
            .is_some_and(|at| timings.healthy_at.is_none_or(|healthy| at < healthy));
        revert.map(healthy).or_else(|| has_failed.then(|| timings.healthy_at.or(healthy(0))))
    }
}

pub(crate) fn samples(view: &View, out: &mut Vec<Sample>) {
    let (all, seconds) = (all(view), |ms: i64| ms.max(0) as f64 / 1000.0);
    for (at, one) in all.iter().enumerate().rev().take(EXPORTED_MAX) {
        let (labels, failure) =
            ([one.source, one.id.as_str(), one.purpose()], one.failure(&all[at + 1..]));
        let mut add = |name, value: Option<f64>| {
            out.extend(value.map(|value| Sample::new(name, &labels, value)))
        };
        let (authored_at, healthy_at) =
            (one.commit.spec.authored_at, one.commit.status.timings.healthy_at);
        add("mainstay_commit_applied_timestamp_seconds", Some(seconds(one.applied_at)));
        add("mainstay_commit_failed", Some(u8::from(failure.is_some()).into()));
        add(
            "mainstay_commit_lead_time_seconds",
            healthy_at.filter(|_| authored_at > 0).map(|at| seconds(at - authored_at)),
        );
        add(
            "mainstay_commit_restore_seconds",
            failure.flatten().map(|at| seconds(at - one.applied_at)),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_has_failed_if_its_rollout_has_or_it_was_reverted() {
        let commits = [
            ("a", Some(1), None),
            ("a", Some(2), None),
            ("b", Some(3), Some(4)),
            ("Revert \"a\" (#7)", Some(5), None),
            ("c", None, Some(6)),
            ("fix", Some(7), None),
            ("d", None, Some(8)),
        ];
        let commits = commits.map(|(subject, healthy_at, failed_at)| {
            let mut commit = Commit::default();
            commit.spec.subject = subject.to_owned();
            (commit.status.timings.healthy_at, commit.status.timings.failed_at) =
                (healthy_at, failed_at);
            commit
        });
        let id = CommitId::parse(&"a".repeat(40)).unwrap();
        let all = commits.each_ref().map(|commit| Deployment {
            source: "main",
            id: id.clone(),
            commit,
            applied_at: 0,
        });
        let failures = Vec::from_iter((0..all.len()).map(|at| all[at].failure(&all[at + 1..])));
        assert_eq!(failures, [None, Some(Some(5)), None, None, Some(Some(7)), None, Some(None)]);
    }
}
