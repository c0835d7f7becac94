//! Decides whether a commit installs or upgrades a Helm release, and so which of its hooks run.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::batch::Batch;
use k8s_openapi::{
    ByteString,
    api::core::v1::{Secret, ServiceAccount},
};
use kinds::{
    GitSource, HookPhase,
    helm::{HOOK, HookEvents, INDEX_KEY, ReleaseIndex, release_of},
};
use model::{Key, Object};
use render::{Manifests, helm::record_key};
use state::{DesiredObject, Ending, View};

use crate::{candidate::Candidate, health, moves, template};

/// The source that has the records of a source's releases. Units share those of their parent, so
/// that a release can move between directories.
pub fn record_owner<'a>(view: &'a View, source: &'a str) -> &'a str {
    view.get::<GitSource>("", source).and_then(GitSource::parent).unwrap_or(source)
}

/// The releases of a commit that are deployed already: from Git, or by `helm install`. What a
/// rollback has retained of a failed installation does not count, nor does a release that still
/// waits for a hook that runs only before its installation.
pub(crate) fn deployed(view: &View, wanted: &[DesiredObject]) -> BTreeSet<String> {
    let is_deployed = |desired: &&DesiredObject| {
        let key = desired.object.key();
        let by_helm = |live: &Object| live.annotation("meta.helm.sh/release-name").is_some();
        view.origin(key).is_some()
            || view.object(key).is_some_and(by_helm)
            || moves::in_transit(view, key).is_some()
    };
    let blocks_installation = |desired: &&DesiredObject| {
        let (key, events) = (desired.object.key(), desired.object.annotation(HOOK));
        events.map(HookEvents::parse).is_some_and(|events| {
            events.install == Some(HookPhase::PreSync) && events.upgrade.is_none()
        }) && view.origin(key).is_some()
            && !health::is_current(view, key)
    };
    let release = |desired: &DesiredObject| release_of(&desired.object).map(str::to_owned);
    let waiting =
        BTreeSet::from_iter(wanted.iter().filter(blocks_installation).filter_map(release));
    wanted
        .iter()
        .filter(is_deployed)
        .filter_map(release)
        .filter(|id| !waiting.contains(id))
        .collect()
}

/// Sets the phase of a hook whose release changes, or marks the hook as done if it is not due.
pub(crate) fn schedule(
    view: &View,
    manifests: &Manifests,
    deployed: &BTreeSet<String>,
    hook: &mut DesiredObject,
) {
    let (Some(release), Some(events)) = (release_of(&hook.object), hook.object.annotation(HOOK))
    else {
        return;
    };
    let (key, events) = (hook.object.key(), HookEvents::parse(events));
    let phase = if deployed.contains(release) {
        let is_unfinished = view.origin(key).is_some() && !health::is_current(view, key);
        events.upgrade.or(events.install.filter(|_| is_unfinished))
    } else if let Some(index) = installed_before(view, manifests, &hook.origin.source, release) {
        let inputs = manifests.release(release).map(|one| &one.rendered.revision.inputs);
        let is_changed = inputs != index.revisions.first().map(|last| &last.inputs);
        let is_lost = events.install.is_some() && writes_objects(manifests, &hook.object);
        match events.upgrade.is_some() && (is_changed || is_lost) {
            true => events.install.or(events.upgrade),
            false => events.install.filter(|_| !index.finished_hooks.contains(&key.to_path())),
        }
    } else {
        events.install
    };
    match phase {
        Some(phase) => set_phase(hook, phase),
        None => hook.origin.ended = Some(Ending::Succeeded),
    }
}

/// The record of a release that was installed by another source, or by the previous cluster. After
/// a rebuild, the source has no applied commit.
fn installed_before(
    view: &View,
    manifests: &Manifests,
    source: &str,
    release: &str,
) -> Option<ReleaseIndex> {
    let predecessor = manifests.release(release).and_then(|one| one.rendered.predecessor.as_ref());
    let own =
        || view.head_of(source).is_none().then(|| record_key(record_owner(view, source), release));
    let record = predecessor.and_then(|key| view.object(key)).or_else(|| view.object(&own()?))?;
    ReleaseIndex::of(record)
}

/// The hooks of each release that have succeeded or are not due, as object paths. A hook that was
/// never due has no object whose end [`note_finished`] would see.
pub fn finished<'a>(view: &View, candidate: &'a Candidate) -> BTreeMap<&'a str, BTreeSet<String>> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for DesiredObject { object, origin, .. } in &candidate.wanted {
        let Some(release) = object.annotation(HOOK).and(release_of(object)) else { continue };
        let ended = origin.ended.or_else(|| view.origin(object.key())?.ended);
        if ended == Some(Ending::Succeeded) {
            all.entry(release).or_default().insert(object.key().to_path());
        }
    }
    all
}

/// Whether a hook has a ServiceAccount that is a hook too. Such hooks create objects that are not
/// in Git, such as the certificate of a webhook, and a rebuilt cluster has lost those.
fn writes_objects(manifests: &Manifests, hook: &Object) -> bool {
    let value = hook.value();
    let spec = template::pod_spec_pointer(hook.key()).and_then(|at| value.pointer(at));
    let name = spec.and_then(|spec| spec["serviceAccountName"].as_str()).unwrap_or_default();
    let account = manifests.object(&Key::of::<ServiceAccount>(&hook.key().namespace, name));
    account.is_some_and(|account| account.object.annotation(HOOK).is_some())
}

fn set_phase(hook: &mut DesiredObject, phase: HookPhase) {
    let mut value = hook.object.value();
    value["metadata"]["annotations"]["mainstay.io/hook"] = phase.as_str().into();
    if let Ok(object) = Object::from_value(&value) {
        hook.object = object;
    }
}

/// Notes a finished hook in the record of its release, from which a rebuilt cluster learns of it.
pub(crate) fn note_finished(view: &View, hook: &Object, batch: &mut Batch) -> Option<()> {
    let (release, origin) = (release_of(hook)?, view.origin(hook.key())?);
    origin.ended.or_else(|| Ending::of(hook)).filter(|ending| *ending == Ending::Succeeded)?;
    let record = view.object(&record_key(record_owner(view, &origin.source), release))?;
    let mut index = ReleaseIndex::of(record)?;
    index.finished_hooks.insert(hook.key().to_path()).then_some(())?;
    let is_in_git = |path: &String| Key::parse(path).is_ok_and(|key| view.origin(&key).is_some());
    index.finished_hooks.retain(is_in_git);
    let mut secret = record.view::<Secret>()?.clone();
    secret.data.get_or_insert_default().insert(INDEX_KEY.to_owned(), ByteString(index.to_bytes()));
    batch.update(record, &secret);
    Some(())
}
