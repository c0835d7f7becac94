//! The CPU time of `mainstay vet` for a chart as large as kube-prometheus-stack, beside that of
//! `helm template`. Needs `helm` on `PATH`.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

use crate::common::{self, Result};

/// Ten definitions with 4.5 MB in all.
const DEFINITIONS: usize = 10;
const GROUPS_OF_FIELDS: usize = 30;
const FIELDS: usize = 40;

/// The objects that templates print, half of them of the defined kinds.
const OBJECTS: usize = 120;

const ROUNDS: usize = 5;

pub(crate) fn run() -> Result<()> {
    common::title("large-chart: CPU time of vet");
    let helm = common::program("helm").ok_or("needs helm on PATH")?;
    let dir = tempfile::tempdir()?;
    write_site(dir.path())?;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        ours.push(cpu_ms(Command::new(env!("CARGO_BIN_EXE_mainstay")).arg("vet").arg(dir.path()))?);
        let chart = dir.path().join("charts/large");
        theirs.push(cpu_ms(Command::new(&helm).args(["template", "--include-crds"]).arg(chart))?);
    }
    common::compare(("mainstay vet", &ours), ("helm template", &theirs), 5.0);
    Ok(())
}

fn write_site(dir: &Path) -> Result<()> {
    let chart = dir.join("charts/large");
    fs::create_dir_all(chart.join("crds"))?;
    fs::create_dir_all(chart.join("templates"))?;
    fs::write(dir.join("kustomization.yaml"), "helmCharts: [{name: large, includeCRDs: true}]")?;
    fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: large, version: 1.0.0}")?;
    let settings = || {
        Value::from_iter((0..FIELDS).map(|field| (format!("field{field}"), "{{ .Release.Name }}")))
    };
    let values =
        Value::from_iter((0..OBJECTS).map(|object| (format!("object{object}"), settings())));
    fs::write(chart.join("values.yaml"), serde_saphyr::to_string(&values)?)?;
    for number in 0..DEFINITIONS {
        fs::write(
            chart.join(format!("crds/{number}.yaml")),
            serde_saphyr::to_string(&definition(number))?,
        )?;
    }
    for number in 0..OBJECTS {
        fs::write(chart.join(format!("templates/{number}.yaml")), template(number))?;
    }
    Ok(())
}

fn definition(number: usize) -> Value {
    let field = json!({ "type": "string", "description": "What this field means. ".repeat(13) });
    let object = |count: usize, inner: &Value| {
        let properties =
            Value::from_iter((0..count).map(|at| (format!("field{at}"), inner.clone())));
        json!({ "type": "object", "properties": properties })
    };
    let spec = object(GROUPS_OF_FIELDS, &object(FIELDS, &field));
    let schema = json!({ "openAPIV3Schema": { "type": "object", "properties": { "spec": spec } } });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("kind{number}s.example.org") },
        "spec": {
            "group": "example.org", "scope": "Namespaced",
            "names": { "kind": format!("Kind{number}"), "plural": format!("kind{number}s") },
            "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
        },
    })
}

fn template(number: usize) -> String {
    let fields = format!("{{{{- tpl (toYaml .Values.object{number}) . | nindent 4 }}}}");
    let (kind, content) = match number % 2 {
        0 => ("v1\nkind: ConfigMap".to_owned(), format!("data: {fields}")),
        _ => (
            format!("example.org/v1\nkind: Kind{}", number % DEFINITIONS),
            format!("spec:\n  field0: {fields}"),
        ),
    };
    format!("apiVersion: {kind}\nmetadata: {{name: object{number}}}\n{content}\n")
}

/// Runs a command; returns the CPU time of it and its children, in steps of 10 ms.
fn cpu_ms(command: &mut Command) -> Result<f64> {
    let of_children = || -> Result<f64> {
        let stat = fs::read_to_string("/proc/self/stat")?;
        let user_and_system =
            stat.rsplit(") ").next().unwrap_or_default().split(' ').skip(13).take(2);
        Ok(user_and_system.map(str::parse::<f64>).sum::<std::result::Result<f64, _>>()? * 10.0)
    };
    let (before, output) = (of_children()?, command.output()?);
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into());
    }
    Ok(of_children()? - before)
}
