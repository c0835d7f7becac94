//! The alerts of `dashboards/rules.yaml`, with the cases of `alerts.yaml`.

use mainstay::report::{kubelet::KUBELET, metrics::METRICS};
use regex::Regex;
use serde_json::Value;

use super::prometheus::{self, RULES};

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/observe/alerts.yaml");

fn read(path: &str) -> Value {
    serde_yaml::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

fn items<'a>(value: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value[field].as_array().into_iter().flatten()
}

/// The first group of each match.
fn captures<'a>(pattern: &str, text: &'a str) -> Vec<&'a str> {
    let pattern = Regex::new(pattern).unwrap();
    pattern.captures_iter(text).map(|found| found.get(1).unwrap().as_str()).collect()
}

#[test]
fn promtool_passes_the_cases_of_all_alerts() {
    let Some(tools) = prometheus::find() else {
        let test = "promtool_passes_the_cases_of_all_alerts";
        testutil::skip(
            test,
            testutil::Missing::Setup,
            "needs promtool (Debian package prometheus)",
        );
        return;
    };
    prometheus::promtool(&tools, &["test", "rules", CASES], "");
}

/// Every rule needs a test case, and annotations can only use labels that their alert has.
#[test]
fn every_alert_has_a_firing_and_a_non_firing_test_case() {
    let (rules, cases) = (read(RULES), read(CASES));
    let rules: Vec<&Value> = items(&rules, "groups").flat_map(|g| items(g, "rules")).collect();
    assert!(rules.len() > 30, "only {} rules were found", rules.len());
    for rule in rules {
        let name = rule["alert"].as_str().unwrap();
        let query = format!(r#"ALERTS{{alertname="{name}",alertstate="firing"}}"#);
        let checks = items(&cases, "tests").flat_map(|case| items(case, "promql_expr_test"));
        let (firing, silent): (Vec<_>, Vec<_>) = checks
            .filter(|check| check["expr"] == query)
            .partition(|check| items(check, "exp_samples").next().is_some());
        assert!(!firing.is_empty(), "{CASES} has no case in which {name} fires");
        assert!(!silent.is_empty(), "{CASES} has no case in which {name} is silent");
        let labels = captures(r"(\w+)=", firing[0]["exp_samples"][0]["labels"].as_str().unwrap());
        for used in captures(r"\$labels\.(\w+)", &rule["annotations"].to_string()) {
            assert!(labels.contains(&used), "{name} has no label {used}");
        }
    }
}

/// A test case must not pass with a series that no server or agent exports.
#[test]
fn the_cases_use_metrics_and_labels_that_exist() {
    let cases = read(CASES);
    for input in items(&cases, "tests").flat_map(|case| items(case, "input_series")) {
        let series = input["series"].as_str().unwrap();
        let name = series.split('{').next().unwrap();
        let metric = METRICS.iter().chain(KUBELET).find(|metric| metric.name == name);
        let labels = metric.unwrap_or_else(|| panic!("there is no metric {name}")).labels;
        for label in captures(r"(\w+)=", series) {
            assert!(label == "instance" || labels.contains(&label), "{name} has no label {label}");
        }
    }
}
