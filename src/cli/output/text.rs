//! The human-readable output of subcommands, produced by pure functions from the values that `-o
//! json` prints.

use crate::{
    apiserver::cli_routes::CheckLine,
    model::{MAIN_SOURCE, Problem, text::count_of},
    report::{
        ApplicationState, ClaimLine, ClusterStatus, CommitLine, EventLine, HealthLine, LogFacts,
        Member, MoveLine, ObstacleLine, RebalanceReport, SecurityLine, SourceState, SourceSummary,
        WaitOutcome, WaitReport, WhyStep, quantities, state_word,
    },
};

use crate::cli::commands::vet::VetReport;

/// The first seven digits of a commit id.
fn short(id: &str) -> &str {
    id.get(..7).unwrap_or(id)
}

/// Columns as wide as their widest cell, two spaces apart.
pub(crate) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().flat_map(|row| lines_of(row)).collect();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells.chain([header.get(column).map_or(0, |h| h.len())]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..header.len()).map(width).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        // `format!` panics at a width above 65,535.
        let pad = |cell: &str, width: usize| {
            cell.to_owned() + &" ".repeat(width.saturating_sub(cell.chars().count()))
        };
        let padded: Vec<String> =
            cells.zip(&widths).map(|(cell, &width)| pad(cell, width)).collect();
        format!("{}\n", padded.join("  ").trim_end())
    };
    let mut text = line(&mut header.iter().copied());
    rows.iter().for_each(|row| text += &line(&mut row.iter().map(String::as_str)));
    text
}

/// The lines of one row. A cell with several lines, such as the message of a container, stays in
/// its column. Other control characters become spaces.
fn lines_of(row: &[String]) -> Vec<Vec<String>> {
    let plain = |line: &str| line.replace(char::is_control, " ");
    let cells: Vec<Vec<String>> =
        row.iter().map(|cell| cell.trim_end().lines().map(plain).collect()).collect();
    let height = cells.iter().map(Vec::len).max().unwrap_or_default().max(1);
    let line = |at: usize| cells.iter().map(|c| c.get(at).cloned().unwrap_or_default()).collect();
    (0..height).map(line).collect()
}

/// Maximum skipped files that `vet` lists, so that the line stays readable.
const LEFT_ALONE_MAX: usize = 10;

/// Maximum unavailable workloads, and maximum other faults, that `status` lists, so that the commit
/// and the nodes stay on the screen.
const FAULTS_MAX: usize = 10;

/// Maximum sources and units for which `status` also lists the healthy units.
const SOURCES_MAX: usize = 20;

pub(crate) fn status(status: &ClusterStatus) -> String {
    let (down, others): (Vec<_>, Vec<_>) = status.unhealthy.iter().partition(|line| line.is_down());
    let mut text = faults(&down);
    text += &match (&status.commit, status.state) {
        (Some(commit), Some(state)) => {
            let word = state_word(state);
            // A reason that only repeats the state is left out, as in `Healthy: Healthy`.
            let reason = [status.reason.as_str(), status.message.as_str()];
            let details = reason.into_iter().filter(|text| !text.is_empty() && *text != word);
            let details: String = details.map(|text| format!(": {text}")).collect();
            // The status of a namespace with several sources has the commit of none of them.
            let is_foreign = status.own_source.is_none()
                && !status.sources.is_empty()
                && status.sources.iter().all(|one| one.name != MAIN_SOURCE);
            format!("{}{} {word}{details}\n", if is_foreign { "main: " } else { "" }, short(commit))
        }
        _ => "no commit has been applied yet\n".to_owned(),
    };
    let problems = further_problems(&status.message, &status.problems);
    problems.iter().for_each(|problem| text += &format!("  {problem}\n"));
    status.warnings.iter().for_each(|problem| text += &format!("  warning: {problem}\n"));
    if let Some(running) = &status.running
        && Some(&running.commit) != status.commit.as_ref()
    {
        text += &format!("running {} {}\n", short(&running.commit), state_word(running.state));
    }
    text += &faults(&others);
    text += &first_lines(status.deletions.iter().map(|deletion| deletion.sentence()));
    text += &first_lines(status.committing_accounts.iter().map(|account| account.sentence()));
    for freeze in &status.freezes {
        let only = match freeze.only.as_slice() {
            [] => String::new(),
            only => format!(", only {}", only.join(", ")),
        };
        text += &format!("frozen until {}{only}: {}\n", freeze.until, freeze.reason);
    }
    text += &sources(&status.sources);
    status.canaries.iter().for_each(|one| text += &format!("\n{}", super::canary::describe(one)));
    if !status.counts.is_empty() {
        let row = |(kind, count): (&String, &crate::report::KindCount)| {
            vec![kind.clone(), format!("{}/{}", count.ready, count.desired)]
        };
        let rows: Vec<_> = status.counts.iter().map(row).collect();
        text += &format!("\n{}", table(&["KIND", "READY"], &rows));
    }
    if !status.nodes.is_empty() {
        let rows: Vec<_> = status.nodes.iter().map(node).collect();
        text += &format!("\n{}", table(&["NODE", "STATE", "PODS", "CPU", "MEMORY"], &rows));
        for node in &status.nodes {
            node.network.iter().for_each(|says| text += &format!("{}: {says}\n", node.name));
        }
    }
    if !status.log.members.is_empty() {
        if status.nodes.is_empty() {
            text += "\nno node has joined, so no pod can run: run the command that `mainstay token create` prints\n";
        }
        text += &format!("\n{}", servers(&status.log));
    }
    text
}

