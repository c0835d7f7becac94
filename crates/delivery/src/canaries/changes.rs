//! The versions of Deployments before and after a commit.
//!
//! A version is a pod template with the ConfigMaps and Secrets that it uses.

use std::collections::{BTreeMap, BTreeSet};

use canary::{
    Member, Phase, RolloutStage,
    history::{self, Fingerprint, METADATA, PROGRAM, VersionHistory},
    versions::{self, CONFIG_REVISION, HASH_LABEL, available, has_template},
};
use k8s_openapi::api::{
    apps::v1::{Deployment, ReplicaSet},
    core::v1::{ConfigMap, PodTemplateSpec, Secret},
};
use kinds::ownership::RuntimeFields;
use model::{GroupKind, Key, Object, Problem};
use serde_json::json;
use sha2::{Digest, Sha256};
use state::{Origin, View};

use super::copies::{configuration, differ};
use crate::{
    candidate::{Candidate, differs},
    purpose::RESTARTED_AT,
};

/// The annotations of a pod template that only restart its pods.
pub(super) const RESTART_MARKERS: [&str; 2] = [CONFIG_REVISION, RESTARTED_AT];

/// What a commit writes.
pub(super) struct VersionChanges<'a> {
    view: &'a View,
    candidate: &'a Candidate,
    pub(super) written: BTreeMap<&'a Key, &'a Object>,
}

pub(super) fn template_of(object: &Object) -> Option<&PodTemplateSpec> {
    object
        .view::<Deployment>()
        .map(|one| &one.spec.template)
        .or_else(|| object.view::<ReplicaSet>()?.spec.template.as_ref())
}

impl<'a> VersionChanges<'a> {
    pub(super) fn new(view: &'a View, candidate: &'a Candidate) -> Self {
        let written = candidate.wanted.iter().filter(|one| differs(view, one));
        Self {
            view,
            candidate,
            written: written.map(|one| (one.object.key(), &one.object)).collect(),
        }
    }

