//! The rule for automatic rollbacks, checked without the code that implements it: against the
//! manifests, and against what pods have done.

use std::collections::BTreeSet;

use delivery::{admit::Candidate, blocked::Obstacle, rollback::Rollback};
use k8s_openapi::api::core::v1::Pod;
use model::{CommitId, CommitName, Key};
use render::Manifests;
use serde_json::Value;
use state::{Change, View};

use super::{data_run::DataRun, world::World};

fn claims(spec: &Value) -> Vec<String> {
    let volumes = spec["volumes"].as_array().into_iter().flatten();
    volumes
        .filter_map(|v| Some(v["persistentVolumeClaim"]["claimName"].as_str()?.to_owned()))
        .collect()
}

fn has_data(workload: &Value) -> bool {
    !claims(&workload["spec"]["template"]["spec"]).is_empty()
        || workload["spec"]["volumeClaimTemplates"].is_array()
}

fn image(workload: &Value) -> &str {
    workload["spec"]["template"]["spec"]["containers"][0]["image"].as_str().unwrap_or_default()
}

fn value(all: &Manifests, key: &Key) -> Option<Value> {
    all.object(key).map(|found| found.object.value())
}

fn differences(one: &Manifests, other: &Manifests) -> BTreeSet<Key> {
    let keys = one.keys().chain(other.keys());
    keys.filter(|key| value(one, key) != value(other, key)).cloned().collect()
}

/// The names of the ConfigMaps that a simulated workload uses.
fn config_maps(workload: &Value) -> impl Iterator<Item = &str> {
    let sources = workload["spec"]["template"]["spec"]["containers"][0]["envFrom"].as_array();
    sources.into_iter().flatten().filter_map(|source| source["configMapRef"]["name"].as_str())
}

impl World {
    /// Remembers the pods with PVCs that have started or become ready.
    pub(super) fn note_data_runs(&mut self, changes: &[&Change]) {
        for change in changes.iter().filter(|change| change.key.is::<Pod>()) {
            let Some(object) = change.new.as_ref() else { continue };
            let Some(pod) = object.view::<Pod>() else { continue };
            let has_claim = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            let statuses = pod.status.iter().flat_map(|s| s.container_statuses.iter().flatten());
            let mut states = statuses.filter_map(|status| status.state.as_ref());
            if has_claim.count() == 0 || !states.any(|state| state.running.is_some()) {
                continue;
            }
            let value = object.value();
            self.data_runs.insert(DataRun {
                namespace: object.key().namespace.to_string(),
                app: value["metadata"]["labels"]["app"].as_str().unwrap_or_default().to_owned(),
                image: value["spec"]["containers"][0]["image"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned(),
                claims: claims(&value["spec"]),
                is_ready: controllers::pods::is_ready(pod),
                revision: change.revision,
            });
        }
    }

    fn objects_of(&mut self, view: &View, source: &str, commit: Option<&CommitId>) -> Manifests {
        let (tree, directory) = (self.repository.tree_of(commit), self.spec_of(view, source).path);
        self.render(&tree, &directory).0
    }

    /// The steps of the cluster that led to a failure, each from a commit to a commit.
    fn steps(view: &View, bad: &CommitName) -> Vec<(CommitId, CommitId)> {
        let failure = view.commit(bad).and_then(|commit| commit.status.failure.as_ref());
        let step = |id: &String| {
            let id = CommitId::parse(id)?;
            let rollout = view.commit_of(&bad.source, &id)?.status.rollout.as_ref()?;
            Some((CommitId::parse(rollout.base.as_deref()?)?, id))
        };
        failure.iter().flat_map(|failure| &failure.commits).filter_map(step).collect()
    }

    /// The objects that differ across the steps of a failure, or that one of `commits` changed.
    fn changed_by(&mut self, view: &View, bad: &CommitName, commits: &[CommitId]) -> BTreeSet<Key> {
        let parent = |id: &CommitId| Some((self.repository.get(id)?.parent.clone()?, id.clone()));
        let pairs: Vec<_> =
            commits.iter().filter_map(parent).chain(Self::steps(view, bad)).collect();
        let mut keys = BTreeSet::new();
        for (from, to) in pairs {
            let from = self.objects_of(view, &bad.source, Some(&from));
            keys.extend(differences(&from, &self.objects_of(view, &bad.source, Some(&to))));
        }
        keys
    }

    /// Checks that an automatic rollback makes only the listed changes, starts no Job, and changes
    /// only what new commits changed.
    pub(super) fn examine_rule(
        &mut self,
        view: &View,
        bad: &CommitName,
        rollback: &Rollback,
        candidate: &Candidate,
    ) {
        let source = bad.source.as_str();
        let running = self.objects_of(view, source, Some(&rollback.parent));
        let planned = self.objects_of(view, source, Some(&rollback.files));
        let at_fault = self.changed_by(view, bad, &rollback.commits);
        let mut wrong = Vec::new();
        if let Some((first, _)) = Self::steps(view, bad).first() {
            // A reset of the branch brings no new commits.
            let is_new = |id: &CommitId| {
                Self::steps(view, bad).iter().any(|(base, _)| !self.repository.contains(base, id))
            };
            let old = rollback.commits.iter().find(|id| !is_new(id));
            wrong.extend(old.map(|id| format!("reverts {id}, which ran with {first} already")));
        }
        for key in differences(&running, &planned) {
            let why = match (value(&running, &key), value(&planned, &key)) {
                _ if !at_fault.contains(&key) => Some("no commit at fault changed"),
                (now, None) => {
                    let is_data =
                        now.is_some_and(|now| has_data(&now)) || key.kind.kind == "Namespace";
                    (is_data && candidate.deletes.contains(&key)).then_some("may have data")
                }
                (now, Some(next)) => self.unlisted(view, &key, now.as_ref(), &next),
            };
            wrong.extend(why.map(|why| format!("changes {key}, which {why}")));
        }
        let is_hook =
            |desired: &&state::DesiredObject| kinds::order(&desired.object).hook.is_some();
        let hook = candidate.wanted.iter().filter(is_hook).find(|hook| !candidate.skips(hook));
        wrong.extend(hook.map(|hook| format!("runs {}", hook.object.key())));
        if let Some(what) = wrong.first() {
            self.fail(format!("the rollback of {bad} {what}"));
        }
    }

    /// Why the change of an object that stays in Git is not on the list.
    fn unlisted(
        &self,
        view: &View,
        key: &Key,
        now: Option<&Value>,
        next: &Value,
    ) -> Option<&'static str> {
        let is_hook = next["metadata"]["annotations"].get("argocd.argoproj.io/hook").is_some();
        let now = match (key.kind.kind.as_str(), now) {
            ("ConfigMap" | "Service", _) => return None,
            (_, None) if canary::active(view).any(|one| one.deferred.contains(key)) => return None,
            ("Job", _) => return (!is_hook).then_some("would run"),
            (_, Some(now)) if kinds::is_workload(key) => now,
            _ => return Some("is not on the list"),
        };
        let origin = view.origin(key)?;
        let commit =
            view.object(&Key::of::<kinds::Commit>("", origin.rollouts.last()?.as_str()))?;
        let since = self.admitted.get(commit.key().name.as_str())?;
        let own = |run: &&DataRun| {
            run.revision > *since && run.namespace == key.namespace && run.app == key.name
        };
        let (new_claims, old_claims) =
            (claims(&now["spec"]["template"]["spec"]), claims(&next["spec"]["template"]["spec"]));
        let has_used_data = self.data_runs.iter().filter(own).any(|run| {
            let is_new_image = run.image == image(now) && run.image != image(next);
            is_new_image || run.is_ready && run.claims == new_claims && new_claims != old_claims
        });
        ((has_data(now) || has_data(next)) && has_used_data).then_some("has used its data")
    }

