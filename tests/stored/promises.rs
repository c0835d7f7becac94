//! Names and fields that users' programs rely on: each file of a release's directory lists the
//! promises of that release, one per line. Every line must be true of this build.
//!
//! `RELEASE=name cargo test --test integration stored::` writes the directory `name` from this
//! build instead, with the archives.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use mainstay::report::metrics::METRICS;
use serde_json::Value;

/// Promises, one per line.
type Lines = BTreeSet<String>;

fn here() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored")
}

/// The directory that this build writes when `RELEASE` is set.
pub(crate) fn release() -> Option<PathBuf> {
    let folder = here().join(std::env::var_os("RELEASE")?);
    fs::create_dir_all(&folder).unwrap();
    Some(folder)
}

/// The name and the archive `file` of each release.
pub(crate) fn archives(file: &str) -> Vec<(String, Vec<u8>)> {
    archives_except(file, &[])
}

/// As [`archives`], without the releases that are older than the features in `file`.
pub(crate) fn archives_except(file: &str, older: &[&str]) -> Vec<(String, Vec<u8>)> {
    let folders = fs::read_dir(here()).unwrap().map(|entry| entry.unwrap().path());
    let folders = folders.filter(|folder| !older.iter().any(|name| folder.ends_with(name)));
    // The directory that this run writes is not complete yet.
    let folders = folders.filter(|folder| folder.is_dir() && Some(folder) != release().as_ref());
    let archive = |folder: PathBuf| {
        let path = folder.join(file);
        let bytes = fs::read(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        (folder.file_name().unwrap().display().to_string(), bytes)
    };
    let all: Vec<_> = folders.map(archive).collect();
    assert!(!all.is_empty(), "no release has {file}");
    all
}

/// Fails if `broken` finds a broken promise of any release in its `file`.
fn hold(file: &str, now: &Lines, broken: impl Fn(&Lines) -> Vec<String>) {
    if let Some(folder) = release() {
        let text: String = now.iter().map(|line| format!("{line}\n")).collect();
        return fs::write(folder.join(file), text).unwrap();
    }
    let mut releases = 0;
    for folder in fs::read_dir(here()).unwrap().map(|entry| entry.unwrap().path()) {
        let Ok(promised) = fs::read_to_string(folder.join(file)) else { continue };
        releases += 1;
        // A promise that was wrong is a comment with the reason.
        let lines = promised.lines().filter(|line| !line.starts_with('#'));
        let broken = broken(&lines.map(str::to_owned).collect());
        let release = folder.file_name().unwrap().display();
        assert!(broken.is_empty(), "{release} promised in {file}:\n{}", broken.join("\n"));
    }
    assert!(releases > 0, "no release has {file}");
}

/// Fails if a promise of any release is missing in `now`.
pub(crate) fn keep(file: &str, now: &Lines) {
    hold(file, now, |promised| promised.difference(now).cloned().collect());
}

fn help(verb: &[&str]) -> String {
    let program = env!("CARGO_BIN_EXE_mainstay");
    let output = Command::new(program).args(verb).arg("-h").output().unwrap();
    assert!(output.status.success(), "mainstay {verb:?} -h");
    String::from_utf8(output.stdout).unwrap()
}

/// The items in one section of a help text.
fn section(help: &str, title: &str) -> Vec<String> {
    let rest = help.split_once(&format!("\n{title}:\n")).map_or("", |(_, rest)| rest);
    let mut items: Vec<String> = Vec::new();
    for line in rest.lines().take_while(|line| !line.is_empty()) {
        // An item is indented by at most six columns; the help of a long item is on the next line.
        match items.last_mut() {
            Some(item) if line.starts_with("        ") => *item += &format!("  {}", line.trim()),
            _ => items.push(line.trim().to_owned()),
        }
    }
    items
}

/// The text in the brackets `[name: …]` of a line of help.
fn bracket<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = line.split_once(&format!("[{name}: "))?;
    rest.split_once(']').map(|(inner, _)| inner)
}

