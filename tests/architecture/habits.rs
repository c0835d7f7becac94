//! Rules for the files themselves: sizes, names, links, and words that may not stay.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    File,
    code::{lines_with, only_code, without_comments},
    files, nothing,
};

/// Most columns of a comment; rustfmt's `max_width` limits code.
const COMMENT_COLUMNS_MAX: usize = 100;

/// Most bytes of one file: a larger file should be generated from its source.
const FILE_BYTES_MAX: usize = 1 << 20;

/// Folders whose files are read by listing the folder, and the file with the code that does so.
const LISTED: &[(&str, &str)] = &[
    ("tests/applications", "tests/applications/mod.rs"),
    ("tests/oracle", "crates/kinds/src/tests.rs"),
    ("tests/harness", "tests/pods/node.rs"),
    ("tests/scripts", "crates/sim/tests/scripts.rs"),
    ("tests/fixtures", "tests/"),
    ("tests/go/clients", "tests/clients/go.rs"),
    ("tests/go/kubectl", "tests/kubectl/world.rs"),
    ("tests/go/kubernetes-says", "tests/kubernetes/program.rs"),
    ("tests/kubernetes/manifests", "tests/kubernetes/mod.rs"),
    ("tests/clients/python", "tests/clients/environment.rs"),
    ("tests/kubectl/traces", "tests/kubectl/traces.rs"),
    ("tests/kustomize/layouts", "tests/kustomize/mod.rs"),
];

/// Files of `tests/` that people or the gate start directly.
const STARTED: &[&str] = &["tests/run"];

fn rust() -> Vec<File> {
    let ours = |f: &File| {
        let roots = ["src/", "crates/", "tests/", "benches/", "examples/"];
        f.path.ends_with(".rs") && roots.iter().any(|root| f.path.starts_with(root))
    };
    files("").into_iter().filter(ours).collect()
}

/// Whether a file is part of the product, tests of its rooms included.
pub(super) fn is_product(path: &str) -> bool {
    path.starts_with("src/") || path.starts_with("crates/") && path.contains("/src/")
}

/// Whether a file is the root of a folder's module.
fn is_head(path: &str) -> bool {
    path.ends_with("/mod.rs") || path.ends_with("/lib.rs")
}

#[test]
fn every_room_says_what_it_is() {
    let says = |file: &File| {
        let first = file.text().lines().find(|line| !line.is_empty());
        let licence = file.text().find("\n//! ").is_some();
        first.is_some_and(|line| line.starts_with("//! ")) || licence
    };
    let wrong: Vec<_> = rust()
        .into_iter()
        .filter(|f| is_product(&f.path) && is_head(&f.path) && !says(f))
        .map(|f| format!("{}: no module doc (what comes in, what goes out, never)", f.path))
        .collect();
    nothing(&wrong);
}

#[test]
fn comments_fit() {
    let mut wrong = Vec::new();
    for file in rust() {
        for (number, line) in file.text().lines().enumerate() {
            let comment = line.trim_start().starts_with("//");
            // A table row, a link and a path cannot be broken.
            let whole = line.contains("://") || line.trim_start().starts_with("//! |");
            let columns = line.chars().count();
            if comment && !whole && columns > COMMENT_COLUMNS_MAX {
                wrong.push(format!("{}:{}: {columns} columns", file.path, number + 1));
            }
        }
    }
    nothing(&wrong);
}

#[test]
fn what_is_left_to_do_has_an_issue() {
    let words = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X:")];
    let mut wrong = Vec::new();
    // Recorded answers of other programs, and files generated from them, may contain these words.
    let others = ["tests/oracle/", "schemas/"];
    let is_ours = |path: &str| !others.iter().any(|folder| path.starts_with(folder));
    for file in files("").iter().filter(|f| is_ours(&f.path)) {
        for (number, line) in file.text().lines().enumerate() {
            let marked = words.iter().any(|word| {
                line.match_indices(word).any(|(at, _)| {
                    !line[at + word.len()..].starts_with("(#")
                        && !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '`')
                })
            });
            if marked {
                wrong.push(format!("{}:{}: name the issue, as (#12)", file.path, number + 1));
            }
        }
    }
    nothing(&wrong);
}

