//! Combines several writes into one commit: each write changes the files that the writes before it
//! left, and is checked on its own.

use std::collections::{BTreeMap, BTreeSet};

use apiserver::{CommitFailure, WriteRequest, adoptable};
use delivery::{admit, admit::Facts, freeze, side_effects};
use git::Message;
use kinds::{CommitSpec, Freeze, GitSourceSpec, ownership::RuntimeFields};
use model::{FileChanges, Key, Object, Problem, Seal, Timestamp};
use render::{
    PathContent,
    edit::{self, Delta, Repository, Rewritten},
    helm::{Release, ReleaseResult},
};
use serde_json::Value;
use sops::Keyring;
use state::{MAIN_SOURCE, Origin, Quota, View};

use super::{class, message, plaintext_file, plaintext_file::PlaintextFile};
use crate::render::{cache::RenderedCommit, content, sealed::shown};

/// The error of a write that was abandoned at the deadline of its commit.
const OUT_OF_TIME: &str = "timed out waiting for your earlier writes";

/// The commit and the view that writes are based on.
pub(crate) struct EditBase<'a> {
    pub(crate) reader: &'a git::Reader,
    pub(crate) known: &'a RenderedCommit,
    pub(crate) view: &'a View,
    /// The name of the source.
    pub(crate) source: &'a str,
    pub(crate) spec: &'a GitSourceSpec,
    /// The keys that decrypt sealed files, and the recipients of new ones.
    pub(crate) keyring: &'a Keyring,
    /// Renders a Helm release.
    pub(crate) release: &'a dyn Fn(&Release) -> ReleaseResult,
    pub(crate) quota: Quota,
    pub(crate) now: Timestamp,
    /// Whether there is no commit yet.
    pub(crate) begins: bool,
}

impl EditBase<'_> {
    /// Gives `work` access to the files of the commit.
    pub(crate) fn with_repository<T>(
        &self,
        now: &Rewritten,
        work: impl FnOnce(&Repository<'_>) -> T,
    ) -> T {
        let EditBase { known, view, source, spec, .. } = *self;
        let kinds = admit::kinds(view, source, &now.manifests);
        let options = admit::options(view, source);
        let repository = Repository {
            options: &options,
            kinds: &kinds,
            root: &spec.path,
            stays_in_root: false,
            helm: spec.helm.as_ref(),
            release: self.release,
            find: &|path| self.find(path),
            is_plain: &|path| known.is_plain(path),
            readers: &|path| known.readers(path),
            new_file: &|value| plaintext_file::new_file(self, &kinds, value),
        };
        work(&repository)
    }

    /// The file or directory at a path of the commit.
    pub(super) fn find(&self, path: &str) -> PathContent {
        if self.begins {
            return PathContent::Nothing;
        }
        if let Some(found) = self.known.outside(path) {
            return shown(found, self.keyring);
        }
        let at = self.reader.at(self.known.commit(), path);
        at.and_then(|at| content::found(self.reader, at))
            .map(|found| shown(found, self.keyring))
            .unwrap_or_else(|error| PathContent::Unusable(format!("cannot be read: {error}")))
    }

    /// Whether a file of the commit is sealed as a whole: such a file must stay sealed as a whole,
    /// not only in its values.
    pub(super) fn is_sealed_whole(&self, path: &str) -> bool {
        let bytes = self.reader.read_path(self.known.commit(), path).ok().flatten();
        !self.begins && bytes.is_some_and(|bytes| self.keyring.open_whole(&bytes).is_some())
    }
}

/// The outcome of one of several writes.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum WriteOutcome {
    /// The write is in the commit.
    Made,
    /// The write is rejected, whether it is made alone or with the others.
    Refused(CommitFailure),
    /// The write conflicts with an earlier write. It is made after the commit of that write, so
    /// that the answer can name the commit.
    Later,
}

/// A commit that is not pushed yet.
#[derive(Debug)]
pub(super) struct CommitDraft {
    /// The outcome of each write.
    pub(super) outcomes: Vec<WriteOutcome>,
    /// The files that change; `None` deletes a file.
    pub(super) changes: BTreeMap<String, Option<Vec<u8>>>,
    /// The commit message.
    pub(super) message: Message,
}

