//! Guesses which values of a release produce a changed field. Templates cannot be inverted, so the
//! guesses go by names and by equal values, and `proof` renders the chart with each.

use std::cmp::Reverse;

use model::Problem;
use serde_json::{Map, Value};

use super::{
    document::Fault,
    site::{Candidate, Change, Site},
    tree::Tree,
};
use crate::{
    helm::{Release, Values, leaves, merge, steps, text_of},
    kustomize::{image_parts, inline_pointer},
};

/// Maximum number of guesses for one write; each runs Helm.
const GUESSES_MAX: usize = 4;

/// New values, by JSON pointer.
type Guess = Vec<(String, Value)>;

/// The values that may produce the changed field of a chart's object.
pub(super) fn candidates<'a>(site: &Site<'a>, change: &Change<'_>) -> Vec<Candidate<'a>> {
    let Some(found) = site.release() else { return Vec::new() };
    let mut values: Value = serde_json::from_str(&found.rendered.defaults).unwrap_or_default();
    found.release.values.iter().for_each(|layer| merge(&mut values, &layer.value));
    let mut guesses = guesses(&values, &change.old, &change.new);
    guesses.sort_by_key(|guess| guess.first().map(|(pointer, _)| rank(pointer, &site.key.name)));
    let candidate = |guess: &Guess| {
        let (mut tree, mut at) = (site.tree(), site.at());
        let written = guess.iter().try_for_each(|(pointer, value)| {
            write(&mut tree, &found.release, pointer, value, &mut at)
        });
        Candidate { at, tree: written.map(|()| tree) }
    };
    guesses.iter().take(GUESSES_MAX).map(candidate).collect()
}

/// Values below keys that appear in the object's name come first, and then those near the top.
fn rank(pointer: &str, name: &str) -> (usize, Reverse<usize>) {
    let letters = |text: &str| text.to_lowercase().replace(['-', '_'], "");
    let (name, mut keys) = (letters(name), Vec::from_iter(steps(pointer)));
    keys.pop();
    keys.retain(|key| key != "image");
    let named = keys.iter().filter(|key| name.contains(&letters(key))).count();
    (keys.len() - named, Reverse(named))
}

/// The guesses for a change of one scalar, which may occur in several fields.
fn guesses(values: &Value, old: &Value, new: &Value) -> Vec<Guess> {
    let mut changed = leaves(new);
    changed.retain(|(pointer, value)| old.pointer(pointer) != Some(value));
    let Some((field, after)) = changed.first() else { return Vec::new() };
    let is_one_change = changed.iter().all(|(_, value)| value == after);
    let Some(before) = old.pointer(field).filter(|_| is_one_change) else { return Vec::new() };
    let name = last_key(field);
    // Small numbers and booleans are everywhere, so their names must be alike too.
    let is_alike = |key: String| before.is_string() || key.contains(name.trim_end_matches('s'));
    let equal = leaves(values).into_iter().filter(|(pointer, value)| {
        text_of(value) == text_of(before) && is_alike(last_key(pointer))
    });
    let mut found: Vec<Guess> = equal.map(|(at, _)| vec![(at, (*after).clone())]).collect();
    if let ("image", Some(before), Some(after)) = (name.as_str(), before.as_str(), after.as_str()) {
        found.extend(image_guesses(values, before, after));
    }
    found
}

fn last_key(pointer: &str) -> String {
    steps(pointer).last().unwrap_or_default().to_lowercase()
}

