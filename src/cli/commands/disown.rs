//! `mainstay disown <service account>`

use crate::{
    apiserver::DisownReport,
    cli::{
        Common, Error,
        client::{Client, quoted, scope::ObjectNamespace},
        output,
    },
};

/// Seconds that rendering the account's commits and the push may take.
const SECONDS_MAX: u64 = 120;

/// Take what an operator has committed out of Git, and keep it in the cluster
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Name of the operator's ServiceAccount
    account: String,
    #[command(flatten)]
    namespace: ObjectNamespace,
    /// Source that has the commits
    #[arg(long, default_value = "main")]
    source: String,
    /// List the objects and files without changing them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let path = format!(
        "/mainstay/v1/disown?namespace={}&account={}&source={}&dryRun={}",
        quoted(command.namespace.name(&client)),
        quoted(&command.account),
        quoted(&command.source),
        command.dry_run
    );
    let report: DisownReport = client.ask(hyper::Method::POST, &path, SECONDS_MAX).await?;
    output::print(command.common.output, &report, text)
}

fn text(report: &DisownReport) -> String {
    let objects = report.objects.iter().map(|object| format!("runtime state: {object}\n"));
    let skipped = report.skipped.iter().map(|object| {
        format!("stays in Git: {object}, which would change without the account's commits\n")
    });
    let files = report.files.iter().map(|file| format!("file: {file}\n"));
    let commit = report.commit.iter().map(|commit| format!("pushed {commit}\n"));
    objects.chain(skipped).chain(files).chain(commit).collect()
}
