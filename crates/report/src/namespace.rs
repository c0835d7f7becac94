//! Reports about one namespace, which name nothing outside it.

use std::collections::BTreeSet;

use kinds::{CommitState, GitSource};
use model::{CommitId, CommitName, Object};
use state::{MAIN_SOURCE, View};

use super::{
    cluster::{self, ClusterStatus, OwnSource},
    history::{CommitLine, history},
    overview::{COMMITS_MAX, Overview},
    rollbacks,
    tree::{TreeReport, tree_of},
    unhealthy::{HealthLine, others, unhealthy, workloads},
    wait::{self, WaitOutcome, WaitReport},
};

/// The reports for one reader of a namespace.
pub struct NamespaceReports<'a> {
    view: &'a View,
    namespace: &'a str,
    /// The sources and units that are restricted to namespaces which include this one.
    sources: Vec<(&'a str, &'a GitSource)>,
}

impl<'a> NamespaceReports<'a> {
    /// The reports for a reader who is allowed to see the sources for which `can_see` is true.
    pub fn new(view: &'a View, namespace: &'a str, can_see: impl Fn(&str) -> bool) -> Self {
        let all = view.list::<GitSource>(None).map(|(o, source)| (o.key().name.as_str(), source));
        let is_own = |(name, source): &(&str, &GitSource)| {
            source.spec.namespaces.iter().any(|one| one == namespace)
                && !source.spec.is_by_unit()
                && can_see(name)
        };
        Self { view, namespace, sources: all.filter(is_own).collect() }
    }

    /// The faults and object counts of the namespace, and its sources. Of `main`, only the ID and
    /// the state of the latest commit.
    pub fn status(&self) -> ClusterStatus {
        let newest = cluster::newest_commit(self.view);
        let unhealthy = unhealthy(self.view, |object| self.contains(object));
        let is_elsewhere = unhealthy.is_empty()
            && newest.is_some_and(|commit| {
                commit.status.state == CommitState::Degraded && commit.status.failure.is_none()
            });
        ClusterStatus {
            commit: newest.and_then(cluster::id_of),
            state: newest.map(|commit| commit.status.state),
            message: if is_elsewhere {
                "no object of this namespace is affected".to_owned()
            } else {
                String::new()
            },
            unhealthy,
            committing_accounts: crate::committing_accounts::committing_accounts(
                self.view,
                |one| self.contains(one),
            ),
            deletions: super::deletions::pending(self.view, |object| self.contains(object)),
            certificates: crate::releases::certificates(self.view, |one| self.contains(one)),
            counts: cluster::counts(self.view, |object| self.contains(object)),
            sources: self
                .sources
                .iter()
                .map(|(_, one)| cluster::source_summary(self.view, one))
                .collect(),
            canaries: super::canaries::all(self.view, Some(self.namespace)),
            own_source: self.only_source().map(|(name, _)| self.commits_of(name)),
            revision: self.view.revision().0,
            ..ClusterStatus::default()
        }
    }

