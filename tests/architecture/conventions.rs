//! Conventions for files: sizes, module docs, links, unused files and disabled code.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    File,
    code::{only_code, without_comments},
    files, nothing,
};

/// Maximum columns of a comment; rustfmt's `max_width` limits code.
const COMMENT_COLUMNS_MAX: usize = 100;

/// Maximum bytes of one file: a larger file should be generated from its source.
const FILE_BYTES_MAX: usize = 1 << 20;

/// Directories whose files are read by listing the directory, and the file with the code that does
/// so.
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

/// Files of `tests/` that people or the gate start directly, and what those read.
const STARTED: &[&str] = &[
    "tests/run",
    "tests/page/benchmark.js",
    "tests/javascript/vendor.js",
    "tests/javascript/bundles/codemirror.mjs",
    "tests/javascript/bundles/dagre.mjs",
    "tests/javascript/bundles/diff.mjs",
    "tests/javascript/bundles/yaml.mjs",
];

fn rust() -> Vec<File> {
    let ours = |f: &File| {
        let roots = ["src/", "crates/", "tests/", "benches/", "examples/"];
        f.path.ends_with(".rs") && roots.iter().any(|root| f.path.starts_with(root))
    };
    files("").into_iter().filter(ours).collect()
}

/// Whether a file is part of the product, unit tests included.
fn is_product(path: &str) -> bool {
    path.starts_with("src/") || path.starts_with("crates/") && path.contains("/src/")
}

/// Whether a file is the root of a directory's module.
fn is_root_module(path: &str) -> bool {
    path.ends_with("/mod.rs") || path.ends_with("/lib.rs")
}

#[test]
fn every_root_module_has_a_module_doc() {
    let has_doc = |file: &File| {
        let first = file.text().lines().find(|line| !line.is_empty());
        let licence = file.text().find("\n//! ").is_some();
        first.is_some_and(|line| line.starts_with("//! ")) || licence
    };
    let violations: Vec<_> = rust()
        .into_iter()
        .filter(|f| is_product(&f.path) && is_root_module(&f.path) && !has_doc(f))
        .map(|f| format!("{}: no module doc (what comes in, what goes out, never)", f.path))
        .collect();
    nothing(&violations);
}

#[test]
fn comments_fit_the_line_width() {
    let mut violations = Vec::new();
    for file in rust() {
        for (number, line) in file.text().lines().enumerate() {
            let comment = line.trim_start().starts_with("//");
            // A table row, a link and a path cannot be broken.
            let whole = line.contains("://") || line.trim_start().starts_with("//! |");
            let columns = line.chars().count();
            if comment && !whole && columns > COMMENT_COLUMNS_MAX {
                violations.push(format!("{}:{}: {columns} columns", file.path, number + 1));
            }
        }
    }
    nothing(&violations);
}

#[test]
fn todo_comments_name_an_issue() {
    let words = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X:")];
    let mut violations = Vec::new();
    // Recorded responses of other programs, and files generated from them, may contain these words.
    let others = ["tests/oracle/", "schemas/"];
    let is_ours = |path: &str| !others.iter().any(|directory| path.starts_with(directory));
    for file in files("").iter().filter(|f| is_ours(&f.path)) {
        for (number, line) in file.text().lines().enumerate() {
            let marked = words.iter().any(|word| {
                line.match_indices(word).any(|(at, _)| {
                    !line[at + word.len()..].starts_with("(#")
                        && !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '`')
                })
            });
            if marked {
                violations.push(format!("{}:{}: name the issue, as (#12)", file.path, number + 1));
            }
        }
    }
    nothing(&violations);
}

