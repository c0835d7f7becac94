//! Recognizes non-Kubernetes files next to manifests; such files are ignored.
//!
//! There is no complete list of such files, so mainstay looks for signs of a manifest: `apiVersion`
//! or `kind` at the top level of a document, or an object name in its metadata, even with typos. A
//! file without any of these is not treated as a manifest, not even an invalid one.

use serde_json::Value;

use super::{suggest::distance, yaml::Document};

/// The beginning of a Git LFS pointer.
const LFS: &[u8] = b"version https://git-lfs.github.com/spec/";

/// Tools that use `apiVersion` and `kind` in their own files, which are not meant for a cluster. If
/// a CustomResourceDefinition defines their kinds, such files are ordinary manifests.
const TOOLS: [&str; 6] =
    ["backstage.io", "ctlptl.dev", "eksctl.io", "k3d.io", "kind.x-k8s.io", "skaffold"];

/// Maximum number of typos in a key that still counts as `apiversion`.
const SLIPS_MAX: usize = 2;

/// Whether Git has only a pointer to the file, not the file itself.
pub(super) fn is_lfs_pointer(bytes: &[u8]) -> bool {
    bytes.starts_with(LFS)
}

/// The reason why a manifest in Git LFS cannot be read.
pub(super) const NOT_IN_GIT: &str = "is stored in Git LFS, so the repository contains only a pointer; commit the file itself (`git lfs untrack`, \
     then `git add --renormalize`)";

/// Whether an object is the configuration of a program, and not an object of a cluster.
pub(super) fn is_of_tool(api_version: &str) -> bool {
    let group = api_version.split('/').next().unwrap_or_default();
    TOOLS.contains(&group)
}

/// Finds a misspelled `apiVersion` or `kind` among the keys of a value.
pub(super) fn slip<'v>(value: &'v Value, right: &str) -> Option<&'v str> {
    let keys = value.as_object()?.keys().map(String::as_str);
    let (word, slips_max) = (letters(right), if right == "kind" { 1 } else { SLIPS_MAX });
    keys.filter(|key| *key != right).find(|key| is_near(&letters(key), &word, slips_max))
}

/// Whether the documents of a file belong to another tool.
pub(super) fn is_foreign(path: &str, documents: &[Document]) -> bool {
    let is_values = is_values(path);
    !documents.iter().any(|document| match &document.value {
        Value::Array(items) => items.iter().any(|item| is_manifest(item, is_values)),
        value => is_manifest(value, is_values),
    })
}

/// Like [`is_foreign`], for a file that is not valid YAML.
pub(super) fn is_foreign_text(path: &str, bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes).replace('\0', "");
    if path.ends_with(".json") {
        return !text.contains("\"apiVersion\"");
    }
    !text.lines().any(|line| {
        let key = line.trim_start_matches([' ', '-', '{', '"', '\'', '\u{feff}', '\u{a0}']);
        let key = key.split([':', '"', '\'', '\u{a0}']).next().unwrap_or_default();
        means_version(key) || line.starts_with(key) && letters(key) == "kind"
    })
}

fn is_manifest(value: &Value, is_values: bool) -> bool {
    let Value::Object(fields) = value else { return false };
    let is_named = |meta: &Value| {
        ["name", "generateName"].iter().any(|field| meta.get(field).is_some_and(Value::is_string))
    };
    let tells = |(key, value): (&String, &Value)| match letters(key).as_str() {
        "kind" | "kinds" => !is_values,
        word if is_near(word, "metadata", 1) => is_named(value),
        _ => means_version(key),
    };
    fields.iter().any(tells)
}

/// The values of a Helm chart may contain any `kind`, so only `apiVersion` marks such a file as a
/// manifest.
fn is_values(path: &str) -> bool {
    path.rsplit('/').next().is_some_and(|name| name.starts_with("values"))
}

fn means_version(key: &str) -> bool {
    is_near(&letters(key), "apiversion", SLIPS_MAX)
}

/// Whether two words differ only in a few letters. Words of very different length are not compared.
fn is_near(word: &str, right: &str, slips_max: usize) -> bool {
    word.len().abs_diff(right.len()) <= slips_max && distance(word, right) <= slips_max
}

/// The letters and digits of a key, in lower case, since people separate and capitalize words
/// differently.
fn letters(key: &str) -> String {
    key.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::yaml, *};

    fn check(path: &str, text: &str) -> bool {
        match yaml::read(text.as_bytes()) {
            Ok(documents) => is_foreign(path, &documents),
            Err(_) => is_foreign_text(path, text.as_bytes()),
        }
    }

    #[test]
    fn non_kubernetes_files_are_detected_by_their_content() {
        for (path, text) in [
            ("compose.yaml", "services:\n  web: {image: 'web:1', kind: x}\nvolumes: {data: {}}\n"),
            ("package.json", r#"{"name": "shop", "version": "1.0.0", "scripts": {"test": "x"}}"#),
            ("mkdocs.yml", "site_name: Shop\nmarkdown_extensions:\n- a: !!python/name:x.y ''\n"),
            ("site.yml", "- hosts: all\n  tasks:\n  - name: a\n    apiVersion: v1\n"),
            ("template.yaml", "Metadata: {Interface: {a: b}}\nResources:\n  a: !Ref b\n"),
            ("tsconfig.json", "{\n  // a comment\n  \"compilerOptions\": {},\n}"),
            ("values.yaml", "kind: DaemonSet\nimage: {tag: '1'}\n"),
            ("locale/de.yaml", "hello: Hallo\nversion: 3\n"),
            ("notes.yaml", "just text\n"),
            ("openapi.yaml", "openapi: 3.0.0\ninfo: {title: Shop, version: '1'}\n"),
        ] {
            assert!(check(path, text), "{path}");
        }
    }

    /// What must not happen: a manifest is ignored because of a typo.
    #[test]
    fn manifest_with_a_typo_is_not_treated_as_a_non_kubernetes_file() {
        let rest = "metadata: {labels: {a: b}}\nspec: {}\n";
        for start in [
            "apiversion: v1\n",
            "Kind: ConfigMap\n",
            "ApiVersion: v1\nKind: ConfigMap\n",
            "api_version: v1\n",
            "apiVerison: v1\nkimd: ConfigMap\n",
            "apiVersion: {{ .Version }}\n",
            "apiVersion:\u{a0}v1\nkind: ConfigMap\n a: b: c\n",
            "  apiVersion: v1\n kind: x\n",
        ] {
            assert!(!check("a.yaml", &format!("{start}{rest}")), "{start}");
        }
        assert!(!check("a.yaml", "metadata: {name: a}\ndata: {a: b}\n"));
        assert!(!check("a.yaml", "metdata: {name: a}\n"));
        assert!(!check("a.yaml", "hello: world\n---\napiVersion: v1\n"));
        assert!(!check("a.yaml", "- apiVersion: v1\n  kind: ConfigMap\n"));
        assert!(!check("values.yaml", "apiVersion: v1\n"));
        assert!(!check("a.json", r#"{"apiVersion": "v1", "kind": "ConfigMap",, }"#));
    }
}
