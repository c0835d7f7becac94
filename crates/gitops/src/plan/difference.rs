//! What a commit changed against its parent, as objects and fields.

use std::{collections::BTreeMap, sync::PoisonError};

use model::{CommitId, Key};
use render::RenderedObject;
use report::{ObjectLine, PlanReport};
use state::View;

use crate::{error::Error, render::cache::RenderedCommit, source::SourceSync};

impl SourceSync {
    /// The difference between a commit of this source and its first parent. Both are read from the
    /// mirror; the second one costs only the files that changed.
    pub async fn difference(&self, commit: &CommitId, view: &View) -> Result<PlanReport, Error> {
        let (mirror, shared) = (self.mirror.clone(), self.render_cache.clone());
        let (commit, context) = (commit.clone(), self.render_context(view).for_preview());
        let compare = move || {
            let parent = mirror.reader()?.commit(&commit)?.parents.into_iter().next();
            let open = || mirror.reader();
            let read = |id: &CommitId, before: Option<RenderedCommit>| {
                RenderedCommit::read_from(&open, id, before, &context)
            };
            let known = shared.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let new = read(&commit, known)?;
            let old = match &parent {
                Some(parent) => read(parent, Some(new.clone()))?,
                None => RenderedCommit::nothing(&commit),
            };
            let report = compared(&old, &new);
            Ok(PlanReport {
                base: parent.map(|parent| parent.to_string()),
                commit: Some(commit.to_string()),
                ..report
            })
        };
        tokio::task::spawn_blocking(compare).await?
    }
}

/// The difference between two commits. Objects with the same digest are equal.
fn compared(old: &RenderedCommit, new: &RenderedCommit) -> PlanReport {
    let objects = |commit: &RenderedCommit, other: &RenderedCommit| {
        let differs = |(key, object): &(&Key, RenderedObject)| {
            other.manifests().object(key).is_none_or(|there| there.digest != object.digest)
        };
        commit.manifests().objects().filter(differs).map(|(_, object)| object).collect::<Vec<_>>()
    };
    fn by_key(objects: &[RenderedObject]) -> BTreeMap<&Key, (&model::Object, ObjectLine)> {
        let line = |one: &RenderedObject| ObjectLine {
            object: one.object.key().to_string(),
            file: one.file.clone(),
            line: one.line,
        };
        objects.iter().map(|one| (one.object.key(), (&one.object, line(one)))).collect()
    }
    let (before, after) = (objects(old, new), objects(new, old));
    report::difference(&by_key(&before), &by_key(&after))
}
