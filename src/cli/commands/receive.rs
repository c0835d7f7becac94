//! `mainstay receive`: checks a push for a `pre-receive` hook.

use std::{
    io::{BufRead, Write},
    path::PathBuf,
};

use crate::{
    cli::{Common, Error, Kind, client::Client},
    git::{self, PUSH_BYTES_MAX},
    model::{CommitId, text::count_of},
    report::{PlanReport, plan_text},
};

/// Seconds that a push waits for the cluster's response. After that the push is accepted: an
/// unreachable cluster must not block commits.
const RESPONSE_SECONDS_MAX: u64 = 30;

/// Maximum lines of a plan shown to the user who pushes.
const LINES_MAX: usize = 60;

/// The id that Git writes for a missing ref.
const NOTHING: &str = "0000000000000000000000000000000000000000";

/// Check a push in a pre-receive hook: print its changes, and reject it if the cluster would
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// The branch that the cluster follows
    #[arg(long, default_value = "main")]
    branch: String,
    /// Print the problems, but accept the push
    #[arg(long)]
    warn: bool,
    #[command(flatten)]
    common: Common,
}

/// One line of the hook's input.
#[derive(Debug, PartialEq, Eq)]
struct Update {
    old: Option<CommitId>,
    new: CommitId,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let lines = std::io::stdin().lock().lines().map_while(Result::ok);
    let wanted = format!("refs/heads/{}", command.branch);
    let Some(update) = lines.filter_map(|line| update(&line, &wanted)).last() else {
        return Ok(());
    };
    let plan = match validate(command, &update).await {
        Ok(plan) => plan,
        Err(why) => {
            say(&format!(
                "{why}\nthe commit will be validated after the push; see mainstay status\n"
            ));
            return Ok(());
        }
    };
    say(&bounded(&plan_text(&plan)));
    match plan.problems.len() {
        0 => Ok(()),
        _ if command.warn => {
            say("the cluster will reject this commit\n");
            Ok(())
        }
        _ => Err(Error { kind: Kind::No, message: refusal(plan.problems.len()), hint: None }),
    }
}

fn refusal(problems: usize) -> String {
    let problems = count_of(problems, "problem");
    format!("the cluster would reject this commit: {problems}; fix it and push again")
}

/// The update of the wanted branch in a line; `None` for another branch, and when the branch is
/// deleted.
fn update(line: &str, wanted: &str) -> Option<Update> {
    let mut words = line.split(' ');
    let (old, new, reference) = (words.next()?, words.next()?, words.next()?);
    if reference != wanted || new == NOTHING {
        return None;
    }
    Some(Update {
        old: CommitId::parse(old).filter(|_| old != NOTHING),
        new: CommitId::parse(new)?,
    })
}

/// Requests the plan for a push from the cluster; the error explains why there is none.
async fn validate(command: &Command, update: &Update) -> Result<PlanReport, String> {
    let path = |name: &str| std::env::var_os(name).map(PathBuf::from);
    let dir = path("GIT_DIR").unwrap_or_else(|| PathBuf::from("."));
    let packed = git::pack_push(
        &dir,
        path("GIT_QUARANTINE_PATH").as_deref(),
        update.old.as_ref(),
        &update.new,
    );
    let pack = match packed {
        Ok(pack) => pack,
        Err(git::Error::Oversized { .. }) => {
            return Err(format!("the push is larger than {} MiB", PUSH_BYTES_MAX >> 20));
        }
        Err(error) => return Err(format!("cannot read the push: {error}")),
    };
    let old = update.old.as_ref().map(|old| format!("&old={old}")).unwrap_or_default();
    let path = format!("/mainstay/v1/receive?new={}{old}", update.new);
    let client = Client::find(&command.common).map_err(|e| e.message)?;
    client.upload(&path, pack, RESPONSE_SECONDS_MAX).await.map_err(|e| e.message)
}

/// The first lines of a plan, and the number of the others.
fn bounded(text: &str) -> String {
    let count = text.lines().count();
    let mut kept: String = text.lines().take(LINES_MAX).map(|line| format!("{line}\n")).collect();
    if count > LINES_MAX {
        kept += &format!("… and {} more lines\n", count - LINES_MAX);
    }
    kept
}

/// Prints a message that Git shows to the user who pushes, with each line prefixed by `remote:`. A
/// closed stderr is ignored, since the error could not be reported.
fn say(text: &str) {
    let lines: String = text.lines().map(|line| format!("mainstay: {line}\n")).collect();
    drop(std::io::stderr().write_all(crate::model::text::printable(&lines).as_bytes()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_updates_of_the_tracked_branch_are_validated() {
        let (a, b) = ("a".repeat(40), "b".repeat(40));
        let of = |old: &str, new: &str, name: &str| {
            update(&format!("{old} {new} refs/heads/{name}"), "refs/heads/main")
        };
        let parsed = |id: &str| CommitId::parse(id).unwrap();
        assert_eq!(of(&a, &b, "main"), Some(Update { old: Some(parsed(&a)), new: parsed(&b) }));
        assert_eq!(of(NOTHING, &b, "main"), Some(Update { old: None, new: parsed(&b) }));
        assert_eq!(of(&a, NOTHING, "main"), None, "it is deleted");
        assert_eq!(of(&a, &b, "next"), None);
        assert_eq!(of(&a, &b, "mainstay/status"), None);
        assert_eq!(update("nonsense", "refs/heads/main"), None);
    }

    #[test]
    fn long_plan_is_truncated_with_a_remaining_line_count() {
        let long: String = (0..100).map(|n| format!("+ line {n}\n")).collect();
        let shown = bounded(&long);
        assert_eq!(shown.lines().count(), LINES_MAX + 1);
        assert!(shown.ends_with("… and 40 more lines\n"));
        assert_eq!(bounded("one\n"), "one\n");
    }
}
