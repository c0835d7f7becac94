//! Decides which release a commit starts, and which ones it supersedes.
//!
//! The previous stable version takes no steps, a new one takes them, and an aborted one needs
//! a retry. A commit that changes the version of any member supersedes the release. Members that go
//! back leave it; the others start again at the first step, against the same stable version.

use std::collections::{BTreeMap, BTreeSet};

use canary::{
    Member, Phase, Release, RolloutStage,
    history::{self, Fingerprint, VersionHistory},
    settings::{Plan, STEPS, Settings},
    sizing::CanarySizing,
    versions::{self, CONFIG_REVISION, available, has_template},
};
use k8s_openapi::api::apps::v1::Deployment;
use kinds::{CommitPurpose, canary::CanaryStatus};
use model::{CommitId, Key, Object, Problem, Timestamp};
use state::{DesiredObject, View};

use super::{
    changes::{RESTART_MARKERS, VersionChanges, template_of},
    copies::{attached, configuration, copy},
    deferral::can_defer,
    request::TRAILER,
    validation::{HOW_TO_SKIP, obstacle, service_obstacle, unweighted_service},
};
use crate::{
    candidate::{Candidate, changes_nothing},
    failure::RETRY_TRAILER,
};

/// Maximum number of Deployments in a release, whose record is written every few seconds.
const MEMBERS_MAX: usize = 100;

/// Maximum number of deletions that wait for a promotion.
const DEFERRED_MAX: usize = 1000;

/// What a commit does about releases.
#[derive(Default)]
pub(crate) struct Start {
    /// The objects that are stored with the commit, but are not managed by Git.
    pub(crate) objects: Vec<DesiredObject>,
    /// The commit's deletions that wait for the promotion.
    pub(crate) deferred: BTreeSet<Key>,
    /// The status of the new release, if there is one with steps.
    pub(super) status: Option<CanaryStatus>,
    /// Its Deployments, each with the most pods that run beside the stable ones.
    pub(super) additional_pods: Vec<(Object, i32)>,
    pub(super) problems: Vec<Problem>,
    pub(super) warnings: Vec<Problem>,
}

/// The move of a Deployment from one version to another.
struct Transition {
    history: VersionHistory,
    from: Fingerprint,
    to: Fingerprint,
    /// Whether it returns to a stable version, without steps.
    goes_back: bool,
}

impl Transition {
    fn new(
        history: VersionHistory,
        from: Fingerprint,
        to: Fingerprint,
        candidate: &Candidate,
    ) -> Self {
        let goes_back = match history.distance(&to) {
            Some(0) => true,
            _ if candidate.canary.insists => false,
            Some(1) => true,
            // An older version may also come from a stale branch.
            Some(_) => {
                candidate.purpose == CommitPurpose::Rollback || !candidate.reverts.is_empty()
            }
            None => false,
        };
        Self { history, from, to, goes_back }
    }
}

struct Planner<'a> {
    view: &'a View,
    candidate: &'a Candidate,
    head: &'a CommitId,
    changes: VersionChanges<'a>,
    transitions: BTreeMap<Key, Transition>,
    /// The release with steps, and what each of its members asks for.
    release: Release,
    plans: Vec<Plan>,
    /// The release without steps, which only restarts pods for their configuration.
    restart: Release,
    start: Start,
}

pub(crate) fn plan(view: &View, candidate: &Candidate) -> Start {
    let head = view.head_of(&candidate.spec.source).map(|head| &head.commit);
    let start = Start { objects: candidate.canary.resumed.clone(), ..Start::default() };
    if head.is_none() && canary::active(view).next().is_none() {
        return start;
    }
    let mut planner = Planner {
        view,
        candidate,
        head: head.unwrap_or(&candidate.commit),
        changes: VersionChanges::new(view, candidate),
        transitions: BTreeMap::new(),
        release: Release::new(candidate.name(), candidate.seen_at),
        plans: Vec::new(),
        restart: Release::new(candidate.name(), Timestamp(candidate.seen_at.0 + 1)),
        start,
    };
    for earlier in canary::active(view) {
        if planner.interrupts(earlier) {
            planner.supersede(earlier);
        }
    }
    for live in planner.changes.suspects().into_iter().filter_map(|key| view.object(key)) {
        match RolloutStage::of(view, live) {
            RolloutStage::Held(record) => planner.reject_new_version(live.key(), record.key()),
            RolloutStage::Ordinary if planner.needs_history(live) => {
                planner.consider(live.key(), false)
            }
            _ => {}
        }
    }
    planner.finish()
}

