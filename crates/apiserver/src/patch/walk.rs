//! Walks over values by their schema: lists, compares, merges and removes fields.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::{
    fields::{self, FieldSet},
    schema::{Schema, Shape, steps},
};

/// Maximum depth that is compared; anything deeper is treated as a single value. Bodies are never
/// nested deeper.
const DEPTH_MAX: usize = 128;

/// The fields that a manager sends; an error names the part that does not fit the schema.
pub(super) fn field_set(value: &Value, schema: Schema<'_>) -> Result<FieldSet, String> {
    let mut set = FieldSet::default();
    collect(value, schema, &mut Vec::new(), &mut set)?;
    Ok(set)
}

fn spoken(path: &[String]) -> String {
    path.iter().map(|step| fields::spoken(step)).collect()
}

fn collect(
    value: &Value,
    schema: Schema<'_>,
    path: &mut Vec<String>,
    set: &mut FieldSet,
) -> Result<(), String> {
    let shape = if path.len() > DEPTH_MAX { Shape::Leaf } else { schema.shape(value) };
    match (&shape, value) {
        (Shape::Map, Value::Object(map)) => {
            for (name, value) in map {
                path.push(fields::to_field(name));
                let Some(below) = schema.field(name) else {
                    return Err(format!("{}: field not declared in schema", spoken(path)));
                };
                collect(value, below, path, set)?;
                let empty = value.as_object().is_some_and(Map::is_empty);
                if empty || !schema.declares(name) {
                    set.insert(path);
                }
                path.pop();
            }
        }
        (Shape::Set | Shape::Keyed(_), Value::Array(items)) => {
            let mut seen = BTreeSet::new();
            for (item, step) in items.iter().zip(steps(&shape, items, schema.item())) {
                if !seen.insert(step.clone()) {
                    let key = fields::spoken(&step);
                    return Err(format!("{}: duplicate entries for key {key}", spoken(path)));
                }
                path.push(step);
                collect(item, schema.item(), path, set)?;
                set.insert(path);
                path.pop();
            }
        }
        _ => set.insert(path),
    }
    Ok(())
}

/// The differences between two values.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Comparison {
    pub(super) removed: FieldSet,
    pub(super) modified: FieldSet,
    pub(super) added: FieldSet,
}

impl Comparison {
    pub(super) fn is_same(&self) -> bool {
        self.removed.is_empty() && self.modified.is_empty() && self.added.is_empty()
    }

    /// The comparison with `change` applied to each of its sets.
    pub(super) fn map(self, change: impl Fn(FieldSet) -> FieldSet) -> Self {
        Self {
            removed: change(self.removed),
            modified: change(self.modified),
            added: change(self.added),
        }
    }
}

/// Compares two values.
pub(super) fn compare(before: &Value, after: &Value, schema: Schema<'_>) -> Comparison {
    let mut found = Comparison::default();
    differ(Some(before), Some(after), schema, &mut Vec::new(), &mut found);
    found
}

fn differ(
    before: Option<&Value>,
    after: Option<&Value>,
    schema: Schema<'_>,
    path: &mut Vec<String>,
    found: &mut Comparison,
) {
    let Some(one) = after.filter(|v| !v.is_null()).or(before) else { return };
    let shape = if path.len() > DEPTH_MAX { Shape::Leaf } else { schema.shape(one) };
    let same_form = |v: Option<&Value>| {
        v.is_none_or(|v| {
            v.is_null() || v.is_object() == one.is_object() && v.is_array() == one.is_array()
        })
    };
    let empty = |v: Option<&Value>| match v {
        Some(Value::Object(map)) => map.is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        _ => true,
    };
    let whole = shape == Shape::Leaf || !same_form(before) || empty(before) && empty(after);
    if whole {
        match (before, after) {
            (None, _) => found.added.insert(path),
            (_, None) => found.removed.insert(path),
            (before, after) if before != after => found.modified.insert(path),
            _ => {}
        }
        return;
    }
    match shape {
        Shape::Map => differ_in_map(before, after, schema, path, found),
        shape => differ_in_list(before, after, &shape, schema, path, found),
    }
    match (before, after) {
        (None, _) => found.added.insert(path),
        (_, None) => found.removed.insert(path),
        _ => {}
    }
}

fn differ_in_map(
    before: Option<&Value>,
    after: Option<&Value>,
    schema: Schema<'_>,
    path: &mut Vec<String>,
    found: &mut Comparison,
) {
    let empty = Map::new();
    let map = |v: Option<&'_ Value>| v.and_then(Value::as_object).cloned();
    let (left, right) = (map(before), map(after));
    let names: BTreeSet<&String> =
        left.iter().chain(right.iter()).flat_map(|map| map.keys()).collect();
    let always = |side: &Option<Map<String, Value>>, name: &str| {
        side.as_ref().and_then(|_| schema.always(name))
    };
    for name in names {
        let (a, b) =
            (left.as_ref().unwrap_or(&empty).get(name), right.as_ref().unwrap_or(&empty).get(name));
        let (left_always, right_always) = (always(&left, name), always(&right, name));
        let below = schema.field(name).unwrap_or(Schema::Deduced);
        path.push(fields::to_field(name));
        differ(a.or(left_always.as_ref()), b.or(right_always.as_ref()), below, path, found);
        path.pop();
    }
}

