//! The commits whose state a change may alter. With hundreds of sources, most changes concern one.

use std::collections::BTreeSet;

use k8s_openapi::{
    api::{
        coordination::v1::Lease,
        core::v1::{Event, Node},
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kinds::{Commit, CommitState, GitSource, node_fault};
use model::{CommitName, Key, Object};
use state::{Change, Head, View};

use crate::key_of;

/// Maximum length of a chain of controllers that is followed, such as from a pod to an operator's
/// resource.
const CONTROLLERS_MAX: usize = 6;

/// The keys of the `Commit` objects to reconcile after a change.
pub(crate) fn by(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<Commit>() {
        return by_commit(change, view);
    }
    if change.key.is::<GitSource>() && change.new.is_none() {
        return commits_of(view, &change.key.name);
    }
    if is_silent(change) {
        return BTreeSet::new();
    }
    if is_source_status(change) {
        let head =
            view.head_of(&change.key.name).and_then(|head| record(view, &change.key.name, head));
        return head.map(|object| object.key().clone()).into_iter().collect();
    }
    let Some(owners) = owners(change, view) else { return heads(view, |_, _| true) };
    // What a source waits for may be in any other source.
    heads(view, |source, commit| {
        owners.contains(source) || commit.status.state != CommitState::Healthy
    })
}

fn by_commit(change: &Change, view: &View) -> BTreeSet<Key> {
    let Some(name) = CommitName::parse(&change.key.name) else { return BTreeSet::new() };
    let Some(head) = view.head_of(&name.source) else {
        return controller_core::still(&change.key, view);
    };
    if head.commit != name.id || head.revision < change.revision {
        let objects = view.object(&change.key).into_iter().chain(record(view, &name.source, head));
        return objects.map(|object| object.key().clone()).collect();
    }
    // A new head supersedes the commits before it, and may have taken objects from other sources.
    let mut keys = commits_of(view, &name.source);
    if view.commit(&name).is_some_and(|commit| !commit.status.adopted.is_empty()) {
        keys.extend(heads(view, |_, _| true));
    }
    keys
}

/// Whether a change says nothing about the health of workloads.
fn is_silent(change: &Change) -> bool {
    let [old, new] = [&change.old, &change.new].map(|node| {
        let node = node.as_ref().and_then(Object::view);
        let doubts = Vec::from_iter(node.into_iter().flat_map(node_fault::casting_doubt));
        (node.and_then(node_fault::is_ready) == Some(false), doubts)
    });
    change.key.is::<Event>() || change.key.is::<Lease>() || change.key.is::<Node>() && old == new
}

/// Whether a change of a source leaves its spec, which may have health rules for other sources.
fn is_source_status(change: &Change) -> bool {
    let [old, new] =
        [&change.old, &change.new].map(|object| Some(&object.as_ref()?.view::<GitSource>()?.spec));
    old.is_some() && old == new
}

/// The sources that have the changed object or its controllers; `None` if it may matter to all.
fn owners<'a>(change: &'a Change, view: &'a View) -> Option<BTreeSet<&'a str>> {
    let key = &change.key;
    if key.is::<Node>() || key.is::<GitSource>() || key.is::<CustomResourceDefinition>() {
        return None;
    }
    let mut all = BTreeSet::new();
    for object in change.old.iter().chain(&change.new) {
        let chain = std::iter::successors(Some(object), |one| health::controller(view, one));
        let origins = chain.take(CONTROLLERS_MAX).filter_map(|one| view.origin(one.key()));
        let mut sources = origins.map(|origin| origin.source.as_str()).peekable();
        sources.peek()?;
        all.extend(sources);
    }
    Some(all)
}

/// The applied commits that `is_affected` selects by their source and record.
fn heads(view: &View, is_affected: impl Fn(&str, &Commit) -> bool) -> BTreeSet<Key> {
    let affected = view.heads().filter_map(|(source, head)| {
        let object = record(view, source, head)?;
        is_affected(source, object.view()?).then(|| object.key().clone())
    });
    affected.collect()
}

fn record<'a>(view: &'a View, source: &str, head: &Head) -> Option<&'a Object> {
    view.object(&key_of(&CommitName::new(source, &head.commit)))
}

fn commits_of(view: &View, source: &str) -> BTreeSet<Key> {
    view.commits_of(source).map(|(_, object, _)| object.key().clone()).collect()
}
