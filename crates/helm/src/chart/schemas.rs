//! Points the references in `values.schema.json` to local copies. They are the only way in which a
//! chart can make Helm open a URL or a file of the host.

use std::{collections::BTreeMap, fs, path::Path};

use serde_json::Value;
use url::Url;

use super::Chart;
use crate::{failure::Failure, fetch::Downloads, support::digest};

const SCHEMA_FILE: &str = "values.schema.json";

/// The scheme for a file of the chart.
const IN_CHART: &str = "chart";

/// Maximum number of schemas that a chart refers to.
const SCHEMAS_MAX: usize = 200;

const REFERENCES: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];

/// Rewrites the schemas of a chart, and puts those that they refer to into `directory`.
pub(crate) fn localize_schemas(
    chart: &mut Chart,
    downloads: &mut Downloads<'_, '_>,
    directory: &Path,
) -> Result<(), Failure> {
    let is_schema = |path: &&String| path.rsplit('/').next() == Some(SCHEMA_FILE);
    let mut wanted = Vec::new();
    for path in Vec::from_iter(chart.files.keys().filter(is_schema).cloned()) {
        let url =
            Url::parse(&format!("{IN_CHART}:///{path}")).map_err(|e| format!("{path}: {e}"))?;
        let rewritten = rewrite(&url, &chart.files[&path], directory, &mut wanted)?;
        chart.files.insert(path, rewritten);
    }
    let mut done = 0;
    while let Some(url) = wanted.get(done).cloned() {
        let bytes =
            match (url.scheme(), chart.files.get(url.path().trim_start_matches('/'))) {
                ("http" | "https", _) => downloads.schema(&url)?,
                (IN_CHART, Some(bytes)) => bytes.clone(),
                _ => return Err(format!(
                    "{SCHEMA_FILE} refers to {url}, which is neither in the chart nor an HTTP URL"
                )
                .into()),
            };
        fs::write(directory.join(file_name(&url)), rewrite(&url, &bytes, directory, &mut wanted)?)?;
        done += 1;
    }
    Ok(())
}

fn file_name(url: &Url) -> String {
    format!("{}.json", digest(url.as_str().as_bytes()))
}

/// A schema whose references lead only to itself and to files in `directory`. Adds the URLs of
/// those files to `wanted`.
fn rewrite(
    url: &Url,
    bytes: &[u8],
    directory: &Path,
    wanted: &mut Vec<Url>,
) -> Result<Vec<u8>, String> {
    let invalid = |why: String| format!("the schema {url} is invalid: {why}");
    let text = model::text::decode(bytes).map_err(|e| invalid(e.to_string()))?;
    let mut schema: Value = serde_json::from_str(&text).map_err(|e| invalid(e.to_string()))?;
    let mut found = Found::default();
    found.resources.insert(url.clone(), String::new());
    found.collect(&mut schema, url, "").map_err(|e| invalid(e.to_string()))?;
    for (pointer, mut target) in found.references {
        let fragment = target.fragment().unwrap_or_default().to_owned();
        target.set_fragment(None);
        let is_anchor = !fragment.is_empty() && !fragment.starts_with('/');
        let local = match found.resources.get(&target) {
            Some(_) if is_anchor => format!("#{fragment}"),
            Some(inner) => format!("#{inner}{fragment}"),
            None => {
                wanted.extend((!wanted.contains(&target)).then(|| target.clone()));
                format!("file://{}#{fragment}", directory.join(file_name(&target)).display())
            }
        };
        if wanted.len() > SCHEMAS_MAX {
            return Err(format!("the chart refers to more than {SCHEMAS_MAX} schemas"));
        }
        if let Some(reference) = schema.pointer_mut(&pointer) {
            *reference = local.into();
        }
    }
    Ok(schema.to_string().into_bytes())
}

#[derive(Default)]
struct Found {
    /// The JSON pointers of the parts that have a URL.
    resources: BTreeMap<Url, String>,
    /// The JSON pointer and the absolute target of each reference.
    references: Vec<(String, Url)>,
}

impl Found {
    /// Finds the references, and removes the IDs and custom dialects that would redirect them.
    fn collect(&mut self, value: &mut Value, base: &Url, at: &str) -> Result<(), url::ParseError> {
        if let Value::Array(items) = value {
            let mut items = items.iter_mut().enumerate();
            return items.try_for_each(|(i, item)| self.collect(item, base, &format!("{at}/{i}")));
        }
        let Value::Object(map) = value else { return Ok(()) };
        let mut base = base.clone();
        if let Some(id) = map.get("$id").and_then(Value::as_str).filter(|id| !id.starts_with('#')) {
            base = base.join(id)?;
            base.set_fragment(None);
            self.resources.insert(base.clone(), at.to_owned());
            map.remove("$id");
        }
        map.retain(|key, value| key != "$schema" || value.as_str().is_none_or(is_built_into_helm));
        for (key, value) in map {
            let at = format!("{at}/{}", key.replace('~', "~0").replace('/', "~1"));
            match value.as_str().filter(|_| REFERENCES.contains(&key.as_str())) {
                Some(target) if is_built_into_helm(target) => {}
                Some(target) => self.references.push((at, base.join(target)?)),
                None => self.collect(value, &base, &at)?,
            }
        }
        Ok(())
    }
}

fn is_built_into_helm(url: &str) -> bool {
    const DRAFTS: [&str; 6] =
        ["", "draft-04/", "draft-06/", "draft-07/", "draft/2019-09/", "draft/2020-12/"];
    let path = url.strip_prefix("http://").or(url.strip_prefix("https://"));
    let path = path.and_then(|rest| rest.split('#').next()?.strip_prefix("json-schema.org/"));
    path.and_then(|path| path.strip_suffix("schema")).is_some_and(|draft| DRAFTS.contains(&draft))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn references_lead_to_the_schema_itself_or_to_a_copy() {
        let schema = json!({
            "$id": "https://example.org/v1/values.json", "$schema": "file:///etc/passwd",
            "allOf": [{ "$ref": "pod.json#/options" }, { "$ref": "#/$defs/a" }, { "$ref": "a.json#/x" }],
            "$defs": { "a": { "$id": "a.json", "properties": { "$ref": { "type": "string" } } } },
        });
        let (url, mut wanted) = (Url::parse("chart:///values.schema.json").unwrap(), Vec::new());
        let bytes = rewrite(&url, schema.to_string().as_bytes(), Path::new("/d"), &mut wanted);
        assert_eq!(wanted, [Url::parse("https://example.org/v1/pod.json").unwrap()]);
        let copy = format!("file:///d/{}#/options", file_name(&wanted[0]));
        let expected = json!({
            "allOf": [{ "$ref": copy }, { "$ref": "#/$defs/a" }, { "$ref": "#/$defs/a/x" }],
            "$defs": { "a": { "properties": { "$ref": { "type": "string" } } } },
        });
        assert_eq!(serde_json::from_slice::<Value>(&bytes.unwrap()).unwrap(), expected);
    }
}
