//! Turns a change of an object into a change of the files from which the object comes.
//!
//! In: the files of a commit (a [`Rewritten`], when the commit has changes already), and the wanted
//! change of one object ([`Edit`]). Out: the changed files, or the reason why the change cannot be
//! written, with the place to edit by hand ([`rewrite`]). Called by the server when a write through
//! the API becomes a commit. A change is written in the place from which the value comes:
//! `candidates` lists, in order, the changed files for each possible place; `proof` renders the
//! whole repository with them; the first candidate with exactly the wanted effect is used. A text
//! is changed only where the value differs: comments, order, quotes and indentation are kept. Never
//! here: reading Git, permissions of users.

mod candidates;
mod delta;
mod document;
mod emit;
mod generators;
mod lean;
mod lists;
pub(super) mod node;
mod patches;
mod proof;
mod provenance;
mod repository;
mod secret;
mod site;
mod text;
mod tree;
mod values;

#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::{Namespace, Secret};
use serde_json::Value;

pub(super) use self::document::{text_of_field, without_field};
pub use self::{
    delta::Delta,
    lean::as_written,
    lists::{KUSTOMIZATION_NAMES, new_file, with_resource},
    proof::{Rewritten, with_file},
    provenance::{as_in_file, provenance},
    repository::Repository,
    tree::Changes,
};
use kinds::{FieldError, Kinds, Strictness};
use model::{Key, Object, Problem, Seal};

use self::{
    candidates::{ADDITIONS, AMENDMENTS},
    proof::Expectation,
    site::{Change, Refusal, Site},
};

/// Maximum number of fields of one write that may be written in separate places; with more fields,
/// one place must fit all of them.
const PARTS_MAX: usize = 32;

/// The wanted change of one object.
#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    /// The object is created.
    Create(Value),
    /// The object is in the cluster and gets a manifest. That always has the replica count, since
    /// the live count stays if a manifest sets none.
    Adopt(Value),
    /// The object changes.
    Change(Delta),
    /// The object is deleted.
    Delete,
}

/// Finds the files to change, changes them, and renders the result. `now` is the commit with all
/// earlier writes.
///
/// Errors are for the author of the write, and name the place to edit.
pub fn rewrite(
    repository: &Repository<'_>,
    now: &Rewritten,
    key: &Key,
    edit: &Edit,
) -> Result<Rewritten, Problem> {
    match (edit, Site::of(repository, now, key)) {
        (Edit::Create(_) | Edit::Adopt(_), None) if repository.helm.is_some() => {
            let message =
                format!("the source is a Helm chart: add a template for {key} and commit");
            Err(Problem { message, ..Problem::default() })
        }
        (Edit::Create(value) | Edit::Adopt(value), None) => {
            let wanted = admitted(repository.kinds, value.clone())?;
            let kept = matches!(edit, Edit::Adopt(_))
                .then(|| serde_json::json!({ "spec": { "replicas": null } }));
            lists::create(repository, now, key, value, &wanted, kept.as_ref())
        }
        (Edit::Create(_) | Edit::Adopt(_), Some(site)) => {
            let message = "the object already exists in Git: edit the file and commit".to_owned();
            Err(Problem { message, ..site.at() })
        }
        (_, None) => {
            let message = format!("{key} is no longer in Git");
            Err(Problem { message, ..Problem::default() })
        }
        (Edit::Change(delta), Some(site)) => {
            change(&site, &keeping_release(&site, delta)).map_err(|why| why.problem(key))
        }
        (Edit::Delete, Some(site)) => {
            is_empty(&site)?;
            let removed = site.first(lists::removals(&site), Expectation::Gone);
            removed.map(|(made, _)| made).map_err(|why| why.problem(key))
        }
    }
}