/// Adds a subcommand with its arguments, options, defaults and possible values.
fn command_line(verb: &[&str], lines: &mut Lines) {
    let help = help(verb);
    let name = [&["mainstay"], verb].concat().join(" ");
    lines.insert(name.clone());
    for line in section(&help, "Arguments").into_iter().chain(section(&help, "Options")) {
        let form = line.split("  ").next().unwrap_or_default();
        lines.insert(format!("{name} {form}"));
        // An optional argument can still be given.
        lines.insert(format!("{name} {}", form.replace('[', "<").replace(']', ">")));
        if let Some(default) = bracket(&line, "default") {
            lines.insert(format!("{name} {form} is {default}"));
        }
        for value in bracket(&line, "possible values").into_iter().flat_map(|all| all.split(", ")) {
            lines.insert(format!("{name} {form} takes {value}"));
        }
    }
    let groups = help.lines().filter(|line| line.ends_with("Commands:"));
    for line in groups.flat_map(|title| section(&help, title.trim_end_matches(':'))) {
        let inner = line.split_whitespace().next().unwrap_or_default();
        if inner != "help" {
            command_line(&[verb, &[inner]].concat(), lines);
        }
    }
}

#[test]
fn cli_commands_flags_and_values_stay_backward_compatible() {
    let mut lines = Lines::new();
    command_line(&[], &mut lines);
    assert!(lines.contains("mainstay dev --detach"), "{lines:#?}");
    keep("command-line.txt", &lines);
}

/// Collects the promises of a JSON Schema for each field.
struct Fields<'a> {
    definitions: &'a Value,
    lines: &'a mut Lines,
    /// Definitions that are being read, so that a recursive type ends.
    open: Vec<&'a str>,
}

impl<'a> Fields<'a> {
    fn read(&mut self, path: &str, schema: &'a Value) {
        if let Some(name) = schema["$ref"].as_str() {
            let name = name.rsplit('/').next().unwrap_or_default();
            if !self.open.contains(&name) {
                self.open.push(name);
                self.read(path, &self.definitions[name]);
                self.open.pop();
            }
        }
        let types = types(schema).into_iter().filter(|name| *name != "null");
        self.lines.extend(types.map(|name| format!("{path} is {name}")));
        let words = schema["enum"].as_array().into_iter().flatten();
        self.lines
            .extend(words.chain(schema.get("const")).map(|word| format!("{path} may be {word}")));
        let needed = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
        self.lines.extend(needed.map(|name| format!("{path} has {name}")));
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let path = format!("{path}.{name}");
            if !is_nullable(field) {
                self.lines.insert(format!("{path} is never null"));
            }
            self.read(&path, field);
        }
        for (inner, part) in [("[]", "items"), (".*", "additionalProperties")] {
            if let Some(part) = schema.get(part) {
                self.read(&format!("{path}{inner}"), part);
            }
        }
        for one in choices(schema) {
            self.read(path, one);
        }
    }
}

fn types(schema: &Value) -> Vec<&str> {
    match &schema["type"] {
        Value::String(one) => vec![one],
        Value::Array(several) => several.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    }
}

fn choices(schema: &Value) -> impl Iterator<Item = &Value> {
    ["oneOf", "anyOf", "allOf"].into_iter().flat_map(|p| schema[p].as_array()).flatten()
}

fn is_nullable(schema: &Value) -> bool {
    types(schema).contains(&"null") || choices(schema).any(is_nullable)
}

/// The promises in the schemas of mainstay's own responses, files and kinds. Other tests check
/// Kubernetes' kinds.
fn fields(wanted: impl Fn(&str) -> bool) -> Lines {
    let mut lines = Lines::new();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("schemas");
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_stem().unwrap().to_str().unwrap();
        let Some(name) = name.strip_prefix("mainstay_").filter(|name| wanted(name)) else {
            continue;
        };
        let schema: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        Fields { definitions: &schema["$defs"], lines: &mut lines, open: vec![] }
            .read(name, &schema);
    }
    lines
}

fn is_written_by_people(schema: &str) -> bool {
    schema.ends_with("_config") || schema.starts_with("io_v1_")
}

#[test]
fn response_fields_and_types_stay_backward_compatible() {
    let answers = fields(|schema| !is_written_by_people(schema));
    assert!(answers.contains("history[] has commit"), "{answers:#?}");
    keep("answers.txt", &answers);
}

/// A file that was valid for a release stays valid: no optional field becomes required.
#[test]
fn config_and_resource_schemas_stay_backward_compatible() {
    let files = fields(is_written_by_people);
    assert!(files.contains("server_config.source.url is string"), "{files:#?}");
    let is_need = |line: &str| line.contains(" has ");
    hold("files.txt", &files, |promised| {
        let refused = promised.difference(&files).filter(|line| !is_need(line));
        let unpromised = files.difference(promised).filter(|line| {
            let path = line.split_once(" has ").map(|(path, _)| path);
            path.is_some_and(|path| promised.contains(&format!("{path} is object")))
        });
        refused
            .chain(unpromised)
            .filter(|line| !line.ends_with(" is never null"))
            .cloned()
            .collect()
    });
}

