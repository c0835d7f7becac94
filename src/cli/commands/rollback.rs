//! `mainstay rollback [<rev>]`

use crate::{
    apiserver::cli_routes::RollbackReport,
    cli::{
        Common, Error,
        client::{Client, quoted},
        output,
    },
    report::plan_text,
};

/// Roll back to the last commit whose rollout succeeded, or to a given commit
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Commit to roll back to. Defaults to the last commit whose rollout succeeded
    revision: Option<String>,
    /// Show the target and the changes without applying them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let revision =
        command.revision.as_deref().map(|revision| format!("&revision={}", quoted(revision)));
    let path = |head: &str| {
        format!("/mainstay/v1/rollback?head={head}{}", revision.as_deref().unwrap_or_default())
    };
    let preview: RollbackReport = client.get(&path("")).await?;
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
        None => client.post(&path(&preview.commit)).await?,
    };
    output::print(command.common.output, &report, |report| format!("{}\n", report.commit))?;
    if report.nothing_to_do.is_none() {
        let state = if report.unpushed { "applied but not pushed yet" } else { "pushed" };
        output::say(&format!("{state}; follow it with: mainstay wait --commit {}", report.commit));
    }
    Ok(())
}

/// The target and the changes of a rollback.
fn preview_text(report: &RollbackReport) -> String {
    if let Some(why) = &report.nothing_to_do {
        return format!("nothing to roll back: {why}\n");
    }
    let Some((target, plan)) = report.target.as_ref().zip(report.plan.as_ref()) else {
        return format!("{}\n", report.notice.as_deref().unwrap_or_default());
    };
    let subject = report.subject.as_deref().unwrap_or_default();
    format!("target: {target}\ncommit: {subject}\n{}", plan_text(plan))
}