impl Planner<'_> {
    /// A Deployment may move to another source during its release.
    fn interrupts(&self, earlier: &Release) -> bool {
        let mut own = earlier
            .members
            .iter()
            .map(|one| &one.deployment)
            .filter(|key| self.changes.is_own(key));
        own.any(|key| {
            self.changes.changes_version(key)
                || earlier.status.phase == Phase::Aborted && self.is_empty_retry()
        })
    }

    /// Whether all that the commit does is to ask for a retry.
    fn is_empty_retry(&self) -> bool {
        let Self { view, candidate, .. } = self;
        candidate.canary.retries && !candidate.is_head(view) && changes_nothing(view, candidate)
    }

    /// Whether the commit makes no choice of a version, so that it is never rejected for one.
    fn is_involuntary(&self) -> bool {
        self.candidate.purpose == CommitPurpose::Operation
            || self.candidate.canary.is_automatic_rollback
    }

    /// Whether the commit changes the version of a Deployment that has or had steps.
    fn needs_history(&self, live: &Object) -> bool {
        let key = live.key();
        let has_steps = self.requested_plan(key).is_some()
            || self.view.object(&history::key_for(key)).is_some();
        has_steps && self.changes.changes_version(key)
    }

    /// `None` for a Deployment that the commit deletes.
    fn transition(&mut self, key: &Key) -> Option<&mut Transition> {
        let changes = &self.changes;
        let (live, next) = self.view.object(key).zip(changes.next(key))?;
        Some(self.transitions.entry(key.clone()).or_insert_with(|| {
            Transition::new(
                changes.history(live),
                changes.live_version(live, live),
                changes.next_version(next),
                self.candidate,
            )
        }))
    }

    /// The steps that the commit or the manifest asks for.
    fn requested_plan(&self, key: &Key) -> Option<Plan> {
        let annotated = self.changes.next(key).filter(|next| next.annotation(STEPS).is_some());
        let own = annotated.and_then(|next| Settings::of(next).plan);
        let request = &self.candidate.canary;
        let applies = |plan: &Plan| {
            !request.only_adds_caution || own.as_ref().is_none_or(|own| plan.is_as_cautious_as(own))
        };
        request.plan.clone().filter(applies).or(own)
    }

    fn supersede(&mut self, earlier: &Release) {
        let mut ended = earlier.clone();
        let mut staying = Vec::new();
        let starts_again = match earlier.status.phase {
            Phase::Progressing => true,
            Phase::Promoted => false,
            _ => {
                self.is_empty_retry()
                    || earlier.members.iter().any(|one| {
                        self.changes.changes_version(&one.deployment) && !self.leaves_steps(one)
                    })
            }
        };
        for member in &earlier.members {
            if !starts_again && !self.changes.changes_version(&member.deployment) {
                staying.push(member.clone());
            } else if earlier.is_unfinished() {
                self.replace_unfinished(member, &mut ended);
            } else {
                self.replace_promoted(member, &mut ended);
            }
        }
        ended.supersede(&format!("superseded by {}", self.candidate.commit.short()));
        self.attach(Some(Release { members: staying, ..ended }.to_object()), &earlier.members);
    }

    /// Whether the member of an unfinished release is deleted, goes back, or skips its steps.
    fn leaves_steps(&mut self, member: &Member) -> bool {
        let goes_back = self.transition(&member.deployment).is_none_or(|one| one.goes_back);
        let skips = self.candidate.canary.skips && self.changes.changes_version(&member.deployment);
        goes_back || skips || self.changes.returns_to_stable(member)
    }

    /// Whether the stable pods have other configuration, but would count as up to date.
    fn needs_restart(&self, member: &Member) -> bool {
        self.changes.has_stable_template(member) && !self.changes.returns_to_stable(member)
    }

    fn replace_unfinished(&mut self, member: &Member, ended: &mut Release) {
        let key = &member.deployment;
        ended.retired.extend(versions::newest(self.view, key).map(|set| set.key().clone()));
        self.reject_aborted_version(key);
        if self.leaves_steps(member) {
            if self.needs_restart(member) {
                self.add(member.clone(), Plan::default());
            }
            return;
        }
        self.release.deferred.append(&mut ended.deferred);
        // Only a person's new attempt gives traffic to what has failed.
        if ended.status.phase == Phase::Aborted && self.is_involuntary() {
            self.release.status = ended.status.clone();
            self.release.blameless = ended.blameless.clone();
        }
        self.add(member.clone(), self.requested_plan(key).unwrap_or_else(|| ended.plan()));
    }

    fn replace_promoted(&mut self, member: &Member, ended: &mut Release) {
        let (view, key) = (self.view, &member.deployment);
        if self.candidate.canary.insists || !self.changes.returns_to_stable(member) {
            return self.consider(key, self.needs_restart(member));
        }
        self.transition(key);
        ended.retired.remove(&member.stable_key());
        // With fewer stable pods, a rolling update leads back.
        if Some(available(view.object(&member.stable_key())))
            >= view.object(key).map(versions::desired)
        {
            ended.retired.extend(versions::newest(view, key).map(|set| set.key().clone()));
        }
    }

    fn reject_aborted_version(&mut self, key: &Key) {
        let transition = self.transition(key).filter(|one| !one.goes_back);
        let aborted_in =
            transition.and_then(|one| one.history.unpromoted(&one.to)?.aborted_in.clone());
        if let Some(commit) =
            aborted_in.filter(|_| !self.candidate.canary.retries && !self.is_involuntary())
        {
            let message = format!(
                "{key} would get the version that was aborted in {}: revert or fix that version, or \
                 push an empty commit with the trailer \"{RETRY_TRAILER}: yes\"",
                commit.short()
            );
            self.start.problems.push(self.changes.problem(key, message));
        }
    }

    /// Without its record, nothing says which version of a Deployment is stable, so it can only go
    /// back to a version that has pods.
    fn reject_new_version(&mut self, key: &Key, record: &Key) {
        let Some(next) = self.changes.next(key).and_then(template_of) else { return };
        let has_pods = versions::replica_sets(self.view, key).any(|(object, set)| {
            available(Some(object)) > 0 && has_template(set, next, &RESTART_MARKERS)
        });
        if self.changes.changes_template(key) && !has_pods {
            let message = format!(
                "{key} cannot get a new version while {record} cannot be read: see `mainstay status`"
            );
            self.start.problems.push(self.changes.problem(key, message));
        }
    }

    /// Adds a Deployment that is in no unfinished release, if its new version needs one.
    fn consider(&mut self, key: &Key, needs_restart: bool) {
        self.reject_aborted_version(key);
        let has_replicas = self.changes.next(key).is_some_and(|next| versions::desired(next) > 0);
        let plan = self.choose_plan(key).or(needs_restart.then(Plan::default));
        let Some(plan) = plan.filter(|_| has_replicas) else { return };
        let Some(stable) = stable_set(self.view, key) else {
            let message =
                format!("{key} is updated without a canary, because it has no available pod");
            return self.start.warnings.push(self.changes.problem(key, message));
        };
        let member = Member {
            deployment: key.clone(),
            stable: stable.key().name.to_string(),
            stable_commit: self.head.clone(),
            copied: BTreeSet::new(),
            config_revision: None,
        };
        self.add(member, plan);
    }

    /// The steps for a new version: none for a mere restart, and `None` for an ordinary update.
    fn choose_plan(&mut self, key: &Key) -> Option<Plan> {
        let requested = self.requested_plan(key);
        let Candidate { purpose, canary, .. } = self.candidate;
        let keeps_template = !self.changes.changes_template(key);
        let transition = self.transition(key)?;
        let Transition { history, from, to, .. } = &*transition;
        let earlier = history.unpromoted(to).map(|attempt| attempt.plan.clone());
        let skips = match purpose {
            CommitPurpose::Change => canary.skips,
            CommitPurpose::Operation => true,
            // It names a commit that ran, perhaps before the history began.
            CommitPurpose::Rollback => earlier.is_none(),
        };
        if !skips && !transition.goes_back {
            return requested.or(earlier);
        }
        // A release restarts the pods for their configuration, so its revert must too.
        (keeps_template && (requested.is_some() || history.undoes_release(from, to)))
            .then(Plan::default)
    }

    fn add(&mut self, mut member: Member, plan: Plan) {
        let (view, key) = (self.view, &member.deployment.clone());
        let Some(next) = self.changes.next(key) else { return };
        let Some((template, stable)) = template_of(next).zip(view.object(&member.stable_key()))
        else {
            return;
        };
        let has_steps = !plan.steps.is_empty();
        let services =
            || self.changes.written.values().find_map(|one| service_obstacle(view, one, stable));
        if let Some(why) = obstacle(view, next).or_else(|| obstacle(view, stable)).or_else(services)
        {
            let problem = self.changes.problem(key, format!("{why}; {HOW_TO_SKIP}"));
            return self.start.problems.extend(has_steps.then_some(problem));
        }
        if self.changes.changes_version(key) {
            let mut running = versions::replica_sets(view, key).filter(|(set, _)| {
                set.key().name == member.stable || view.owned_by(set.uid()).next().is_some()
            });
            let is_ambiguous =
                running.any(|(_, set)| has_template(set, template, &[CONFIG_REVISION]));
            member.config_revision = is_ambiguous.then(|| self.candidate.commit.short().to_owned());
        }
        self.copy_configuration(&mut member, stable, has_steps);
        if !has_steps {
            return self.restart.members.push(member);
        }
        let unweighted =
            self.changes.written.values().find_map(|one| unweighted_service(one, stable, template));
        self.start.warnings.extend(unweighted.map(|message| self.changes.problem(key, message)));
        if self.candidate.canary.plan.as_ref().is_some_and(|asked| *asked != plan) {
            let message = format!(
                "{key} keeps its own steps: outside the last paragraph, {TRAILER} can only add caution"
            );
            self.start.warnings.push(self.changes.problem(key, message));
        }
        if let Some(why) = self.why_steps_may_surprise(key, stable) {
            let command =
                format!("mainstay canary promote {} -n {} --full", key.name, key.namespace);
            let message = format!("{key} takes its steps, {why}: `{command}` skips them");
            self.start.warnings.push(self.changes.problem(key, message));
        }
        self.release.members.push(member);
        self.plans.push(plan);
    }

    fn why_steps_may_surprise(&self, key: &Key, stable: &Object) -> Option<&'static str> {
        let Candidate { canary, reverts, .. } = self.candidate;
        let Transition { history, to, .. } = self.transitions.get(key)?;
        let ran_before = history.distance(to).is_some() || history.unpromoted(to).is_some();
        if available(Some(stable)) == 0 {
            Some("although its stable version has no available pod")
        } else if canary.has_skip && !canary.skips {
            Some("because not all commits that are applied together skip them")
        } else if canary.insists
            || canary.retries
            || self.is_involuntary()
            || !self.changes.changes_version(key)
        {
            None
        } else {
            (ran_before || !reverts.is_empty()).then_some(
                "because this version was rolled back, or is not the previous stable one",
            )
        }
    }

    /// Gives the stable version copies of its ConfigMaps and Secrets.
    fn copy_configuration(&mut self, member: &mut Member, stable: &Object, has_steps: bool) {
        let used =
            template_of(stable).map(|template| configuration(template, &stable.key().namespace));
        for key in used.into_iter().flatten() {
            let is_copied = member.copied.contains(&key);
            if is_copied || self.changes.is_own(&key) {
                let from = if is_copied { member.copy_of(&key) } else { key.clone() };
                // Without steps, mounted files change at once, as they do outside a release.
                let from =
                    if has_steps { self.view.object(&from) } else { self.changes.next(&key) };
                self.attach(copy(member, &key, from), std::slice::from_ref(member));
                member.copied.insert(key);
            }
        }
    }

    fn attach(&mut self, object: Option<Object>, members: &[Member]) {
        let origin = members.iter().find_map(|member| self.changes.origin(&member.deployment));
        self.start
            .objects
            .extend(object.zip(origin).map(|(object, origin)| attached(object, origin)));
    }

    fn finish(mut self) -> Start {
        if let Some(plan) = self.plans.iter().min_by_key(|plan| plan.risk()).cloned() {
            self.defer_deletions();
            self.set_steps(plan);
        } else if let Some(why) = self.why_trailer_has_no_effect() {
            let message = format!("{TRAILER} has no effect: {why}");
            self.start.warnings.push(Problem { message, ..Problem::default() });
        }
        for mut release in [self.release.clone(), self.restart.clone()] {
            if release.members.is_empty() {
                continue;
            }
            if release.members.len() > MEMBERS_MAX || release.deferred.len() > DEFERRED_MAX {
                let message = format!(
                    "a canary can change at most {MEMBERS_MAX} Deployments and delete {DEFERRED_MAX} objects: split the commit"
                );
                self.start.problems.push(Problem { message, ..Problem::default() });
            }
            if release.status.phase == Phase::Progressing {
                release.status.message = "starting the new version".to_owned();
            }
            release.status.deployments = release.members.iter().map(Member::name).collect();
            release.deadline_seconds = self.candidate.deadline_seconds;
            self.attach(Some(release.to_object()), &release.members);
            if !release.status.steps.is_empty() {
                self.start.status = Some(release.status);
            }
        }
        for (key, Transition { history, .. }) in &self.transitions {
            let record = history.to_object().zip(self.changes.origin(key));
            self.start.objects.extend(record.map(|(object, origin)| attached(object, origin)));
        }
        self.start
    }

    /// For a commit that starts no steps. One that changes nothing may be meant for another source.
    fn why_trailer_has_no_effect(&self) -> Option<&'static str> {
        let Self { view, candidate, .. } = self;
        let has_steps = candidate.canary.plan.is_some();
        if !(has_steps || candidate.canary.skips) || candidate.is_head(view) {
            return None;
        }
        let is_running = |one: &Release| {
            one.commit.source == candidate.spec.source && one.status.phase == Phase::Progressing
        };
        if self.transitions.is_empty() && canary::active(view).any(is_running) {
            return Some(
                "it does not change a running release; `mainstay canary promote --full` ends its steps",
            );
        }
        (has_steps && !self.changes.written.is_empty()).then_some("the commit starts no release")
    }

    fn defer_deletions(&mut self) {
        let waits = |key: &&Key| {
            self.view.object(key).is_some_and(|one| can_defer(&self.release.members, one))
        };
        self.start.deferred = self.candidate.deletes.iter().filter(waits).cloned().collect();
        self.release.deferred.extend(self.start.deferred.iter().cloned());
    }

    fn set_steps(&mut self, plan: Plan) {
        if self.release.status.phase != Phase::Progressing {
            return;
        }
        if self.plans.iter().any(|other| *other != plan) {
            let message = "the Deployments have different canary steps; all of them will use the most cautious steps";
            self.start.warnings.push(Problem { message: message.to_owned(), ..Problem::default() });
        }
        self.release.status.strategy = plan.strategy;
        self.release.status.steps.clone_from(&plan.steps);
        for Member { deployment, .. } in &self.release.members {
            if let Some(Transition { history, to, .. }) = self.transitions.get_mut(deployment) {
                history.record_attempt(to, plan.clone(), None);
            }
            let with_peak = |next: &Object| {
                (next.clone(), CanarySizing::new(self.view, &self.release, next).peak())
            };
            self.start.additional_pods.extend(self.changes.next(deployment).map(with_peak));
        }
    }
}

/// The ReplicaSet against which a new version is compared: the newest, if it has available pods
/// or has had all of them. Its only pod may just be restarting.
fn stable_set<'a>(view: &'a View, key: &Key) -> Option<&'a Object> {
    let newest = versions::newest(view, key).map(Object::key);
    let live = view.object(key).filter(|live| versions::desired(live) > 0)?;
    let mut conditions = live
        .view::<Deployment>()?
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let was_rolled_out = conditions
        .any(|one| one.reason.as_deref() == Some("NewReplicaSetAvailable"))
        || matches!(RolloutStage::of(view, live), RolloutStage::Switched(..));
    versions::replica_sets(view, key)
        .map(|(set, _)| set)
        .filter(|set| {
            available(Some(set)) > 0
                || was_rolled_out && Some(set.key()) == newest && versions::size(set) > 0
        })
        .filter(|set| versions::retired_by(view, set.key()).is_none())
        .max_by_key(|set| (Some(set.key()) == newest, available(Some(set))))
}