/// Combines writes of one author, based on the same commit.
pub(super) fn gather(edit_base: &EditBase<'_>, requests: &[WriteRequest]) -> CommitDraft {
    gather_until(edit_base, requests, || false)
}

/// Like [`gather`], but once `is_late`, the writes after the first are rejected without any work.
pub(super) fn gather_until(
    edit_base: &EditBase<'_>,
    requests: &[WriteRequest],
    is_late: impl Fn() -> bool,
) -> CommitDraft {
    let mut draft = Draft::on(edit_base);
    let mut outcomes = Vec::new();
    for request in requests {
        if !outcomes.is_empty() && is_late() {
            outcomes.push(WriteOutcome::Refused(CommitFailure::not_now(OUT_OF_TIME)));
            continue;
        }
        outcomes.push(match draft.add(request) {
            Ok(()) => WriteOutcome::Made,
            Err(_) if !draft.lines.is_empty() => WriteOutcome::Later,
            Err(why) => WriteOutcome::Refused(why),
        });
    }
    let message = message::message(&draft.lines, draft.now.manifests.is_empty());
    CommitDraft { outcomes, changes: draft.now.files, message }
}

/// The files after the writes so far.
struct Draft<'g> {
    edit_base: &'g EditBase<'g>,
    now: Rewritten,
    lines: Vec<message::Line>,
}

impl<'g> Draft<'g> {
    fn on(edit_base: &'g EditBase<'g>) -> Self {
        let now = Rewritten::nothing(edit_base.known.manifests().clone());
        Self { edit_base, now, lines: Vec::new() }
    }

    /// Adds a write. The draft stays as it was unless the write changes only its own object and
    /// would be accepted.
    fn add(&mut self, request: &WriteRequest) -> Result<(), CommitFailure> {
        let edit_base = self.edit_base;
        let EditBase { known, view, source, spec, now, .. } = *edit_base;
        let edit = |found: Option<&Object>| change(request, found, view);
        // A base outside the directory may belong to other sources too.
        let stays_in_root = source != MAIN_SOURCE;
        let (mut made, change) = rewrite(edit_base, stays_in_root, &self.now, &request.key, edit)?;
        made.changed.insert(request.key.clone());
        let line = message::Line::of(request, &change);
        let lines = [self.lines.as_slice(), std::slice::from_ref(&line)].concat();
        let facts = Facts {
            per_commit: Default::default(),
            commit: known.commit().clone(),
            spec: CommitSpec { source: source.to_owned(), ..CommitSpec::default() },
            trailers: message::message(&lines, made.manifests.is_empty()).trailers,
            seen_at: now,
        };
        let candidate =
            admit::candidate(view, spec, facts, &made.manifests, Some(&made.changed), Vec::new());
        if !candidate.problems.is_empty() {
            return Err(CommitFailure::Refused(candidate.problems));
        }
        // Helm deletes and repeats its hooks itself.
        let may_release = request.after.is_none() && !class::is_from_helm(request);
        let released = may_release.then(|| side_effects::released_workload(view, &request.key));
        let lost = || side_effects::lost_claims(view, &request.key, &candidate.wanted);
        let outdated = || {
            let (before, after) = request.before.as_ref().zip(request.after.as_ref())?;
            side_effects::outdated_generated_name(view, &request.key, before, after)
        };
        if let Some(why) = released.flatten().or_else(lost).or_else(outdated) {
            return Err(CommitFailure::Forbidden(why));
        }
        if let Some(hold) = candidate.held.as_ref().filter(|_| !request.key.is::<Freeze>()) {
            return Err(CommitFailure::Forbidden(freeze::hold_message(hold)));
        }
        if let Some(why) =
            edit_base.quota.commit_rejection(view, &candidate.wanted, &candidate.deletes)
        {
            return Err(CommitFailure::OverQuota(why));
        }
        let problems = admit::trial(view, &candidate);
        if !problems.is_empty() {
            return Err(CommitFailure::Refused(problems));
        }
        self.now = made;
        self.lines.push(line);
        Ok(())
    }
}