    /// Checks that nothing blocks the rollback of a change to only one workload without data and
    /// its own ConfigMaps.
    pub(super) fn examine_obstacle(&mut self, view: &View, bad: &CommitName, obstacle: &Obstacle) {
        let (source, steps) = (bad.source.as_str(), Self::steps(view, bad));
        let commits = steps.iter().flat_map(|(base, tip)| self.repository.between(base, tip));
        let changed = self.changed_by(view, bad, &commits.collect::<Vec<_>>());
        let (maps, others): (Vec<&Key>, Vec<&Key>) =
            changed.iter().partition(|key| key.kind.kind == "ConfigMap");
        let [workload] = others.as_slice() else { return };
        let head = view.head_of(source).map(|head| head.commit.clone());
        let versions = steps.iter().flat_map(|(base, tip)| [base, tip]).chain(&head);
        let versions: Vec<Manifests> =
            versions.map(|commit| self.objects_of(view, source, Some(commit))).collect();
        let all: Vec<Value> = versions.iter().filter_map(|all| value(all, workload)).collect();
        let is_own = |map: &&Key| {
            let is_used = |workload: &Value| config_maps(workload).any(|name| name == map.name);
            let uses =
                |all: &Manifests, key: &Key| value(all, key).is_some_and(|one| is_used(&one));
            // The first version and the one that runs are those that the revert compares.
            let mut ends = versions.first().into_iter().chain(versions.last());
            ends.any(|all| uses(all, workload))
                && versions
                    .iter()
                    .all(|all| all.keys().all(|key| key == *workload || !uses(all, key)))
        };
        let is_kustomized =
            versions.iter().any(|all| all.object(workload).is_some_and(|o| o.made_by.is_some()));
        let is_simple = kinds::is_workload(workload)
            && workload.kind.kind != "Job"
            && all.len() == versions.len()
            && !all.iter().any(has_data)
            && maps.iter().all(is_own)
            // A kustomization is not edited after a conflict.
            && (obstacle.git_revert.is_empty() || !is_kustomized);
        let failure = view.commit(bad).and_then(|commit| commit.status.failure.as_ref());
        if is_simple && failure.is_some_and(|failure| failure.objects.contains(&workload.to_path()))
        {
            self.fail(format!("the change of only {workload} was not rolled back: {obstacle}"));
        }
    }
}
