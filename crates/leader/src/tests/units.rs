//! Units whose syncs overlap.

use std::{collections::BTreeSet, sync::Arc};

use delivery::{
    admit::Candidate,
    candidate::Facts,
    units::{self, SourceDirectory},
};
use kinds::{CommitSpec, GitSource};
use model::RequestId;
use render::Manifests;
use state::{Draft, LOG_VERSION, View};

use super::*;

/// A source with the units `team-from` and `team-to`.
struct Team {
    cluster: Cluster,
    scheduler: UnitScheduler,
    tip: CommitId,
    now: Timestamp,
}

impl Team {
    /// Both units have applied a commit, and `team-from` has the ConfigMap `moved`. Both have
    /// started to sync the next commit.
    fn syncing() -> Self {
        let mut cluster = Cluster::web();
        cluster.put(&json!({
            "apiVersion": "mainstay.io/v1", "kind": "GitSource", "metadata": { "name": "team" },
            "spec": { "url": "https://example.org/team.git", "atomic": "unit" },
        }));
        let mut team =
            Self { cluster, scheduler: UnitScheduler::new("team"), tip: first(), now: at(0) };
        team.start_syncs();
        for (unit, maps) in [("team-from", &["from", "moved"][..]), ("team-to", &["to"])] {
            assert_eq!(team.candidate(&team.view(), unit, maps, "").problems, []);
            team.sync(&team.view(), unit, maps, "");
        }
        team.tip = CommitId::parse(SECOND).unwrap();
        team.start_syncs();
        team
    }

    fn view(&self) -> View {
        self.cluster.state.view().clone()
    }

    fn start_syncs(&mut self) {
        let directory = Arc::new(SourceDirectory { is_used: true, ..SourceDirectory::default() });
        let tip = units::Tip {
            commit: self.tip.clone(),
            folders: ["from", "to"].map(|name| (name.to_owned(), directory.clone())).into(),
            beside: Vec::new(),
            trailers: Vec::new(),
            problems: Vec::new(),
        };
        let plan = units::plan(&self.view(), "team", &tip, at(0), at(0)).unwrap();
        plan.commands.into_iter().for_each(|command| self.cluster.run(command));
        let changed = ["team-from", "team-to"].map(|name| (name.to_owned(), SyncNeed::Yes));
        let view = self.view();
        self.scheduler.set_tip(&view, &tip, at(0), Vec::new(), changed.into(), BTreeSet::new());
        for _ in 0..2 {
            assert!(matches!(self.scheduler.next(&view, at(0)), Ok(Some(UnitWork::Sync(..)))));
        }
    }

    /// The tip of a unit with these ConfigMaps, and more YAML, compared with a View.
    fn candidate(&self, view: &View, unit: &str, maps: &[&str], more: &str) -> Candidate {
        let map = |name: &&str| {
            format!(
                "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, namespace: default}}}}\n---\n"
            )
        };
        let text = maps.iter().map(map).collect::<String>() + more;
        let mut manifests = Manifests::default();
        manifests
            .put(render::render_file("all.yaml", text.as_bytes()).into(), &mut BTreeSet::new());
        let facts = Facts {
            commit: self.tip.clone(),
            spec: CommitSpec { source: unit.to_owned(), ..CommitSpec::default() },
            trailers: Vec::new(),
            per_commit: Default::default(),
            seen_at: at(0),
        };
        let spec = &view.get::<GitSource>("", unit).unwrap().spec;
        delivery::admit::candidate(view, spec, facts, &manifests, None, Vec::new())
    }

    /// Completes the sync of a unit that took `view` before it rendered.
    fn sync(&mut self, view: &View, unit: &str, maps: &[&str], more: &str) -> UnitOutcome {
        let mut candidate = self.candidate(view, unit, maps, more);
        let outcome = match self.scheduler.rendered(view, &mut candidate, None, self.now) {
            true => UnitOutcome::Postponed,
            false => self.record(view, candidate),
        };
        self.scheduler.finished(&self.view(), unit, outcome, at(0));
        outcome
    }

    fn record(&mut self, view: &View, candidate: Candidate) -> UnitOutcome {
        let mut commit_sync = CommitSync::new(view, candidate, Vec::new());
        while let Some(work) = commit_sync.next(at(0)).unwrap() {
            if let CommitSyncWork::Propose(commands) = work {
                let view = self.view();
                let id = RequestId(1000 + u128::from(view.revision().0));
                let entry = Draft::new(commands).entry(&view, id, self.now, LOG_VERSION);
                commit_sync.ended(self.cluster.state.apply(entry), |problems| problems).unwrap();
            }
        }
        match commit_sync.verdict() {
            Some(Verdict::Admitted) => UnitOutcome::Applied,
            _ => UnitOutcome::Recorded,
        }
    }