/// Makes the edit that `edit` chooses for the current manifest of an object; returns the files and
/// that edit.
fn rewrite(
    edit_base: &EditBase<'_>,
    stays_in_root: bool,
    now: &Rewritten,
    key: &Key,
    edit: impl FnOnce(Option<&Object>) -> Result<edit::Edit, CommitFailure>,
) -> Result<(Rewritten, edit::Edit), CommitFailure> {
    let refused = |problem: Problem| CommitFailure::Refused(vec![problem]);
    edit_base.with_repository(now, |repository| {
        let repository = Repository { stays_in_root, ..*repository };
        let plaintext = PlaintextFile::open(edit_base, &repository, now, key).map_err(refused)?;
        let manifests =
            plaintext.plain.manifests.with_custom(repository.kinds, &mut BTreeSet::new());
        let change = edit(manifests.object(key).map(|found| found.object).as_ref())?;
        let find = |path: &str| plaintext.find(path).unwrap_or_else(|| edit_base.find(path));
        let opened = Repository { find: &find, ..repository };
        let made = edit::rewrite(&opened, &plaintext.plain, key, &change).map_err(refused)?;
        Ok((plaintext.seal(made).map_err(refused)?, change))
    })
}

/// The file changes that make one edit to an object of a source.
pub(crate) fn edit_object(
    edit_base: &EditBase<'_>,
    key: &Key,
    edit: &edit::Edit,
) -> Result<FileChanges, CommitFailure> {
    let now = Rewritten::nothing(edit_base.known.manifests().clone());
    let (made, _) = rewrite(edit_base, false, &now, key, |_| Ok(edit.clone()))?;
    Ok(made.files.into_iter().map(|(path, content)| (path, content.into())).collect())
}

/// The edit that a write makes to the current object; an error when another commit changed the same
/// fields.
pub(super) fn change(
    request: &WriteRequest,
    now: Option<&Object>,
    view: &View,
) -> Result<edit::Edit, CommitFailure> {
    if let (true, Some(now)) = (request.adopt, now) {
        return drift(&request.key, now, view);
    }
    let (before, after) = match (&request.before, &request.after) {
        (None, Some(after)) if now.is_none() => return Ok(edit::Edit::Create(after.clone())),
        (None, Some(_)) => return Err(CommitFailure::Exists),
        // The object was created through the API before Git owned its namespace: the write moves it
        // to Git.
        (Some(_), Some(after)) if now.is_none() && view.origin(&request.key).is_none() => {
            return Ok(edit::Edit::Adopt(after.clone()));
        }
        (_, None) => return now.map(|_| edit::Edit::Delete).ok_or(CommitFailure::Gone),
        (Some(before), Some(after)) => (before, after),
    };
    let is_sealed = now.is_some_and(|now| now.annotation(Seal::NAME).is_some());
    let mut now = now.ok_or(CommitFailure::Gone)?.value();
    // The data of a chart's object is still sealed here, and cannot be compared or edited.
    for field in ["data", "binaryData"].into_iter().filter(|_| is_sealed) {
        now[field] = before[field].clone();
    }
    let [before, after] = &with_shared_maps([before.clone(), after.clone()], &now);
    let delta = Delta::between(before, after);
    let scaler = controllers::autoscaler::of_workload(view, &request.key);
    if let Some(origin) = view.origin(&request.key).filter(|o| o.open || scaler.is_some()) {
        let replicas = &after["spec"]["replicas"];
        let is_in_file = *replicas == now["spec"]["replicas"];
        let problem = match scaler {
            _ if *replicas == before["spec"]["replicas"] => None,
            None => is_in_file.then(|| left_open(origin, after)),
            Some(_) if delta.fields() != ["spec.replicas"] => None,
            Some(_) if *replicas == 0 && !is_in_file => None,
            Some(_) if controllers::autoscaler::is_stopped_by_git(view, &request.key) => None,
            Some(scaler) => Some(autoscaled(origin, scaler, replicas)),
        };
        if let Some(problem) = problem {
            return Err(CommitFailure::Refused(vec![problem]));
        }
        now["spec"]["replicas"] = before["spec"]["replicas"].clone();
    }
    // Where the manifest has a default or an empty value, the writer saw a controller's.
    let now =
        view.object(&request.key).map(RuntimeFields::of).unwrap_or_default().removed_from(now);
    match delta.conflicts(Some(before), Some(&with_rest(&now, before))) {
        fields if fields.is_empty() => Ok(edit::Edit::Change(delta)),
        fields => Err(CommitFailure::Conflict { fields, other: last_author(view, &request.key) }),
    }
}

