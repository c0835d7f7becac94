//! The text of a plan: the output of `mainstay plan`, and the note on a branch.

use std::collections::BTreeSet;

use model::{CommitId, text::count_of};

use super::{
    branches::PlanVerdict,
    diff::{FieldChange, ObjectLine, PlanReport},
};

/// Maximum size of a plan note in bytes. Git hosts show a note in full; beyond this size, `mainstay
/// plan` is easier to read.
pub const NOTE_BYTES_MAX: usize = 64 << 10;

/// Maximum characters of a field value; a longer value, such as a script in a ConfigMap, is better
/// read in the commit.
const VALUE_CHARS_MAX: usize = 200;

/// The text that `mainstay plan` prints.
pub fn plan_text(report: &PlanReport) -> String {
    let mut text: String = report.problems.iter().map(|p| format!("{p}\n")).collect();
    report.warnings.iter().for_each(|w| text += &format!("warning: {w}\n"));
    for line in &report.added {
        text += &format!("+ {} ({}:{})\n", line.object, line.file, line.line);
    }
    for change in &report.changed {
        let line = &change.object;
        text += &format!("~ {} ({}:{})\n", line.object, line.file, line.line);
        change.fields.iter().for_each(|f| text += &field(f));
    }
    for line in &report.pruned {
        text += &format!("- {} (was {}:{})\n", line.object, line.file, line.line);
    }
    if report.is_empty() && report.problems.is_empty() {
        text += "nothing would change\n";
    }
    for hook in &report.hooks {
        let ObjectLine { object, file, line } = &hook.object;
        text += &format!("would run as {} hook: {object} ({file}:{line})\n", hook.phase);
    }
    let deleted: BTreeSet<&String> = report.deleted_pods.iter().collect();
    let replaced: Vec<String> =
        report.restarts.iter().filter(|pod| !deleted.contains(pod)).cloned().collect();
    for (what, names) in [
        ("pods that would be replaced", &replaced),
        ("pods that would be deleted", &report.deleted_pods),
        ("PVCs that would be created empty", &report.empty_claims),
        (
            "PVCs that would be retained with their data, without a StatefulSet",
            &report.retained_claims,
        ),
    ] {
        text.extend((!names.is_empty()).then(|| format!("{what}: {}\n", names.join(", "))));
    }
    text + &placements(report)
}

/// The nodes that new pods would run on, and the pods that would not run.
fn placements(report: &PlanReport) -> String {
    let mut text = String::new();
    for placed in &report.placed {
        text += &format!(
            "would run: {} of {} on {}\n",
            count_of(placed.pods, "pod"),
            placed.object,
            placed.node
        );
    }
    for unplaced in &report.unplaced {
        let object_line = &unplaced.object;
        let (object, file, line) = (&object_line.object, &object_line.file, object_line.line);
        let (pods, reason) = (count_of(unplaced.pods, "pod"), &unplaced.reason);
        text += &format!("would not run: {pods} of {object} ({file}:{line}): {reason}\n");
    }
    text
}

fn field(change: &FieldChange) -> String {
    let side = |value: &Option<serde_json::Value>| match value {
        None => "(none)".to_owned(),
        Some(value) => short(&value.to_string()),
    };
    format!("    {}: {} → {}\n", change.path, side(&change.old), side(&change.new))
}

