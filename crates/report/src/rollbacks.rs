//! Warnings that result from rollbacks, deletions, and writes made while the Git host was
//! unavailable.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kinds::{BlockedRollback, Commit, CommitState, GitSource};
use model::{CommitName, Key, Object, Problem};
use state::{MAIN_SOURCE, View};

use super::claims::replaced_data;

/// The rollbacks of all sources that wait for a person to decide.
pub(super) fn pending(view: &View) -> impl Iterator<Item = (CommitName, &BlockedRollback)> {
    view.list::<Commit>(None).filter_map(|(object, commit)| {
        let blocked = commit.status.pending_rollback()?;
        Some((CommitName::parse(&object.key().name)?, blocked))
    })
}

/// Warnings about blocked rollbacks, unpushed and dropped commits, retained objects, and PVCs that
/// lose or have lost their data; without those that are `shown` already.
/// With `only`, those about this source and this namespace.
pub(super) fn warnings(view: &View, shown: &[Problem], only: Option<(&str, &str)>) -> Vec<Problem> {
    let is_shown = |source: &str| only.is_none_or(|(wanted, _)| wanted == source);
    let namespace = only.map(|(_, namespace)| namespace);
    let of_source = |source: &str, message: &dyn std::fmt::Display| match source {
        MAIN_SOURCE => message.to_string(),
        source => format!("source {source}: {message}"),
    };
    let blocked = pending(view)
        .filter(|(name, _)| is_shown(&name.source))
        .map(|(name, blocked)| of_source(&name.source, &blocked.message));
    let mut messages: Vec<String> = blocked.collect();
    messages.retain(|message| shown.iter().all(|warning| warning.message != *message));
    for (source, head) in view.heads().filter(|(source, _)| is_shown(source)) {
        let Some(status) = view.commit_of(source, &head.commit).map(|c| &c.status) else {
            continue;
        };
        let of = if source == MAIN_SOURCE { String::new() } else { format!(" of source {source}") };
        if let Some(unpushed) = &status.unpushed {
            for (index, commit) in unpushed.commits.iter().enumerate() {
                let (id, subject) = (commit.id.get(..7).unwrap_or_default(), &commit.subject);
                // The reason for the first commit applies to all later ones.
                let shared = Some(&unpushed.why).filter(|_| index == 0);
                let why = commit.held.as_ref().or(shared).map_or("", String::as_str);
                let why = if why.is_empty() { String::new() } else { format!(": {why}") };
                messages.push(format!("{id}{of} ({subject}) is applied but not pushed yet{why}"));
            }
        }
        messages
            .extend(crate::deletions::deferred(view, source).map(|text| of_source(source, &text)));
        messages.extend(status.dropped.iter().map(|dropped| of_source(source, dropped)));
        let is_unit = view.get::<GitSource>("", source).is_some_and(|one| one.parent().is_some());
        let retained = status.retained.iter().filter_map(|path| Key::parse(path).ok());
        for key in retained.filter(|key| view.object(key).is_some() && view.origin(key).is_none()) {
            if let Some(unit) = receiver(view, &key) {
                messages.push(format!(
                    "{key} is moving to unit {unit}, whose latest commit is not applied yet"
                ));
                continue;
            }
            let cause = if is_unit { "a rollback or a move" } else { "a rollback" };
            messages.push(format!(
                "{key} was retained by {cause} and is not in Git: commit it again to adopt it, \
                 or delete it with kubectl"
            ));
        }
    }
    let claims = view.list::<PersistentVolumeClaim>(namespace).map(|(claim, _)| claim);
    // The PVC of an ephemeral volume is deleted with its pod, as intended.
    let is_ephemeral = |claim: &Object| claim.owners().iter().any(|owner| owner.kind == "Pod");
    for claim in claims.filter(|claim| claim.is_terminating() && !is_ephemeral(claim)) {
        messages.push(format!(
            "{} will be deleted when its pods stop, and a new PVC with the same name will start empty unless a \
             revert restores it; use `mainstay volume undelete` to restore the data from the trash",
            claim.key()
        ));
    }
    let replaced =
        replaced_data(view).filter(|(key, _)| namespace.is_none_or(|n| key.namespace == n));
    messages.extend(replaced.map(|(claim, message)| format!("{claim} {message}")));
    messages.into_iter().map(|message| Problem { message, ..Problem::default() }).collect()
}

/// The unit whose waiting or rejected commit has an object.
fn receiver(view: &View, key: &Key) -> Option<String> {
    let mut commits = view.list::<Commit>(None).map(|(_, commit)| commit);
    let adopts = |commit: &&Commit| {
        let refused = view
            .get::<GitSource>("", &commit.spec.source)
            .and_then(|unit| unit.status.refused_commit.as_ref());
        let is_refused = || {
            refused.zip(commit.metadata.name.as_ref()).is_some_and(|(id, name)| name.ends_with(id))
        };
        commit.status.adopted.contains(&key.to_path())
            && (commit.status.state == CommitState::Held || is_refused())
    };
    commits.find(adopts).map(|commit| commit.spec.source.clone())
}
