//! Commits: collects the parts of a commit, and applies them atomically.

use std::sync::Arc;

use kinds::{Commit, GitSource};
use model::{CommitId, Key, Object, Problem};
use smol_str::SmolStr;

use super::{
    apply::{Context, State},
    command::{Adopt, Base, DesiredObject, Expect, HANDOVER_SINCE, RUNTIME_FIELDS_SINCE, Refusal},
    merge::{Writer, is_built_in, is_recreated, wanted, wanted_with_runtime_fields},
    view::{Head, is_hook},
};
use crate::MAIN_SOURCE;

impl State {
    /// Makes a commit the head once its last part has arrived.
    pub(super) fn adopt(&mut self, adopt: Adopt, context: &mut Context) -> Result<(), Refusal> {
        let source = adopt.source.clone();
        let head = self.view.head_of(&source).map(|h| h.commit.clone());
        if adopt.base != head {
            self.unstage(&source);
            return Err(Refusal::HeadMoved { found: head });
        }
        if adopt.part == 0 {
            self.unstage(&source);
        }
        let staged = || self.staged.iter().filter(|p| p.source == source);
        let fits = staged().all(|p| p.commit == adopt.commit && p.parts == adopt.parts);
        if !fits || staged().count() != adopt.part as usize {
            self.unstage(&source);
            let text = format!("part {} of {} arrived out of order", adopt.part, adopt.parts);
            return Err(Refusal::Misplaced(text));
        }
        // An earlier part may be of an older version, whose objects are merged here.
        context.is_final &= staged().all(|part| part.merged.is_some());
        let last = adopt.part + 1 == adopt.parts;
        self.staged.push(lean(adopt));
        if !last {
            return Ok(());
        }
        let parts = self.unstage(&source);
        let Some(commit) = parts.first().map(|p| p.commit.clone()) else { return Ok(()) };
        self.adopt_all(source, commit, parts, context)
    }

    /// Removes the parts of a source's incomplete commit, and returns them.
    fn unstage(&mut self, source: &str) -> Vec<Adopt> {
        self.staged.extract_if(.., |part| part.source == source).collect()
    }

    fn adopt_all(
        &mut self,
        source: SmolStr,
        commit: CommitId,
        parts: Vec<Adopt>,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let mut problems = Vec::new();
        for mut part in parts {
            let merged = part.merged.unwrap_or_default();
            if part.part == 0 {
                let record = &part.record;
                // The `Commit` object is written here. The object of another source belongs to the
                // main source, so only its status is written.
                if record.key().is::<Commit>() {
                    self.put_record(record, merged.record, context)?;
                }
                self.put_status(record, Expect::Any)?;
                part.git_source
                    .iter()
                    .try_for_each(|git_source| self.put_status(git_source, Expect::Any))?;
            }
            problems.extend(merged.problems);
            if context.version >= HANDOVER_SINCE {
                // Another source may have adopted an object since the commit was validated. Only
                // the main source deletes the objects of others, together with their sources.
                let is_own = |key: &Key| self.view.origin_in(&source, key).is_some();
                part.deletes.retain(|key| source == MAIN_SOURCE || is_own(key));
                part.left.retain(is_own);
            }
            let sources: Vec<Key> =
                part.deletes.iter().filter(|key| key.is::<GitSource>()).cloned().collect();
            for key in part.deletes {
                let owned = self.view.origins.remove(&key).is_some();
                self.view.note_drift(&key);
                if owned && self.view.objects.contains_key(&key) {
                    self.delete(&key, "", None, context.at)?;
                }
            }
            // The sources are released after their objects have been deleted.
            sources.iter().for_each(|key| self.release(&key.name));
            for key in part.left {
                self.view.origins.remove(&key);
                self.view.note_drift(&key);
            }
            for desired in part.upserts {
                let conflict = if context.version < HANDOVER_SINCE {
                    self.view.claimed(&desired)
                } else {
                    self.view.ownership_conflict(&desired)
                };
                match conflict {
                    Some(problem) => problems.push(problem),
                    None => self.adopt_one(desired, &mut problems, context)?,
                }
            }
        }
        if !problems.is_empty() {
            return Err(Refusal::Invalid { problems });
        }
        let revision = self.view.revision;
        self.view.heads.insert(source, Head { commit, at: context.at, revision });
        Ok(())
    }

