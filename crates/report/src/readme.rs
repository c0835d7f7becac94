//! `README.md` of the status branch: the cluster on one page. The page shows no ages, so it changes
//! only when a state changes.

use std::fmt::Write as _;

use k8s_openapi::api::core::v1::{Node, Service};
use kinds::{Commit, CommitState, GitSource};
use model::{GroupKind, Object};
use state::{MAIN_SOURCE, View};

use super::{
    cluster::{lasting_node_summary, newest_commit, nodes_of, running, short},
    commit_message::reason_beside,
    files::{has_file, service_line},
    history::{history, state_word},
    quantities,
    unhealthy::{HealthLine, unhealthy, workloads},
};

/// The file with the drawing at the top of the page.
pub(super) const DRAWING: &str = "cluster.svg";

/// Maximum rows in one table, to keep the page readable.
const ROWS_MAX: usize = 200;
/// Maximum workloads listed above the commit; the table below it lists the others.
const DOWN_MAX: usize = 10;
/// Maximum commits on the page.
const COMMITS_MAX: usize = 10;

/// The page as Markdown.
pub(super) fn readme(view: &View) -> String {
    let mut page = format!("# Cluster status\n\n![The cluster at a glance]({DRAWING})\n\n");
    // The page is written again when a file changes, so it names only objects that have one.
    let mut faults = unhealthy(view, |o| o.key().is::<Node>() || has_file(view, o));
    faults.retain(|line| line.faulty);
    let (down, others): (Vec<_>, Vec<_>) = faults.into_iter().partition(HealthLine::is_down);
    for line in down.iter().take(DOWN_MAX) {
        page += &format!("**{}**\n\n", cell(&line.sentence()));
    }
    page += &headline(view);
    sources(view, &mut page);
    let faults = down.iter().skip(DOWN_MAX).chain(&others);
    table(&mut page, "Not healthy", &["Object"], faults, |line| vec![line.sentence()]);
    let columns = ["Workload", "Ready", "State", "Commit", "Nodes"];
    table(&mut page, "Workloads", &columns, workloads(view).into_iter(), |o| workload_row(view, o));
    let columns = ["Service", "Address", "Ports", "Ready endpoints"];
    let services = view.of_kind(&GroupKind::of::<Service>(), None);
    table(&mut page, "Services", &columns, services, |o| service_row(view, o));
    let columns = ["Node", "State", "Pods", "CPU requests", "Memory requests"];
    let nodes = view.agent_nodes().map(|(_, node)| node);
    table(&mut page, "Nodes", &columns, nodes, |node| node_row(view, node));
    let commits = history(view, MAIN_SOURCE).into_iter().take(COMMITS_MAX);
    table(&mut page, "Commits", &["Commit", "State", "Subject", "Author"], commits, |line| {
        let state = state_word(line.state).to_owned();
        vec![short(&line.commit).to_owned(), state, line.subject, line.author]
    });
    page
}

fn headline(view: &View) -> String {
    let Some(newest) = newest_commit(view) else {
        return "No commit has been applied yet.\n".to_owned();
    };
    let mut text = sentence(newest);
    if matches!(newest.status.state, CommitState::Refused | CommitState::Held) {
        text += &match running(view) {
            Some(commit) => {
                format!(
                    "\nIt was not applied; the previous commit is still running. {}",
                    sentence(commit)
                )
            }
            None => "\nNo commit has been applied yet.\n".to_owned(),
        };
    } else if newest.status.failure.is_some()
        && let Some(commit) = running(view)
    {
        text += &format!("\nThe last good commit is still running. {}", sentence(commit));
    }
    let problems = &newest.status.problems;
    if !problems.is_empty() {
        text += "\n## Problems\n\n";
        problems.iter().for_each(|p| text += &format!("- {}\n", cell(&p.to_string())));
    }
    text
}

/// `**Healthy** on 1a2b3c4 "web: 3 replicas" by Ada.`
fn sentence(commit: &Commit) -> String {
    let (spec, status) = (&commit.spec, &commit.status);
    let id = commit.metadata.name.as_deref().unwrap_or_default();
    let subject = cell(&spec.subject);
    let word = state_word(status.state);
    let mut text = format!("**{word}**: {} “{subject}” by {}", short(id), cell(&spec.author));
    match (status.reason.is_empty(), status.message.is_empty()) {
        (true, true) => text += ".\n",
        (_, false) => text += &format!(". {}\n", cell(&status.message)),
        (false, true) => {
            text += &format!("{}.\n", cell(&reason_beside(status.state, &status.reason)))
        }
    }
    text
}

