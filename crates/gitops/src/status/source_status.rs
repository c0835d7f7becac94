//! Records the result of each sync in metrics and in the status of the GitSource.

use std::sync::atomic::Ordering;

use delivery::admit::update_source_status;
use model::CommitId;

use crate::{
    clock,
    error::{Error, done, reason_of},
    source::SourceSync,
};

/// The number of fetches after which the sync handle checks whether to pack the mirror: about every
/// hour without pushes, and before the objects of status commits outgrow one pack.
const FETCHES_PER_REPACK: u64 = 128;

impl SourceSync {
    /// Records the result of a fetch; returns whether it succeeded.
    pub(crate) async fn report_status(&self, result: Result<CommitId, Error>) -> bool {
        let written = match &result {
            Ok(tip) => {
                let fetches = self.stats.answers.fetch_add(1, Ordering::Relaxed);
                if fetches.is_multiple_of(FETCHES_PER_REPACK) {
                    self.repack().await;
                }
                self.write_status(Some(tip), Ok(())).await
            }
            Err(error) => {
                self.stats.failures.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(
                    event = "look failed", source = self.name, %error,
                    "cannot fetch or sync the Git source; will retry"
                );
                self.write_status(None, Err(error)).await
            }
        };
        if let Err(error) = written {
            tracing::warn!(event = "source status not written", %error);
        }
        result.is_ok()
    }

    /// Writes the latest commit of the remote into the GitSource, when the GitSource has another
    /// one.
    pub(crate) async fn write_status(
        &self,
        tip: Option<&CommitId>,
        result: Result<(), &Error>,
    ) -> Result<(), Error> {
        let result = result.map_err(|error| (reason_of(error), error.to_string()));
        let (name, spec) = (self.name.as_str(), self.current_spec());
        match update_source_status(&self.store.view(), name, &spec, tip, result, clock::now())? {
            Some(write) => done(self.store.propose(vec![write]).await?),
            None => Ok(()),
        }
    }
}
