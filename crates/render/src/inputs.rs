//! Finds the files that rendering may read, without rendering: that can need keys, the network and
//! Helm, which a user's machine may lack.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    IGNORE_FILE, Ignore, Layout,
    helm::{CHART_FILE, HELM_IGNORE_FILE, HelmIgnore, join, resolve},
    render_file,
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
    /// Those of `paths` that are manifests of the source, or that its kustomizations and charts
    /// read. A file that `is_private` must also look like a manifest, not only have the name of
    /// one. `read` returns nothing for a large file.
    pub fn inputs(
        &self,
        paths: &BTreeSet<String>,
        read: &dyn Fn(&str) -> Vec<u8>,
        is_private: &dyn Fn(&str) -> bool,
    ) -> BTreeSet<String> {
        let root = resolve("", self.directory.trim_matches('/')).unwrap_or_default();
        let ignore = Ignore::parse(&read(IGNORE_FILE));
        let mut named = named_below(&root, paths, read);
        named.insert(IGNORE_FILE.to_owned());
        named.extend(self.values_files.iter().filter_map(|name| resolve(&root, name).ok()));
        let is_manifest = |path: &str| {
            below(&root, path).is_some()
                && ignore.is_manifest(path)
                && !(is_private(path) && is_of_another_tool(path, &read(path)))
        };
        paths.iter().filter(|path| named.contains(*path) || is_manifest(path)).cloned().collect()
    }
}

/// A kubeconfig has `apiVersion` and `kind` as a manifest does, and credentials.
fn is_of_another_tool(path: &str, bytes: &[u8]) -> bool {
    let is_kubeconfig = |value: &Value| value["apiVersion"] == "v1" && value["kind"] == "Config";
    render_file(path, bytes).foreign || parsed(bytes).iter().any(is_kubeconfig)
}

/// The paths that the kustomizations and charts below a directory name, also through bases and
/// dependencies elsewhere.
fn named_below(
    root: &str,
    paths: &BTreeSet<String>,
    read: &dyn Fn(&str) -> Vec<u8>,
) -> BTreeSet<String> {
    let (mut named, mut directories) = (BTreeSet::new(), vec![root.to_owned()]);
    let mut visited = BTreeSet::new();
    while let Some(top) = directories.pop() {
        for path in all_below(&top, paths) {
            let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
            let is_chart = name == CHART_FILE;
            if !is_chart && !Layout::is_kustomization(path) || !visited.insert(path) {
                continue;
            }
            if is_chart {
                named.extend(chart_files(directory, paths, read).cloned());
                directories.extend(local_dependencies(directory, read));
            } else {
                let own = named_by_kustomization(directory, &read(path), read);
                directories.extend(own.iter().cloned());
                named.extend(own.into_iter().chain([path.clone()]));
            }
        }
    }
    named
}

fn chart_files<'a>(
    directory: &'a str,
    paths: &'a BTreeSet<String>,
    read: &dyn Fn(&str) -> Vec<u8>,
) -> impl Iterator<Item = &'a String> + use<'a> {
    let rules = HelmIgnore::parse(&read(&join(directory, HELM_IGNORE_FILE)));
    all_below(directory, paths)
        .filter(move |path| below(directory, path).is_some_and(|inner| !rules.excludes(inner)))
}

fn local_dependencies(chart: &str, read: &dyn Fn(&str) -> Vec<u8>) -> Vec<String> {
    let documents =
        [CHART_FILE, "requirements.yaml"].map(|name| parsed(&read(&join(chart, name)))).concat();
    let relative = documents.iter().flat_map(strings).filter_map(|url| url.strip_prefix("file://"));
    relative.filter_map(|path| resolve(chart, path).ok()).collect()
}

fn all_below<'a>(
    directory: &str,
    paths: &'a BTreeSet<String>,
) -> impl Iterator<Item = &'a String> + use<'a> {
    let prefix = join(directory, "");
    paths.range(prefix.clone()..).take_while(move |path| path.starts_with(&prefix))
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
        let kustomization = "resources: [../../base]\nhelmGlobals: {chartHome: ../../chart}\ntransformers: [plugin.yaml]\n\
                             secretGenerator: [{name: a, envs: [.env], files: [key=../tls.key]}]";
        let read = [
            (".mainstayignore", "dump.json"),
            ("apps/web.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: web}}"),
            ("apps/too-large.yaml", ""),
            ("library/Chart.yaml", ""),
            ("apps/shop/kustomization.yaml", kustomization),
            ("apps/shop/plugin.yaml", "{kind: PatchTransformer, path: patch.txt}"),
            ("apps/shop/patch.txt", ""),
            ("apps/shop/.env", ""),
            ("apps/tls.key", ""),
            ("base/kustomization.yaml", "resources: [db.yaml]"),
            ("base/db.yaml", ""),
            ("chart/Chart.yaml", "dependencies: [{repository: 'file://../library'}]"),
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
        let foreign = [
            ("apps/key.json", r#"{"private_key": "secret"}"#),
            ("other/kustomization.yaml", "secretGenerator: [{name: a, envs: [.env]}]"),
            ("other/.env", ""),
            ("apps/kubeconfig.yaml", "{apiVersion: v1, kind: Config, users: []}"),
        ];
        let all = read.into_iter().chain(foreign).chain(unread.map(|path| (path, "")));
        let files = BTreeMap::from_iter(all);
        let source = SourceFiles {
            directory: "./apps/".into(),
            values_files: vec!["../prod.values".into()],
        };
        let paths = files.keys().map(|path| (*path).to_owned()).collect();
        let content = |path: &str| files.get(path).copied().unwrap_or_default().into();
        let inputs = source.inputs(&paths, &content, &|_| true);
        assert_eq!(inputs, BTreeSet::from(read.map(|(path, _)| path.to_owned())));
    }
}