    /// The data for the overview page of the web UI.
    pub fn overview(&self) -> Overview {
        let lines = |objects: Vec<&'a Object>| {
            let own = objects.into_iter().filter(|object| self.contains(object));
            own.map(|object| HealthLine::of(self.view, object))
        };
        let own = self.only_source().map(|(name, _)| history(self.view, name));
        let mut commits = own.unwrap_or_else(|| self.main_history());
        commits.truncate(COMMITS_MAX);
        Overview {
            namespace: Some(self.namespace.to_owned()),
            at: String::new(),
            source: self.only_source().map_or(MAIN_SOURCE, |(name, _)| name).to_owned(),
            status: self.status().of_own_source(),
            commits,
            workloads: lines(workloads(self.view)).collect(),
            others: lines(others(self.view)).filter(|line| !line.settled).collect(),
        }
    }

    /// The namespace's objects in Git, and the objects that these control.
    pub fn tree(&self) -> TreeReport {
        let own = self.only_source().map(|(name, _)| name);
        let commit = cluster::running_of(self.view, own.unwrap_or(MAIN_SOURCE));
        let mut tree = tree_of(self.view, commit, |key| key.namespace == self.namespace);
        if own.is_none() {
            tree.subject.clear();
        }
        tree
    }

    /// The commits of `main` that last changed an object of the namespace, without the details that
    /// may name other objects.
    pub fn main_history(&self) -> Vec<CommitLine> {
        let own = self.view.origins_in(MAIN_SOURCE).filter(|(k, _)| k.namespace == self.namespace);
        let ids: BTreeSet<&str> = own.map(|(_, origin)| origin.commit.as_str()).collect();
        let mut lines = history(self.view, MAIN_SOURCE);
        lines.retain(|line| ids.contains(line.commit.as_str()));
        let brief = |line| {
            let CommitLine {
                commit, state, running, author, subject, seen_at, admitted_at, ..
            } = line;
            CommitLine {
                commit,
                state,
                running,
                author,
                subject,
                seen_at,
                admitted_at,
                ..CommitLine::default()
            }
        };
        lines.into_iter().map(brief).collect()
    }

    /// Whether a commit of `main` is applied and the namespace's objects from `main` are healthy.
    /// `carrier` is the later commit with which it was applied, if any.
    pub fn wait_on_main(&self, commit: &CommitId, carrier: Option<&CommitName>) -> WaitReport {
        let (view, name) = (self.view, CommitName::new(MAIN_SOURCE, commit));
        let status = view.commit(carrier.unwrap_or(&name)).map(|known| &known.status);
        let own = view.origins_in(MAIN_SOURCE).filter_map(|(key, _)| view.object(key));
        let unsettled = own.filter(|o| self.contains(o) && !health::of(view, o).settled);
        let waiting: Vec<String> =
            unsettled.take(wait::LINES_MAX).map(|o| wait::unsettled_line(view, o)).collect();
        let has_failed = wait::wait_on_rollout(view, &name, carrier).outcome == WaitOutcome::Failed;
        let (outcome, text) = match status {
            Some(status) if status.state == CommitState::Refused => {
                (WaitOutcome::Failed, "was rejected, so nothing changed")
            }
            Some(status)
                if status.failure.is_some() || wait::reverted(view, &name, carrier).is_some() =>
            {
                (WaitOutcome::Failed, "was reverted")
            }
            _ if status.is_none_or(|status| status.timings.admitted_at.is_none()) => {
                (WaitOutcome::Pending, "has not been applied yet")
            }
            _ if waiting.is_empty() => (WaitOutcome::Healthy, "is healthy"),
            _ if has_failed => (WaitOutcome::Failed, "failed to roll out"),
            _ => (WaitOutcome::Pending, "is progressing"),
        };
        let message = format!("{} {text} in namespace {}", commit.short(), self.namespace);
        WaitReport {
            commit: commit.to_string(),
            outcome,
            message,
            waiting,
            ..WaitReport::default()
        }
    }

    fn contains(&self, object: &Object) -> bool {
        object.key().namespace == self.namespace
    }

    fn only_source(&self) -> Option<(&'a str, &'a GitSource)> {
        self.sources.first().copied().filter(|_| self.sources.len() == 1)
    }

    fn commits_of(&self, name: &str) -> OwnSource {
        let running = cluster::running_of(self.view, name);
        let latest = cluster::latest_of(self.view, name);
        let status = latest.map(|commit| commit.status.clone()).unwrap_or_default();
        let more = rollbacks::warnings(self.view, &status.warnings, Some((name, self.namespace)));
        OwnSource {
            name: name.to_owned(),
            commit: latest.and_then(cluster::id_of),
            state: latest.map(|commit| commit.status.state),
            reason: status.reason,
            message: status.message,
            problems: status.problems,
            warnings: [more, status.warnings].concat(),
            running: running.map(cluster::summary),
        }
    }
}
