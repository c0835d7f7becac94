//! The steps from a rendered commit to its [`Candidate`]. `admit::candidate` has their order.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Secret;
use kinds::{CommitPurpose, GitSourceSpec, Kinds};
use model::{Key, Problem, Seal};
use render::Manifests;
use state::{DesiredObject, MAIN_SOURCE, View};

use crate::{
    approval,
    canaries::CanaryRequest,
    candidate::{Candidate, Facts, PerCommit, changes_nothing, differs},
    commit_policy, deadline,
    deletion::{self, Removal},
    desired, failure, freeze, handover, health_rules, hook_selection, ingress_class, moves,
    network_plugin, order, purpose, replicated,
    rollback::retention,
    runtime_fields, service_cidr, source_account, source_order, source_policy, storage, waiting,
};

/// A commit while it is compared with a View.
pub(crate) struct CommitEvaluation<'a> {
    view: &'a View,
    source: &'a GitSourceSpec,
    source_name: String,
    trailers: Vec<(String, String)>,
    per_commit: PerCommit,
    is_automatic_rollback: bool,
    /// The kinds that exist with the commit.
    kinds: Kinds,
    manifests: Manifests,
    /// The keys that may differ from State; `None` for all.
    suspects: Option<BTreeSet<Key>>,
    autoscaled: BTreeMap<Key, bool>,
    /// The objects whose deletion single commits approve.
    approved: BTreeSet<Key>,
    /// The objects that a rollback removes from Git and keeps in the cluster.
    retained: Vec<Key>,
    candidate: Candidate,
}

/// Adds the trailers with which a commit passes a freeze and an earlier failure of its content. The
/// cluster never approves a deletion.
pub fn add_retry_trailers(facts: &mut Facts) {
    for trailer in [failure::RETRY_TRAILER, freeze::OVERRIDE_TRAILER] {
        facts.trailers.push((trailer.to_owned(), "yes".to_owned()));
    }
}

impl<'a> CommitEvaluation<'a> {
    pub(crate) fn new(
        view: &'a View,
        source: &'a GitSourceSpec,
        mut facts: Facts,
        manifests: &Manifests,
        suspects: Option<&BTreeSet<Key>>,
        problems: Vec<Problem>,
    ) -> Self {
        let purpose = purpose::of(view, &facts);
        let is_automatic_rollback = purpose == CommitPurpose::Rollback
            && purpose::trailer(&facts.trailers, purpose::REVERT_TRAILER).is_some();
        if is_automatic_rollback {
            add_retry_trailers(&mut facts);
        }
        let Facts { commit, spec, trailers, per_commit, seen_at } = facts;
        let name = spec.source.clone();
        let is_complete = problems.is_empty() && manifests.is_complete();
        let kinds = desired::kinds(view, &name, manifests);
        let mut always_compared = desired::custom_keys(view, &name);
        let manifests = manifests.with_custom(&kinds, &mut always_compared);
        let autoscaled = desired::autoscaled(view, &name, &manifests);
        // Without its autoscaler, a workload returns to the replica count in its file.
        let open = view.origins_in(&name).filter(|(_, origin)| origin.open).map(|(key, _)| key);
        always_compared.extend(open.chain(autoscaled.keys()).cloned());
        // Hooks run again, even when they have not changed.
        always_compared
            .extend(view.hooks().filter(|key| view.origin_in(&name, key).is_some()).cloned());
        always_compared.extend(storage::sizes::with_warnings(view, &name).cloned());
        let warnings = manifests.warnings();
        Self {
            view,
            source,
            source_name: name,
            trailers,
            approved: per_commit.approved.clone().unwrap_or_default(),
            per_commit,
            is_automatic_rollback,
            kinds,
            manifests,
            suspects: suspects.map(|keys| keys | &always_compared),
            autoscaled,
            retained: Vec::new(),
            candidate: Candidate {
                purpose,
                is_complete,
                problems,
                warnings,
                ..Candidate::new(commit, spec, seen_at)
            },
        }
    }

    /// Finds the problems that do not depend on what the commit changes.
    pub(crate) fn check_manifests(&mut self) {
        let Self { view, source, source_name, manifests, candidate, .. } = self;
        let problems = &mut candidate.problems;
        problems.extend(manifests.problems(&desired::options(view, source_name)));
        problems.extend(source_policy::violations(view, source_name, source, manifests));
        problems.extend(freeze::problems(source_name, manifests, candidate.seen_at));
        problems.extend(health_rules::problems(manifests));
        if source_name == MAIN_SOURCE {
            problems.extend(source_order::problems(manifests));
        }
    }

