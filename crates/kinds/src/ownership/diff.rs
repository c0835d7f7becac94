//! The fields in which two manifests differ.
//!
//! Unlike server-side apply, this looks into atomic maps and lists: an operator that adds a default
//! to an item has not changed what the manifest says.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{
    field_set::to_field,
    path::{FieldPath, is_empty},
    schema::{Schema, Shape, steps},
};

/// A field in the two manifests.
type Sides<'a> = [Option<&'a Value>; 2];

pub(super) fn changed_fields(before: &Value, after: &Value, schema: Schema<'_>) -> Vec<FieldPath> {
    compare(FieldPath::default(), [Some(before), Some(after)], schema)
}

fn compare(path: FieldPath, sides: Sides<'_>, schema: Schema<'_>) -> Vec<FieldPath> {
    let present = || sides.into_iter().flatten().filter(|value| !value.is_null());
    if sides[0] == sides[1] {
        Vec::new()
    } else if present().all(is_empty) || path.is_item() && sides.contains(&None) {
        vec![path]
    } else if present().all(Value::is_object) {
        let names = present().filter_map(Value::as_object).flat_map(|fields| fields.keys());
        let compare_field = |name: &String| {
            let below = schema.field(name).unwrap_or(Schema::Deduced);
            compare(path.join(to_field(name)), sides.map(|side| side?.get(name)), below)
        };
        BTreeSet::from_iter(names).into_iter().flat_map(compare_field).collect()
    } else if present().all(Value::is_array)
        && let Some(items) = pair_items(sides, schema)
    {
        let compare_item = |(step, sides)| compare(path.join(step), sides, schema.item());
        items.into_iter().flat_map(compare_item).collect()
    } else {
        vec![path]
    }
}

/// The items of two lists by their steps; `None` if the lists can only be compared as a whole.
fn pair_items<'a>(sides: Sides<'a>, schema: Schema<'_>) -> Option<BTreeMap<String, Sides<'a>>> {
    let lists = sides.map(|side| side.and_then(Value::as_array).map_or(&[][..], Vec::as_slice));
    let shape = schema.shape(&Value::Array(Vec::new()));
    let are_aligned =
        lists[0].len() == lists[1].len() && lists.into_iter().flatten().all(Value::is_object);
    let mut pairs = BTreeMap::<String, Sides<'a>>::new();
    for (side, items) in lists.into_iter().enumerate() {
        let steps = match shape {
            Shape::Set | Shape::Keyed(_) => steps(&shape, items, schema.item()),
            _ if are_aligned => (0..items.len()).map(|index| format!("i:{index}")).collect(),
            _ => return None,
        };
        for (step, item) in steps.into_iter().zip(items) {
            if pairs.entry(step).or_default()[side].replace(item).is_some() {
                return None;
            }
        }
    }
    Some(pairs)
}
