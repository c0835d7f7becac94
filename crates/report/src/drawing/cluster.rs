//! The cluster at a glance: its commit, its workloads, its nodes and its last commits.

use health::Health;
use k8s_openapi::api::core::v1::Node;
use kinds::{Commit, CommitState};
use model::Object;
use state::{MAIN_SOURCE, View};

use super::{
    canvas::{Canvas, Font, Point, Size, Tone},
    tone_of, tone_of_commit,
};
use crate::{
    cluster::{lasting_node_summary, newest_commit, running, short},
    history::{CommitLine, history, state_word},
    quantities,
    unhealthy::workloads,
};

/// Width of the drawing, which matches the page width on Git hosts.
const WIDTH: usize = 880;
const MARGIN: usize = 24;
/// Width of each of the two columns.
const COLUMN: usize = (WIDTH - 3 * MARGIN) / 2;
/// Where the columns begin, below the headline.
const COLUMNS_Y: usize = 116;

/// Maximum workloads drawn as squares.
const SQUARES_MAX: usize = 1000;
/// Maximum workloads listed on their own line; faulty ones come first.
const WORKLOADS_MAX: usize = 8;
const NODES_MAX: usize = 6;
const COMMITS_MAX: usize = 8;

/// The drawing as a file.
pub(crate) fn cluster_svg(view: &View) -> String {
    let mut canvas = Canvas::default();
    let title = headline(view, &mut canvas);
    canvas.line(&[
        Point { x: MARGIN, y: COLUMNS_Y - 28 },
        Point { x: WIDTH - MARGIN, y: COLUMNS_Y - 28 },
    ]);
    let workloads_end = draw_workloads(view, Point { x: MARGIN, y: COLUMNS_Y }, &mut canvas);
    let nodes_end = draw_nodes(view, Point { x: MARGIN, y: workloads_end }, &mut canvas);
    let right = Point { x: 2 * MARGIN + COLUMN, y: COLUMNS_Y };
    let commits_end = draw_commits(history(view, MAIN_SOURCE), right, &mut canvas);
    canvas.svg(Size { width: WIDTH, height: nodes_end.max(commits_end) }, &title)
}

/// Draws the state of the newest commit, and returns it as text.
fn headline(view: &View, canvas: &mut Canvas) -> String {
    let (x, room) = (MARGIN + 22, WIDTH - 2 * MARGIN - 22);
    let Some(newest) = newest_commit(view) else {
        let text = "No commit has been applied yet";
        canvas.dot(Point { x: MARGIN + 7, y: 41 }, 7, Tone::Quiet);
        canvas.text(Point { x, y: 48 }, room, &[(Font::Headline, text)]);
        return text.to_owned();
    };
    let (spec, status) = (&newest.spec, &newest.status);
    let (word, id) = (state_word(status.state), short_id(newest));
    let subject = format!("  {}", spec.subject);
    canvas.dot(Point { x: MARGIN + 7, y: 41 }, 7, tone_of_commit(status.state));
    let parts =
        [(Font::Headline, word), (Font::Code, &*format!("   {id}")), (Font::Plain, &subject)];
    canvas.text(Point { x, y: 48 }, room, &parts);
    let is_run = running(view).is_some_and(|running| running.metadata.name == newest.metadata.name);
    let mut more = format!("by {}", spec.author);
    if let Some(running) = running(view).filter(|_| !is_run) {
        let (id, subject) = (short_id(running), &running.spec.subject);
        more = format!("by {} · applied commit: {id} “{subject}”", spec.author);
    }
    if !status.message.is_empty() {
        more += &format!(" · {}", status.message);
    }
    canvas.text(Point { x, y: 70 }, room, &[(Font::Small, &more)]);
    format!("{word}: {id} {}", spec.subject)
}

fn short_id(commit: &Commit) -> &str {
    short(commit.metadata.name.as_deref().unwrap_or_default())
}

/// The title of a part, with a sum at the right edge of the column.
fn section(Point { x, y }: Point, title: &str, sum: &str, canvas: &mut Canvas) {
    canvas.text(Point { x, y }, COLUMN, &[(Font::Strong, title)]);
    canvas.text_before(Point { x: x + COLUMN, y }, COLUMN - 100, Font::Small, sum);
}

/// Returns where the next part may begin.
fn draw_workloads(view: &View, Point { x, y }: Point, canvas: &mut Canvas) -> usize {
    let all = workloads(view);
    let drawn: Vec<(&Object, Health, Tone)> = all
        .iter()
        .take(SQUARES_MAX)
        .map(|object| {
            let health = health::of(view, object);
            let tone = tone_of(health.settled, &health.reason);
            (*object, health, tone)
        })
        .collect();
    let good = drawn.iter().filter(|(.., tone)| *tone == Tone::Good).count();
    let sum = match all.len() > drawn.len() {
        false => format!("{good} of {} ready", all.len()),
        true => format!("{good} of {SQUARES_MAX} ready, {} total", all.len()),
    };
    section(Point { x, y }, "Workloads", &sum, canvas);
    let mut y = y + 14;
    if drawn.len() > WORKLOADS_MAX {
        y = draw_squares(&drawn, Point { x, y }, canvas);
    }
    let mut lines: Vec<&(&Object, Health, Tone)> = drawn.iter().collect();
    // The sort is stable: workloads of one tone stay in the order of their names.
    lines.sort_by_key(|(.., tone)| *tone);
    for (object, health, tone) in lines.into_iter().take(WORKLOADS_MAX) {
        let key = object.key();
        canvas.dot(Point { x: x + 4, y: y + 10 }, 4, *tone);
        let name = format!("{}/{}", key.namespace, key.name);
        let kind = format!("  {}", key.kind.kind);
        let parts = [(Font::Plain, &*name), (Font::Small, &kind)];
        canvas.text(Point { x: x + 16, y: y + 15 }, COLUMN - 210, &parts);
        let state = format!("{} {}", health.ratio(), health.reason);
        canvas.text_before(Point { x: x + COLUMN, y: y + 15 }, 180, Font::Small, &state);
        y += 22;
    }
    y + 34
}

