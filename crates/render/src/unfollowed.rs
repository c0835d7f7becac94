//! Objects with which Flux and Argo CD point to manifests elsewhere. The cluster stores them like
//! any custom resource, but deploys nothing for them.

use serde_json::Value;

/// What an object points to and what to do instead; `None` for objects of other kinds.
pub(crate) fn message(object: &Value) -> Option<String> {
    let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
    let first = |pointers: &[&str]| pointers.iter().find_map(|pointer| text(pointer));
    let (group, _) = text("/apiVersion")?.split_once('/')?;
    let kind = text("/kind")?;
    let tool = match (group, kind) {
        ("kustomize.toolkit.fluxcd.io", "Kustomization")
        | ("helm.toolkit.fluxcd.io", "HelmRelease") => "Flux",
        ("argoproj.io", "Application" | "ApplicationSet") => "Argo CD",
        _ => return None,
    };
    let chart = first(&[
        "/spec/chart/spec/chart",
        "/spec/chartRef/name",
        "/spec/source/chart",
        "/spec/sources/0/chart",
    ]);
    let path = first(&["/spec/path", "/spec/source/path", "/spec/sources/0/path"]);
    let advice = match (chart, path) {
        (Some(chart), _) => {
            format!("chart {chart}: list the chart in helmCharts of a kustomization")
        }
        (_, Some(path)) => format!("directory {path}: sync that directory with a GitSource"),
        _ => "what it points to: sync those directories with a GitSource".to_owned(),
    };
    let name = text("/metadata/name").unwrap_or_default();
    Some(format!("mainstay does not follow the {tool} {kind} {name} to {advice}"))
}
