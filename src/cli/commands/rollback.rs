//! `mainstay rollback [<rev>]`

use crate::{
    apiserver::cli_routes::RollbackReport,
    cli::{
        Common, Error,
        client::{Client, quoted, revision, scope::SourceArgs},
        output,
    },
    model::MAIN_SOURCE,
    report::plan_text,
};

/// Roll back to the last commit whose rollout succeeded, or to a given commit
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Commit to roll back to. Defaults to the last commit whose rollout succeeded
    revision: Option<String>,
    /// Revert only the commits that caused a failed rollout, if automatic rollback was blocked.
    /// Applies to the given commit, or by default to the latest failed rollout
    #[arg(long)]
    failed: bool,
    #[command(flatten)]
    source: SourceArgs,
    /// Show the target and the changes without applying them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let source = command.source.select(&client).await?.whole()?.source;
    let revision = command.revision.as_deref().map(revision::for_cluster);
    let revision = revision.as_deref();
    let parameters = [
        ("source", source.as_deref()),
        ("failed", command.failed.then(|| revision.unwrap_or_default())),
        ("revision", revision.filter(|_| !command.failed)),
    ];
    let parameters = parameters.map(|(name, value)| Some(format!("{name}={}", quoted(value?))));
    let path = |head: Option<&str>| {
        let all = parameters.iter().flatten().cloned().chain(head.map(|id| format!("head={id}")));
        format!("/mainstay/v1/rollback?{}", all.collect::<Vec<_>>().join("&"))
    };
    let preview: RollbackReport = client.get(&path(None)).await?;
    let other_source = source.as_deref().filter(|source| *source != MAIN_SOURCE);
    if preview.source.is_none() && (command.failed || other_source.is_some()) {
        return Err(Error::no("the server is too old for --source and --failed: upgrade it"));
    }
    let is_rejected = preview.plan.as_ref().is_some_and(|plan| !plan.problems.is_empty());
    if command.dry_run {
        output::print(command.common.output, &preview, preview_text)?;
    } else {
        output::say(preview_text(&preview).trim_end());
    }
    if is_rejected {
        return Err(Error::no("the rollback would be rejected; nothing was changed"));
    }
    if command.dry_run {
        return Ok(());
    }
    let report = match preview.nothing_to_do {
        Some(_) => preview,
        None => client.post(&path(Some(&preview.commit))).await?,
    };
    output::print(command.common.output, &report, |report| format!("{}\n", report.commit))?;
    if report.nothing_to_do.is_none() {
        let state = if report.unpushed { "applied but not pushed yet" } else { "pushed" };
        output::say(&format!("{state}; {}", follow_hint(&report)));
    }
    Ok(())
}

/// The advice to wait for the commit of a rollback or an approval.
pub(super) fn follow_hint(report: &RollbackReport) -> String {
    let source = report.source.as_deref().filter(|source| *source != MAIN_SOURCE);
    let option = source.map(|source| format!(" --source {source}")).unwrap_or_default();
    format!("follow it with: mainstay wait --commit {}{option}", report.commit)
}

/// The target and the changes of a rollback.
fn preview_text(report: &RollbackReport) -> String {
    if let Some(why) = &report.nothing_to_do {
        return format!("nothing to roll back: {why}\n");
    }
    let Some(plan) = &report.plan else {
        return format!("{}\n", report.notice.as_deref().unwrap_or_default());
    };
    let what = match &report.target {
        Some(target) => format!("target: {target}"),
        None => format!("reverts: {}", report.reverts.join(" ")),
    };
    let subject = report.subject.as_deref().unwrap_or_default();
    format!("{what}\ncommit: {subject}\n{}", plan_text(plan))
}
