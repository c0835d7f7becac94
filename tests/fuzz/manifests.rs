//! Manifests and kustomizations, from the bytes of their files to valid objects.

use std::{collections::BTreeMap, fs, path::Path};

use render::{MemoryFiles, Options, documents, render, render_kustomization};

use crate::engine::{Caps, feed_text, texts};

/// The files with this extension in a directory of the repository and below it, ordered by path.
fn files(folder: &Path, extension: &str) -> Vec<Vec<u8>> {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let mut found = Vec::new();
    for path in paths {
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|own| own == extension) {
            found.push(fs::read(path).unwrap());
        }
    }
    found
}

#[test]
fn yaml_documents() {
    let corpus = texts(&[
        "a: &a [1, yes, ~]\nb: *a\n<<: {c: 0x1f, d: 1_000, e: 0o7, f: .inf}\n",
        "a: &a [x, x]\nb: &b [*a, *a]\nc: &c [*b, *b]\nd: [*c, *c]\n",
        "%YAML 1.2\n---\n? [a]\n: b\n...\n---\n- !!str 1\n- !!binary aGk=\n",
        "a: |+2\n   text\n\nb: >-\n  folded\n  text\nc: 'it''s'\nd: \"\\u00e9\\x41\\n\"\n",
        "a:\n  b: \"first\nsecond\"\n  c: 'one\ntwo' # comment\n",
        "\u{feff}{\"a\": [1, 2.5e3, null, {\"b\": \"é\"}]}\r\n",
        "base: &base {a: 1}\nlist:\n- <<: [*base, {b: 2}]\n  c: 2001-01-01\n- - - 1\n",
    ]);
    feed_text("yaml documents", Caps::PARSER, &corpus, |input| {
        let Ok(values) = documents(input) else { return false };
        assert_eq!(documents(input).ok(), Some(values));
        true
    });
}

/// Parsing, defaults, validation and the positions of problems, for the kinds of real applications.
#[test]
fn manifests() {
    let folders = ["tests/applications", "tests/oracle/custom", "tests/oracle/defaults"];
    let mut corpus: Vec<_> = folders.iter().flat_map(|f| files(Path::new(f), "yaml")).collect();
    corpus.retain(|file| file.len() < 4 << 10);
    feed_text("manifests", Caps::EXPANDER, &corpus, |input| {
        let rendered = render([("a.yaml", input)], &Options::default());
        rendered.problems.is_empty() && !rendered.objects.is_empty()
    });
}

/// An input is a layout of `tests/kustomize`: the directory to build, and files below their names.
#[test]
fn kustomizations() {
    let without_result = |file: Vec<u8>| {
        let text = String::from_utf8(file).unwrap();
        let start = text.find("\nbuild ").unwrap() + 1;
        text.as_bytes()[start..=text.find("\n== ").unwrap()].to_vec()
    };
    let layouts = files(Path::new("tests/kustomize/layouts"), "txt");
    let corpus: Vec<_> = layouts.into_iter().map(without_result).collect();
    feed_text("kustomizations", Caps::EXPANDER, &corpus, |input| {
        let text = String::from_utf8_lossy(input);
        let mut parts = text.split("\n-- ");
        let folder = parts.next().and_then(|line| line.strip_prefix("build "));
        let folder = folder.filter(|folder| *folder != ".").unwrap_or_default();
        let files: BTreeMap<_, _> = parts.filter_map(|part| part.split_once(" --\n")).collect();
        let files = files.into_iter().map(|(path, text)| (path, text.as_bytes()));
        let result = render_kustomization(folder, &mut files.collect::<MemoryFiles<'_>>());
        result.problems.is_empty() && !result.objects.is_empty()
    });
}