#[test]
fn no_ignored_tests_stubs_or_empty_files() {
    let bans = [
        concat!("#[ign", "ore"),
        concat!("todo", "!("),
        concat!("unimple", "mented!("),
        // `dead_code` may be allowed with a reason: for a module that several binaries share.
        concat!("allow(dead", "_code)"),
    ];
    let mut violations = Vec::new();
    for file in rust() {
        let code = only_code(file.text());
        for (number, line) in code.lines().enumerate() {
            for ban in bans.iter().filter(|ban| line.contains(**ban)) {
                violations.push(format!("{}:{}: {ban}", file.path, number + 1));
            }
        }
        if code.trim().is_empty() && !file.text().starts_with("//!") {
            violations.push(format!("{}: an empty file", file.path));
        }
    }
    nothing(&violations);
}

/// `tests/run` counts the lines of `testutil::skip`, and would count any other skip as passed.
#[test]
fn tests_are_skipped_by_one_function() {
    let mut violations = Vec::new();
    for file in rust().iter().filter(|file| file.path != "crates/testutil/src/skip.rs") {
        let code = without_comments(file.text());
        for (at, call) in code.match_indices("println!(") {
            if code[at + call.len()..].trim_start().starts_with(concat!("\"skip", "ped")) {
                let line = code[..at].lines().count();
                violations.push(format!("{}:{line}: call testutil::skip", file.path));
            }
        }
    }
    nothing(&violations);
}

#[test]
fn unsafe_code_is_confined_to_one_file() {
    let word = concat!("unsa", "fe {");
    let ours = rust().into_iter().filter(|file| is_product(&file.path));
    let found = ours.filter(|file| only_code(file.text()).contains(word));
    let found: Vec<_> = found.map(|file| file.path).collect();
    assert_eq!(found, ["crates/git/src/libgit2_setup.rs"]);
}

#[test]
fn no_file_exceeds_the_size_limit() {
    let violations: Vec<_> = files("")
        .into_iter()
        .filter(|f| f.bytes.len() > FILE_BYTES_MAX)
        .map(|f| format!("{}: {} bytes, at most {FILE_BYTES_MAX}", f.path, f.bytes.len()))
        .collect();
    nothing(&violations);
}

/// rustc does not warn about a file that no `mod` declares: its tests would never run.
#[test]
fn every_source_file_is_declared_as_a_module() {
    let rust = rust();
    let declared: BTreeSet<String> = rust.iter().flat_map(declared).collect();
    let violations: Vec<_> = rust
        .iter()
        .filter(|f| !is_root(&f.path) && !declared.contains(&f.path) && !compiled(&f.path))
        .map(|f| format!("{}: no `mod` declares it", f.path))
        .collect();
    nothing(&violations);
}

/// Files that cargo finds without a `mod`.
fn is_root(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').collect();
    let is_target = |directory: &str| matches!(directory, "tests" | "benches" | "examples");
    match parts.as_slice() {
        ["src", "lib.rs" | "main.rs"] | ["crates", _, "src", "lib.rs"] => true,
        ["crates", _, "build.rs"] | ["crates", _, "tests", _] => true,
        [directory, _] | [directory, _, "main.rs"] => is_target(directory),
        _ => false,
    }
}

/// Whether a test or an example passes the file to rustc itself.
fn compiled(path: &str) -> bool {
    let is_example = matches!(
        path,
        "examples/quickstart/web.rs"
            | "examples/hooks/migrate.rs"
            | "examples/replicated/store.rs"
            | "examples/canary/web.rs"
    );
    is_example || path.starts_with("benches/programs/") || path.starts_with("tests/") && named(path)
}

