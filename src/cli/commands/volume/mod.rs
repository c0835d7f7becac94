//! `mainstay volume list | backup | restore | undelete`

pub(super) mod archive;

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use axum::body::Bytes;
use futures_util::{Stream, TryStreamExt};
use http_body_util::BodyExt;
use hyper::Method;
use serde::de::IgnoredAny;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::io::{StreamReader, SyncIoBridge};

use crate::{
    cli::{
        Common, Error,
        client::{Client, scope::ObjectNamespace},
        output,
        output::{progress::Progress, text},
    },
    report::ClaimLine,
    sops,
};

/// Maximum time to wait for a node to report a directory restored from its trash.
const REPORT_TIME: Duration = Duration::from_secs(30);
/// The time between two requests for that report.
const REPORT_POLL: Duration = Duration::from_millis(200);

/// List, back up, restore and undelete PVC data
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(subcommand)]
    subcommand: VolumeSubcommand,
}

#[derive(clap::Subcommand, Debug)]
enum VolumeSubcommand {
    /// List PVCs with their volumes, data that belongs to no PVC, and the trash
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Write the data of a PVC to a tar archive
    ///
    /// Stop the pods that use the PVC first, or the archive may be inconsistent.
    Backup {
        #[command(flatten)]
        claim: ClaimArgs,
        /// Archive to write
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
        /// Encrypt the archive for this recipient (age1…). Can be repeated. By default, the archive
        /// is not encrypted
        #[arg(long = "recipient")]
        recipients: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Replace the data of a PVC with the contents of an archive
    ///
    /// The PVC must not be in use; new pods wait until the restore completes. The replaced data is
    /// moved to the trash.
    Restore {
        #[command(flatten)]
        claim: ClaimArgs,
        /// Archive to read
        #[arg(long, value_name = "FILE")]
        from: PathBuf,
        /// File containing the private key that decrypts the archive
        #[arg(long, value_name = "KEY_FILE")]
        age_key: Option<PathBuf>,
        #[command(flatten)]
        common: Common,
    },
    /// Restore the deleted data of a PVC from the trash
    ///
    /// The next PVC with this name receives the data. If the PVC already has other data, it must
    /// not be in use: the restored data replaces the current data, which is moved to the trash.
    Undelete {
        #[command(flatten)]
        claim: ClaimArgs,
        /// Copy to restore if the trash has several for this PVC (ID in `mainstay volume list`)
        #[arg(long)]
        id: Option<String>,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(clap::Args, Debug)]
struct ClaimArgs {
    /// Name of the PersistentVolumeClaim
    claim: String,
    #[command(flatten)]
    namespace: ObjectNamespace,
}

impl ClaimArgs {
    /// The client, and the PVC in the namespace of the flag or the context.
    fn open(&self, common: &Common) -> Result<(Client, ClaimName), Error> {
        let client = Client::find(common)?;
        let namespace = self.namespace.name(&client).to_owned();
        Ok((client, ClaimName { claim: self.claim.clone(), namespace }))
    }
}

struct ClaimName {
    claim: String,
    namespace: String,
}

impl ClaimName {
    fn matches(&self, line: &ClaimLine) -> bool {
        line.claim == self.claim && line.namespace == self.namespace
    }

    fn name(&self) -> String {
        format!("PersistentVolumeClaim {}/{}", self.namespace, self.claim)
    }
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    match &command.subcommand {
        VolumeSubcommand::List { common } => {
            let lines = list(&Client::find(common)?).await?;
            output::print(common.output, &lines, |lines| text::claims(lines))
        }
        VolumeSubcommand::Backup { claim, to, recipients, common } => {
            let (client, claim) = claim.open(common)?;
            backup(&client, &claim, to, recipients).await
        }
        VolumeSubcommand::Restore { claim, from, age_key, common } => {
            let (client, claim) = claim.open(common)?;
            let path = restore_path(find(&list(&client).await?, &claim)?)?;
            let pieces = archive::pieces(archive::open(from, age_key.as_deref())?);
            let size = from.metadata().ok().map(|meta| meta.len());
            client.put_stream(&path, pieces, &Progress::copy("sent", size)).await
        }
        VolumeSubcommand::Undelete { claim, id, common } => {
            let (client, claim) = claim.open(common)?;
            undelete(&client, &claim, id.as_deref()).await
        }
    }
}

async fn list(client: &Client) -> Result<Vec<ClaimLine>, Error> {
    client.get("/mainstay/v1/volumes").await
}

fn find<'a>(lines: &'a [ClaimLine], claim: &ClaimName) -> Result<&'a ClaimLine, Error> {
    let found = lines.iter().find(|line| claim.matches(line) && !line.is_deleted());
    found.ok_or_else(|| {
        let hint =
            "list PVCs with `mainstay volume list`; restore deleted data with `mainstay volume undelete`";
        Error::yours(format!("{} not found", claim.name())).hint(hint)
    })
}

