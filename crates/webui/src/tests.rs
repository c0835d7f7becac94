//! The page is whole, small, and asks nobody but its own server.

#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests read the folder")]

use std::{collections::BTreeSet, io::Read as _, path::Path};

use flate2::read::GzDecoder;

use super::*;

/// Most bytes of our files as they are sent. Libraries are loaded only by the views that need them.
const SENT_BYTES_MAX: usize = 132 << 10;

fn web() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("web")
}

fn text(path: &str) -> &'static str {
    std::str::from_utf8(file(path).unwrap().plain).unwrap()
}

/// The files that are not those of libraries.
fn own_files() -> impl Iterator<Item = &'static str> {
    SOURCES.iter().map(|(path, _)| *path).filter(|path| !path.starts_with("vendor/"))
}

fn scripts() -> impl Iterator<Item = &'static str> {
    own_files().filter(|path| path.ends_with(".js"))
}

#[test]
fn every_file_of_the_folder_is_served() {
    let mut found = BTreeSet::new();
    let mut folders = vec![web()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            found.insert(path.strip_prefix(web()).unwrap().display().to_string());
        }
    }
    let listed: BTreeSet<String> = SOURCES.iter().map(|(path, _)| (*path).to_owned()).collect();
    assert_eq!(found, listed);
    assert_eq!(file("").unwrap().etag, file("index.html").unwrap().etag);
    assert!(file("../Cargo.toml").is_none());
}

#[test]
fn assets_gzip_losslessly_within_the_size_budget() {
    let mut sent = 0;
    for (path, plain) in SOURCES {
        let file = file(path).unwrap();
        let mut unpacked = Vec::new();
        GzDecoder::new(&*file.gzip).read_to_end(&mut unpacked).unwrap();
        assert!(unpacked == *plain, "{path}");
        sent += if path.starts_with("vendor/") { 0 } else { file.gzip.len() };
    }
    assert!(sent < SENT_BYTES_MAX, "{sent} bytes");
}

/// The files that a module imports.
fn imports(path: &str) -> Vec<String> {
    let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
    let named = text(path).split(" from '").skip(1).filter_map(|rest| rest.split('\'').next());
    let found = named.map(|import| match (import.strip_prefix("../"), import.strip_prefix("./")) {
        (Some(above), _) => above.to_owned(),
        (_, Some(beside)) if folder.is_empty() => beside.to_owned(),
        (_, Some(beside)) => format!("{folder}/{beside}"),
        _ => panic!("{path}: {import} is not a file of the page"),
    });
    found.collect()
}

/// A module that the first view needs and that the first page does not name costs a round trip.
#[test]
fn index_preloads_exactly_the_modules_of_the_first_view() {
    let index = text("index.html");
    let mut needed = BTreeSet::from(["main.js".to_owned()]);
    while let Some(more) =
        needed.iter().flat_map(|path| imports(path)).find(|path| !needed.contains(path))
    {
        needed.insert(more);
    }
    for path in scripts() {
        let is_named = index.contains(&format!("\"{path}\""));
        assert_eq!(is_named, needed.contains(path), "{path}: is it named by index.html?");
        imports(path).iter().for_each(|path| assert!(file(path).is_some(), "there is no {path}"));
    }
}

/// Text of users enters as text, never as markup or code, and no request leaves the cluster.
#[test]
fn assets_have_no_html_injection_sinks_or_external_urls() {
    let never =
        ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "Function("];
    for path in own_files() {
        let text = text(path);
        for word in never {
            assert!(!text.contains(word), "{path}: {word}");
        }
        // The namespace of SVG is a name, not an address.
        let is_address =
            |(at, _): &(usize, &str)| !text[*at..].starts_with("://www.w3.org/2000/svg");
        assert_eq!(text.match_indices("://").filter(is_address).count(), 0, "{path} names a host");
    }
    let index = text("index.html");
    for word in ["<style", "style=", "onclick", "<script>"] {
        assert!(
            !index.contains(word),
            "index.html: {word}: the content security policy refuses it"
        );
    }
}
