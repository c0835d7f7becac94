//! Finds the files that rendering may read, without rendering: that can need keys, the network and
//! Helm, which a user's machine may lack.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    IGNORE_FILE, Ignore, Layout,
    helm::{CHART_FILE, HELM_IGNORE_FILE, HelmIgnore, join, resolve},
};

/// The fields of a kustomization that list files which can name further files.
const PLUGIN_FIELDS: [&str; 2] = ["generators", "transformers"];

/// What a source selects in its repository.
#[derive(Clone, Debug, Default)]
pub struct SourceFiles {
    /// The directory of the source; empty for the whole repository.
    pub directory: String,
    /// The values files of a source that is a chart, relative to that directory.
    pub values_files: Vec<String>,
}

impl SourceFiles {
    /// Those of `paths` that are manifests of the source, are named by a kustomization, or belong
    /// to a chart. `read` is called only for kustomizations, their plugins, and ignore files.
    pub fn inputs(
        &self,
        paths: &BTreeSet<String>,
        read: &dyn Fn(&str) -> Vec<u8>,
    ) -> BTreeSet<String> {
        let root = resolve("", self.directory.trim_matches('/')).unwrap_or_default();
        let ignore = Ignore::parse(&read(IGNORE_FILE));
        let mut named = BTreeSet::from([IGNORE_FILE.to_owned()]);
        named.extend(self.values_files.iter().filter_map(|name| resolve(&root, name).ok()));
        for path in paths {
            let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
            if Layout::is_kustomization(path) {
                named.insert(path.clone());
                named.extend(named_by_kustomization(directory, &read(path), read));
            } else if name == CHART_FILE {
                let rules = HelmIgnore::parse(&read(&join(directory, HELM_IGNORE_FILE)));
                let is_read = |path: &&String| {
                    below(directory, path).is_some_and(|inner| !rules.excludes(inner))
                };
                named.extend(paths.iter().filter(is_read).cloned());
            }
        }
        let is_manifest = |path: &str| below(&root, path).is_some() && ignore.is_manifest(path);
        paths.iter().filter(|path| named.contains(*path) || is_manifest(path)).cloned().collect()
    }
}

fn below<'a>(directory: &str, path: &'a str) -> Option<&'a str> {
    if directory.is_empty() { Some(path) } else { path.strip_prefix(directory)?.strip_prefix('/') }
}

/// Any string counts as a path, so a field that is added later cannot be missed.
fn named_by_kustomization(
    directory: &str,
    bytes: &[u8],
    read: &dyn Fn(&str) -> Vec<u8>,
) -> Vec<String> {
    let mut documents = parsed(bytes);
    let plugins = documents.iter().flat_map(|own| PLUGIN_FIELDS.map(|field| &own[field]));
    let plugins = Vec::from_iter(plugins.flat_map(strings).flat_map(|text| {
        // A plugin is a file, or is written inline.
        let file = resolve(directory, text).map(|path| read(&path)).unwrap_or_default();
        [parsed(&file), parsed(text.as_bytes())].concat()
    }));
    documents.extend(plugins);
    // A generator's file may have a key before it.
    let names = documents.iter().flat_map(strings).flat_map(|text| {
        [Some(text), text.split_once('=').map(|(_, path)| path)].into_iter().flatten()
    });
    names.filter_map(|name| resolve(directory, name).ok()).collect()
}

fn parsed(bytes: &[u8]) -> Vec<Value> {
    let documents = crate::yaml::read_resources(bytes).map(|(all, _)| all).unwrap_or_default();
    documents.into_iter().map(|document| document.value).collect()
}

fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(fields) => fields.values().flat_map(strings).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn only_manifests_named_files_and_charts_are_inputs() {
        let kustomization = "resources: [../../base]\ntransformers: [plugin.yaml]\n\
                             secretGenerator: [{name: a, envs: [.env], files: [key=../tls.key]}]";
        let read = [
            (".mainstayignore", "dump.json"),
            ("apps/web.yaml", ""),
            ("apps/shop/kustomization.yaml", kustomization),
            ("apps/shop/plugin.yaml", "{kind: PatchTransformer, path: patch.txt}"),
            ("apps/shop/patch.txt", ""),
            ("apps/shop/.env", ""),
            ("apps/tls.key", ""),
            ("base/kustomization.yaml", "resources: [db.yaml]"),
            ("base/db.yaml", ""),
            ("chart/Chart.yaml", ""),
            ("chart/.helmignore", "*.gif"),
            ("chart/templates/_helpers.tpl", ""),
            ("prod.values", ""),
        ];
        let unread = [
            ".env",
            "apps/.env",
            "apps/dump.json",
            "apps/dump.bin",
            "base/notes.yaml",
            "chart/demo.gif",
            "charter.txt",
        ];
        let files = BTreeMap::from_iter(read.into_iter().chain(unread.map(|path| (path, ""))));
        let source = SourceFiles {
            directory: "./apps/".into(),
            values_files: vec!["../prod.values".into()],
        };
        let inputs = source
            .inputs(&files.keys().map(|path| (*path).to_owned()).collect(), &|path| {
                files.get(path).copied().unwrap_or_default().into()
            });
        assert_eq!(inputs, BTreeSet::from(read.map(|(path, _)| path.to_owned())));
    }
}
