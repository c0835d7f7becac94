//! Determines when a world has settled, and then checks it.

use std::{collections::BTreeMap, time::Duration};

use delivery::{admit::is_news, rollback, source_order::waits_for, unpushed};
use k8s_openapi::api::core::v1::Pod;
use kinds::{Commit, CommitState, GitSource, RolloutState};
use leader::ServerFacts;
use model::{CommitId, CommitName, Key, Revision};
use state::{MAIN_SOURCE, View};

use super::world::World;

/// The time without a change after which a world is considered settled: longer than any step of a
/// pod takes.
const QUIET: Duration = Duration::from_secs(3);

/// The result of waiting for a world to settle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rest {
    /// Nothing is left to do.
    Reached,
    /// The work that remained at the timeout.
    Missed(String),
}

impl World {
    /// Runs the world until nothing is left to do, for at most `limit`.
    pub(super) fn settle(&mut self, limit: Duration) -> Rest {
        let until = self.now + limit;
        loop {
            let missing = self.unrest();
            let Some(missing) = missing else { return Rest::Reached };
            if self.failure.is_some() || !self.step(until) {
                self.now = self.now.max(until.min(self.now + limit));
                return Rest::Missed(missing);
            }
        }
    }

    /// The remaining work; `None` once settled.
    pub(super) fn unrest(&self) -> Option<String> {
        if self.now < self.changed_at + QUIET {
            return Some("State changed a moment ago".to_owned());
        }
        let Some(view) = self.view() else { return Some("no leader".to_owned()) };
        if let Some(late) = (0..self.log.servers.len()).find(|s| self.log.is_behind(*s)) {
            return Some(format!("server {} lags", late + 1));
        }
        if self.leading.as_ref().and_then(|l| l.drive_at).is_some_and(|at| at <= self.now) {
            return Some("a controller round is due".to_owned());
        }
        let sources: Vec<&str> =
            view.list::<GitSource>(None).map(|(o, _)| &*o.key().name).collect();
        let sources = || sources.iter().copied().chain([MAIN_SOURCE]);
        if sources().any(|source| rollback::due(&view, source).is_some()) {
            return Some("a rollback is due".to_owned());
        }
        if self.repository.answers() {
            let is_new = |source: &str, tip: &CommitId| {
                let live = view.get::<GitSource>("", source);
                // A unit evaluates only the commits that affect it.
                let is_unit = live.is_some_and(|live| live.parent().is_some());
                !is_unit
                    && is_news(&view, source, tip, self.clocks().now)
                    && waits_for(&view, source, tip).is_none()
            };
            if let Some(tip) = &self.repository.tip
                && sources().any(|source| is_new(source, tip))
            {
                return Some(format!("commit {} has not been evaluated", tip.short()));
            }
            let is_pushable = |source: &str| {
                let why = unpushed::of(&view, source).map(|unpushed| unpushed.why.as_str());
                unpushed::next_push(&view, source).is_some()
                    && why != Some(unpushed::BRANCH_NOT_RUNNING)
            };
            if sources().any(is_pushable) {
                return Some("a commit is not pushed".to_owned());
            }
            if !self.has_exported() {
                return Some("the status branch is not up to date".to_owned());
            }
        }
        let head = |source| view.commit_of(source, &view.head_of(source)?.commit);
        let mut states = sources().filter_map(head).map(|commit| commit.status.state);
        let is_open =
            |state: &CommitState| !matches!(state, CommitState::Healthy | CommitState::Degraded);
        if let Some(open) = states.find(is_open) {
            return Some(format!("the head is {}", report::state_word(open)));
        }
        let is_rolling = |commit: &Commit| {
            commit.status.rollout.as_ref().is_some_and(|r| r.state == RolloutState::Progressing)
        };
        if view.list::<Commit>(None).any(|(_, commit)| is_rolling(commit)) {
            return Some("a rollout is in progress".to_owned());
        }
        None
    }

