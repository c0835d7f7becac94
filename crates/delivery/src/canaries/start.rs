//! Decides which release a commit starts, and which ones it supersedes.
//!
//! A version of a Deployment is its pod template with its configuration. A commit that changes the
//! version of any member supersedes the release. Members that are back at their stable version
//! leave it; the others start again at the first step, against the same stable version.

use std::collections::{BTreeMap, BTreeSet};

use canary::{
    Member, Phase, Release,
    settings::{Plan, STEPS, Settings},
    versions::{self, CONFIG_REVISION, available, has_template},
};
use k8s_openapi::api::{
    apps::v1::{Deployment, ReplicaSet},
    core::v1::{ConfigMap, PersistentVolumeClaim, PodTemplateSpec, Secret},
};
use kinds::{CommitPurpose, canary::CanaryStatus};
use model::{CommitId, GroupKind, Key, Object, Problem};
use state::{DesiredObject, Origin, View};

use super::{
    copies::{attached, configuration, copy, differ},
    validation::{HOW_TO_SKIP, obstacle, service_obstacle},
};
use crate::{
    candidate::{Candidate, differs},
    data_use,
    purpose::RESTARTED_AT,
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
    /// The status of the new release, if there is one.
    pub(super) status: Option<CanaryStatus>,
    pub(super) problems: Vec<Problem>,
    pub(super) warnings: Vec<Problem>,
}

struct Planner<'a> {
    view: &'a View,
    candidate: &'a Candidate,
    head: &'a CommitId,
    written: BTreeMap<&'a Key, &'a Object>,
    /// The ConfigMaps and Secrets that the commit writes.
    settings: BTreeSet<&'a Key>,
    release: Release,
    plans: Vec<Plan>,
    start: Start,
}

pub(crate) fn plan(view: &View, candidate: &Candidate) -> Start {
    let source = candidate.spec.source.as_str();
    let head = view.head_of(source).map(|head| &head.commit);
    let start = Start { objects: candidate.canary.resumed.clone(), ..Start::default() };
    if head.is_none() && canary::active(view).next().is_none() {
        return start;
    }
    let written = candidate.wanted.iter().filter(|one| differs(view, one));
    let written = BTreeMap::from_iter(written.map(|one| (one.object.key(), &one.object)));
    let settings =
        written.keys().copied().filter(|key| key.is::<ConfigMap>() || key.is::<Secret>()).collect();
    let release = Release::new(candidate.name(), candidate.seen_at);
    let mut planner = Planner {
        view,
        candidate,
        head: head.unwrap_or(&candidate.commit),
        written,
        settings,
        release,
        plans: Vec::new(),
        start,
    };
    for earlier in canary::active(view) {
        // A Deployment may move to another source during its release.
        let is_own = |key| planner.is_managed(key) || planner.written.contains_key(key);
        if earlier
            .members
            .iter()
            .any(|one| is_own(&one.deployment) && planner.changes_version(&one.deployment))
        {
            planner.supersede(earlier);
        }
    }
    for key in
        planner.suspects().into_iter().filter(|key| canary::of_deployment(view, key).is_none())
    {
        match view.object(key).and_then(|live| canary::unreadable::holding(view, live)) {
            Some(record) => planner.reject_new_version(key, record.key()),
            None => planner.consider(key, None, None),
        }
    }
    planner.finish()
}

fn template_of(object: &Object) -> Option<&PodTemplateSpec> {
    object
        .view::<Deployment>()
        .map(|one| &one.spec.template)
        .or_else(|| object.view::<ReplicaSet>()?.spec.template.as_ref())
}

