//! Splits what Helm prints into objects, and selects those that are deployed.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kinds::helm::{HOOK, HookEvents};
use render::helm::{ReleaseOptions, documents, is_in_crds, merge};
use serde_json::{Value, json};

use super::Document;

/// The objects that Helm has printed. The `stringData` of a Secret is moved to its `data`.
pub(crate) fn parse(printed: &str) -> Result<Vec<Document>, String> {
    let mut all = Vec::new();
    for part in format!("\n{printed}").split("\n---\n# Source: ").skip(1) {
        let (template, text) = part.split_once('\n').unwrap_or((part, ""));
        let values = documents(format!("{text}\n").as_bytes()).map_err(|fault| {
            format!("line {} of the output of {template}: {}", fault.line, fault.message)
        })?;
        values.into_iter().try_for_each(|value| add(template, value, &mut all))?;
    }
    Ok(all)
}

fn add(template: &str, mut value: Value, all: &mut Vec<Document>) -> Result<(), String> {
    let is_list = value["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
    match value.get_mut("items").filter(|_| is_list).map(Value::take) {
        Some(Value::Array(items)) => {
            return items.into_iter().try_for_each(|i| add(template, i, all));
        }
        Some(_) => return Ok(()),
        None if !value["metadata"].is_object() => {
            return Err(format!("the output of {template} has an object without metadata"));
        }
        None => {}
    }
    let mut document = Document { template: template.to_owned(), value };
    if document.is_secret() {
        encode_strings(&mut document.value).map_err(|key| {
            format!(
                "the output of {template} has a Secret whose key {key} is not a string: quote it"
            )
        })?;
    }
    all.push(document);
    Ok(())
}

/// Returns the key of a value that is not a string.
fn encode_strings(secret: &mut Value) -> Result<(), String> {
    let Some(strings) = secret["stringData"].as_object().cloned() else { return Ok(()) };
    for (key, value) in strings {
        let text = value.as_str().or(value.is_null().then_some("")).ok_or(&key)?;
        merge(secret, &json!({ "data": { key: STANDARD.encode(text) } }));
    }
    if let Some(fields) = secret.as_object_mut() {
        fields.remove("stringData");
    }
    Ok(())
}

/// Removes tests, hooks that never run, and what the options leave out. Returns warnings.
pub(crate) fn select(all: &mut Vec<Document>, options: &ReleaseOptions) -> Vec<String> {
    let mut warnings = Vec::new();
    all.retain(|document| {
        if is_in_crds(&document.template) {
            let advice =
                "the files in the chart's crds/ are not applied: set includeCRDs to true or false";
            warnings.extend(options.include_crds.is_none().then(|| advice.to_owned()));
            return options.include_crds == Some(true);
        }
        let Some(events) = document.value["metadata"]["annotations"][HOOK].as_str() else {
            return true;
        };
        let (runs, [kind, ..]) =
            (HookEvents::parse(events) != HookEvents::default(), document.id());
        if !runs
            && !options.skip_hooks
            && !events.contains("test")
            && ["Job", "Pod"].contains(&kind)
        {
            warnings.push(format!(
                "the {events} hook {} is ignored: only install and upgrade hooks run",
                document.name()
            ));
        }
        runs && !options.skip_hooks
    });
    warnings.dedup();
    // Charts repeat an object as a hook, so that it exists before their hooks run.
    let is_hook = |one: &Document| one.value["metadata"]["annotations"][HOOK].is_string();
    let mut known = std::collections::BTreeSet::new();
    all.retain(|one| {
        known.insert(one.id().map(str::to_owned))
            || !is_hook(one)
            || ["Job", "Pod"].contains(&one.id()[0])
    });
    warnings
}
