//! Notes on commits of the tracked branch: `git log --show-notes=mainstay` shows the outcome of
//! each commit.

use std::{collections::BTreeMap, path::Path, sync::PoisonError, time::Duration};

use git2::{ObjectType, Oid, Tree};
use model::CommitId;

use super::{
    batch::Batch,
    commit::{Message, Person},
    error::Result,
    exchange::Deadline,
    mirror::{Mirror, target, tracking},
    publish::{BuildStep, Pushed},
    status::{Changes, commit, updated},
};

impl Mirror {
    /// Writes or replaces the notes of many commits with one push to a notes ref. Notes that others
    /// wrote in the meantime are kept.
    ///
    /// An unchanged note is not written again.
    pub fn write_notes(
        &self,
        reference: &str,
        notes: &BTreeMap<CommitId, String>,
        by: &Person,
        within: Duration,
    ) -> Result<Pushed> {
        let signature = by.signature()?;
        let message = Message { subject: "Notes added by mainstay".into(), ..Message::default() };
        let key = self.key.as_ref();
        // `git log` prints notes, and they quote what users wrote.
        let safe = notes.iter().map(|(on, note)| (on.clone(), model::text::printable(note)));
        let notes: &BTreeMap<CommitId, String> = &safe.collect();
        self.publish_own(reference, within, |repo, tip| {
            let base = tip.map(|tip| repo.find_commit(tip)?.tree()).transpose()?;
            let mut batch = Batch::new(repo)?;
            let changes = changes(&mut batch, base.as_ref(), notes)?;
            match tip {
                Some(tip) if changes.is_empty() => Ok(BuildStep::Already(tip)),
                _ => {
                    let tree = updated(&mut batch, tip, &changes)?;
                    batch.write()?;
                    commit(repo, tip, tree, &message, &signature, &signature, key)
                        .map(BuildStep::Commit)
                }
            }
        })
    }

    /// Fetches the notes of other writers, so that [`Mirror::note`] returns them.
    pub fn fetch_notes(&self, reference: &str, within: Duration) -> Result<()> {
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let repo = self.repository()?;
        self.fetch_reference(&repo, reference, Deadline::after(within)).map(drop)
    }

    /// The note of a commit, as of the last fetch or write of the notes. Does not contact the
    /// remote.
    pub fn note(&self, reference: &str, on: &CommitId) -> Result<Option<String>> {
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let repo = self.repository()?;
        let Some(tip) = target(&repo, &tracking(reference))? else { return Ok(None) };
        let tree = repo.find_commit(tip)?.tree()?;
        let found = note_paths(on).into_iter().find_map(|path| blob_at(&tree, &path));
        let text = |id| Ok(String::from_utf8_lossy(repo.find_blob(id)?.content()).into_owned());
        found.map(text).transpose()
    }
}

/// The paths where Git may store the note of a commit: flat, or in directories named after the
/// first digits. mainstay writes one directory level, so that a new note rewrites only a small
/// tree, even with thousands of notes.
fn note_paths(on: &CommitId) -> [String; 3] {
    let id = on.as_str();
    let flat = id.to_owned();
    let once = format!("{}/{}", &id[..2], &id[2..]);
    let twice = format!("{}/{}/{}", &id[..2], &id[2..4], &id[4..]);
    [once, flat, twice]
}

fn blob_at(tree: &Tree<'_>, path: &str) -> Option<Oid> {
    let entry = tree.get_path(Path::new(path)).ok()?;
    (entry.kind() == Some(ObjectType::Blob)).then(|| entry.id())
}

fn changes<'a>(
    batch: &mut Batch<'a>,
    base: Option<&Tree<'_>>,
    notes: &'a BTreeMap<CommitId, String>,
) -> Result<Changes> {
    let mut changes = Changes::new();
    for (on, note) in notes {
        let blob = batch.add(ObjectType::Blob, note.as_bytes())?;
        let [ours, others @ ..] = note_paths(on);
        let there = |path: &str| base.and_then(|tree| blob_at(tree, path));
        let old: Vec<String> = others.into_iter().filter(|path| there(path).is_some()).collect();
        if there(&ours) != Some(blob) {
            changes.insert(ours, Some(blob));
        }
        changes.extend(old.into_iter().map(|path| (path, None)));
    }
    Ok(changes)
}