    /// The unit that owns the ConfigMap `moved`, which must exist.
    fn owner(&self) -> Option<String> {
        let (view, moved) = (self.view(), key("ConfigMap/default/moved"));
        assert!(view.object(&moved).is_some(), "the object was deleted");
        view.origin(&moved).map(|origin| origin.source.to_string())
    }
}

const INVALID: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: Invalid Name}}";

#[test]
fn receiver_is_not_rejected_if_the_owner_let_go_while_it_rendered() {
    let mut team = Team::syncing();
    let before = team.view();
    assert_eq!(team.sync(&before, "team-from", &["from"], ""), UnitOutcome::Applied);

    assert_eq!(team.sync(&before, "team-to", &["to", "moved"], ""), UnitOutcome::Postponed);

    let view = team.view();
    let next = team.scheduler.next(&view, at(0)).unwrap();
    assert!(matches!(&next, Some(UnitWork::Sync(unit, _)) if unit == "team-to"), "{next:?}");
    team.sync(&view, "team-to", &["to", "moved"], "");
    assert_eq!(team.owner().as_deref(), Some("team-to"));
}

#[test]
fn object_is_kept_if_its_receiver_was_rejected_while_the_owner_rendered() {
    let mut team = Team::syncing();
    let before = team.view();
    team.now = at(10);
    assert_eq!(team.sync(&before, "team-to", &["to", "moved"], INVALID), UnitOutcome::Recorded);

    assert_eq!(team.sync(&before, "team-from", &["from"], ""), UnitOutcome::Applied);

    assert_eq!(team.owner(), None);
}

#[test]
fn deferred_deletion_is_not_decided_with_a_view_that_lacks_a_result() {
    let mut team = Team::syncing();
    team.sync(&team.view(), "team-from", &["from"], "");
    let before = team.view();
    team.sync(&before, "team-to", &["to", "moved"], INVALID);

    let next = team.scheduler.next(&before, at(0)).unwrap();

    assert!(next.is_none(), "{next:?}");
}

#[test]
fn commit_does_not_delete_an_object_that_a_sibling_adopted_after_its_validation() {
    let mut team = Team::syncing();
    let before = team.view();
    let late = team.candidate(&before, "team-from", &["from"], "");
    assert_eq!(late.deletes, [key("ConfigMap/default/moved")]);
    let mut waiting = late.clone();
    waiting.wait_for(model::Problem::default().with_reason(model::ProblemReason::UnitPending));
    team.record(&before, waiting);
    team.sync(&team.view(), "team-to", &["to", "moved"], "");

    assert_eq!(team.record(&before, late), UnitOutcome::Applied);

    assert_eq!(team.owner().as_deref(), Some("team-to"));
}

#[test]
fn deferred_deletion_waits_while_a_held_commit_is_being_replaced() {
    let mut team = Team::syncing();
    team.sync(&team.view(), "team-from", &["from"], "");
    let view = team.view();
    let mut held = team.candidate(&view, "team-to", &["to", "moved"], "");
    team.scheduler.rendered(&view, &mut held, None, at(0));
    held.wait_for(model::Problem::default().with_reason(model::ProblemReason::DependencyNotReady));
    team.record(&view, held);
    team.scheduler.finished(&team.view(), "team-to", UnitOutcome::Recorded, at(0));
    team.scheduler.request("team-to", SyncCause::Retry);
    assert!(matches!(team.scheduler.next(&team.view(), at(0)), Ok(Some(UnitWork::Sync(..)))));

    team.tip = CommitId::parse(&"3".repeat(40)).unwrap();
    let later = team.candidate(&team.view(), "team-to", &["to", "moved"], "");
    let commands = delivery::admit::admit(&team.view(), &later, at(0)).unwrap();
    let before_adoption = commands.into_iter().take_while(|one| !matches!(one, Command::Adopt(_)));
    before_adoption.for_each(|command| team.cluster.run(command));

    while let Some(UnitWork::Propose(command)) = team.scheduler.next(&team.view(), at(0)).unwrap() {
        team.cluster.run(command);
    }
    assert_eq!(team.owner(), None);
}