#[test]
fn nothing_is_left_out_or_switched_off() {
    let bans = [
        concat!("#[ign", "ore"),
        concat!("todo", "!("),
        concat!("unimple", "mented!("),
        // `dead_code` may be allowed with a reason: for a module that several binaries share.
        concat!("allow(dead", "_code)"),
    ];
    let mut wrong = Vec::new();
    for file in rust() {
        let code = only_code(file.text());
        for (number, line) in code.lines().enumerate() {
            for ban in bans.iter().filter(|ban| line.contains(**ban)) {
                wrong.push(format!("{}:{}: {ban}", file.path, number + 1));
            }
        }
        if code.trim().is_empty() && !file.text().starts_with("//!") {
            wrong.push(format!("{}: an empty file", file.path));
        }
    }
    nothing(&wrong);
}

/// `tests/run` counts the lines of `testutil::skip`, and would count any other skip as passed.
#[test]
fn tests_are_skipped_by_one_function() {
    let mut wrong = Vec::new();
    for file in rust().iter().filter(|file| file.path != "crates/testutil/src/skip.rs") {
        let code = without_comments(file.text());
        for (at, call) in code.match_indices("println!(") {
            if code[at + call.len()..].trim_start().starts_with(concat!("\"skip", "ped")) {
                let line = code[..at].lines().count();
                wrong.push(format!("{}:{line}: call fixture::skip", file.path));
            }
        }
    }
    nothing(&wrong);
}

#[test]
fn unsafe_code_has_one_place() {
    let word = concat!("unsa", "fe {");
    let ours = rust().into_iter().filter(|file| is_product(&file.path));
    let found = ours.filter(|file| only_code(file.text()).contains(word));
    let found: Vec<_> = found.map(|file| file.path).collect();
    assert_eq!(found, ["crates/git/src/silence.rs"]);
}

#[test]
fn no_file_is_large() {
    let wrong: Vec<_> = files("")
        .into_iter()
        .filter(|f| f.bytes.len() > FILE_BYTES_MAX)
        .map(|f| format!("{}: {} bytes, at most {FILE_BYTES_MAX}", f.path, f.bytes.len()))
        .collect();
    nothing(&wrong);
}

/// rustc does not warn about a file that no `mod` declares: its tests would never run.
#[test]
fn every_source_file_is_reached() {
    let rust = rust();
    let declared: BTreeSet<String> = rust.iter().flat_map(declared).collect();
    let wrong: Vec<_> = rust
        .iter()
        .filter(|f| !is_root(&f.path) && !declared.contains(&f.path) && !compiled(&f.path))
        .map(|f| format!("{}: no `mod` declares it", f.path))
        .collect();
    nothing(&wrong);
}

/// Files that cargo finds without a `mod`.
fn is_root(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').collect();
    let is_target = |folder: &str| matches!(folder, "tests" | "benches" | "examples");
    match parts.as_slice() {
        ["src", "lib.rs" | "main.rs"] | ["crates", _, "src", "lib.rs"] => true,
        ["crates", _, "build.rs"] | ["crates", _, "tests", _] => true,
        [folder, _] | [folder, _, "main.rs"] => is_target(folder),
        _ => false,
    }
}

/// Whether a test or an example passes the file to rustc itself.
fn compiled(path: &str) -> bool {
    let story = matches!(path, "examples/quickstart/web.rs" | "examples/hooks/migrate.rs");
    story || path.starts_with("tests/") && named(path)
}

/// The files to which the `mod` items of one file may refer.
fn declared(file: &File) -> Vec<String> {
    let folder = match file.path.rsplit_once('/') {
        Some((folder, "mod.rs" | "lib.rs" | "main.rs")) => folder.to_owned(),
        _ if is_root(&file.path) => file.path.rsplit_once('/').unwrap().0.to_owned(),
        _ => file.path.trim_end_matches(".rs").to_owned(),
    };
    let mut paths = Vec::new();
    let mut module_path = None;
    for line in without_comments(file.text()).lines() {
        let line = line.trim();
        if let Some(path) = line.strip_prefix("#[path = \"") {
            let beside = file.path.rsplit_once('/').unwrap().0;
            module_path = path.split('"').next().map(|path| normal(&format!("{beside}/{path}")));
        } else if let Some(name) = module(line) {
            match module_path.take() {
                Some(path) => paths.push(path),
                None => {
                    paths.extend([format!("{folder}/{name}.rs"), format!("{folder}/{name}/mod.rs")])
                }
            }
        }
    }
    paths
}