    fn put_record(
        &mut self,
        record: &Object,
        merged: Option<(Object, Base)>,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let (key, writer) = (record.key(), Writer::Owner);
        let live = self.view.objects.get(key).cloned();
        match merged.filter(|(_, base)| base.fits(live.as_ref())) {
            Some((new, _)) => self.put_merged(key, new.value(), live.as_ref(), writer, context),
            None => self.put(key, record.value(), Expect::Any, writer, context),
        }
    }

    /// Releases a source after its object was written, if the object was deleted, or if its units
    /// now own all of its objects.
    pub(super) fn settle_source(&mut self, key: &Key) {
        if !key.is::<GitSource>() || key.name == MAIN_SOURCE {
            return;
        }
        let source = self.view.get::<GitSource>("", &key.name);
        if source.is_none_or(|source| source.spec.is_by_unit()) {
            self.release(&key.name);
        }
    }

    /// Forgets a source that is no longer followed; its remaining objects stay without an owner.
    fn release(&mut self, source: &str) {
        self.view.heads.remove(source);
        self.unstage(source);
        let left: Vec<Key> = self.view.origins_in(source).map(|(key, _)| key.clone()).collect();
        for key in left {
            self.view.origins.remove(&key);
            self.view.note_drift(&key);
        }
    }

    fn adopt_one(
        &mut self,
        desired: DesiredObject,
        problems: &mut Vec<Problem>,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let live = self.view.objects.get(desired.object.key()).cloned();
        let base = desired.base.filter(|base| base.fits(live.as_ref()));
        let value = match base {
            Some(_) => desired.object.value(),
            None if context.version < RUNTIME_FIELDS_SINCE => wanted(&desired, live.as_ref()),
            None => wanted_with_runtime_fields(&desired, live.as_ref()),
        };
        let DesiredObject { object, origin, .. } = desired;
        let key = object.key().clone();
        if is_hook(&object) && origin.ended.is_some() {
            // The hook or Job has run before and does not run now: the stored object is not
            // changed.
            match self.view.origins.get_mut(&key) {
                Some(known) => {
                    let known = Arc::make_mut(known);
                    known.ended = origin.ended;
                    known.digest = origin.digest;
                    known.manifest_hash = origin.manifest_hash;
                }
                None => drop(self.view.origins.insert(key.clone(), Arc::new(origin))),
            }
            self.view.note_drift(&key);
            return Ok(());
        }
        let is_anew = base.map_or_else(|| is_recreated(&self.view, &object), |base| base.is_anew);
        if is_anew {
            self.remove(&key);
        }
        let onto = live.as_ref().filter(|_| !is_anew);
        let put = match base {
            Some(_) => self.put_merged(&key, value, onto, Writer::Git, context),
            None => self.put(&key, value, Expect::Any, Writer::Git, context).map_err(|refusal| {
                let is_immutable = |live: &&Object| {
                    is_built_in(&key) && self.view.kinds.adopt(live, &object).is_err()
                };
                super::immutable::with_way_out(refusal, onto.filter(is_immutable))
            }),
        };
        match put {
            Err(Refusal::Invalid { problems: found }) => {
                problems.extend(found.into_iter().map(|problem| origin.locate(problem)));
            }
            other => other?,
        }
        self.view.origins.insert(key.clone(), Arc::new(origin));
        self.view.note_drift(&key);
        self.settle_source(&key);
        Ok(())
    }
}

/// A part that waits for the others. Its objects are lean: a commit may have many objects, and
/// nothing reads them yet.
fn lean(part: Adopt) -> Adopt {
    let all = part.upserts.into_iter();
    let upserts = all.map(|DesiredObject { object, mut origin, base }| {
        if origin.commit == part.commit {
            // Both texts are equal and now share their memory.
            origin.commit = part.commit.clone();
        }
        DesiredObject { object: object.lean(), origin, base }
    });
    let upserts = upserts.collect();
    Adopt { upserts, ..part }
}
