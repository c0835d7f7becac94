//! The versions of the template of a DaemonSet or StatefulSet, stored as ControllerRevisions.
//!
//! In: the owner, its template and its revisions. Out: one revision for the template (a new one, or
//! an old one that becomes the newest again after a rollback), and the deletion of revisions beyond
//! the limit. `kubectl rollout history` and `undo` read revisions as patches of the owner.

use std::collections::BTreeSet;

use controller_core::{
    batch::{Batch, controlled_by},
    revisions::{REVISION_LABEL, hash, is_called, name, number, revision_of},
};
use k8s_openapi::{
    api::{apps::v1::ControllerRevision, core::v1::PodTemplateSpec},
    apimachinery::pkg::{
        apis::meta::v1::{LabelSelector, ObjectMeta},
        runtime::RawExtension,
    },
};
use model::{Key, Object};
use serde_json::{Value, json};
use state::View;

use super::owners;

/// The label of a revision with its own hash.
const HASH_LABEL: &str = "controller.kubernetes.io/hash";
/// Maximum characters of the owner's name in a revision's name, which with the hash is also a label
/// value: at most 63 characters.
const PREFIX_MAX: usize = 52;

/// The owner of the versions.
pub(super) struct Owner<'a> {
    pub(super) object: &'a Object,
    pub(super) selector: &'a LabelSelector,
    pub(super) template: &'a PodTemplateSpec,
    pub(super) collisions: i32,
}

/// All versions of an owner, oldest first.
pub(super) struct Revisions<'a> {
    all: Vec<(Option<&'a Object>, ControllerRevision)>,
    /// The index of the current template's version.
    newest: usize,
}

/// The versions of an owner after this step; `None` when another object already has the name of the
/// new version: the next step tries another name, with one collision more.
pub(super) fn sync<'a>(
    view: &'a View,
    owner: &Owner<'_>,
    batch: &mut Batch,
) -> Option<Revisions<'a>> {
    let claimed = owners::claim::<ControllerRevision>(view, owner.object, owner.selector, batch);
    let mut all: Vec<_> = claimed.into_iter().map(|(o, typed)| (Some(o), typed)).collect();
    all.sort_by_key(|(object, of)| (number(of), object.map(|o| o.key().clone())));
    let next = all.last().map_or(1, |(_, last)| number(last) + 1);
    let data = patch_of(owner.template);
    let newest = match all.iter().rposition(|(_, of)| has(of, &data, owner.template)) {
        Some(at) if at + 1 < all.len() => {
            let (object, mut again) = all.remove(at);
            again.revision = Some(next);
            if let Some(object) = object {
                batch.update(object, &again);
            }
            all.push((object, again));
            all.len() - 1
        }
        Some(at) => at,
        None => {
            let made = make(owner, data, next);
            let name = made.metadata.name.as_deref().unwrap_or_default();
            let key = Key::of::<ControllerRevision>(&owner.object.key().namespace, name);
            if view.object(&key).is_some() {
                return None;
            }
            batch.create(&made);
            all.push((None, made));
            all.len() - 1
        }
    };
    Some(Revisions { all, newest })
}

/// The patch that gives the owner this template; clients send it back to undo a change.
fn patch_of(template: &PodTemplateSpec) -> Value {
    let mut template = serde_json::to_value(template).unwrap_or_default();
    template["$patch"] = "replace".into();
    json!({ "spec": { "template": template } })
}

/// Whether a version has this template; `data` is the template's patch.
fn has(revision: &ControllerRevision, data: &Value, template: &PodTemplateSpec) -> bool {
    let same = |own: PodTemplateSpec| kinds::is_same_template(&own, template);
    revision.data.0 == *data || template_of(revision).is_some_and(same)
}

fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    model::read(&revision.data.0["spec"]["template"]).ok()
}

fn make(owner: &Owner<'_>, data: Value, revision: i64) -> ControllerRevision {
    let hash = kinds::template_hash(owner.template, owner.collisions);
    let (object, key) = (owner.object, owner.object.key());
    let meta = owner.template.metadata.as_ref();
    let mut labels = meta.and_then(|m| m.labels.clone()).unwrap_or_default();
    for label in [HASH_LABEL, REVISION_LABEL] {
        labels.insert(label.to_owned(), hash.clone());
    }
    let annotations = object.meta().annotations.iter().flatten();
    // The annotations for Git do not belong to a version.
    let copied = annotations
        .filter(|(name, _)| *name != kinds::LAST_APPLIED && !name.starts_with("mainstay.io/"));
    let copied = copied.map(|(name, text)| (name.clone(), text.clone())).collect();
    let prefix = &key.name[..key.name.floor_char_boundary(PREFIX_MAX)];
    ControllerRevision {
        metadata: ObjectMeta {
            name: Some(format!("{prefix}-{hash}")),
            namespace: Some(key.namespace.to_string()),
            labels: Some(labels),
            annotations: Some(copied),
            owner_references: Some(vec![controlled_by(object)]),
            ..ObjectMeta::default()
        },
        data: RawExtension(data),
        revision: Some(revision),
    }
}

impl Revisions<'_> {
    /// The name of the current template's version.
    pub(super) fn newest(&self) -> &str {
        name(&self.all[self.newest].1)
    }

    /// The hash of the current template's version.
    pub(super) fn hash(&self) -> &str {
        hash(&self.all[self.newest].1)
    }

    /// The template of a version.
    pub(super) fn template(&self, of: &str) -> Option<PodTemplateSpec> {
        let (_, revision) = self.all.iter().find(|(_, revision)| name(revision) == of)?;
        template_of(revision)
    }

    /// Deletes the oldest versions beyond the limit that no pod uses any more.
    pub(super) fn clean_up(&self, limit: Option<i32>, live: &BTreeSet<&str>, batch: &mut Batch) {
        let limit = usize::try_from(limit.unwrap_or(10)).unwrap_or(0);
        let is_live = |of: &ControllerRevision| live.iter().any(|label| is_called(of, label));
        let old = self.all.iter().take(self.newest).filter(|(_, of)| !is_live(of));
        let old: Vec<&Object> =
            old.filter_map(|(object, _)| *object).filter(|o| !o.is_terminating()).collect();
        let surplus = old.len().saturating_sub(limit);
        old.into_iter().take(surplus).for_each(|object| batch.delete(object));
    }
}

/// Whether a pod has the version with this template.
pub(crate) fn is_of(view: &View, pod: &Object, template: &PodTemplateSpec) -> bool {
    let Some(owner) = pod.controller_uid().filter(|_| !revision_of(pod).is_empty()) else {
        return false;
    };
    let data = patch_of(template);
    let mut all = view.owned_by(owner).filter_map(|o| o.view::<ControllerRevision>());
    all.any(|revision| is_called(revision, revision_of(pod)) && has(revision, &data, template))
}