/// The sources as a table, and below it what is wrong with them. Of many units, only those that
/// need attention have a row.
fn sources(all: &[SourceSummary]) -> String {
    let is_healthy = |source: &SourceSummary| source.current.state == ApplicationState::Healthy;
    let has_row = |source: &&SourceSummary| {
        all.len() <= SOURCES_MAX || source.parent.is_none() || !is_healthy(source)
    };
    let shown: Vec<&SourceSummary> = all.iter().filter(has_row).collect();
    let row = |source: &&SourceSummary| {
        let commits = [&source.current.applied_commit, &source.current.latest_commit];
        let [applied, latest] = commits.map(|id| short(id.as_deref().unwrap_or("-")).to_owned());
        let origin = match &source.parent {
            Some(parent) if all.iter().any(|other| other.name == *parent) => {
                format!("unit of {parent}")
            }
            _ => format!("{} ({})", source.url, source.reference.trim_start_matches("its ")),
        };
        vec![
            source.name.clone(),
            source.current.state.to_string(),
            applied,
            latest,
            origin,
            source.path.clone(),
        ]
    };
    if shown.is_empty() {
        return String::new();
    }
    let rows: Vec<_> = shown.iter().map(row).collect();
    let mut text = format!(
        "\n{}",
        table(&["SOURCE", "STATE", "APPLIED", "LATEST", "REPOSITORY", "PATH"], &rows)
    );
    if shown.len() < all.len() {
        text += &format!(
            "and {}; use `kubectl get gitsources` to list all\n",
            count_of(all.len() - shown.len(), "healthy unit")
        );
    }
    let notes: Vec<String> = shown.iter().flat_map(|source| source_notes(source, all)).collect();
    text + &first_lines(notes.into_iter())
}

/// What is wrong with a source. The state of the commit of `main` is at the top already.
fn source_notes(source: &SourceSummary, all: &[SourceSummary]) -> Vec<String> {
    let SourceState { state, reason, message, .. } = &source.current;
    let is_explained = match state {
        ApplicationState::Healthy | ApplicationState::Unknown => true,
        ApplicationState::Unreachable => all.iter().any(|other| {
            Some(&other.name) == source.parent.as_ref() && other.current.message == *message
        }),
        // Its units have notes of their own.
        _ if reason == "UnitsNotReady" => true,
        _ => source.name == MAIN_SOURCE,
    };
    let own = (!is_explained).then_some((reason, message));
    let others = source
        .conditions
        .iter()
        .filter(|c| c.status != "True" && !["Ready", "SourceReady"].contains(&c.type_.as_str()));
    let notes = own.into_iter().chain(others.map(|c| (&c.reason, &c.message)));
    notes
        .map(|(reason, message)| {
            format!("{}: {reason}: {}", source.name, message.replace(char::is_control, " "))
        })
        .collect()
}

/// A line for each object that is not healthy.
fn faults(lines: &[&HealthLine]) -> String {
    first_lines(lines.iter().map(|line| line.sentence()))
}

fn first_lines(lines: impl ExactSizeIterator<Item = String>) -> String {
    let count = lines.len();
    let mut text: String = lines.take(FAULTS_MAX).map(|line| line + "\n").collect();
    if count > FAULTS_MAX {
        text += &format!("and {} more; use `-o json` to list all\n", count - FAULTS_MAX);
    }
    text
}