/// Writes a change in one place that contains all changed values. If there is none, writes each
/// field in its own place, or else adds a patch.
fn change(site: &Site<'_>, delta: &Delta) -> Result<Rewritten, Refusal> {
    let (change, wanted) = apply_delta(site, delta)?;
    keeps_chart_secrets(site, &change)?;
    let whole = match site.write(&AMENDMENTS, &change, &wanted) {
        Ok((made, _)) => return Ok(made),
        Err(refusal) => refusal,
    };
    let parts = delta.parts();
    let apart = match site.found.made_by.is_some() && (2..=PARTS_MAX).contains(&parts.len()) {
        true => in_parts(site, &parts),
        false => Err(Refusal::default()),
    };
    let apart = match apart {
        Ok(made) => return Ok(made),
        Err(refusal) => refusal,
    };
    let made = site.write(&ADDITIONS, &change, &wanted);
    made.map(|(made, _)| made).map_err(|made| whole.or(apart).or(made))
}

/// A change that leaves an object in its release. `kubectl rollout undo` and `kubectl replace`
/// would remove the annotation, which is in no file.
fn keeping_release(site: &Site<'_>, delta: &Delta) -> Delta {
    let Some(found) = site.release() else { return delta.clone() };
    let old = site.found.object.value();
    let mut new = delta.apply(Some(&old)).unwrap_or_default();
    let annotations = serde_json::json!({ kinds::helm::RELEASE: found.release.id });
    crate::helm::merge(
        &mut new,
        &serde_json::json!({ "metadata": { "annotations": annotations } }),
    );
    Delta::between(&old, &new)
}

/// Rejects a change of the confidential data of a chart's object: a value or a patch would put it
/// into Git unencrypted.
fn keeps_chart_secrets(site: &Site<'_>, change: &Change<'_>) -> Result<(), Refusal> {
    let is_secret = site.key.is::<Secret>() || site.found.object.annotation(Seal::NAME).is_some();
    let is_changed = ["data", "binaryData"].iter().any(|at| change.old[at] != change.new[at]);
    let Some(found) = site.release().filter(|_| is_secret && is_changed) else { return Ok(()) };
    let problem = found.release.problem(format!(
        "the data of {} comes from release {}, and must be set in an encrypted values file",
        site.key, found.release.id
    ));
    Err(Refusal::invalid(site.at(), &problem))
}

/// Writes fields one after the other, each on top of the result of the last one.
fn in_parts(site: &Site<'_>, parts: &[Delta]) -> Result<Rewritten, Refusal> {
    let mut now = (site.now.clone(), site.key.clone());
    for part in parts {
        let next = {
            let site = Site::of(site.repository, &now.0, &now.1).ok_or_else(Refusal::default)?;
            let (change, wanted) = apply_delta(&site, part)?;
            // A chart's value may have changed this field together with an earlier one.
            if change.old == change.new {
                continue;
            }
            let in_existing = site.write(&AMENDMENTS, &change, &wanted);
            in_existing.or_else(|why| {
                site.write(&ADDITIONS, &change, &wanted).map_err(|made| why.or(made))
            })?
        };
        now = next;
    }
    Ok(now.0)
}

/// The object after a change.
fn apply_delta<'d>(site: &Site<'_>, delta: &'d Delta) -> Result<(Change<'d>, Object), Refusal> {
    let old = site.found.object.value();
    let new = delta.apply(Some(&old)).unwrap_or_default();
    let wanted = admitted(site.repository.kinds, new);
    let wanted = wanted.map_err(|problem| Refusal::invalid(site.at(), &problem))?;
    Ok((Change { delta, old, new: wanted.value() }, wanted))
}

/// Rejects the deletion of a namespace that still contains objects from Git.
fn is_empty(site: &Site<'_>) -> Result<(), Problem> {
    let key = &site.key;
    if !key.is::<Namespace>() {
        return Ok(());
    }
    let inside = site.now.manifests.objects().find(|(other, _)| other.namespace == key.name);
    let Some((other, inner)) = inside else { return Ok(()) };
    let message = format!(
        "the namespace still contains {other}, at {}:{}: delete all objects in it first",
        inner.file, inner.line
    );
    Err(Problem { message, ..site.at() })
}

fn admitted(kinds: &Kinds, value: Value) -> Result<Object, Problem> {
    let problem = |errors: Vec<FieldError>| Problem {
        message: errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
        ..Problem::default()
    };
    kinds.admit(value, Strictness::Strict).map(|admitted| admitted.object).map_err(problem)
}
