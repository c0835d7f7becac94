//! Pushes the notes on the commits of a source other than `main` to its own repository.
//! [`NoteWriter`] decides which are due.

use std::{collections::BTreeMap, time::Duration};

use git::NOTES_REFERENCE;
use leader::{NoteWriter, notes_suffix};
use model::CommitId;
use state::View;
use tokio_util::sync::CancellationToken;

use super::status_writer::committer;
use crate::{clock, error::Error, source::SourceSync};

/// Timeout for one push.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The time for which changes gather before the notes are compared: a commit changes its state
/// several times in its first second.
const GATHER: Duration = Duration::from_secs(1);

impl SourceSync {
    /// Pushes the notes whenever they change and this server leads, until `stop`.
    pub(crate) async fn push_notes(&self, stop: &CancellationToken) {
        let mut views = self.store.views();
        let mut writer = NoteWriter::new(&self.name);
        let writing = async {
            loop {
                let pause = writer.paused_until(clock::now()).map(|at| at.since(clock::now()));
                tokio::time::sleep(pause.unwrap_or_default().max(GATHER)).await;
                let view = views.borrow_and_update().clone();
                if !self.store.is_leader() {
                    writer = NoteWriter::new(&self.name);
                } else if !self.push_due_notes(&mut writer, &view).await {
                    continue;
                }
                if views.changed().await.is_err() {
                    return;
                }
            }
        };
        stop.run_until_cancelled(writing).await;
    }

    /// Returns whether the repository has all notes.
    async fn push_due_notes(&self, writer: &mut NoteWriter, view: &View) -> bool {
        let notes = writer.next(view);
        if notes.is_empty() {
            return true;
        }
        let reference = format!("{NOTES_REFERENCE}{}", notes_suffix(view, &self.name));
        let Err(error) = self.write_notes(reference, notes).await else {
            writer.pushed(view, clock::now());
            return true;
        };
        writer.failed(matches!(&error, Error::Git(error) if error.is_rejection()), clock::now());
        tracing::info!(
            event = "notes not pushed", source = self.name, %error,
            "cannot push notes to the source's repository; its credentials may be read-only"
        );
        false
    }

    /// Writes notes to a ref of the source's repository.
    pub(crate) async fn write_notes(
        &self,
        reference: String,
        notes: BTreeMap<CommitId, String>,
    ) -> Result<(), Error> {
        let mirror = self.mirror.clone();
        let write = move || mirror.write_notes(&reference, &notes, &committer(), TIMEOUT);
        Ok(tokio::task::spawn_blocking(write).await?.map(drop)?)
    }
}