/// The files to which the `mod` items of one file may refer.
fn declared(file: &File) -> Vec<String> {
    let directory = match file.path.rsplit_once('/') {
        Some((directory, "mod.rs" | "lib.rs" | "main.rs")) => directory.to_owned(),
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
                None => paths.extend([
                    format!("{directory}/{name}.rs"),
                    format!("{directory}/{name}/mod.rs"),
                ]),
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
fn every_test_fixture_is_used() {
    let tests = files("tests");
    let mut violations = Vec::new();
    for file in tests.iter().filter(|f| !f.path.ends_with(".rs")) {
        let listed =
            LISTED.iter().any(|(directory, _)| file.path.starts_with(&format!("{directory}/")));
        if !listed && !STARTED.contains(&&*file.path) && !named(&file.path) {
            violations
                .push(format!("{}: no test names it, and its folder is not listed", file.path));
        }
    }
    for (directory, reader) in
        LISTED.iter().filter(|(directory, _)| super::top().join(directory).exists())
    {
        let name = directory.trim_start_matches("tests/");
        let reads = |f: &File| f.path.ends_with(".rs") && f.text().contains(name);
        if !files(reader_directory(reader)).iter().any(|f| f.path.starts_with(reader) && reads(f)) {
            violations.push(format!("{directory}: {reader} does not name it"));
        }
    }
    nothing(&violations);
}

fn reader_directory(reader: &str) -> &str {
    reader.rsplit_once('/').map_or("", |(directory, _)| directory)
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
    let mut violations = BTreeMap::new();
    for file in files("dashboards") {
        // Queries name a histogram by its parts.
        let part = |name: &str| {
            let parts = ["_bucket", "_sum", "_count"];
            parts.iter().any(|end| name.strip_suffix(end).is_some_and(|n| listed.contains(n)))
        };
        let unknown = |name: &&str| !listed.contains(*name) && !part(name);
        for name in metric_names(file.text()).filter(unknown) {
            violations.insert(name.to_owned(), file.path.clone());
        }
    }
    let violations: Vec<_> = violations
        .into_iter()
        .map(|(name, path)| format!("{path}: {name} is not in crates/report/src/metrics.rs"))
        .collect();
    nothing(&violations);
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
fn adrs_are_short_and_uniquely_numbered() {
    const LINES_MAX: usize = 60;
    let mut numbers = BTreeSet::new();
    let mut violations = Vec::new();
    for file in files("docs/adr") {
        let name = file.path.rsplit('/').next().unwrap();
        if name == "README.md" {
            continue;
        }
        let number = name.split('-').next().unwrap().to_owned();
        let lines = file.text().lines().count();
        if lines > LINES_MAX {
            violations.push(format!("{}: {lines} lines, at most {LINES_MAX}", file.path));
        }
        if number.len() != 4 || !number.bytes().all(|b| b.is_ascii_digit()) {
            violations.push(format!("{}: no four-digit number", file.path));
        }
        if !file.text().starts_with(&format!("# {number}: ")) {
            violations.push(format!("{}: its title does not begin with its number", file.path));
        }
        if !numbers.insert(number) {
            violations.push(format!("{}: its number is taken", file.path));
        }
    }
    nothing(&violations);
}

/// The target of every link in a page exists.
#[test]
fn markdown_links_resolve() {
    let mut violations = Vec::new();
    let pages = files("").into_iter().filter(|f| f.path.ends_with(".md"));
    for page in pages.filter(|f| !f.path.starts_with("tests/oracle/")) {
        let directory = page.path.rsplit_once('/').map_or("", |(directory, _)| directory);
        for (_, rest) in
            page.text().match_indices("](").map(|(at, m)| (at, &page.text()[at + m.len()..]))
        {
            let target = rest.split([')', '#', ' ']).next().unwrap_or_default();
            if target.is_empty() || target.contains("://") || target.starts_with("mailto:") {
                continue;
            }
            let path = normal(&format!("{directory}/{target}"));
            if !super::top().join(path.trim_start_matches('/')).exists() {
                violations.push(format!("{}: {target} does not exist", page.path));
            }
        }
    }
    nothing(&violations);
}

#[test]
fn architecture_page_fits_the_line_limit() {
    const LINES_MAX: usize = 400;
    let map = std::fs::read_to_string(super::top().join("ARCHITECTURE.md")).unwrap();
    let lines = map.lines().count();
    assert!(lines <= LINES_MAX, "ARCHITECTURE.md has {lines} lines, at most {LINES_MAX}");
}
