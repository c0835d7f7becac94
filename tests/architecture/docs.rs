//! The commands, manifests and test names in the documentation match the binary and the code.

use std::{collections::BTreeSet, process::Command};

use super::{files, nothing, top};

fn page(path: &str) -> String {
    std::fs::read_to_string(top().join(path)).unwrap()
}

fn help(arguments: &[&str]) -> String {
    let ran = Command::new(env!("CARGO_BIN_EXE_mainstay")).args(arguments).output().unwrap();
    assert!(ran.status.success(), "mainstay {arguments:?}: {ran:?}");
    String::from_utf8(ran.stdout).unwrap()
}

/// Whether a file is a page for users or contributors.
fn is_manual(path: &str) -> bool {
    let is_page = path.ends_with(".md") && !path.starts_with("docs/adr/");
    is_page && (!path.contains('/') || path.starts_with("docs/") || path.starts_with("examples/"))
}

/// The lines of the fenced blocks of a page, without their comments.
fn commands(text: &str) -> Vec<&str> {
    let mut inside = false;
    let mut found = Vec::new();
    for line in text.lines() {
        if line.starts_with("```") {
            inside = !inside && line == "```sh";
        } else if inside {
            found.push(line.split(" #").next().unwrap_or_default());
        }
    }
    found
}

/// The words of each call of mainstay in a line of shell.
fn calls(line: &str) -> Vec<Vec<&str>> {
    let parts = line.split("&&").filter_map(|part| part.trim().strip_prefix("mainstay "));
    parts.map(|part| part.split_whitespace().collect()).collect()
}

fn lists(help: &str, subcommand: &str) -> bool {
    help.lines().any(|line| line.trim_start().starts_with(&format!("{subcommand} ")))
}

/// A reader who copies a line from a page never gets the error that the subcommand does not exist.
#[test]
fn documented_subcommands_and_flags_exist() {
    let mut violations = Vec::new();
    let mut seen = BTreeSet::new();
    let subcommands = help(&["--help"]);
    let pages = files("").into_iter().filter(|file| is_manual(&file.path));
    for file in pages {
        let (path, text) = (&file.path, file.text());
        for call in commands(text).into_iter().flat_map(calls) {
            let subcommand = call[0];
            if !lists(&subcommands, subcommand) {
                violations.push(format!("{path}: there is no `mainstay {subcommand}`"));
                continue;
            }
            seen.insert(subcommand.to_owned());
            let mut own = help(&[subcommand, "--help"]);
            // `dev stop` has options of its own.
            if let Some(second) =
                call.get(1).filter(|word| !word.starts_with('-') && lists(&own, word))
            {
                own = help(&[subcommand, second, "--help"]);
            }
            let options = call.iter().filter(|word| word.starts_with("--"));
            for option in options.filter(|option| !own.contains(**option)) {
                violations.push(format!("{path}: mainstay {subcommand} has no {option}"));
            }
        }
    }
    assert!(seen.contains("wait") && seen.contains("status"), "no calls were found: {seen:?}");
    nothing(&violations);
}

/// The fenced blocks of one language of a page, each with its line.
fn blocks(text: &str, language: &str) -> Vec<(usize, String)> {
    let mut found: Vec<(usize, String)> = Vec::new();
    let (mut open, mut inside) = (false, false);
    for (number, line) in text.lines().enumerate() {
        // A block in a list is indented with the list.
        if let Some(word) = line.trim_start().strip_prefix("```") {
            open = !open;
            inside = open && word == language;
            if inside {
                found.push((number + 1, String::new()));
            }
        } else if inside && let Some((_, block)) = found.last_mut() {
            *block += &format!("{line}\n");
        }
    }
    found
}

/// A manifest that a reader copies from a page is admitted as it stands, without a warning.
#[test]
fn documented_manifests_are_valid() {
    let options = mainstay::render::Options::default();
    let (mut violations, mut count) = (Vec::new(), 0);
    let pages = files("").into_iter().filter(|file| is_manual(&file.path));
    let web = files("examples").into_iter().find(|file| file.path == "examples/web.yaml");
    let mut manifests = vec![("examples/web.yaml".to_owned(), web.unwrap().text().to_owned())];
    for file in pages {
        for (line, block) in blocks(file.text(), "yaml") {
            let is_manifest = block.lines().any(|line| line.trim_start().starts_with("kind: "));
            if is_manifest && !block.trim_start().starts_with("# ") {
                manifests.push((format!("{}:{line}", file.path), block));
            }
        }
    }
    for (location, manifest) in manifests {
        let rendered = mainstay::render::render([("web.yaml", manifest.as_bytes())], &options);
        count += rendered.objects.len();
        let problems = rendered.problems.iter().chain(&rendered.warnings);
        violations.extend(problems.map(|problem| format!("{location}: {problem}")));
    }
    assert!(count > 10, "only {count} objects were found");
    nothing(&violations);
}

/// A configuration file that a reader copies from a page is valid.
#[test]
fn documented_configuration_files_are_valid() {
    use mainstay::config::{AgentConfig, ServerConfig, read_yaml};
    let mut violations = Vec::new();
    for file in files("").into_iter().filter(|file| is_manual(&file.path)) {
        for (line, block) in blocks(file.text(), "yaml") {
            let read = match block.lines().next().unwrap_or_default().trim() {
                "# server.yaml" => read_yaml::<ServerConfig>(block.as_bytes()).map(drop),
                "# agent.yaml" => read_yaml::<AgentConfig>(block.as_bytes()).map(drop),
                _ => continue,
            };
            violations.extend(read.err().map(|error| format!("{}:{line}: {error}", file.path)));
        }
    }
    nothing(&violations);
}

/// Every test that `docs/reference/guarantees.md` names exists.
#[test]
fn every_guarantee_names_an_existing_test() {
    let rows = page("docs/reference/guarantees.md");
    let rows: Vec<&str> = rows.lines().filter(|line| line.starts_with("| ")).collect();
    let shown = |row: &&str| row.trim_matches('|').split('|').nth(2).map(str::to_owned);
    let scripts = files("tests/scripts");
    let mut sources = files("src");
    sources.extend(files("crates"));
    sources.extend(files("tests"));
    let is_there = |name: &str| match name.strip_suffix(".txt") {
        Some(_) => scripts.iter().any(|f| f.path.ends_with(&format!("/{name}"))),
        None => sources.iter().any(|f| f.text().contains(&format!("fn {name}("))),
    };
    let mut violations = Vec::new();
    for row in rows.iter().filter(|row| !row.contains("| shown by |")) {
        let tests = shown(row).unwrap_or_default();
        let names: Vec<&str> = tests.split('`').skip(1).step_by(2).collect();
        if names.is_empty() {
            violations.push(format!("no test: {row}"));
        }
        let gone = names.into_iter().filter(|name| !is_there(name));
        violations.extend(
            gone.map(|name| format!("docs/reference/guarantees.md: there is no test {name}")),
        );
    }
    assert!(rows.len() > 30, "{} rows", rows.len());
    nothing(&violations);
}