/// A line for each false condition of a source, such as an unreachable remote.
fn sources(view: &View, page: &mut String) {
    for (object, source) in view.list::<GitSource>(None) {
        for condition in source.status.conditions.iter().filter(|c| c.status == "False") {
            let name = &object.key().name;
            let text = format!("{}: {}", condition.reason, condition.message);
            *page += &format!("\nSource `{name}` is not ready. {}\n", cell(&text));
        }
    }
}

fn workload_row(view: &View, object: &Object) -> Vec<String> {
    let (key, health) = (object.key(), health::of(view, object));
    let state = match health.message.is_empty() {
        true => health.reason.clone(),
        false => format!("{}: {}", health.reason, health.message),
    };
    let commit = view.origin(key).map_or("", |o| o.commit.short()).to_owned();
    let name = format!("{} {}/{}", key.kind.kind, key.namespace, key.name);
    vec![name, health.ratio(), state, commit, nodes_of(view, object).join(", ")]
}

fn service_row(view: &View, object: &Object) -> Vec<String> {
    let name = format!("{}/{}", object.key().namespace, object.key().name);
    let Some(service) = object.view::<Service>() else { return vec![name] };
    let line = service_line(view, object, service);
    vec![name, line.cluster_ip, line.ports.join(", "), line.ready_endpoints.to_string()]
}

fn node_row(view: &View, node: &Node) -> Vec<String> {
    let line = lasting_node_summary(view, node);
    let state = match (line.ready, line.schedulable) {
        (true, true) => "Ready",
        (true, false) => "Ready, unschedulable",
        (false, _) => "Not ready",
    };
    let cpu = format!(
        "{} of {}",
        quantities::cores(line.requested_cpu_milli),
        quantities::cores(line.allocatable_cpu_milli)
    );
    let memory = format!(
        "{} of {}",
        quantities::bytes(line.requested_memory_bytes),
        quantities::bytes(line.allocatable_memory_bytes)
    );
    let state = [vec![state.to_owned()], line.pressure].concat().join(", ");
    vec![line.name, state, line.pods.to_string(), cpu, memory]
}

/// A table with the first rows and the number of the others; only the rows that are shown are
/// computed.
fn table<T>(
    page: &mut String,
    title: &str,
    columns: &[&str],
    all: impl Iterator<Item = T>,
    row: impl Fn(T) -> Vec<String>,
) {
    let mut all = all.peekable();
    if all.peek().is_none() {
        return;
    }
    *page += &format!(
        "\n## {title}\n\n| {} |\n|{}\n",
        columns.join(" | "),
        "---|".repeat(columns.len())
    );
    for one in all.by_ref().take(ROWS_MAX) {
        let cells: Vec<String> = row(one).iter().map(|text| cell(text)).collect();
        let written = writeln!(page, "| {} |", cells.join(" | "));
        debug_assert!(written.is_ok(), "writing to a String does not fail");
    }
    let more = all.count();
    if more > 0 {
        *page += &format!("\nand {more} more\n");
    }
}

/// Escapes user-supplied text so that it cannot break out of its cell or become markup.
fn cell(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' | '\r' => safe.push(' '),
            '<' => safe += "&lt;",
            '|' | '\\' | '`' | '*' | '[' | ']' | '!' => safe.extend(['\\', c]),
            c => safe.push(c),
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Anyone who can commit controls subjects, names and messages.
    #[test]
    fn markdown_and_html_are_escaped_in_table_cells() {
        for (text, shown) in [
            ("<script>alert(1)</script>", "&lt;script>alert(1)&lt;/script>"),
            ("[here](javascript:alert(1))", "\\[here\\](javascript:alert(1))"),
            ("![x](https://example.org/x.png)", "\\!\\[x\\](https://example.org/x.png)"),
            ("a | b\n# c", "a \\| b # c"),
            ("`rm` *now*", "\\`rm\\` \\*now\\*"),
        ] {
            assert_eq!(cell(text), shown);
        }
    }
}
