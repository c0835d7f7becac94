//! Draws a dashboard as Grafana lays it out, with the data of a real Prometheus, so that people who
//! change one can look at it. `tests/run pictures` puts the drawings into target/pictures.

use std::fmt::Write;

use serde_json::Value;

/// Pixels of one column and of one row of Grafana's grid.
const COLUMN: f64 = 60.0;
const ROW: f64 = 34.0;

/// Pixels between two panels, and between the parts of a panel.
const GAP: f64 = 10.0;

const COLOURS: [&str; 6] = ["#73bf69", "#f2cc0c", "#8ab8ff", "#ff780a", "#f2495c", "#b877d9"];

/// One line of a panel.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    /// The name, as the panel's legend has it.
    pub(crate) name: String,
    /// The time in seconds, and the value.
    pub(crate) points: Vec<(f64, f64)>,
}

impl Series {
    /// A series of a response of Prometheus, named by a legend such as `{{node}} ready`.
    pub(crate) fn new(result: &Value, legend: &str) -> Self {
        let mut parts = legend.split("{{");
        let mut name = parts.next().unwrap_or_default().to_owned();
        // A label that the series lacks is left out.
        for (label, rest) in parts.filter_map(|part| part.split_once("}}")) {
            name += result["metric"][label].as_str().unwrap_or_default();
            name += rest;
        }
        let point = |pair: &Value| {
            let value = pair[1].as_str()?.parse().ok().filter(|value: &f64| value.is_finite());
            Some((pair[0].as_f64()?, value?))
        };
        // An instant query has one value.
        let one = result.get("value").into_iter();
        let points = result["values"].as_array().into_iter().flatten().chain(one);
        let points = points.filter_map(point).collect();
        Self { name, points }
    }
}

/// The drawing of a dashboard; `panels` has the series of each of its panels.
pub(crate) fn draw(board: &Value, panels: &[Vec<Series>]) -> String {
    let all = board["panels"].as_array().into_iter().flatten();
    let (mut height, mut drawn) = (0.0, String::new());
    for (panel, series) in all.zip(panels) {
        let [x, y, w, h] = ["x", "y", "w", "h"].map(|at| panel["gridPos"][at].as_f64().unwrap());
        height = f64::max(height, (y + h) * ROW);
        let size = (w * COLUMN - GAP, h * ROW - GAP);
        let title = text((GAP, 20.0), 14.0, "#ccccdc", panel["title"].as_str().unwrap());
        let inner = match panel["type"].as_str().unwrap() {
            "stat" => stat(panel, series, size),
            _ => lines(panel, series, size),
        };
        let (left, top) = (x * COLUMN, y * ROW);
        let frame = format!("<rect width='{}' height='{}' rx='3' fill='#181b1f'/>", size.0, size.1);
        write!(drawn, "<g transform='translate({left} {top})'>{frame}{title}{inner}</g>").unwrap();
    }
    let width = 24.0 * COLUMN;
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' \
         font-family='sans-serif'><rect width='100%' height='100%' fill='#111217'/>{drawn}</svg>\n"
    )
}

/// One figure. Like Grafana, a panel with one series shows its value, and its name only where the
/// panel says so.
fn stat(panel: &Value, series: &[Series], (_, height): (f64, f64)) -> String {
    let unit = panel["fieldConfig"]["defaults"]["unit"].as_str().unwrap_or_default();
    let mode = panel["options"]["textMode"].as_str().unwrap_or("auto");
    let word = |one: &Series| {
        let value = one.points.last().map_or_else(|| "–".to_owned(), |(_, v)| figure(*v, unit));
        match mode {
            "name" => one.name.clone(),
            _ if series.len() > 1 => format!("{} {value}", one.name),
            _ => value,
        }
    };
    let words: Vec<String> = series.iter().map(word).collect();
    let words = if words.is_empty() { "No data".to_owned() } else { words.join(", ") };
    text((GAP, height - 30.0), if words.len() > 12 { 15.0 } else { 34.0 }, COLOURS[0], &words)
}

fn lines(panel: &Value, series: &[Series], (width, height): (f64, f64)) -> String {
    let points = || series.iter().flat_map(|one| &one.points);
    let Some((first, last)) = ends(points().map(|(at, _)| *at)) else {
        return text((width / 2.0 - 30.0, height / 2.0), 14.0, "#8e8e99", "No data");
    };
    let (least, most) = ends(points().map(|(_, value)| *value).chain([0.0])).unwrap();
    let most = if most > least { most } else { least + 1.0 };
    let (left, right, top, bottom) = (70.0, width - GAP, 36.0, height - 42.0);
    let x = |at: f64| left + (at - first) / f64::max(last - first, 1.0) * (right - left);
    let y = |value: f64| bottom - (value - least) / (most - least) * (bottom - top);
    let unit = panel["fieldConfig"]["defaults"]["unit"].as_str().unwrap_or_default();
    let mut drawn = String::new();
    for value in [least, f64::midpoint(least, most), most] {
        let at = y(value);
        drawn += &text((GAP, at + 4.0), 11.0, "#8e8e99", &figure(value, unit));
        write!(drawn, "<path d='M{left} {at}H{right}' stroke='#2c3235'/>").unwrap();
    }
    let mut name_at = left;
    for (one, colour) in series.iter().zip(COLOURS.iter().cycle()) {
        let path: Vec<String> =
            one.points.iter().map(|(at, v)| format!("{:.1} {:.1}", x(*at), y(*v))).collect();
        let path = path.join("L");
        write!(drawn, "<path d='M{path}' fill='none' stroke='{colour}' stroke-width='1.5'/>")
            .unwrap();
        if name_at + 100.0 < right {
            drawn += &text((name_at, height - 14.0), 12.0, colour, &one.name);
            name_at += one.name.chars().count() as f64 * 6.6 + 2.0 * GAP;
        }
    }
    drawn
}

/// The least and the greatest number.
fn ends(mut numbers: impl Iterator<Item = f64>) -> Option<(f64, f64)> {
    let first = numbers.next()?;
    Some(numbers.fold((first, first), |(least, most), one| (least.min(one), most.max(one))))
}

/// A value with its unit, by Grafana's names for units.
fn figure(value: f64, unit: &str) -> String {
    match unit {
        "bytes" => format!("{:.0} MiB", value / f64::from(1 << 20)),
        "percentunit" => format!("{:.0} %", value * 100.0),
        "s" if value.abs() < 1.0 => format!("{:.1} ms", value * 1000.0),
        "s" => format!("{value:.1} s"),
        _ if value.fract() == 0.0 => format!("{value}"),
        _ => format!("{value:.2}"),
    }
}

fn text((x, y): (f64, f64), size: f64, colour: &str, words: &str) -> String {
    let words = words.replace('&', "&amp;").replace('<', "&lt;");
    format!("<text x='{x}' y='{y}' font-size='{size}' fill='{colour}'>{words}</text>")
}