/// The manifests of a write that adds the first key of a map or removes the last one. If another
/// write has added keys meanwhile, this one changes its own keys, and not the whole map.
fn with_shared_maps(mut manifests: [Value; 2], now: &Value) -> [Value; 2] {
    const MAPS: [(&str, &str); 5] = [
        ("", "data"),
        ("", "binaryData"),
        ("/metadata", "labels"),
        ("/metadata", "annotations"),
        ("/spec/template/metadata", "annotations"),
    ];
    for (parent, name) in MAPS {
        let pointer = format!("{parent}/{name}");
        let current = now.pointer(&pointer).filter(|map| map.is_object());
        if current.is_some() && current != manifests[0].pointer(&pointer) {
            for fields in
                manifests.iter_mut().filter_map(|one| one.pointer_mut(parent)?.as_object_mut())
            {
                fields.entry(name).or_insert_with(|| serde_json::json!({}));
            }
        }
    }
    manifests
}

/// The problem of a write that only sets a number of replicas which an autoscaler overrides.
fn autoscaled(origin: &Origin, scaler: &Object, replicas: &Value) -> Problem {
    let message = if *replicas == 0 && origin.open {
        "the manifest already specifies `replicas: 0`, which takes effect with the next commit: push a commit"
            .to_owned()
    } else {
        format!(
            "HorizontalPodAutoscaler {} manages the replica count, so setting it to {replicas} would have no \
             effect: change its minReplicas or maxReplicas, or scale to 0 to stop all pods",
            scaler.key().name
        )
    };
    Problem { file: origin.file.clone(), line: origin.line, message, ..Problem::default() }
}

/// The problem of a write that removes the replica count from a file that leaves it unset.
fn left_open(origin: &Origin, after: &Value) -> Problem {
    let message = format!(
        "the manifest does not specify a replica count: add `replicas: {}` to the manifest to set it",
        after["spec"]["replicas"]
    );
    Problem { file: origin.file.clone(), line: origin.line, message, ..Problem::default() }
}

/// The edit that adopts the live state of an object: the fields that differ from Git, without those
/// that belong to other writers.
fn drift(key: &Key, now: &Object, view: &View) -> Result<edit::Edit, CommitFailure> {
    let live = view.object(key).ok_or(CommitFailure::Gone)?;
    let ought = view.kinds().adopt(live, now).map_err(|errors| {
        let words: Vec<String> = errors.iter().map(ToString::to_string).collect();
        CommitFailure::Forbidden(words.join("; "))
    })?;
    let (mut ought, live) = (adoptable(&ought), adoptable(live));
    if view.origin(key).is_some_and(|origin| origin.open) {
        // A replica count that Git leaves unset does not count as a difference.
        ought["spec"]["replicas"] = live["spec"]["replicas"].clone();
    }
    match Delta::between(&ought, &live) {
        Delta::Same => Err(CommitFailure::Exists),
        delta => Ok(edit::Edit::Change(delta)),
    }
}

/// The object in Git, plus the fields that the cluster added to the object that the client saw:
/// addresses and similar fields are not changes by the client.
fn with_rest(now: &Value, before: &Value) -> Value {
    match (now, before) {
        (Value::Object(now), Value::Object(before)) => {
            let mut whole = now.clone();
            for (key, value) in before {
                match now.get(key) {
                    Some(now) => whole.insert(key.clone(), with_rest(now, value)),
                    None => whole.insert(key.clone(), value.clone()),
                };
            }
            Value::Object(whole)
        }
        (now, _) => now.clone(),
    }
}

/// The author of the last change to an object, and its commit.
fn last_author(view: &View, key: &Key) -> String {
    let Some(origin) = view.origin(key) else { return "another commit".to_owned() };
    let commit = view.commit_of(&origin.source, &origin.commit);
    let author = commit.map_or("somebody", |commit| commit.spec.author.as_str());
    format!("{author} (commit {})", origin.commit.short())
}
