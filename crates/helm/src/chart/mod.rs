//! A chart in memory, complete with its dependencies and schemas.
//!
//! In: a directory of the commit, or an archive. Out: files with which Helm needs no network.
//! Called by the session. Never here: the meaning of templates.

mod archive;
mod definitions;
mod dependencies;
mod schemas;
mod version;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::Path,
    sync::LazyLock,
};

pub(crate) use dependencies::{fingerprint, load};
use regex::Regex;
use render::helm::{CHART_FILE, VALUES_FILE, Values, merge};
pub(crate) use schemas::localize_schemas;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::support::pattern;

/// Maximum size of a chart with its dependencies, unpacked; Helm has the same limit.
const CHART_BYTES_MAX: usize = 100 << 20;

/// Maximum number of files of a chart with its dependencies; the largest known has 1,500.
const FILES_MAX: usize = 20_000;

/// Maximum nesting of dependencies.
const DEPTH_MAX: usize = 8;

/// The directories of a commit. An error says why a path cannot be used.
pub trait Directories {
    /// The files below a directory, by relative path, each with an ID of its content.
    fn list(&mut self, directory: &str) -> Result<BTreeMap<String, String>, String>;

    /// The content of a file; `None` if there is no such file.
    fn read(&mut self, path: &str) -> Result<Option<Vec<u8>>, String>;
}

/// The files of a chart, by relative path. Dependencies are directories in `charts/`.
#[derive(Debug, Default)]
pub(crate) struct Chart {
    files: BTreeMap<String, Vec<u8>>,
    bytes: usize,
}

/// `Chart.yaml`, or a file that only lists dependencies.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    version: String,
    dependencies: Option<Vec<Dependency>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Dependency {
    name: String,
    version: String,
    repository: String,
    alias: Option<String>,
}

impl Metadata {
    fn read(path: &str, bytes: &[u8]) -> Result<Self, String> {
        let text = model::text::decode(bytes).map_err(|error| format!("{path}: {error}"))?;
        serde_yaml::from_str(&text).map_err(|error| format!("{path}: {error}"))
    }
}

impl Chart {
    fn insert(&mut self, path: String, content: Vec<u8>) -> Result<(), String> {
        if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(format!("the chart contains the invalid path {path:?}"));
        }
        self.bytes += content.len() + path.len();
        self.files.insert(path, content);
        if self.bytes > CHART_BYTES_MAX || self.files.len() > FILES_MAX {
            return Err(format!(
                "the chart and its dependencies exceed {CHART_BYTES_MAX} bytes or {FILES_MAX} files"
            ));
        }
        Ok(())
    }

    /// The metadata of the chart whose paths begin with `prefix`. Helm reports an invalid file.
    fn metadata(&self, prefix: &str) -> Metadata {
        let bytes = self.files.get(&format!("{prefix}{CHART_FILE}"));
        bytes.and_then(|bytes| Metadata::read(CHART_FILE, bytes).ok()).unwrap_or_default()
    }

    /// The prefixes of the direct dependencies of the chart at `prefix`.
    fn subcharts(&self, prefix: &str) -> Vec<String> {
        let parent = format!("{prefix}charts/");
        let below = self.files.range(parent.clone()..).map_while(|(p, _)| p.strip_prefix(&parent));
        let charts =
            below.filter_map(|path| path.split_once('/')).filter(|(_, f)| *f == CHART_FILE);
        charts.map(|(name, _)| format!("{parent}{name}/")).collect()
    }

    /// The version of the chart in an archive.
    pub(crate) fn version_in(archive: &[u8]) -> Result<String, String> {
        let mut chart = Self::default();
        chart.unpack("", archive, 0)?;
        Ok(chart.metadata("").version)
    }

    /// The name and the version.
    pub(crate) fn title(&self) -> String {
        let Metadata { name, version, .. } = self.metadata("");
        format!("{name} {version}")
    }

    /// The default values, with those of each dependency below its name.
    pub(crate) fn defaults(&self) -> Value {
        self.defaults_at("", 0)
    }

    /// The content of the chart's own `values.yaml`.
    pub(crate) fn own_defaults(&self) -> Value {
        self.defaults_at("", DEPTH_MAX)
    }

    fn defaults_at(&self, prefix: &str, depth: usize) -> Value {
        let mut all = json!({});
        let declared = self.metadata(prefix).dependencies.unwrap_or_default();
        for inner in self.subcharts(prefix).iter().filter(|_| depth < DEPTH_MAX) {
            let name = self.metadata(inner).name;
            let alias =
                declared.iter().find(|one| one.name == name).and_then(|one| one.alias.clone());
            all[alias.unwrap_or(name)] = self.defaults_at(inner, depth + 1);
        }
        let own = self.files.get(&format!("{prefix}{VALUES_FILE}"));
        if let Some(Ok(own)) = own.map(|bytes| Values::read(VALUES_FILE, bytes.as_slice().into())) {
            merge(&mut all, &own.value);
        }
        all
    }

    /// The custom APIs that templates may test for. The release is rendered again when one of them
    /// appears or disappears.
    pub(crate) fn tested_apis(&self) -> BTreeSet<String> {
        static API: LazyLock<Regex> = LazyLock::new(|| {
            pattern(r#""([a-z0-9-]+\.[a-z0-9.-]+/v[0-9][a-z0-9]*(?:/[A-Za-z0-9]+)?)""#)
        });
        let templates = self.files.iter().filter(|(path, _)| path.contains("templates/"));
        let lines =
            templates.filter_map(|(_, bytes)| str::from_utf8(bytes).ok()).flat_map(str::lines);
        let tests = lines.filter(|line| line.contains("apabilities"));
        tests.flat_map(|line| API.captures_iter(line)).map(|found| found[1].to_owned()).collect()
    }

    /// Writes the files below a new directory.
    pub(crate) fn write(&self, directory: &Path) -> io::Result<()> {
        self.files.iter().try_for_each(|(path, content)| {
            let path = directory.join(path);
            fs::create_dir_all(path.parent().unwrap_or(directory))?;
            fs::write(path, content)
        })
    }
}
