//! Estimates the worst-case cost of a rule from its schema. Only the iterations of loops count, so
//! the estimate is below that of Kubernetes: a rule that is too expensive here is so there.

use serde_json::Value as Json;

use crate::{
    parse,
    rule::TEXT_BYTES_MAX,
    syntax::{Expr, Node},
};

/// Maximum size of a request, which limits the collections without a maximum.
const REQUEST_BYTES_MAX: u64 = 3 << 20;

/// The cost of one evaluation for a value of `schema`; 0 for an invalid rule.
pub fn estimated_cost(text: &str, schema: &Json) -> u64 {
    let rule = (text.len() <= TEXT_BYTES_MAX).then(|| parse::parse(text).ok()).flatten();
    rule.map_or(0, |rule| cost(&rule, &[("self", schema), ("oldSelf", schema)]))
}

/// How many values of a schema fit into a request.
pub fn occurrences_max(schema: &Json) -> u64 {
    REQUEST_BYTES_MAX / (bytes_min(schema) + 1)
}

/// The size of the shortest valid value. All formats count as the longest one, a timestamp.
fn bytes_min(schema: &Json) -> u64 {
    match schema["type"].as_str() {
        Some("boolean") => 4,
        Some("string") if schema["format"].is_string() => 21,
        _ => {
            let required =
                schema["required"].as_array().into_iter().flatten().filter_map(Json::as_str);
            let sizes = schema["properties"]
                .as_object()
                .into_iter()
                .flatten()
                .filter(|(name, _)| required.clone().any(|one| one == *name));
            2 + sizes.map(|(name, inner)| name.len() as u64 + 4 + bytes_min(inner)).sum::<u64>()
        }
    }
}

/// `names` has the schemas of the variables, the innermost last.
fn cost<'a>(expr: &'a Expr, names: &[(&'a str, &'a Json)]) -> u64 {
    match &expr.node {
        Node::Loop(each) if each.second.is_none() => {
            let over = schema_of(&each.over, names);
            let inner = [names, &[(&each.name, &over["items"])]].concat();
            length_max(over)
                .saturating_mul(cost(&each.body, &inner).saturating_add(1))
                .saturating_add(cost(&each.over, names))
        }
        Node::Loop(_) | Node::Bind { .. } | Node::OptionalMap { .. } => 0,
        Node::If(_) => expr.children().iter().map(|part| cost(part, names)).max().unwrap_or(0),
        _ => expr.children().iter().map(|part| cost(part, names)).fold(0, u64::saturating_add),
    }
}

fn schema_of<'a>(expr: &Expr, names: &[(&str, &'a Json)]) -> &'a Json {
    match &expr.node {
        Node::Name(name) => {
            names.iter().rfind(|(own, _)| own == name).map_or(&Json::Null, |(_, schema)| schema)
        }
        Node::Select { of, field, .. } => &schema_of(of, names)["properties"][field],
        _ => &Json::Null,
    }
}

fn length_max(schema: &Json) -> u64 {
    match (&schema["items"], &schema["additionalProperties"]) {
        (item @ Json::Object(_), _) => {
            schema["maxItems"].as_u64().unwrap_or_else(|| occurrences_max(item))
        }
        (_, value @ Json::Object(_)) => schema["maxProperties"]
            .as_u64()
            .unwrap_or_else(|| REQUEST_BYTES_MAX / (bytes_min(value) + 6)),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::estimated_cost;

    #[test]
    fn nested_loops_multiply_by_the_bounds_of_the_schema() {
        let mut list = json!({ "items": { "type": "string" } });
        let unique = "self.all(a, self.exists_one(b, a == b))";
        assert_eq!(estimated_cost("self.all(a, a != '')", &list), 1 << 20);
        assert!(estimated_cost(unique, &list) > 1 << 40);
        list["maxItems"] = 10.into();
        assert_eq!(estimated_cost(unique, &list), 110);
    }
}