impl<'a> Planner<'a> {
    /// An object as it is after the commit.
    fn next(&self, key: &Key) -> Option<&'a Object> {
        self.written
            .get(key)
            .copied()
            .or_else(|| self.view.object(key).filter(|_| !self.candidate.deletes.contains(key)))
    }

    /// The existing Deployments of the source whose version the commit may change.
    fn suspects(&self) -> BTreeSet<&'a Key> {
        let namespaces =
            BTreeSet::from_iter(self.settings.iter().map(|key| key.namespace.as_str()));
        let near = namespaces
            .into_iter()
            .flat_map(|name| self.view.of_kind(&GroupKind::of::<Deployment>(), Some(name)))
            .map(Object::key);
        let all = self.written.keys().copied().filter(|key| key.is::<Deployment>()).chain(near);
        all.filter(|key| self.is_managed(key)).collect()
    }

    fn is_managed(&self, key: &Key) -> bool {
        self.view.origin_in(&self.candidate.spec.source, key).is_some()
    }

    fn changes_template(&self, key: &Key) -> bool {
        let [now, next] = [self.view.object(key), self.next(key)].map(|one| template_of(one?));
        now.zip(next).is_none_or(|(now, next)| !kinds::is_same_template(now, next))
    }

    fn changes_version(&self, key: &Key) -> bool {
        let used = self
            .next(key)
            .and_then(template_of)
            .map(|template| configuration(template, &key.namespace));
        self.changes_template(key)
            || used.iter().flatten().any(|one| {
                self.settings.contains(one) && differ(self.view.object(one), self.next(one))
            })
    }

    fn has_stable_template(&self, member: &Member) -> bool {
        let both = self.view.object(&member.stable_key()).zip(self.next(&member.deployment));
        let Some((stable, next)) = both else { return false };
        // Restart markers are not a part of a version.
        let markers = kinds::ownership::RuntimeFields::of(next);
        let [stable, next] =
            [stable, next].map(|one| Object::from_value(&markers.removed_from(one.value())).ok());
        let both = stable.as_ref().and_then(Object::view).zip(next.as_ref().and_then(template_of));
        both.is_some_and(|(set, next)| has_template(set, next, &[CONFIG_REVISION, RESTARTED_AT]))
    }

    fn returns_to_stable(&self, member: &Member) -> bool {
        self.has_stable_template(member)
            && !member
                .copied
                .iter()
                .any(|key| differ(self.view.object(&member.copy_of(key)), self.next(key)))
    }

    fn supersede(&mut self, earlier: &Release) {
        let (view, mut ended, mut is_continued) = (self.view, earlier.clone(), false);
        let (staying, leaving): (Vec<_>, Vec<_>) =
            earlier.members.iter().cloned().partition(|one| {
                !earlier.is_unfinished() && !self.changes_version(&one.deployment)
            });
        for member @ Member { deployment: key, .. } in &leaving {
            let (canary, is_back) = (versions::newest(view, key), self.returns_to_stable(member));
            // Without a release, the stable pods would count as up to date.
            let restart = (!is_back && self.has_stable_template(member)).then(Plan::default);
            if !earlier.is_unfinished() && (!is_back || earlier.keep_seconds.is_none()) {
                self.consider(key, canary, restart);
                continue;
            }
            ended.retired.remove(&member.stable_key());
            ended.retired.extend(canary.map(|set| set.key().clone()));
            if self.candidate.canary.skips && self.changes_version(key) {
                restart.into_iter().for_each(|plan| self.add(member.clone(), plan));
            } else if !is_back && self.next(key).is_some() {
                self.carry_over(earlier, member);
                is_continued = true;
            }
        }
        if is_continued {
            self.release.deferred.append(&mut ended.deferred);
            // Only a new attempt gives traffic to what has failed.
            if earlier.status.phase == Phase::Aborted && !self.wants_steps() {
                self.release.status = earlier.status.clone();
            }
        }
        ended.supersede(&format!("superseded by {}", self.candidate.commit.short()));
        self.attach(Some(Release { members: staying, ..ended }.to_object()), &earlier.members);
    }

    fn wants_steps(&self) -> bool {
        let Candidate { purpose, canary, .. } = self.candidate;
        *purpose == CommitPurpose::Change && !canary.is_revert && !canary.skips
    }

    /// The steps that the commit or the manifest asks for.
    fn requested_plan(&self, key: &Key) -> Option<Plan> {
        self.candidate.canary.plan.clone().or_else(|| {
            Settings::of(self.next(key).filter(|next| next.annotation(STEPS).is_some())?).plan
        })
    }

    fn carry_over(&mut self, earlier: &Release, member: &Member) {
        let own = Plan { strategy: earlier.status.strategy, steps: earlier.status.steps.clone() };
        let plan = self.requested_plan(&member.deployment).unwrap_or(own);
        self.add(member.clone(), plan);
    }

    /// Without its record, nothing says which version of a Deployment is stable, so it can only go
    /// back to a version that has pods.
    fn reject_new_version(&mut self, key: &Key, record: &Key) {
        let Some(next) = self.next(key).and_then(template_of) else { return };
        let has_pods = versions::replica_sets(self.view, key).any(|(object, set)| {
            available(Some(object)) > 0 && has_template(set, next, &[CONFIG_REVISION, RESTARTED_AT])
        });
        if self.changes_template(key) && !has_pods {
            let message = format!(
                "{key} cannot get a new version while {record} cannot be read: see `mainstay status`"
            );
            self.start.problems.push(self.problem(key, message));
        }
    }

    /// Adds a Deployment that is in no unfinished release, if its change needs one.
    fn consider(&mut self, key: &Key, promoted: Option<&Object>, at_least: Option<Plan>) {
        let (view, request) = (self.view, &self.candidate.canary);
        let plan = match self.requested_plan(key) {
            plan if self.wants_steps() => plan,
            // A release has restarted the pods for their configuration, so its revert must too.
            plan => ((plan.is_some() || request.is_revert && self.was_released(key))
                && !self.changes_template(key))
            .then(Plan::default),
        };
        let Some(plan) = plan.or(at_least).filter(|_| {
            self.changes_version(key)
                && self.next(key).is_some_and(|next| versions::desired(next) > 0)
        }) else {
            return;
        };
        let serving = versions::replica_sets(view, key).map(|(set, _)| set).filter(|set| {
            available(Some(set)) > 0 && versions::retired_by(view, set.key()).is_none()
        });
        let newest = versions::newest(view, key).map(Object::key);
        let Some(stable) = promoted.or_else(|| {
            serving.max_by_key(|set| (Some(set.key()) == newest, available(Some(set))))
        }) else {
            let warning = self.problem(
                key,
                format!("{key} is updated without a canary, because it has no available pod"),
            );
            return self.start.warnings.push(warning);
        };
        let (stable, stable_commit) = (stable.key().name.to_string(), self.head.clone());
        self.add(
            Member {
                deployment: key.clone(),
                stable,
                stable_commit,
                copied: BTreeSet::new(),
                config_revision: None,
            },
            plan,
        );
    }

    fn was_released(&self, key: &Key) -> bool {
        let name = format!("{}/{}", key.namespace, key.name);
        self.view
            .commits_of(&self.candidate.spec.source)
            .flat_map(|(.., commit)| &commit.status.canary)
            .any(|one| one.deployments.contains(&name))
    }

    fn add(&mut self, mut member: Member, plan: Plan) {
        let (view, key) = (self.view, &member.deployment.clone());
        let Some((next, template)) =
            self.next(key).and_then(|next| Some((next, template_of(next)?)))
        else {
            return;
        };
        let stable = view.object(&member.stable_key());
        let services =
            || self.written.values().find_map(|one| service_obstacle(view, one, stable?));
        if let Some(why) =
            obstacle(view, next).or_else(|| obstacle(view, stable?)).or_else(services)
        {
            let problem = self.problem(key, format!("{why}; {HOW_TO_SKIP}"));
            return self.start.problems.extend((!plan.steps.is_empty()).then_some(problem));
        }
        if self.changes_version(key) {
            let mut running = versions::replica_sets(view, key).filter(|(set, _)| {
                set.key().name == member.stable || view.owned_by(set.uid()).next().is_some()
            });
            let is_ambiguous =
                running.any(|(_, set)| has_template(set, template, &[CONFIG_REVISION]));
            member.config_revision = is_ambiguous.then(|| self.candidate.commit.short().to_owned());
        }
        let used = view
            .object(&member.stable_key())
            .and_then(template_of)
            .map(|stable| configuration(stable, &key.namespace));
        for one in used.into_iter().flatten() {
            let is_copied = member.copied.contains(&one);
            if is_copied || self.is_managed(&one) || self.settings.contains(&one) {
                let from = if is_copied { member.copy_of(&one) } else { one.clone() };
                // Without steps, mounted files change at once, as they do outside a release.
                let from = if plan.steps.is_empty() { self.next(&one) } else { view.object(&from) };
                self.attach(copy(&member, &one, from), std::slice::from_ref(&member));
                member.copied.insert(one);
            }
        }
        self.release.members.push(member);
        self.plans.push(plan);
    }

    fn origin(&self, key: &Key) -> Option<&'a Origin> {
        let written = self.candidate.wanted.iter().find(|one| one.object.key() == key);
        written.map(|one| &one.origin).or(self.view.origin_in(&self.candidate.spec.source, key))
    }

    fn attach(&mut self, object: Option<Object>, members: &[Member]) {
        let origin = members.iter().find_map(|member| self.origin(&member.deployment));
        self.start
            .objects
            .extend(object.zip(origin).map(|(object, origin)| attached(object, origin)));
    }

    fn problem(&self, key: &Key, message: String) -> Problem {
        let (file, line) =
            self.origin(key).map(|at| (at.file.clone(), at.line)).unwrap_or_default();
        Problem { file, line, message, ..Problem::default() }
    }

    fn finish(mut self) -> Start {
        let general = |message| Problem { message, ..Problem::default() };
        let Some(plan) = self.plans.iter().min_by_key(|plan| plan.risk()).cloned() else {
            return self.start;
        };
        if self.plans.iter().any(|other| *other != plan) {
            self.start.warnings.push(general("the Deployments have different canary steps; all of them will use the most cautious steps".to_owned()));
        }
        let (members, deletes) = (self.release.members.clone(), self.candidate.deletes.iter());
        self.start.deferred = deletes
            .filter(|key| self.view.object(key).is_some_and(|object| can_defer(&members, object)))
            .cloned()
            .collect();
        let Release { status, deferred, deadline_seconds, .. } = &mut self.release;
        deferred.extend(self.start.deferred.iter().cloned());
        if members.len() > MEMBERS_MAX || deferred.len() > DEFERRED_MAX {
            self.start.problems.push(general(format!("a canary can change at most {MEMBERS_MAX} Deployments and delete {DEFERRED_MAX} objects: split the commit")));
        }
        if status.phase == Phase::Progressing {
            (status.strategy, status.steps, status.message) =
                (plan.strategy, plan.steps, "starting the new version".to_owned());
        }
        (status.deployments, *deadline_seconds) =
            (members.iter().map(Member::name).collect(), self.candidate.deadline_seconds);
        self.attach(Some(self.release.to_object()), &members);
        Start { status: Some(self.release.status), ..self.start }
    }
}

/// Whether a deletion waits for the promotion. That of data has its own approval, and is recorded
/// for its commit. An object that may conflict with its renamed successor does not wait either.
pub(super) fn can_defer(members: &[Member], object: &Object) -> bool {
    let (key, spec) = (object.key(), &object.value()["spec"]);
    let is_exclusive = key.kind.kind == "CronJob"
        || spec["strategy"]["type"] == "Recreate"
        || matches!(spec["type"].as_str(), Some("NodePort" | "LoadBalancer"));
    members.iter().any(|member| member.deployment.namespace == key.namespace)
        && !key.is::<PersistentVolumeClaim>()
        && !data_use::has_data(object)
        && !is_exclusive
        && !crate::template::runs_to_completion(object)
}
