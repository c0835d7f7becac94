//! Turns Helm's error messages into problems with a file and a line.

use std::sync::LazyLock;

use model::Problem;
use regex::Regex;
use render::helm::{ChartSource, Release, field_of, join};

use crate::support::pattern;

/// Maximum length of a message; a template may put anything into one.
const MESSAGE_CHARS_MAX: usize = 1000;

/// Maximum number of schema violations of one release.
const VIOLATIONS_MAX: usize = 20;

/// The kinds that Helm found in the output but not on the server: `example.org/v1/Widget`.
pub(super) fn unknown_kinds(error: &str) -> Vec<String> {
    static UNKNOWN: LazyLock<Regex> =
        LazyLock::new(|| pattern(r#"no matches for kind "([^"]+)" in version "([^"]+)""#));
    UNKNOWN.captures_iter(error).map(|found| format!("{}/{}", &found[2], &found[1])).collect()
}

/// The problems in what Helm printed when it failed.
pub(crate) fn problems(release: &Release, printed: &str) -> Vec<Problem> {
    let error = printed.split_once("Error: ").map_or(printed, |(_, error)| error);
    let error = error.split("Use --debug flag").next().unwrap_or(error);
    let violations = if error.contains("specifications of the schema") {
        violations(release, error)
    } else {
        Vec::new()
    };
    if !violations.is_empty() {
        return violations;
    }
    let at = value_position(release, error).or_else(|| template_position(release, error));
    let message = format!("Helm cannot render release {}: {}", release.id, one_line(error));
    vec![Problem { message, ..at.unwrap_or_else(|| release.at.clone()) }]
}

fn one_line(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ").chars().take(MESSAGE_CHARS_MAX).collect()
}

/// The violations of `values.schema.json`, which Helm lists below the name of each chart.
fn violations(release: &Release, error: &str) -> Vec<Problem> {
    static LINE: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"- at '([^']*)': ((?:additional properties '([^']+)')?.*)"));
    let (mut chart, mut found) = ("", Vec::new());
    for line in error.lines().filter(|line| !line.ends_with("failed")) {
        let Some(parts) = LINE.captures(line) else {
            chart = line.trim_end_matches(':');
            continue;
        };
        let extra = parts.get(3).map(|name| format!("/{}", name.as_str())).unwrap_or_default();
        let pointer = format!("{}{extra}", &parts[1]);
        let at = [format!("/{chart}{pointer}"), pointer.clone()]
            .iter()
            .find_map(|p| release.position_of(p));
        let at = at.unwrap_or_else(|| Problem { field: field_of(&pointer), ..release.at.clone() });
        let message = format!("{} (values.schema.json of chart {chart})", one_line(&parts[2]));
        found.push(Problem { message, ..at });
    }
    found.dedup_by(|a, b| (&a.file, &a.field) == (&b.file, &b.field));
    found.truncate(VIOLATIONS_MAX);
    found
}

/// Where the release sets the value that a template failed on, or the scalar in its way.
fn value_position(release: &Release, error: &str) -> Option<Problem> {
    static VALUE: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"at <\$?\.Values((?:\.[A-Za-z0-9_]+)+)>"));
    let pointer = VALUE.captures_iter(error).last()?[1].replace('.', "/");
    let mut pointers =
        std::iter::successors(Some(pointer.as_str()), |p| Some(p.rsplit_once('/')?.0));
    pointers.find_map(|at| {
        let mut layers = release.values.iter().rev();
        let layer =
            layers.find(|l| l.value.pointer(at).is_some_and(|v| at == pointer || !v.is_object()));
        Some(layer?.position_of(at))
    })
}

/// The innermost template of a chart in the commit that the message names.
fn template_position(release: &Release, error: &str) -> Option<Problem> {
    static TEMPLATE: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"(?:^|[ (\n])[^/ (\n\x22]+/(templates/[^: )\n]+)(?::([0-9]+))?"));
    let ChartSource::Directory(directory) = &release.chart else { return None };
    let found = TEMPLATE.captures_iter(error).last()?;
    let line = found.get(2).and_then(|line| line.as_str().parse().ok()).unwrap_or(0);
    Some(Problem { file: join(directory, &found[1]), line, ..Problem::default() })
}
