//! Keeps the records of [`delivery::recovery`] on the remote, sealed, in a branch without history.
//! The push runs in the background: no write waits for it.

use std::{sync::Arc, time::Duration};

use delivery::{recovery, recovery::Record, status_push};
use git::{Message, RECOVERY_BRANCH};
use model::{CommitId, Revision};
use state::View;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::status_writer::committer;
use crate::{clock, error::Error, source::SourceSync};

/// The only file of the branch: a JSON list of records, sealed.
const FILE: &str = "record.age";

/// Timeout for a fetch or a push.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The time between two checks for changes.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The minimum time between two pushes, and the time after a failure.
const PUSH_EVERY: Duration = Duration::from_secs(5);
const RETRY_EVERY: Duration = Duration::from_secs(30);

/// Maximum size of the content. A file that a rebuild cannot read must not replace one that it can.
const BYTES_MAX: usize = 32 << 20;

/// What the remote is known to have, and the revision at which that was current.
type Pushed = Option<(Vec<Record>, Revision)>;

impl SourceSync {
    /// Pushes the records whenever they change and this server leads, until `stop`.
    pub async fn push_recovery_records(self: Arc<Self>, stop: CancellationToken) {
        let (mut pushed, mut pause) = (None, CHECK_EVERY);
        while tokio::time::timeout(pause, stop.cancelled()).await.is_err() {
            if !self.store.is_leader() || self.store.view().head().is_none() {
                (pushed, pause) = (None, CHECK_EVERY);
                continue;
            }
            let Some(result) = stop.run_until_cancelled(self.push_if_changed(&mut pushed)).await
            else {
                return;
            };
            pause = *result.as_ref().unwrap_or(&RETRY_EVERY);
            let cause = result.err().map(|error| error.to_string());
            let condition = |view: &View| {
                Vec::from_iter(
                    status_push::record_recovery(view, cause.as_deref(), clock::now())
                        .ok()
                        .flatten(),
                )
            };
            if let Err(error) = self.record(condition).await {
                tracing::warn!(event = "source status not written", %error);
            }
        }
    }

    /// Returns the pause before the next check.
    async fn push_if_changed(&self, pushed: &mut Pushed) -> Result<Duration, Error> {
        let view = self.store.view();
        let revision = view.revision();
        if !self.has_recovery_record {
            return Ok(RETRY_EVERY);
        }
        if let Some((_, since)) =
            pushed.as_mut().filter(|(_, since)| !may_have_changed(&view, *since))
        {
            *since = revision;
            return Ok(CHECK_EVERY);
        }
        let records = spawn_blocking(move || recovery::export(&view)).await?;
        let is_current = match pushed.take() {
            Some((known, _)) => known == records,
            None => records.is_empty() && self.mirror.known_tip(&self.recovery_branch())?.is_none(),
        };
        *pushed = Some((if is_current { records } else { self.push_records().await? }, revision));
        Ok(if is_current { CHECK_EVERY } else { PUSH_EVERY })
    }

    async fn push_records(&self) -> Result<Vec<Record>, Error> {
        if self.keyring.recipients().is_empty() {
            return Err(Error::RecoveryRecord(apiserver::NO_KEY.to_owned()));
        }
        let tip = self.restore_recovery_record().await?;
        let (view, mirror, keyring) =
            (self.store.view(), self.mirror.clone(), self.keyring.clone());
        let branch = self.recovery_branch();
        let push = move || {
            let records = recovery::export(&view);
            let json =
                serde_json::to_vec(&records).map_err(|e| Error::RecoveryRecord(e.to_string()))?;
            if json.len() > BYTES_MAX {
                return Err(Error::RecoveryRecord(format!(
                    "the record exceeds {BYTES_MAX} bytes: label some namespaces mainstay.io/recovery-record=false"
                )));
            }
            let file =
                (FILE, keyring.seal_record(RECOVERY_BRANCH, &json).map_err(Error::RecoveryRecord)?);
            let message = Message {
                subject: "Record the Secrets and PVCs of operators".to_owned(),
                trailers: vec![("Cluster".to_owned(), cluster_id(&view))],
                ..Message::default()
            };
            match mirror.overwrite(
                &branch,
                tip.as_ref(),
                file,
                &message.skipping_ci(),
                &committer(),
                TIMEOUT,
            )? {
                true => Ok(records),
                false => Err(Error::RecoveryRecord(format!(
                    "the remote did not replace {branch}: allow force pushes to it"
                ))),
            }
        };
        spawn_blocking(push).await?
    }

    /// Stores the records on the remote, unless they are this cluster's own or were stored before.
    /// Returns the tip that may now be replaced.
    pub(crate) async fn restore_recovery_record(&self) -> Result<Option<CommitId>, Error> {
        let (mirror, keyring, view) =
            (self.mirror.clone(), self.keyring.clone(), self.store.view());
        let branch = self.recovery_branch();
        let fetch = move || {
            let Some(tip) = mirror.branch(&branch, TIMEOUT)? else { return Ok(None) };
            let reader = mirror.reader()?;
            if recovery::imported_from(&view) == Some(tip.as_str())
                || reader.commit(&tip)?.trailer("Cluster") == Some(&cluster_id(&view))
            {
                return Ok(Some((tip, None)));
            }
            let json = reader
                .read_path(&tip, FILE)?
                .and_then(|file| keyring.open_record(RECOVERY_BRANCH, &file));
            let records = json.and_then(|json| serde_json::from_slice::<Vec<Record>>(&json).ok());
            records
                .map(|records| Some((tip, Some(records))))
                .ok_or(Error::UnreadableRecoveryRecord(branch))
        };
        let Some((tip, records)) = spawn_blocking(fetch).await?? else { return Ok(None) };
        if let Some(records) = records {
            self.propose_each(recovery::import(&self.store.view(), &records, &tip)).await?;
        }
        Ok(Some(tip))
    }

    fn recovery_branch(&self) -> String {
        branch_name(self.spec.reference.branch.as_deref(), &self.spec.path)
    }
}

/// Clusters that sync different branches or directories of a repository have separate records.
fn branch_name(branch: Option<&str>, path: &str) -> String {
    let branch = branch.filter(|name| !matches!(*name, "main" | "master")).unwrap_or_default();
    let parts = [branch, path.trim_matches(['/', '.'])].into_iter().filter(|part| !part.is_empty());
    let parts =
        parts.map(|part| part.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_"));
    parts.fold(RECOVERY_BRANCH.to_owned(), |name, part| format!("{name}-{part}"))
}

fn cluster_id(view: &View) -> String {
    view.config().map(|config| config.cluster_id.to_string()).unwrap_or_default()
}

fn may_have_changed(view: &View, since: Revision) -> bool {
    view.changes_since(since).is_none_or(|mut changes| {
        changes.any(|one| one.old.iter().chain(&one.new).any(recovery::affects_export))
    })
}

#[cfg(test)]
mod tests {
    use super::branch_name;

    #[test]
    fn branch_name_is_stable_and_differs_between_environments() {
        assert_eq!(branch_name(None, ""), "mainstay/recovery");
        assert_eq!(branch_name(Some("main"), "./"), "mainstay/recovery");
        assert_eq!(
            branch_name(Some("staging"), "clusters/eu/"),
            "mainstay/recovery-staging-clusters_eu"
        );
    }
}