    /// Decides what becomes of the objects that the commit lacks. A file with a problem would look
    /// like a deletion.
    pub(crate) fn plan_deletions(&mut self) {
        if !self.candidate.problems.is_empty() {
            return;
        }
        let view = self.view;
        let (mut keys, owned) =
            desired::removed(view, &self.source_name, &self.manifests, self.suspects.as_ref());
        self.candidate.removed.clone_from(&keys);
        let of_sources =
            source_policy::left_behind(view, &Vec::from_iter(self.approved.iter().cloned()));
        self.approved.extend(of_sources);
        let retained = self.retain_in_rollback(&mut keys);
        // Monitoring may be all that a new cluster has.
        let may_be_empty = self.per_commit.disables_monitoring
            && keys.iter().all(|key| self.approved.contains(key));
        let removal = Removal {
            keys,
            owned,
            remaining: self.manifests.len().max(may_be_empty.into()),
            trailers: &self.trailers,
            spec: &self.source.prune,
            approved: &self.approved,
            retained,
            is_unlimited: self.candidate.purpose == CommitPurpose::Rollback,
        };
        let pruning =
            deletion::prune_unmoved(view, removal, || moves::claimed_from(view, &self.source_name));
        self.retained = pruning.retained;
        self.candidate.deletes = pruning.deletes;
        self.candidate.left = pruning.left;
        self.candidate.problems.extend(pruning.problems);
        self.candidate.warnings.extend(pruning.warnings);
    }

    fn retain_in_rollback(&self, removed: &mut Vec<Key>) -> BTreeSet<Key> {
        let Self { view, source_name, trailers, manifests, .. } = self;
        if purpose::declared(trailers) != CommitPurpose::Rollback
            || render::approval(trailers).is_ok()
        {
            return BTreeSet::new();
        }
        if !self.is_automatic_rollback {
            return deletion::retained(view, removed);
        }
        // A GitSource is retained, and so keeps its objects.
        removed.retain(|key| view.origin_in(source_name, key).is_some());
        retention::retained(view, source_name, removed, manifests)
    }

    /// Finds the objects and hooks to write, each as it will be stored.
    pub(crate) fn select_objects(&mut self) {
        let Self { view, source, source_name, manifests, candidate, .. } = self;
        let mut wanted = desired::wanted(
            manifests,
            source_name,
            &candidate.commit,
            self.suspects.as_ref(),
            &self.autoscaled,
        );
        wanted.retain(|one| desired::is_applied(view, one));
        // Further problems would tell a team about objects that it is not allowed to manage.
        wanted.retain(|one| source_policy::allows(source_name, source, one.object.key()));
        candidate.warnings.extend(handover::remove_taken(view, &mut wanted));
        storage::unbind(&mut wanted);
        candidate.warnings.extend(storage::sizes::keep_grown(view, &mut wanted));
        candidate.problems.extend(runtime_fields::merge_all(
            view,
            &self.kinds,
            manifests,
            &mut wanted,
        ));
        candidate.hooks = hook_selection::select(
            view,
            manifests,
            candidate.purpose,
            &mut wanted,
            &mut candidate.deletes,
        );
        if let Some(failed) =
            purpose::skips_hooks_of(&self.trailers).filter(|name| name.source == *source_name)
        {
            candidate.hooks.extend(hook_selection::skip_of_commit(view, &failed, &mut wanted));
        }
        candidate.wanted = wanted;
    }

    /// Sets the deadline, the failure policy and the canary steps.
    pub(crate) fn read_trailers(&mut self) {
        let Self { view, source, source_name, trailers, per_commit, candidate, .. } = self;
        // A mistake in a message concerns only the sources that its commit changes.
        if !per_commit.problems.is_empty() && changes_nothing(view, candidate) {
            candidate.warnings.append(&mut per_commit.problems);
        }
        candidate.problems.append(&mut per_commit.problems);
        candidate.warnings.append(&mut per_commit.warnings);
        let Candidate { wanted, deletes, problems, .. } = candidate;
        let deadline_with = |trailers: &[_]| {
            deadline::of(view, source, trailers, changed(view, wanted), deletes.iter())
        };
        candidate.deadline_seconds =
            deadline_with(trailers).map_err(|problem| problems.push(problem)).unwrap_or_default();
        candidate.on_failure = failure::on_failure(trailers)
            .map_err(|problem| problems.push(problem))
            .unwrap_or_default();
        candidate.canary =
            CanaryRequest::of(trailers, per_commit, failure::requests_retry(trailers), problems);
        if !per_commit.settings.is_empty() {
            let deadlines = per_commit
                .settings
                .iter()
                .map(|own| deadline::of_trailers(own).unwrap_or_default());
            candidate.deadline_seconds =
                deadline::longest(deadline_with(&[]).unwrap_or_default(), deadlines);
            let policies =
                per_commit.settings.iter().map(|own| failure::on_failure(own).unwrap_or_default());
            candidate.on_failure =
                failure::least_cautious(failure::policy_of_source(view, source_name), policies);
        }
    }

    /// Finds the problems of the objects in relation to each other and to the cluster.
    pub(crate) fn check_objects(&mut self) {
        let Self { view, source, source_name, manifests, .. } = self;
        let Candidate { wanted, deletes, problems, .. } = &mut self.candidate;
        problems.extend(storage::scaled_away(view, wanted, &self.trailers, &self.approved));
        problems.extend(order::problems(view, source_name, manifests, wanted));
        problems.extend(replicated::problems(view, source_name, manifests, wanted));
        problems.extend(wanted.iter().filter_map(|desired| view.ownership_conflict(desired)));
        if source_name != MAIN_SOURCE {
            problems.extend(source_account::not_allowed(
                view,
                source,
                changed(view, wanted),
                deletes,
            ));
        }
    }

