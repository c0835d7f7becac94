//! A kustomization file: its fields with their lines, and unsupported fields.

use std::{cell::OnceCell, sync::Arc};

use model::{Problem, explain};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::resource::{FilePosition, Source};
use crate::{Fault, suggest, yaml};

/// The possible names of a kustomization file.
pub(crate) const NAMES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

/// The known fields of a kustomization.
const FIELDS: [&str; 28] = [
    "apiVersion",
    "bases",
    "commonAnnotations",
    "commonLabels",
    "components",
    "configMapGenerator",
    "configurations",
    "generatorOptions",
    "helmCharts",
    "helmGlobals",
    "imageTags",
    "images",
    "kind",
    "labels",
    "metadata",
    "namePrefix",
    "nameSuffix",
    "namespace",
    "patches",
    "patchesJson6902",
    "patchesStrategicMerge",
    "replacements",
    "replicas",
    "resources",
    "secretGenerator",
    "sortOptions",
    "transformers",
    "vars",
];

/// Features of kustomize that are not supported, each with an alternative.
const REFUSED: [(&str, &str); 6] = [
    ("buildMetadata", "use `mainstay why` to see where an object comes from"),
    ("crds", "use replacements for name references in custom resources"),
    ("generators", "commit the output of the generator"),
    ("helmChartInflationGenerator", "use helmCharts"),
    ("openapi", "use JSON patches for lists in custom resources"),
    ("validators", "run them before you commit"),
];

/// One kustomization file.
pub(super) struct Kustomization {
    pub(super) source: Arc<Source>,
    fields: Map<String, Value>,
    line: u32,
    /// The warning about a duplicate key.
    pub(super) warning: Option<Problem>,
    /// Computed at the first problem.
    positions: OnceCell<Vec<yaml::Positions>>,
}

impl Kustomization {
    /// Parses a kustomization file.
    pub(super) fn read(source: Arc<Source>) -> Result<Self, Problem> {
        let at = |line: u32, message: String| {
            Err(Problem {
                file: source.path.clone(),
                line,
                field: String::new(),
                message,
                reason: None,
            })
        };
        let (mut documents, twice) = match yaml::read_manifests(&source.bytes) {
            Ok(documents) => documents,
            Err(Fault { line, message, .. }) => return at(line, message),
        };
        if documents.len() > 1 {
            let line = documents[1].line;
            return at(
                line,
                "a kustomization must be a single YAML document: remove the others".to_owned(),
            );
        }
        let Some(yaml::Document { line, value }) = documents.pop() else {
            return at(0, "the kustomization is empty: list resources, or remove it".to_owned());
        };
        let Value::Object(mut fields) = without_nulls(value) else {
            return at(line, "a kustomization must be a map".to_owned());
        };
        fields.retain(|_, value| !value.is_null());
        if !fields.keys().any(|name| !["apiVersion", "kind"].contains(&name.as_str())) {
            return at(
                line,
                "the kustomization has no fields other than apiVersion and kind: list resources"
                    .to_owned(),
            );
        }
        let warning = twice.map(|twice| yaml::duplicate_warning(&source.path, twice));
        Ok(Self { source, fields, line, warning, positions: OnceCell::new() })
    }

    pub(super) fn text(&self, field: &str) -> &str {
        self.fields.get(field).and_then(Value::as_str).unwrap_or_default()
    }

    /// Whether the kustomization is a Component, which other kustomizations include.
    pub(super) fn is_component(&self) -> bool {
        self.text("kind") == "Component"
    }

    /// The directories (or files) to which the kustomization refers, as written.
    pub(super) fn references(&self) -> Vec<&str> {
        let lists = ["resources", "bases", "components"].into_iter();
        let items = lists.filter_map(|list| self.fields.get(list)?.as_array()).flatten();
        items.filter_map(Value::as_str).collect()
    }