/// A square for each workload, in the order of their names, so that a square stays in its place.
fn draw_squares(
    drawn: &[(&Object, Health, Tone)],
    Point { x, y }: Point,
    canvas: &mut Canvas,
) -> usize {
    let (side, step) = if drawn.len() > 200 { (6, 8) } else { (12, 15) };
    let in_row = COLUMN / step;
    for tone in Tone::ALL {
        let squares = drawn.iter().enumerate().filter(|(_, (.., own))| *own == tone);
        let corners =
            squares.map(|(at, _)| Point { x: x + at % in_row * step, y: y + at / in_row * step });
        canvas.squares(&corners.collect::<Vec<_>>(), side, tone);
    }
    y + drawn.len().div_ceil(in_row) * step + 6
}

fn draw_nodes(view: &View, Point { x, y }: Point, canvas: &mut Canvas) -> usize {
    let tone = |object: &Object, node: &Node| {
        let is_open = node.spec.as_ref().and_then(|spec| spec.unschedulable) != Some(true);
        match health::of_status(object) {
            Health { ready: 0, .. } => Tone::Bad,
            Health { settled: true, .. } if is_open => Tone::Good,
            _ => Tone::Busy,
        }
    };
    let nodes = view.agent_nodes().map(|(object, node)| (tone(object, node), node));
    let mut nodes: Vec<(Tone, &Node)> = nodes.collect();
    let good = nodes.iter().filter(|(tone, _)| *tone != Tone::Bad).count();
    section(Point { x, y }, "Nodes", &format!("{good} of {} ready", nodes.len()), canvas);
    let mut y = y + 14;
    nodes.sort_by_key(|(tone, _)| *tone);
    for (tone, node) in nodes.iter().take(NODES_MAX) {
        let node = lasting_node_summary(view, node);
        canvas.dot(Point { x: x + 4, y: y + 10 }, 4, *tone);
        let pressure = node.pressure.iter().map(|kind| format!("  {kind}")).collect::<String>();
        let mut parts = vec![(Font::Plain, &*node.name)];
        parts.extend((!pressure.is_empty()).then_some((Font::Small, &*pressure)));
        canvas.text(Point { x: x + 16, y: y + 15 }, COLUMN - 120, &parts);
        let pods = if node.pods == 1 { "1 pod".to_owned() } else { format!("{} pods", node.pods) };
        canvas.text_before(Point { x: x + COLUMN, y: y + 15 }, 90, Font::Small, &pods);
        let half = (COLUMN - 16 - MARGIN) / 2;
        let cpu = (node.requested_cpu_milli, node.allocatable_cpu_milli);
        let memory = (node.requested_memory_bytes, node.allocatable_memory_bytes);
        let amounts = [
            (cpu, format!("CPU {} of {}", quantities::cores(cpu.0), quantities::cores(cpu.1))),
            (
                memory,
                format!(
                    "memory {} of {}",
                    quantities::bytes(memory.0),
                    quantities::bytes(memory.1)
                ),
            ),
        ];
        for (at, ((requested, allocatable), text)) in amounts.into_iter().enumerate() {
            let x = x + 16 + at * (half + MARGIN);
            canvas.bar(Point { x, y: y + 24 }, half, requested, allocatable);
            canvas.text(Point { x, y: y + 44 }, half, &[(Font::Small, &text)]);
        }
        y += 56;
    }
    if nodes.len() > NODES_MAX {
        let more = format!("and {} more", nodes.len() - NODES_MAX);
        canvas.text(Point { x: x + 16, y: y + 12 }, COLUMN, &[(Font::Small, &more)]);
        y += 20;
    }
    y + MARGIN - 8
}

fn draw_commits(commits: Vec<CommitLine>, Point { x, y }: Point, canvas: &mut Canvas) -> usize {
    const STEP: usize = 44;
    section(Point { x, y }, "Commits", "", canvas);
    let y = y + 28;
    let last = commits.len().min(COMMITS_MAX);
    if last > 1 {
        canvas.line(&[Point { x: x + 6, y }, Point { x: x + 6, y: y + (last - 1) * STEP }]);
    }
    for (at, commit) in commits.into_iter().take(COMMITS_MAX).enumerate() {
        let y = y + at * STEP;
        canvas.dot(Point { x: x + 6, y }, 6, tone_of_commit(commit.state));
        canvas.text(Point { x: x + 24, y: y + 4 }, COLUMN - 24, &[(Font::Plain, &commit.subject)]);
        let runs = match commit.running && commit.state != CommitState::Healthy {
            true => ", applied",
            false => "",
        };
        let more = format!("  {}{runs} · {}", state_word(commit.state), commit.author);
        let parts = [(Font::Code, short(&commit.commit)), (Font::Small, &*more)];
        canvas.text(Point { x: x + 24, y: y + 21 }, COLUMN - 24, &parts);
    }
    y + last * STEP + MARGIN / 2
}