fn short(text: &str) -> String {
    match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// The note on the tip of a branch: the changes after merging the branch into the applied commit.
/// The last paragraph identifies the commit and the cluster in machine-readable form.
pub fn plan_note(report: &PlanReport, base: &CommitId, cluster: &str) -> String {
    let summary = match report.problems.len() {
        0 => "Would be accepted".to_owned(),
        n => format!("Would be rejected: {}", count_of(n, "problem")),
    };
    bounded(format!("{summary}\n\n{}", plan_text(report)), base, cluster)
}

/// The note on the tip of a branch that cannot be merged into the applied commit.
pub fn unmergeable(files: &[String], base: &CommitId, cluster: &str) -> String {
    let files: String =
        files.iter().map(|file| format!("{file}: modified on both sides\n")).collect();
    bounded(format!("Would conflict\n\n{files}"), base, cluster)
}

/// The verdict in the first line of a note, in the words of any release.
pub fn verdict_of_note(note: &str) -> Option<PlanVerdict> {
    match note.lines().next()?.split(':').next()? {
        "Would be accepted" | "Would be admitted" => Some(PlanVerdict::Accepted),
        "Would be rejected" | "Would be refused" => Some(PlanVerdict::Rejected),
        "Would conflict" => Some(PlanVerdict::Conflict),
        _ => None,
    }
}

fn bounded(mut text: String, base: &CommitId, cluster: &str) -> String {
    if text.len() > NOTE_BYTES_MAX {
        let end = (0..=NOTE_BYTES_MAX).rev().find(|at| text.is_char_boundary(*at));
        let end = end.and_then(|end| text[..end].rfind('\n')).unwrap_or_default();
        let left = text[end..].lines().filter(|line| !line.is_empty()).count();
        text.truncate(end);
        text += &format!("\n… and {left} more lines: mainstay plan --merged <branch>\n");
    }
    format!("{}\n\n{}", text.trim_end(), identity(base, cluster))
}

fn identity(base: &CommitId, cluster: &str) -> String {
    format!("Base: {base}\nCluster: {cluster}\n")
}

/// Whether a note contains the plan of a branch for `base` and this cluster.
pub fn is_note_of(note: &str, base: &CommitId, cluster: &str) -> bool {
    note.trim_end().ends_with(identity(base, cluster).trim_end())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::{ObjectLine, PlacedPods, UnplacedPods};

    fn base() -> CommitId {
        CommitId::parse("9f8e7d6000000000000000000000000000000001").unwrap()
    }

    #[test]
    fn plan_note_contains_verdict_plan_base_commit_and_cluster() {
        let line =
            |object: &str| ObjectLine { object: object.into(), file: "a.yaml".into(), line: 3 };
        let report = PlanReport {
            added: vec![line("Deployment shop/web")],
            placed: vec![PlacedPods {
                object: "Deployment shop/web".into(),
                node: "n1".into(),
                pods: 2,
            }],
            unplaced: vec![UnplacedPods {
                object: line("Deployment shop/web"),
                pods: 1,
                reason: "0/1 nodes are available: 1 Insufficient cpu.".into(),
            }],
            ..PlanReport::default()
        };
        let note = plan_note(&report, &base(), "c1");
        expect![[r#"
            Would be accepted

            + Deployment shop/web (a.yaml:3)
            would run: 2 pods of Deployment shop/web on n1
            would not run: 1 pod of Deployment shop/web (a.yaml:3): 0/1 nodes are available: 1 Insufficient cpu.

            Base: 9f8e7d6000000000000000000000000000000001
            Cluster: c1
        "#]]
        .assert_eq(&note);
        assert!(is_note_of(&note, &base(), "c1"));
        assert!(!is_note_of(&note, &base(), "c2"));
        assert!(!is_note_of("by hand", &base(), "c1"));
    }

    /// A note must be bounded in length, be truncated on a character boundary, and keep its commit
    /// and cluster trailers.
    #[test]
    fn long_plan_note_is_truncated_and_keeps_its_trailers() {
        let line =
            |i: usize| ObjectLine { object: format!("ConfigMap é/{i}"), ..ObjectLine::default() };
        let report = PlanReport { added: (0..9000).map(line).collect(), ..PlanReport::default() };
        let note = plan_note(&report, &base(), "c1");
        assert!(note.len() < NOTE_BYTES_MAX + 300, "{}", note.len());
        assert!(note.contains(" more lines: mainstay plan --merged <branch>"));
        assert!(is_note_of(&note, &base(), "c1"));
        let value = serde_json::Value::from("é".repeat(1000));
        let change = FieldChange { path: "data.x".into(), old: None, new: Some(value) };
        assert!(field(&change).chars().count() < VALUE_CHARS_MAX + 40);
    }
}