async fn backup(
    client: &Client,
    claim: &ClaimName,
    to: &Path,
    recipients: &[String],
) -> Result<(), Error> {
    if !recipients.is_empty() {
        // An invalid recipient is a usage error, detected before the transfer.
        sops::encrypt(&[], recipients).map_err(|e| Error::yours(e.to_string()))?;
    }
    let lines = list(client).await?;
    let line = find(&lines, claim)?;
    if !line.pods.is_empty() {
        output::say(&format!(
            "warning: {} is in use by {}: files may change while they are copied, so the archive \
             may be inconsistent; for a database, stop it first or use its own dump",
            claim.name(),
            line.pods.join(", ")
        ));
    }
    let pieces = download(client, line).await?;
    let progress = Progress::copy("written", None);
    let count = progress.counter();
    let pieces = pieces.inspect_ok(move |piece| count(piece.len()));
    let reader = SyncIoBridge::new(StreamReader::new(Box::pin(pieces)));
    let (to, recipients) = (to.to_owned(), recipients.to_vec());
    let written = spawn_blocking(move || archive::write(reader, &to, &recipients)).await;
    written.map_err(|e| Error::ours(e.to_string()))?
}

/// The data of a line as an archive.
async fn download(
    client: &Client,
    line: &ClaimLine,
) -> Result<impl Stream<Item = io::Result<Bytes>> + use<>, Error> {
    let body = client.open(Method::GET, &folder(line)?).await?.into_body();
    Ok(body
        .into_data_stream()
        .map_err(|e| io::Error::other(format!("the archive transfer was interrupted: {e}"))))
}

/// The API path for uploading an archive to a PVC. Fails while pods use the PVC.
fn restore_path(line: &ClaimLine) -> Result<String, Error> {
    let ClaimLine { namespace, claim, pods, .. } = line;
    if !pods.is_empty() {
        let users = pods.join(", ");
        let text = format!("PersistentVolumeClaim {namespace}/{claim} is in use by {users}");
        let hint = "stop them first, with `replicas: 0` in a commit or `kubectl scale`";
        return Err(Error::yours(text).hint(hint));
    }
    Ok(format!("{}?namespace={namespace}&claim={claim}", folder(line)?))
}

async fn undelete(client: &Client, claim: &ClaimName, id: Option<&str>) -> Result<(), Error> {
    let lines = list(client).await?;
    let (deleted, name) = (choose(&lines, claim, id)?, claim.name());
    let has_data = |line: &&ClaimLine| !line.is_deleted() && !line.folder.is_empty();
    if let Some(live) = lines.iter().filter(has_data).find(|line| claim.matches(line)) {
        // The PVC's volume cannot change and may be on another node, so the data is copied.
        let path = restore_path(live)?;
        let pieces = download(client, deleted).await?;
        client.put_stream(&path, pieces, &Progress::copy("copied", None)).await?;
        output::say(&format!(
            "restored the deleted data to {name}; its previous data was moved to the trash"
        ));
        return Ok(());
    }
    if let Some(bound) = lines.iter().find(|line| claim.matches(line) && !line.volume.is_empty()) {
        let text = format!(
            "{name} is bound to volume {}, which is not a directory on a node",
            bound.volume
        );
        return Err(Error::yours(text).hint("delete the PVC, run undelete, then recreate the PVC"));
    }
    client.post::<IgnoredAny>(&format!("{}/undelete", folder(deleted)?)).await?;
    await_report(client, deleted).await?;
    output::say(&format!("restored the data on node {}; {name} will use it", deleted.node));
    Ok(())
}

