//! A canary or blue-green release as text.

use super::text::table;
use crate::{
    kinds::canary::{CanaryPhase, CanaryStatus},
    report::canaries::{CanaryReport, VersionReport},
};

const HEADER: [&str; 9] =
    ["DEPLOYMENT", "VERSION", "COMMIT", "TRAFFIC", "PODS", "REQUESTS", "ERRORS", "P90", "IMAGES"];

/// The state, the steps, and a table of both versions.
pub(crate) fn describe(report: &CanaryReport) -> String {
    let mut text =
        format!("{:.7} {}\nsteps: {}\n", report.commit, report.status, steps(&report.status));
    if !report.previews.is_empty() {
        text += &format!("preview: {}\n", report.previews.join(", "));
    }
    text + &table(&HEADER, &Vec::from_iter(report.versions.iter().map(row)))
}

/// `10%:5m → [50%:manual] → 100%`
fn steps(status: &CanaryStatus) -> String {
    let timed = status.steps.iter().map(|step| match step.seconds {
        None => format!("{}%:manual", step.weight),
        Some(seconds @ 1..) if seconds % 60 == 0 => format!("{}%:{}m", step.weight, seconds / 60),
        Some(seconds) => format!("{}%:{seconds}s", step.weight),
    });
    let mark = |(at, step)| {
        if at == status.step && status.phase != CanaryPhase::Aborted {
            format!("[{step}]")
        } else {
            step
        }
    };
    Vec::from_iter(timed.chain(["100%".to_owned()]).enumerate().map(mark)).join(" → ")
}

fn row(one: &VersionReport) -> Vec<String> {
    let measured = |text: String| if one.requests == 0 { "-".to_owned() } else { text };
    vec![
        format!("{}/{}", one.namespace, one.deployment),
        one.version.as_str().to_owned(),
        format!("{:.7}", one.commit),
        format!("{}%", one.weight),
        format!("{}/{}", one.available, one.desired),
        one.requests.to_string(),
        measured(format!("{:.1}%", one.errors as f64 / one.requests as f64 * 100.0)),
        measured(format!("{:.0}ms", one.p90_ms.unwrap_or_default())),
        one.images.join(","),
    ]
}