/// Which pods move, and why others stay.
pub(crate) fn rebalance(report: &RebalanceReport) -> String {
    let row = |line: &MoveLine| {
        vec![line.namespace.clone(), line.pod.clone(), line.from.clone(), line.to.clone()]
    };
    let rows: Vec<_> = report.moves.iter().map(row).collect();
    let mut text = match rows.is_empty() {
        true => "no pods to move\n".to_owned(),
        false => table(&["NAMESPACE", "POD", "FROM", "TO"], &rows),
    };
    for line in &report.obstacles {
        let ObstacleLine { namespace, pod, node, reason } = line;
        text += &format!("{namespace}/{pod} stays on {node}: {reason}\n");
    }
    for workload in &report.unready {
        text += &format!("{workload} is missing a ready pod; its pods will not be moved\n");
    }
    text
}

/// The servers, and how many more failures the cluster can tolerate.
pub(crate) fn servers(log: &LogFacts) -> String {
    let unwritable = log.unwritable();
    let state = |member: &Member| match (member.answers(), member.silent_seconds) {
        (answers, _) if log.leader.as_ref() == Some(&member.id) => {
            let state = match answers {
                _ if unwritable.is_none() => "Leader",
                Some(_) => "No quorum",
                None => "Unreachable",
            };
            state.to_owned()
        }
        (Some(false), Some(seconds)) => format!("Unreachable for {seconds} s"),
        (None, _) => "Unknown".to_owned(),
        _ if !member.voter => "Catching up".to_owned(),
        _ => "Follower".to_owned(),
    };
    let row = |member: &Member| {
        let impaired = if member.impaired { ", disk full or Raft log under repair" } else { "" };
        vec![member.address.clone(), state(member) + impaired, member.id.clone()]
    };
    let rows: Vec<_> = log.members.iter().map(row).collect();
    let text = table(&["SERVER", "STATE", "ID"], &rows);
    let more = match (&unwritable, log.losses_tolerated.unwrap_or_default()) {
        (Some(why), _) => why.clone(),
        (None, 0) => "the cluster cannot tolerate a server failure".to_owned(),
        (None, 1) => "the cluster can tolerate 1 server failure".to_owned(),
        (None, more) => format!("the cluster can tolerate {more} server failures"),
    };
    format!("{text}{more}\n")
}

fn node(node: &crate::report::NodeSummary) -> Vec<String> {
    let of = |text: fn(i64) -> String, part, whole| format!("{}/{}", text(part), text(whole));
    let state = match (node.ready, node.schedulable) {
        (true, true) => "Ready",
        (true, false) => "Ready,SchedulingDisabled",
        (false, _) => "NotReady",
    };
    let state = [&[state.to_owned()], &node.pressure[..]].concat().join(",");
    let leave = |seconds| format!("{state}, eviction in {seconds} s");
    vec![
        node.name.clone(),
        node.pods_leave_in_seconds.map_or(state.clone(), leave),
        node.pods.to_string(),
        of(quantities::cores, node.requested_cpu_milli, node.allocatable_cpu_milli),
        of(quantities::bytes, node.requested_memory_bytes, node.allocatable_memory_bytes),
    ]
}

pub(crate) fn history(lines: &[CommitLine]) -> String {
    let row = |line: &CommitLine| {
        let changes = &line.changes;
        let healthy = line.healthy_after_ms.map(|ms| format!("{}.{}s", ms / 1000, ms % 1000 / 100));
        vec![
            if line.running { "*" } else { "" }.to_owned(),
            short(&line.commit).to_owned(),
            state_word(line.state).to_owned(),
            healthy.unwrap_or_default(),
            format!("+{} ~{} -{}", changes.added, changes.changed, changes.pruned),
            line.author.clone(),
            line.subject.clone(),
        ]
    };
    let rows: Vec<_> = lines.iter().map(row).collect();
    table(&["", "COMMIT", "STATE", "HEALTHY AFTER", "CHANGES", "AUTHOR", "SUBJECT"], &rows)
}

pub(crate) fn why(steps: &[WhyStep]) -> String {
    let row = |step: &WhyStep| vec![step.what.clone(), step.name.clone(), step.says.clone()];
    let rows: Vec<_> = steps.iter().map(row).collect();
    table(&["WHAT", "NAME", "MESSAGE"], &rows)
}

pub(crate) fn events(lines: &[EventLine]) -> String {
    let row = |line: &EventLine| {
        vec![
            line.last.clone(),
            line.type_.clone(),
            line.reason.clone(),
            line.object.clone(),
            line.count.to_string(),
            line.message.clone(),
        ]
    };
    let rows: Vec<_> = lines.iter().map(row).collect();
    table(&["LAST", "TYPE", "REASON", "OBJECT", "COUNT", "MESSAGE"], &rows)
}