    /// An object as it is after the commit.
    pub(super) fn next(&self, key: &Key) -> Option<&'a Object> {
        self.written
            .get(key)
            .copied()
            .or_else(|| self.view.object(key).filter(|_| !self.candidate.deletes.contains(key)))
    }

    /// The existing Deployments of the source whose version the commit may change.
    pub(super) fn suspects(&self) -> BTreeSet<&'a Key> {
        let settings =
            self.written.keys().filter(|key| key.is::<ConfigMap>() || key.is::<Secret>());
        let near = BTreeSet::from_iter(settings.map(|key| key.namespace.as_str()))
            .into_iter()
            .flat_map(|name| self.view.of_kind(&GroupKind::of::<Deployment>(), Some(name)))
            .map(Object::key);
        let all = self.written.keys().copied().filter(|key| key.is::<Deployment>()).chain(near);
        all.filter(|key| self.view.origin_in(&self.candidate.spec.source, key).is_some()).collect()
    }

    /// Whether the source has an object before or after the commit.
    pub(super) fn is_own(&self, key: &Key) -> bool {
        self.written.contains_key(key)
            || self.view.origin_in(&self.candidate.spec.source, key).is_some()
    }

    pub(super) fn changes_template(&self, key: &Key) -> bool {
        let [now, next] = [self.view.object(key), self.next(key)].map(|one| template_of(one?));
        now.zip(next).is_none_or(|(now, next)| !kinds::is_same_template(now, next))
    }

    pub(super) fn changes_version(&self, key: &Key) -> bool {
        let used = self
            .next(key)
            .and_then(template_of)
            .map(|template| configuration(template, &key.namespace));
        self.changes_template(key)
            || used.iter().flatten().any(|one| {
                self.written.contains_key(one) && differ(self.view.object(one), self.next(one))
            })
    }

    pub(super) fn has_stable_template(&self, member: &Member) -> bool {
        let both = self.view.object(&member.stable_key()).zip(self.next(&member.deployment));
        let Some((stable, next)) = both else { return false };
        let [stable, next] = [stable, next].map(|one| without_runtime_fields(one, next));
        let both = stable.view().zip(template_of(&next));
        both.is_some_and(|(set, next)| has_template(set, next, &RESTART_MARKERS))
    }

    /// Whether a member gets exactly the stable version of its release.
    pub(super) fn returns_to_stable(&self, member: &Member) -> bool {
        self.has_stable_template(member)
            && !member
                .copied
                .iter()
                .any(|key| differ(self.view.object(&member.copy_of(key)), self.next(key)))
    }

    pub(super) fn origin(&self, key: &Key) -> Option<&'a Origin> {
        let written = self.candidate.wanted.iter().find(|one| one.object.key() == key);
        written.map(|one| &one.origin).or(self.view.origin_in(&self.candidate.spec.source, key))
    }

    pub(super) fn problem(&self, key: &Key, message: String) -> Problem {
        let (file, line) =
            self.origin(key).map(|at| (at.file.clone(), at.line)).unwrap_or_default();
        Problem { file, line, message, ..Problem::default() }
    }

    /// The version of a Deployment before the commit, or that of one of its ReplicaSets.
    pub(super) fn live_version(&self, holder: &Object, deployment: &Object) -> Fingerprint {
        self.fingerprint(holder, deployment, |key| self.view.object(key))
    }

    /// The version of a Deployment as the commit has it.
    pub(super) fn next_version(&self, deployment: &Object) -> Fingerprint {
        self.fingerprint(deployment, deployment, |key| self.next(key))
    }

    /// What controllers and other sources have set is not a part of a version.
    fn fingerprint(
        &self,
        holder: &Object,
        deployment: &Object,
        find: impl Fn(&Key) -> Option<&'a Object>,
    ) -> Fingerprint {
        let template =
            template_of(&without_runtime_fields(holder, deployment)).cloned().unwrap_or_default();
        let mut parts = Fingerprint::new();
        let mut program = json!(template.spec).to_string();
        for key in configuration(&template, &holder.key().namespace) {
            program = program.replace(&format!("\"{}\"", key.name), "");
            let own = find(&key).filter(|_| self.is_own(&key));
            let value = own.map(|one| without_runtime_fields(one, one).value()).unwrap_or_default();
            parts.insert(
                key.to_path(),
                digest(&json!([value["data"], value["binaryData"]]).to_string()),
            );
        }
        let metadata = template.metadata.unwrap_or_default();
        let mut entries = [metadata.labels, metadata.annotations].map(Option::unwrap_or_default);
        for map in &mut entries {
            map.retain(|name, _| name != HASH_LABEL && !RESTART_MARKERS.contains(&name.as_str()));
        }
        let mut spec = template.spec.unwrap_or_default();
        let containers = spec.init_containers.iter_mut().flatten().chain(&mut spec.containers);
        let images =
            Vec::from_iter(containers.map(|one| (one.image.take(), one.image_pull_policy.take())));
        for (part, value) in
            [("images", json!(images)), (METADATA, json!(entries)), ("spec", json!(spec))]
        {
            parts.insert(part.to_owned(), digest(&value.to_string()));
        }
        parts.insert(PROGRAM.to_owned(), digest(&program));
        parts
    }

    /// The history of a Deployment, including what has become of its version before the commit.
    pub(super) fn history(&self, live: &Object) -> VersionHistory {
        let (view, key) = (self.view, live.key());
        let stored = view.object(&history::key_for(key)).and_then(VersionHistory::read);
        let mut history = stored.unwrap_or_else(|| self.first_history(live));
        history.source.clone_from(&self.candidate.spec.source);
        history.is_restored = false;
        let version = self.live_version(live, live);
        match RolloutStage::of(view, live) {
            RolloutStage::Testing(release, member) | RolloutStage::Aborted(release, member) => {
                if let Some(stable) = view.object(&member.stable_key()) {
                    let find = |key: &Key| view.object(&member.copy_of(key));
                    history.complete_stable(self.fingerprint(stable, live, find));
                }
                if release.status.phase == Phase::Aborted && !release.blameless.contains(key) {
                    history.record_attempt(
                        &version,
                        release.plan(),
                        Some(release.commit.id.clone()),
                    );
                }
            }
            _ if has_run(view, key) => history.record_stable(&version),
            _ => {}
        }
        history
    }

    /// Without a record, the previous revision counts as stable if the last release was promoted.
    fn first_history(&self, live: &Object) -> VersionHistory {
        let (key, source) = (live.key(), &self.candidate.spec.source);
        let mut history = VersionHistory::new(key, source);
        let name = format!("{}/{}", key.namespace, key.name);
        let statuses = self.view.commits_of(source).map(|(.., commit)| &commit.status);
        let released = statuses
            .filter(|status| status.canary.iter().any(|one| one.deployments.contains(&name)));
        let last = released
            .max_by_key(|status| status.timings.admitted_at)
            .and_then(|status| status.canary.as_ref());
        if last.is_some_and(|last| last.phase == Phase::Promoted)
            && let [.., previous, _] = versions::by_revision(self.view, key)[..]
        {
            history.record_stable(&self.live_version(previous, live));
        }
        history
    }
}

/// Whether the newest version of a Deployment has available pods, or has replaced all others.
fn has_run(view: &View, key: &Key) -> bool {
    versions::newest(view, key).is_some_and(|newest| {
        available(Some(newest)) > 0
            || versions::replica_sets(view, key)
                .all(|(set, _)| set.key() == newest.key() || versions::size(set) == 0)
    })
}

/// An object without the fields that controllers have set in `owner`.
fn without_runtime_fields(object: &Object, owner: &Object) -> Object {
    Object::from_value(&RuntimeFields::of(owner).removed_from(object.value()))
        .unwrap_or_else(|_| object.clone())
}

fn digest(text: &str) -> String {
    Sha256::digest(text).iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}