fn differ_in_list(
    before: Option<&Value>,
    after: Option<&Value>,
    shape: &Shape<'_>,
    schema: Schema<'_>,
    path: &mut Vec<String>,
    found: &mut Comparison,
) {
    let items = |v: Option<&'_ Value>| v.and_then(Value::as_array).cloned().unwrap_or_default();
    let (left, right) = (items(before), items(after));
    let by_step = |items: &[Value]| -> BTreeMap<String, Value> {
        steps(shape, items, schema.item()).into_iter().zip(items.iter().cloned()).collect()
    };
    let (left, right) = (by_step(&left), by_step(&right));
    for step in left.keys().chain(right.keys()).collect::<BTreeSet<_>>() {
        path.push(step.clone());
        differ(left.get(step), right.get(step), schema.item(), path, found);
        path.pop();
    }
}

/// A live value with `wanted` merged into it.
pub(super) fn merge(live: &Value, wanted: &Value, schema: Schema<'_>) -> Value {
    match (schema.shape(wanted), live, wanted) {
        (Shape::Map, Value::Object(live), Value::Object(wanted)) => {
            let mut merged = live.clone();
            for (name, value) in wanted {
                let below = schema.field(name).unwrap_or(Schema::Deduced);
                let before = merged.remove(name);
                let value = before.map_or_else(|| value.clone(), |b| merge(&b, value, below));
                merged.insert(name.clone(), value);
            }
            Value::Object(merged)
        }
        (shape @ (Shape::Set | Shape::Keyed(_)), Value::Array(live), Value::Array(wanted)) => {
            Value::Array(merge_lists(live, wanted, &shape, schema.item()))
        }
        (_, _, wanted) => wanted.clone(),
    }
}

/// The lists and maps in a value that can only be replaced as a whole.
pub(super) fn atomic_parts(value: &Value, schema: Schema<'_>, at: &str) -> Vec<String> {
    match (schema.shape(value), value) {
        (Shape::Map, Value::Object(fields)) => {
            let below = |name: &str| schema.field(name).unwrap_or(Schema::Deduced);
            let parts = fields
                .iter()
                .map(|(name, value)| atomic_parts(value, below(name), &format!("{at}.{name}")));
            parts.flatten().collect()
        }
        (Shape::Keyed(_), Value::Array(items)) => {
            let parts = items.iter().enumerate();
            let parts = parts.map(|(i, v)| atomic_parts(v, schema.item(), &format!("{at}[{i}]")));
            parts.flatten().collect()
        }
        (Shape::Leaf, Value::Object(_) | Value::Array(_)) => vec![at.to_owned()],
        _ => Vec::new(),
    }
}

/// The order is that of `wanted`; items that only the live list has keep their place among the
/// others.
fn merge_lists(
    live: &[Value],
    wanted: &[Value],
    shape: &Shape<'_>,
    schema: Schema<'_>,
) -> Vec<Value> {
    let (live_steps, wanted_steps) = (steps(shape, live, schema), steps(shape, wanted, schema));
    let mut merged = Vec::new();
    let mut next = 0;
    for (item, step) in live.iter().zip(&live_steps) {
        let Some(at) = wanted_steps.iter().position(|found| found == step) else {
            merged.push(item.clone());
            continue;
        };
        while next <= at {
            merged.push(merged_item(live, &live_steps, &wanted[next], &wanted_steps[next], schema));
            next += 1;
        }
    }
    for at in next..wanted.len() {
        merged.push(merged_item(live, &live_steps, &wanted[at], &wanted_steps[at], schema));
    }
    merged
}

fn merged_item(
    live: &[Value],
    steps: &[String],
    wanted: &Value,
    step: &str,
    schema: Schema<'_>,
) -> Value {
    let before = steps.iter().position(|found| found == step).and_then(|at| live.get(at));
    before.map_or_else(|| wanted.clone(), |before| merge(before, wanted, schema))
}

/// A value without the members of a set; parts that become empty are removed too.
pub(super) fn without(value: &Value, gone: &FieldSet, schema: Schema<'_>) -> Option<Value> {
    let shape = schema.shape(value);
    match (&shape, value) {
        (Shape::Map, Value::Object(map)) => {
            let keep = |name: &String, value: &Value| match gone.at(&fields::to_field(name)) {
                None => Some(value.clone()),
                Some(set) if set.is_here() => None,
                Some(set) => without(value, set, schema.field(name).unwrap_or(Schema::Deduced)),
            };
            let kept: Map<String, Value> =
                map.iter().filter_map(|(n, v)| Some((n.clone(), keep(n, v)?))).collect();
            (map.is_empty() || !kept.is_empty()).then_some(Value::Object(kept))
        }
        (Shape::Set | Shape::Keyed(_), Value::Array(items)) => {
            let keep = |(item, step): (&Value, String)| match gone.at(&step) {
                None => Some(item.clone()),
                Some(set) if set.is_here() => None,
                Some(set) => without(item, set, schema.item()),
            };
            let steps = steps(&shape, items, schema.item());
            let kept: Vec<Value> = items.iter().zip(steps).filter_map(keep).collect();
            (items.is_empty() || !kept.is_empty()).then_some(Value::Array(kept))
        }
        _ => Some(value.clone()),
    }
}
