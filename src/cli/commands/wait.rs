//! `mainstay wait [<rev>]`

use std::time::{Duration, Instant};

use hyper::Method;

use crate::{
    cli::{
        Common, Error, Kind,
        client::{
            Client, revision,
            scope::{Selection, SourceArgs},
        },
        output,
        output::{progress::Progress, pulls, text},
    },
    model::CommitId,
    report::{ClusterStatus, WaitOutcome, WaitReport},
};

/// Longest wait of one request; the next request finds the new leader when a server stops.
const STEP_SECONDS_MAX: u64 = 30;
/// The same limit while progress is shown on a terminal.
const SHOWN_STEP_SECONDS_MAX: u64 = 2;
/// Extra seconds that the client waits beyond the server's timeout, for the response to arrive.
const SLACK_SECONDS: u64 = 5;
/// Interval between requests to an unresponsive cluster.
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// Wait until a commit, or a later commit, is healthy
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Commit ID, short ID, branch or tag. Defaults to HEAD, or outside a clone to the latest
    /// commit
    revision: Option<String>,
    /// The same as REVISION
    #[arg(long, conflicts_with = "revision")]
    commit: Option<String>,
    #[command(flatten)]
    source: SourceArgs,
    /// Wait only for the workloads and hooks that the commit changed
    #[arg(long)]
    rollout: bool,
    /// Maximum time to wait, such as 60s or 5m
    #[arg(long, default_value = "60s", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let source = command.source.select(&client).await?;
    let text = command.revision.as_deref().or(command.commit.as_deref());
    let commit = revision::full_id(&client, &source, text).await?;
    let progress = Progress::begin(&format!("waiting for {}", commit.short()));
    let report = until(&client, &source, &commit, command, &progress).await;
    drop(progress);
    let report = report?;
    output::print(command.common.output, &report, text::wait)?;
    report.deletions.iter().for_each(|line| output::say(line));
    match report.outcome {
        WaitOutcome::Healthy => Ok(()),
        WaitOutcome::Failed => Err(Error::no(text::why_not(&report))),
        WaitOutcome::Pending => {
            let time = command.timeout.as_secs();
            show_releases(&client, &source).await;
            Err(Error::no(format!("not healthy within {time}s: {}", text::why_not(&report))))
        }
    }
}

/// Prints the releases that a commit may be waiting for, if the user is allowed to see them.
async fn show_releases(client: &Client, source: &Selection) {
    let status: ClusterStatus =
        client.get(&format!("/mainstay/v1/status?{}", source.query())).await.unwrap_or_default();
    for release in status.canaries.iter().filter(|one| one.source == source.name()) {
        output::canary::describe(release).lines().for_each(output::say);
    }
}

/// Polls until the commit is healthy or has failed, or the timeout expires. A request that fails
/// because a server stops is retried.
async fn until(
    client: &Client,
    source: &Selection,
    commit: &CommitId,
    command: &Command,
    progress: &Progress,
) -> Result<WaitReport, Error> {
    let Command { timeout, rollout, .. } = command;
    let end = Instant::now() + *timeout;
    let mut retry = tokio::time::interval(RETRY_EVERY);
    retry.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        retry.tick().await;
        let left = end.saturating_duration_since(Instant::now()).as_secs_f64().ceil();
        let longest = if progress.is_shown() { SHOWN_STEP_SECONDS_MAX } else { STEP_SECONDS_MAX };
        let step = (left as u64).min(longest);
        let path = format!("/mainstay/v1/commits/{commit}/wait?timeoutSeconds={step}");
        let path = format!("{path}&rollout={rollout}&{}", source.query());
        let report: Result<WaitReport, Error> =
            client.ask(Method::GET, &path, step + SLACK_SECONDS).await;
        let over = Instant::now() >= end;
        match report {
            Ok(report) if report.outcome != WaitOutcome::Pending || over => return Ok(report),
            Ok(report) => {
                // A user without permission to read Events can still wait.
                let pulls = pulls::under_way(client).await.unwrap_or_default();
                progress.say(&obstacle(&report, &pulls));
            }
            Err(error) if error.kind != Kind::Failure => return Err(error),
            Err(error) if over => {
                let message = format!("not healthy within {}s: {error}", timeout.as_secs());
                return Err(Error { kind: Kind::No, message, hint: error.hint });
            }
            Err(error) => progress.say(&error.message),
        }
    }
}

/// What a commit waits for, in one line.
fn obstacle(report: &WaitReport, pulls: &[(String, String)]) -> String {
    let is_awaited = |pod: &str| report.waiting.iter().any(|why| why.to_string().contains(pod));
    if let Some((pod, pull)) = pulls.iter().find(|(pod, _)| is_awaited(pod)) {
        return format!("pod {pod}: {pull}");
    }
    match report.waiting.first() {
        Some(first) => format!("{}: {first}", report.message),
        None => report.message.clone(),
    }
}

/// `60`, `60s`, `5m`, `1h`, `2d`, `500ms`
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let wrong = || format!("invalid duration {text:?}; use a value such as 60s, 5m, 1h or 2d");
    let number: u64 = number.parse().map_err(|_| wrong())?;
    let milliseconds = match unit {
        "ms" => 1,
        "" | "s" => 1000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(wrong()),
    };
    number.checked_mul(milliseconds).map(Duration::from_millis).ok_or_else(wrong)
}