pub(crate) fn claims(lines: &[ClaimLine]) -> String {
    let row = |line: &ClaimLine| {
        let pods = line.pods.join(", ");
        let cells =
            [&line.namespace, &line.claim, &line.phase, &line.size, &line.class, &line.node];
        cells.into_iter().chain([&pods]).cloned().collect()
    };
    let (trash, live): (Vec<_>, Vec<_>) = lines.iter().partition(|line| line.is_deleted());
    let rows: Vec<_> = live.into_iter().map(row).collect();
    let live = table(&["NAMESPACE", "CLAIM", "PHASE", "SIZE", "CLASS", "NODE", "USED BY"], &rows);
    if trash.is_empty() { live } else { format!("{live}\nIn the trash:\n{}", self::trash(&trash)) }
}

pub(crate) fn trash(lines: &[&ClaimLine]) -> String {
    let time = |at: Option<i64>| {
        let time = at.map(|at| crate::model::Timestamp(at).to_time().0);
        time.map(|time| time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()).unwrap_or_default()
    };
    let row = |line: &&ClaimLine| {
        let names = [&line.namespace, &line.claim, &line.node].map(String::clone);
        let deletion = [time(line.deleted_at), short(&line.deleted_by).to_owned()];
        let rest = [time(line.expires_at), line.folder.clone()];
        names.into_iter().chain(deletion).chain(rest).collect()
    };
    let rows: Vec<_> = lines.iter().map(row).collect();
    table(&["NAMESPACE", "CLAIM", "NODE", "DELETED", "COMMIT", "KEPT UNTIL", "ID"], &rows)
}

pub(crate) fn check(lines: &[CheckLine]) -> String {
    lines.iter().map(|line| format!("{}: {}\n", line.severity, line.message)).collect()
}

/// Two lines per finding; the second is the remediation.
pub(crate) fn security(lines: &[SecurityLine]) -> String {
    let text = |line: &SecurityLine| {
        let cis = line.cis.as_deref().unwrap_or("-");
        format!("{cis:<7} {}\n{:7} -> {}\n", line.open, "", line.close)
    };
    lines.iter().map(text).collect()
}

pub(crate) fn wait(report: &WaitReport) -> String {
    match report.outcome {
        WaitOutcome::Healthy => format!("{}\n", report.message),
        // The error prints the reason already.
        WaitOutcome::Pending | WaitOutcome::Failed => String::new(),
    }
}

/// The reason why a wait did not end with a healthy commit.
pub(crate) fn why_not(report: &WaitReport) -> String {
    let mut text = report.message.clone();
    let problems = further_problems(&report.message, &report.problems);
    problems.iter().for_each(|problem| text += &format!("\n  {problem}"));
    report.waiting.iter().for_each(|line| text += &format!("\n  {line}"));
    for crash in &report.crashes {
        text += &format!(
            "\n  container {} exited with code {} in {}",
            crash.container,
            crash.exit_code,
            crash.pods.join(", ")
        );
        crash
            .output
            .lines()
            .for_each(|line| text += &format!("\n    {}", line.replace(char::is_control, " ")));
    }
    text
}

/// The problems to list below a message: none if the message ends with the only one.
fn further_problems<'a>(message: &str, problems: &'a [Problem]) -> &'a [Problem] {
    match problems {
        [only] if message.ends_with(&only.to_string()) => &[],
        all => all,
    }
}

/// The skipped files that belong to other tools, in one line.
fn left_alone(paths: &[String]) -> String {
    let named = paths[..paths.len().min(LEFT_ALONE_MAX)].join(", ");
    match paths.len() {
        0 => String::new(),
        n if n > LEFT_ALONE_MAX => {
            format!("skipped: {named} and {} more\n", n - LEFT_ALONE_MAX)
        }
        _ => format!("skipped: {named}\n"),
    }
}

pub(crate) fn vet(report: &VetReport) -> String {
    let mut text: String = report.problems.iter().map(|p| format!("{p}\n")).collect();
    report.warnings.iter().for_each(|w| text += &format!("{w} (warning)\n"));
    if report.problems.is_empty() {
        let objects = count_of(report.objects, "object");
        text += &match report.unchecked {
            0 => format!("{objects}, no problems\n"),
            n => format!(
                "incomplete: {objects} checked, {} not checked (see the warnings)\n",
                count_of(n, "item")
            ),
        };
    }
    text + &left_alone(&report.left_alone)
}