    /// Checks the invariants of a settled world without faults.
    pub(super) fn examine_rest(&mut self) {
        self.log.examine_all();
        self.examine_log();
        let Some(view) = self.view() else { return };
        self.examine_plans(&view);
        self.examine_nodes(&view);
        self.examine_status(&view);
        self.examine_reverts();
        self.examine_notes(&view);
        self.check_notifications(&view);
        self.examine_history();
    }

    /// Checks that each commit of the main source that has an outcome has a note of it.
    fn examine_notes(&mut self, view: &View) {
        if !self.repository.answers() || view.outbox().next().is_some() {
            return;
        }
        let over = |commit: &Commit| commit.status.state != CommitState::Admitted;
        let all = view.list::<Commit>(None).filter(|(_, commit)| over(commit));
        let names = all.filter_map(|(object, _)| CommitName::parse(&object.key().name));
        let mut mine = names.filter(CommitName::is_main).map(|name| name.id);
        let missing = mine.find(|id| !self.repository.notes.contains_key(id));
        if let Some(id) = missing {
            self.fail(format!("commit {id} has no note"));
        }
    }

    /// Checks that no commit is reverted twice.
    fn examine_reverts(&mut self) {
        if let Some(twice) = self.repository.reverted_twice() {
            self.fail(format!("{twice} was reverted twice"));
        }
    }

    /// Checks that a full pass over all objects plans no command: then a settled world stays
    /// settled, and incremental planning has the same result as full planning.
    fn examine_plans(&mut self, view: &View) {
        let (Some(leading), clocks) = (&self.leading, self.clocks()) else { return };
        let planned = leading.driver.with_full_resync().next(
            view,
            &leading.agents,
            ServerFacts::default(),
            clocks,
        );
        if let Some(planned) = planned.into_iter().next() {
            let (who, key, what) = (planned.controller, planned.key, planned.commands);
            self.fail(format!("settled, but {who} still wants to change {key}: {what:?}"));
        }
    }

    /// Checks that connected nodes run exactly the pods that State has for them.
    fn examine_nodes(&mut self, view: &View) {
        let mut wrong = None;
        for (name, node) in self.nodes.iter().filter(|(_, n)| n.agent.is_some()) {
            if node.machine.hangs || self.is_cut(name) {
                continue;
            }
            let wanted: BTreeMap<&str, &Key> =
                view.pods_on(name).map(|o| (o.uid(), o.key())).collect();
            for (uid, _) in node.machine.uids() {
                if !wanted.contains_key(uid) {
                    let left = node.machine.uids().collect::<Vec<_>>();
                    wrong = Some(format!("{name} has orphaned resources of pod {uid}: {left:?}"));
                }
            }
            let ready: Vec<(&str, &Key)> = view
                .pods_on(name)
                .filter(|o| o.view::<Pod>().is_some_and(controllers::pods::is_ready))
                .map(|o| (o.uid(), o.key()))
                .collect();
            for (uid, key) in ready {
                if !node.machine.uids().any(|(u, runs)| u == uid && runs) {
                    wrong = Some(format!("{key} is ready on {name}, but is not running there"));
                }
            }
        }
        if let Some(text) = wrong {
            self.fail(text);
        }
    }

    /// Checks that the status branch equals one that is written from State in a single pass.
    fn examine_status(&mut self, view: &View) {
        if !self.repository.answers() || view.head().is_none() {
            return;
        }
        let whole = report::status_branch(view, Revision(0));
        let wanted: BTreeMap<&String, &Vec<u8>> =
            whole.files.iter().filter_map(|(p, c)| Some((p, c.as_ref()?))).collect();
        let there: BTreeMap<&String, &Vec<u8>> = self.repository.status_tree.iter().collect();
        let mut paths = wanted.keys().chain(there.keys());
        let differs = paths.find(|p| wanted.get(**p) != there.get(**p)).map(|p| (*p).clone());
        if let Some(path) = differs {
            let show = |bytes: Option<&&Vec<u8>>| {
                bytes.map_or("nothing".into(), |b| String::from_utf8_lossy(b).into_owned())
            };
            let (is, should) = (show(there.get(&path)), show(wanted.get(&path)));
            self.fail(format!("status branch: {path} is\n{is}\nbut should be\n{should}"));
        }
    }
}
