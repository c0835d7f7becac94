//! Leads from a problem of a chart's object back to the value that caused it.

use std::sync::Arc;

use model::Problem;
use serde_json::Value;

use super::{Release, is_in_crds, leaves, steps, text_of};
use crate::yaml;

/// The release and the template that an object comes from.
#[derive(Clone, Debug, PartialEq)]
pub struct ChartOrigin {
    pub(crate) release: Arc<Release>,
    pub(crate) template: String,
}

impl ChartOrigin {
    /// Whether the object is from a file in `crds/`.
    pub(crate) fn is_in_crds(&self) -> bool {
        is_in_crds(&self.template)
    }

    /// Adds the object and its template to a problem, and moves it to the value's line if one is
    /// found.
    pub(crate) fn explain(&self, object: &Value, problem: &mut Problem) {
        let (kind, name) = (text_of(&object["kind"]), text_of(&object["metadata"]["name"]));
        let mut context = format!("{kind} {name} from {}", self.template);
        if let Some(at) = self.value_of(object, &problem.field) {
            context += &format!(", set by {}", at.field);
            (problem.file, problem.line) = (at.file, at.line);
        }
        problem.message += &format!(" ({context})");
    }

    /// The value that equals a field and whose path ends most like the field's, unless several do.
    fn value_of(&self, object: &Value, field: &str) -> Option<Problem> {
        let path = yaml::steps(field);
        let found = path.iter().try_fold(object, |value, step| match value {
            Value::Array(items) => items.get(step.parse::<usize>().ok()?),
            _ => value.get(step),
        })?;
        let (inner, leaf) = leaves(found).into_iter().next().filter(|_| !path.is_empty())?;
        let depth = steps(&inner).count();
        let path: Vec<String> = path.into_iter().chain(steps(&inner)).collect();
        let likeness = |pointer: &str| {
            let other: Vec<String> = steps(pointer).collect();
            other.iter().rev().zip(path.iter().rev()).take_while(|(a, b)| a == b).count()
        };
        self.release.layers().find_map(|layer| {
            let equal =
                leaves(&layer.value).into_iter().filter(|(_, v)| text_of(v) == text_of(leaf));
            let mut ranked: Vec<_> = equal.map(|(at, _)| (likeness(&at), at)).collect();
            ranked.sort();
            // A map or list counts only if the template copies it with its key.
            let (rank, pointer) = ranked.pop().filter(|(rank, _)| depth == 0 || *rank > depth)?;
            let is_unique = ranked.last().is_none_or(|(second, _)| *second < rank);
            let pointer = pointer.strip_suffix(&inner).filter(|_| is_unique)?;
            Some(layer.position_of(pointer))
        })
    }
}