#[test]
fn metric_names_types_and_labels_stay_backward_compatible() {
    let mut lines = Lines::new();
    for metric in METRICS {
        let head = format!("{:?} {}", metric.served, metric.name);
        lines.insert(format!("{head} {:?}", metric.kind));
        lines.extend(metric.labels.iter().map(|label| format!("{head} {label}")));
    }
    keep("metrics.txt", &lines);
}

/// Annotations, labels, trailers, branches and files that users and their programs write or read.
const WORDS: &[&str] = &[
    "mainstay.io/commit",
    "mainstay.io/depends-on",
    "mainstay.io/hook",
    "mainstay.io/hook-delete-policy",
    "mainstay.io/sealed",
    "mainstay.io/source",
    "mainstay.io/unit",
    "mainstay.io/wave",
    "mainstay.io/writes",
    "io.mainstay.container.attempt",
    "io.mainstay.container.backoff",
    "io.mainstay.container.hash",
    "io.mainstay.container.message",
    "io.mainstay.container.name",
    "io.mainstay.degraded",
    "io.mainstay.kind",
    "io.mainstay.pod.grace",
    "io.mainstay.pod.ip",
    "io.mainstay.pod.name",
    "io.mainstay.pod.namespace",
    "io.mainstay.pod.uid",
    "io.mainstay.sandbox.id",
    "mainstay.io/sandbox:1",
    "Deploy-Deadline",
    "Freeze-Override",
    "Mainstay-Reverts",
    "On-Failure",
    "Prune-Approved",
    "Retry-Failed",
    "Via",
    "mainstay/status",
    "refs/notes/mainstay",
    "refs/notes/mainstay-bootstrap",
    "refs/notes/mainstay-plan",
    ".mainstayignore",
    "mainstay.io/acme-hosts",
    "mainstay.io/gateway",
    "mainstay.io/ingress",
    "mainstay.io/keys",
    "mainstay.io/sandbox:2",
    "local.mainstay.io",
    "local.mainstay.io/folder",
    "node.mainstay.io/awaited-until",
    "node.mainstay.io/conditions-before-silence",
    "node.mainstay.io/fenced-from",
    "node.mainstay.io/role-taints",
    "node.mainstay.io/server",
    "node.mainstay.io/stops-until",
    "daemonset.mainstay.io/failures",
    "Deletes",
    "mainstay/status-earlier",
    "argocd.argoproj.io/hook",
    "argocd.argoproj.io/hook-delete-policy",
    "argocd.argoproj.io/sync-options",
    "argocd.argoproj.io/sync-wave",
    "config.kubernetes.io/depends-on",
    "helm.sh/hook",
    "helm.sh/hook-delete-policy",
    "helm.sh/hook-weight",
    "kustomize.toolkit.fluxcd.io/prune",
    "kustomize.toolkit.fluxcd.io/reconcile",
    "kustomize.toolkit.fluxcd.io/ssa",
    "Deploy-Canary",
    "Mainstay-Operation",
    "Mainstay-Source",
    "canary.mainstay.io/",
    "replication.mainstay.io/",
    "mainstay.io/Replicated",
    "mainstay.io/allow-downgrade",
    "mainstay.io/allowed-external-ips",
    "mainstay.io/canary",
    "mainstay.io/helm-record",
    "mainstay.io/helm-release",
    "mainstay.io/helm-repository",
    "mainstay.io/hook-scope",
    "mainstay.io/ignore-annotations",
    "mainstay.io/order-scope",
    "mainstay.io/release-name",
    "mainstay.io/release-namespace",
    "mainstay.io/replicated",
    "mainstay.io/reserved-hosts",
    "mainstay.io/rotate",
    "mainstay-canary",
    "mainstay-ordered",
    "mainstay-seed",
    "mainstay-sequence",
    "mainstay-timestamp",
];

fn sources(folder: &Path, found: &mut String) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            sources(&path, found);
        } else {
            *found += &fs::read_to_string(&path).unwrap_or_default();
        }
    }
}

/// Other tests check the effect of each word; this one checks that none was renamed.
#[test]
fn user_facing_keywords_are_not_renamed() {
    let mut source = String::new();
    for folder in ["src", "crates"] {
        sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &mut source);
    }
    for word in WORDS {
        assert!(source.contains(&format!("\"{word}\"")), "nothing reads {word}");
    }
    keep("words.txt", &WORDS.iter().map(|word| (*word).to_owned()).collect());
}