    fn line_of(&self, field: &str) -> u32 {
        let positions = self.positions.get_or_init(|| yaml::positions(&self.source.bytes));
        positions.first().map_or(self.line, |positions| positions.line_of(field))
    }

    pub(super) fn problem(&self, field: &str, message: impl Into<String>) -> Problem {
        let (file, line) = (self.source.path.clone(), self.line_of(field));
        Problem { file, line, field: field.to_owned(), message: message.into(), reason: None }
    }

    /// The position of a field.
    pub(super) fn position(&self, field: &str) -> FilePosition {
        let line = self.line_of(field);
        let (source, prefix) = (self.source.clone(), field.to_owned());
        FilePosition { source, document: 0, prefix, line }
    }

    /// The problems for unknown fields, unsupported fields, and a wrong kind.
    pub(super) fn misfits(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (name, value) in &self.fields {
            let refused = REFUSED.iter().find(|(field, _)| field == name);
            if let Some((_, instead)) = refused.filter(|_| !is_empty(value)) {
                let message = format!("{name} is not supported: {instead}");
                problems.push(self.problem(name, message));
            } else if refused.is_none() && !FIELDS.contains(&name.as_str()) {
                let known: Vec<String> = FIELDS.iter().map(|field| (*field).to_owned()).collect();
                let message = match suggest::nearest(name, &known) {
                    Some(right) => format!("unknown field {name:?}: did you mean {right:?}?"),
                    None => format!("unknown field {name:?}: remove it"),
                };
                problems.push(self.problem(name, message));
            }
        }
        problems.extend(self.wrong_kind());
        problems
    }

    fn wrong_kind(&self) -> Option<Problem> {
        let (kind, api_version) = (self.text("kind"), self.text("apiVersion"));
        let right = match kind {
            "" | "Kustomization" => "kustomize.config.k8s.io/v1beta1",
            "Component" => "kustomize.config.k8s.io/v1alpha1",
            _ => {
                let message =
                    format!("Unsupported value: {kind:?}: use Kustomization or Component");
                return Some(self.problem("kind", message));
            }
        };
        let message = format!("Unsupported value: {api_version:?}: use {right}");
        (!api_version.is_empty() && api_version != right)
            .then(|| self.problem("apiVersion", message))
    }

    /// The value of a field, or its default.
    pub(super) fn one<T: DeserializeOwned + Default>(
        &self,
        field: &str,
        problems: &mut Vec<Problem>,
    ) -> T {
        let Some(value) = self.fields.get(field) else { return T::default() };
        serde_json::from_value(value.clone()).unwrap_or_else(|error| {
            problems.push(self.problem(field, unfit(&error)));
            T::default()
        })
    }

    /// The items of a list field, each with its path; items that cannot be read are left out.
    pub(super) fn list<T: DeserializeOwned>(
        &self,
        field: &str,
        problems: &mut Vec<Problem>,
    ) -> Vec<(String, T)> {
        let items = match self.fields.get(field) {
            None => return Vec::new(),
            Some(Value::Array(items)) => items,
            Some(_) => {
                problems.push(self.problem(field, "expected a list"));
                return Vec::new();
            }
        };
        let mut read = Vec::with_capacity(items.len());
        for (i, item) in items.iter().enumerate() {
            let path = format!("{field}[{i}]");
            match serde_json::from_value(item.clone()) {
                Ok(item) => read.push((path, item)),
                Err(error) => problems.push(self.problem(&path, unfit(&error))),
            }
        }
        read
    }
}

fn unfit(error: &serde_json::Error) -> String {
    explain(&error.to_string())
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}

/// Removes fields without a value, since they have no meaning, except in the values of a chart.
fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(map) => {
            let kept = map.into_iter().filter(|(_, value)| !value.is_null());
            let cleaned = kept.map(|(name, value)| match name.as_str() {
                "valuesInline" => (name, value),
                _ => (name, without_nulls(value)),
            });
            Value::Object(cleaned.collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_nulls).collect()),
        other => other,
    }
}