/// The name in `pub(crate) mod name;`.
fn module(line: &str) -> Option<&str> {
    let line = match line.strip_prefix("pub") {
        Some(rest) if rest.starts_with('(') => rest.split_once(')')?.1.trim_start(),
        Some(rest) => rest.trim_start(),
        None => line,
    };
    line.strip_prefix("mod ")?.strip_suffix(';')
}

fn normal(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/').filter(|part| *part != ".") {
        match part {
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

#[test]
fn every_file_of_the_tests_is_used() {
    let tests = files("tests");
    let mut wrong = Vec::new();
    for file in tests.iter().filter(|f| !f.path.ends_with(".rs")) {
        let listed = LISTED.iter().any(|(folder, _)| file.path.starts_with(&format!("{folder}/")));
        if !listed && !STARTED.contains(&&*file.path) && !named(&file.path) {
            wrong.push(format!("{}: no test names it, and its folder is not listed", file.path));
        }
    }
    for (folder, reader) in LISTED.iter().filter(|(folder, _)| super::top().join(folder).exists()) {
        let name = folder.trim_start_matches("tests/");
        let reads = |f: &File| f.path.ends_with(".rs") && f.text().contains(name);
        if !files(reader_folder(reader)).iter().any(|f| f.path.starts_with(reader) && reads(f)) {
            wrong.push(format!("{folder}: {reader} does not name it"));
        }
    }
    nothing(&wrong);
}

fn reader_folder(reader: &str) -> &str {
    reader.rsplit_once('/').map_or("", |(folder, _)| folder)
}

/// Whether a source file or a script contains the last part of a path.
fn named(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    let reads = |f: &File| f.path != path && f.text().contains(name);
    rust().iter().any(reads) || files(".ci").iter().chain(&files("tests")).any(reads)
}

/// A dashboard panel over a metric that does not exist stays empty, and nobody notices.
#[test]
fn dashboards_use_metrics_that_exist() {
    let listed: BTreeSet<&str> =
        mainstay::report::metrics::METRICS.iter().map(|m| m.name).collect();
    let mut wrong = BTreeMap::new();
    for file in files("dashboards") {
        // Queries name a histogram by its parts.
        let part = |name: &str| {
            let parts = ["_bucket", "_sum", "_count"];
            parts.iter().any(|end| name.strip_suffix(end).is_some_and(|n| listed.contains(n)))
        };
        let unknown = |name: &&str| !listed.contains(*name) && !part(name);
        for name in metric_names(file.text()).filter(unknown) {
            wrong.insert(name.to_owned(), file.path.clone());
        }
    }
    let wrong: Vec<_> = wrong
        .into_iter()
        .map(|(name, path)| format!("{path}: {name} is not in crates/report/src/metrics.rs"))
        .collect();
    nothing(&wrong);
}

/// Words that look like a metric of mainstay: a known prefix, then more words.
fn metric_names(text: &str) -> impl Iterator<Item = &str> {
    let families = ["mainstay_", "kube_", "container_", "process_"];
    text.split(|c: char| {
        !(c.is_ascii_alphanumeric() || c == '_' || c == ':' || c == '-' || c == '/')
    })
    .filter(move |word| families.iter().any(|family| word.starts_with(family)))
    .filter(|word| !word.contains([':', '-', '/']) && word.matches('_').count() >= 2)
}

/// An ADR that grows past a page is a design document; an ADR is found by its number.
#[test]
fn decisions_are_short_and_numbered_once() {
    const LINES_MAX: usize = 60;
    let mut numbers = BTreeSet::new();
    let mut wrong = Vec::new();
    for file in files("docs/adr") {
        let name = file.path.rsplit('/').next().unwrap();
        if name == "README.md" {
            continue;
        }
        let number = name.split('-').next().unwrap().to_owned();
        let lines = file.text().lines().count();
        if lines > LINES_MAX {
            wrong.push(format!("{}: {lines} lines, at most {LINES_MAX}", file.path));
        }
        if number.len() != 4 || !number.bytes().all(|b| b.is_ascii_digit()) {
            wrong.push(format!("{}: no four-digit number", file.path));
        }
        if !file.text().starts_with(&format!("# {number}: ")) {
            wrong.push(format!("{}: its title does not begin with its number", file.path));
        }
        if !numbers.insert(number) {
            wrong.push(format!("{}: its number is taken", file.path));
        }
    }
    nothing(&wrong);
}

/// The target of every link in a page exists.
#[test]
fn links_between_pages_lead_somewhere() {
    let mut wrong = Vec::new();
    let pages = files("").into_iter().filter(|f| f.path.ends_with(".md"));
    for page in pages.filter(|f| !f.path.starts_with("tests/oracle/")) {
        let folder = page.path.rsplit_once('/').map_or("", |(folder, _)| folder);
        for (_, rest) in
            page.text().match_indices("](").map(|(at, m)| (at, &page.text()[at + m.len()..]))
        {
            let target = rest.split([')', '#', ' ']).next().unwrap_or_default();
            if target.is_empty() || target.contains("://") || target.starts_with("mailto:") {
                continue;
            }
            let path = normal(&format!("{folder}/{target}"));
            if !super::top().join(path.trim_start_matches('/')).exists() {
                wrong.push(format!("{}: {target} does not exist", page.path));
            }
        }
    }
    nothing(&wrong);
}

#[test]
fn the_map_is_short_enough_to_read() {
    const LINES_MAX: usize = 400;
    let map = std::fs::read_to_string(super::top().join("ARCHITECTURE.md")).unwrap();
    let lines = map.lines().count();
    assert!(lines <= LINES_MAX, "ARCHITECTURE.md has {lines} lines, at most {LINES_MAX}");
}

/// Participles that name the result of the function beside them: `fetch` returns `Fetched`.
const RESULTS: [&str; 10] = [
    "Admitted", "Decoded", "Fetched", "Merged", "Parsed", "Pushed", "Rendered", "Replaced",
    "Shaped", "Updated",
];

/// Irregular participles that are tempting as type names.
const IRREGULAR: [&str; 20] = [
    "Begun", "Bound", "Built", "Chosen", "Done", "Found", "Given", "Gone", "Heard", "Held", "Kept",
    "Known", "Lost", "Made", "Said", "Seen", "Sent", "Shown", "Taken", "Told",
];

/// The name of the type that a line declares.
fn declared_type(line: &str) -> Option<&str> {
    let line = line.trim_start();
    let line = match line.strip_prefix("pub") {
        Some(rest) if rest.starts_with('(') => rest.split_once(") ")?.1,
        Some(rest) => rest.trim_start(),
        None => line,
    };
    let (kind, rest) = line.split_once(' ')?;
    let is_type = matches!(kind, "struct" | "enum" | "trait" | "type" | "union");
    let end = rest.find(|c: char| !c.is_alphanumeric()).unwrap_or(rest.len());
    is_type.then_some(&rest[..end])
}

/// A noun names the content of a value; a participle says only that something was done.
#[test]
fn types_are_named_by_nouns() {
    let is_participle = |name: &str| {
        let one_word = name.chars().filter(|c| c.is_uppercase()).count() == 1;
        let regular = one_word && name.ends_with("ed") && name != "Deed";
        (regular || IRREGULAR.contains(&name)) && !RESULTS.contains(&name)
    };
    let mut wrong = Vec::new();
    for file in rust().into_iter().filter(|file| is_product(&file.path)) {
        let code = only_code(file.text());
        for (number, line) in code.lines().enumerate() {
            if let Some(name) = declared_type(line).filter(|name| is_participle(name)) {
                wrong.push(format!("{}:{}: {name}: which noun is it?", file.path, number + 1));
            }
        }
    }
    nothing(&wrong);
}

/// Names that fit every value, and so say nothing about the value that has the name.
const EMPTY_NAMES: [&str; 7] = ["told", "wish", "picture", "way", "said", "asked", "given"];

/// Variables, parameters, fields and functions are named after their value.
#[test]
fn names_say_what_they_hold() {
    let mut wrong = Vec::new();
    for file in rust() {
        let code = only_code(file.text());
        for name in EMPTY_NAMES {
            let at = lines_with(&code, name).into_iter();
            wrong.extend(at.map(|line| {
                format!("{}:{line}: `{name}`: name it after what it holds", file.path)
            }));
        }
    }
    nothing(&wrong);
}