/// Selects the trash entry that the user requested.
fn choose<'a>(
    lines: &'a [ClaimLine],
    claim: &ClaimName,
    id: Option<&str>,
) -> Result<&'a ClaimLine, Error> {
    let deleted = lines.iter().filter(|line| claim.matches(line) && line.is_deleted());
    let deleted: Vec<_> = deleted.filter(|line| id.is_none_or(|id| line.folder == id)).collect();
    match deleted.as_slice() {
        [one] => Ok(one),
        [] => {
            let id = id.map(|id| format!(" with ID {id}")).unwrap_or_default();
            let text = format!("the trash contains no data for {}{id}", claim.name());
            Err(Error::no(text).hint("`mainstay volume list` shows the trash"))
        }
        several => {
            let list = text::trash(several);
            let text = format!(
                "the trash contains multiple copies of {}:\n{}",
                claim.name(),
                list.trim_end()
            );
            Err(Error::yours(text).hint("choose one with --id"))
        }
    }
}

/// Waits until the servers know that the data has left the trash: a PVC created earlier would start
/// empty.
async fn await_report(client: &Client, deleted: &ClaimLine) -> Result<(), Error> {
    let is_back = |line: &ClaimLine| line.folder == deleted.folder && !line.is_deleted();
    let reported = async {
        while !list(client).await?.iter().any(is_back) {
            sleep(REPORT_POLL).await;
        }
        Ok(())
    };
    timeout(REPORT_TIME, reported).await.map_err(|_| {
        let text =
            format!("node {} has restored the data but has not reported it yet", deleted.node);
        Error::ours(text).hint("create the PVC once `mainstay volume list` shows the data as Left")
    })?
}

/// The API path of a PVC's data on its node.
fn folder(line: &ClaimLine) -> Result<String, Error> {
    match (line.node.as_str(), line.folder.as_str()) {
        ("", "") => {
            let text = match line.volume.as_str() {
                "" => "has no volume yet; one is provisioned when a pod uses it".to_owned(),
                volume => {
                    format!("is bound to volume {volume}, which is not a directory on a node")
                }
            };
            Err(Error::yours(format!("{}/{} {text}", line.namespace, line.claim)))
        }
        ("", _) => {
            let text = "has no data yet, or its node is unreachable";
            Err(Error::no(format!("{}/{} {text}", line.namespace, line.claim)))
        }
        (node, folder) => Ok(format!("/api/v1/nodes/{node}/proxy/volumes/{folder}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choosing_among_several_deleted_copies_requires_an_id() {
        let line = |namespace: &str, folder: &str, deleted_at: Option<i64>| ClaimLine {
            namespace: namespace.to_owned(),
            claim: "data".to_owned(),
            folder: folder.to_owned(),
            deleted_at,
            ..ClaimLine::default()
        };
        let claim = ClaimName { claim: "data".to_owned(), namespace: "shop".to_owned() };
        let lines = [
            line("shop", "live", None),
            line("other", "foreign", Some(3)),
            line("shop", "new", Some(2)),
            line("shop", "old", Some(1)),
        ];
        assert_eq!(choose(&lines[..3], &claim, None).unwrap().folder, "new");
        assert_eq!(choose(&lines, &claim, None).unwrap_err().hint.unwrap(), "choose one with --id");
        assert_eq!(choose(&lines, &claim, Some("old")).unwrap().folder, "old");
        assert!(["live", "foreign"].iter().all(|id| choose(&lines, &claim, Some(id)).is_err()));
        assert!(find(&lines[1..], &claim).is_err(), "a restore never goes into the trash");
    }
}
