//! Warnings that result from rollbacks, deletions, and writes made while the Git host was
//! unavailable.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use model::{Key, Object, Problem};
use state::{MAIN_SOURCE, View};

/// Warnings about unpushed commits, retained objects, and PVCs pending deletion.
pub(super) fn warnings(view: &View) -> Vec<Problem> {
    let mut messages = Vec::new();
    for (source, head) in view.heads() {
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
        let retained = status.retained.iter().filter_map(|path| Key::parse(path).ok());
        for key in retained.filter(|key| view.object(key).is_some() && view.origin(key).is_none()) {
            messages.push(format!(
                "{key} was retained by a rollback and is not in Git: commit it again to adopt it, \
                 or delete it with kubectl"
            ));
        }
    }
    let claims = view.list::<PersistentVolumeClaim>(None).map(|(claim, _)| claim);
    // The PVC of an ephemeral volume is deleted with its pod, as intended.
    let is_ephemeral = |claim: &Object| claim.owners().iter().any(|owner| owner.kind == "Pod");
    for claim in claims.filter(|claim| claim.is_terminating() && !is_ephemeral(claim)) {
        messages.push(format!(
            "{} will be deleted when its pods stop, and a new PVC with the same name will start empty unless a \
             revert restores it; use `mainstay volume undelete` to restore the data from the trash",
            claim.key()
        ));
    }
    messages.into_iter().map(|message| Problem { message, ..Problem::default() }).collect()
}