/// The guesses for an image that a chart assembles from a registry, a repository and a tag.
fn image_guesses(values: &Value, old: &str, new: &str) -> Vec<Guess> {
    let ((old_name, old_tag, old_digest), (name, tag, digest)) =
        (image_parts(old), image_parts(new));
    let mut found: Vec<Guess> = Vec::new();
    for (pointer, value) in leaves(values) {
        let (parent, text) = (pointer.rsplit_once('/').unwrap_or_default().0, text_of(value));
        let mut guess = Guess::new();
        if let Some(registry) = old_name.strip_suffix(&text).filter(|_| !text.is_empty())
            && ["repository", "repo", "image", "name"].contains(&last_key(&pointer).as_str())
        {
            let beside = |key: &str, text: &str| (format!("{parent}/{key}"), Value::from(text));
            match (name.strip_prefix(registry), name.split_once('/')) {
                _ if name == old_name => {}
                (Some(rest), _) => guess.push((pointer.clone(), rest.into())),
                (None, Some((host, rest))) => {
                    guess.extend([(pointer.clone(), rest.into()), beside("registry", host)]);
                }
                (None, None) => continue,
            }
            guess.extend((tag != old_tag).then(|| beside("tag", tag)));
            guess.extend((digest != old_digest).then(|| beside("digest", digest)));
        } else if name == old_name && !text.is_empty() && text == old_tag {
            guess.push((pointer, tag.into()));
        }
        if !guess.is_empty() && !found.contains(&guess) {
            found.push(guess);
        }
    }
    found
}

/// Sets a value where the release sets it now, or else in its last unencrypted values. The chart's
/// own defaults change only if the release cannot have inline values.
fn write(
    tree: &mut Tree<'_>,
    release: &Release,
    pointer: &str,
    value: &Value,
    at: &mut Problem,
) -> Result<(), Fault> {
    let own = || release.values.iter().rev();
    let is_editable = |layer: &&Values| !layer.is_encrypted() && !layer.path.is_empty();
    let layer = own().find(|layer| layer.value.pointer(pointer).is_some());
    let layer = layer.or_else(|| own().find(is_editable));
    let (path, root) =
        match layer.or(release.defaults.as_ref().filter(|_| release.at.field.is_empty())) {
            Some(layer) if layer.path.is_empty() => {
                return Err("the value is set in helm.values of the source".to_owned());
            }
            Some(layer) => {
                *at = layer.position_of(pointer);
                (&layer.path, layer.root.clone())
            }
            None => (&release.at.file, inline_pointer(&release.at.field)),
        };
    tree.edit(path, 0, |file| {
        *steps(&format!("{root}{pointer}")).try_fold(file, child)? = value.clone();
        Some(())
    })
}

/// An item of a list, or an entry of a map, which is created if it is missing.
fn child(value: &mut Value, step: String) -> Option<&mut Value> {
    if value.is_null() {
        *value = Value::Object(Map::new());
    }
    match value {
        Value::Array(items) => items.get_mut(step.parse::<usize>().ok()?),
        Value::Object(map) => Some(map.entry(step).or_insert(Value::Null)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(values: &Value, old: &Value, new: &Value) -> Vec<String> {
        let show = |guess: Guess| {
            Vec::from_iter(guess.iter().map(|(at, value)| format!("{at}={value}"))).join(" ")
        };
        guesses(values, old, new).into_iter().map(show).collect()
    }

    #[test]
    fn replica_count_is_found_by_name_and_value() {
        let values = json!({ "replicaCount": 1, "timeout": 1, "worker": { "replicas": 2 } });
        let (old, new) = (json!({ "replicas": 1 }), json!({ "replicas": 3 }));
        assert_eq!(shown(&values, &old, &new), ["/replicaCount=3"]);
    }

    #[test]
    fn image_is_split_as_the_chart_assembles_it() {
        let values = json!({ "image": { "registry": "a.io", "repository": "x/web", "tag": "" } });
        let to =
            |new| shown(&values, &json!({ "image": "a.io/x/web:1" }), &json!({ "image": new }));
        assert_eq!(to("a.io/x/web:2"), [r#"/image/tag="2""#]);
        assert_eq!(to("b.io/web:1"), [r#"/image/repository="web" /image/registry="b.io""#]);
    }

    #[test]
    fn values_of_the_named_component_come_first() {
        let mut pointers = ["/cache/replicas", "/replicas", "/jobRunner/replicas"];
        pointers.sort_by_key(|pointer| rank(pointer, "shop-job-runner"));
        assert_eq!(pointers, ["/jobRunner/replicas", "/replicas", "/cache/replicas"]);
    }
}