    pub(crate) fn add_warnings(&mut self) {
        let Candidate { wanted, deletes, problems, warnings, .. } = &mut self.candidate;
        warnings.extend(service_cidr::deleted_in_use(self.view, wanted, deletes));
        if self.per_commit.approved.is_some() && problems.iter().any(approval::is_deletion) {
            let message =
                format!("{} covers only the deletions of its own commit", render::TRAILER);
            warnings.push(Problem { message, ..Problem::default() });
        }
        warnings.extend(changed(self.view, wanted).filter_map(|desired| {
            unsealed_secret(desired)
                .or_else(|| ingress_class::unknown(self.view, &self.manifests, desired))
                .or_else(|| network_plugin::unneeded(desired))
        }));
    }

    /// Runs the validation rules, quotas and admission policies on an otherwise valid commit.
    pub(crate) fn apply_policies(&mut self) {
        let Candidate { wanted, deletes, problems, warnings, seen_at, .. } = &mut self.candidate;
        if !problems.is_empty() {
            return;
        }
        let is_changed = |desired: &DesiredObject| differs(self.view, desired);
        problems.extend(commit_policy::broken_rules(self.view, &self.kinds, wanted, is_changed));
        let judged = commit_policy::validate(self.view, wanted, deletes, *seen_at, is_changed);
        problems.extend(judged.problems);
        warnings.extend(judged.warnings);
    }

    pub(crate) fn reject_failed_content(&mut self) {
        let Self { view, source_name, manifests, trailers, candidate, .. } = self;
        let Some(repetition) = failure::repeated(view, manifests, &candidate.name()) else {
            return;
        };
        let may_repeat = candidate.purpose == CommitPurpose::Operation
            || failure::requests_retry(trailers)
            || purpose::skips_hooks_of(trailers).is_some_and(|name| name.id == repetition.commit);
        candidate.retried_content = repetition.content;
        if candidate.problems.is_empty() && !may_repeat {
            candidate.problems.push(failure::repeats(view, source_name, &repetition.commit));
            candidate.repeats = Some(repetition.commit);
        }
    }

    pub(crate) fn check_freezes(&mut self) {
        let Self { view, source_name, manifests, trailers, per_commit, .. } = self;
        let Candidate { wanted, deletes, problems, seen_at, held, .. } = &mut self.candidate;
        let is_unfrozen = |key: &Key| {
            freeze::overrides(trailers) || per_commit.unfrozen.iter().any(|keys| keys.contains(key))
        };
        if problems.is_empty() {
            *held =
                freeze::hold(view, source_name, manifests, wanted, deletes, is_unfrozen, *seen_at);
        }
    }

    pub(crate) fn finish(self) -> Candidate {
        let Self { view, source_name, manifests, retained, per_commit, mut candidate, .. } = self;
        candidate.problems.sort();
        let awaited = waiting::missing_definition(&candidate.problems);
        Candidate {
            is_complete: candidate.is_complete && (manifests.is_complete() || awaited.is_some()),
            awaited,
            retained: deletion::still_retained(view, &source_name, &retained, |key| {
                manifests.contains(key)
            }),
            reverts: per_commit.reverts,
            releases: manifests.releases().cloned().collect(),
            counts: manifests.kinds().map(|(kind, count)| (kind.to_string(), count)).collect(),
            ..candidate
        }
    }
}

fn changed<'a>(
    view: &'a View,
    wanted: &'a [DesiredObject],
) -> impl Iterator<Item = &'a DesiredObject> {
    wanted.iter().filter(|desired| differs(view, desired))
}

/// The warning about an unencrypted Secret in Git, with the command that seals it.
fn unsealed_secret(desired: &DesiredObject) -> Option<Problem> {
    let (key, origin) = (desired.object.key(), &desired.origin);
    let secret = Some(&desired.object).filter(|_| key.is::<Secret>())?;
    let manifest = kinds::ownership::RuntimeFields::of(secret).removed_from(secret.value());
    let says = manifest["data"].as_object().is_some_and(|data| !data.is_empty());
    let is_of_chart = kinds::helm::release_of(&desired.object).is_some();
    if !says || is_of_chart || desired.object.annotation(Seal::NAME).is_some() {
        return None;
    }
    let file = origin.file.clone();
    let remedy = match &origin.made_by {
        None => format!("seal it with `mainstay seal --in-place {file}`"),
        Some(_) => {
            "write it as a manifest, seal that with `mainstay seal`, and list it in resources"
                .to_owned()
        }
    };
    let message = format!("{key} is readable by anyone with access to the repository: {remedy}");
    Some(Problem { file, line: origin.line, message, ..Problem::default() })
}
