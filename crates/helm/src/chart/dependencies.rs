//! Loads a chart, and adds the dependencies that it lacks, as `helm dependency build` does.

use std::collections::BTreeMap;

use render::helm::{
    CHART_FILE, ChartSource, HELM_IGNORE_FILE, HelmIgnore, Release, RemoteChart, VALUES_FILE, join,
    resolve,
};

use super::{
    Chart, DEPTH_MAX, Dependency, Directories, FILES_MAX, Metadata, version::VersionRange,
};
use crate::{failure::Failure, fetch::Downloads};

const DECLARATIONS: [&str; 2] = [CHART_FILE, "requirements.yaml"];
const LOCKS: [&str; 2] = ["Chart.lock", "requirements.lock"];

/// A text that changes when a release's chart does. The default values of a chart in the commit are
/// not a part of it: the release has them, perhaps with an edit that is not committed yet.
pub(crate) fn fingerprint(
    chart: &ChartSource,
    files: &mut dyn Directories,
) -> Result<String, String> {
    let top = match chart {
        ChartSource::Directory(directory) => directory,
        ChartSource::Repository(RemoteChart { repository, name, version }) => {
            return Ok(format!("{repository} {name} {version}"));
        }
    };
    let (mut listings, mut next) = (BTreeMap::new(), vec![top.clone()]);
    while let Some(directory) = next.pop() {
        if listings.contains_key(&directory) {
            continue;
        }
        let mut listing = files.list(&directory)?;
        listing.retain(|path, _| directory != *top || path != VALUES_FILE);
        let declared = listed(&directory, DECLARATIONS, files)?;
        next.extend(declared.iter().filter_map(|one| local_directory(&directory, one)?.ok()));
        listings.insert(directory, listing);
    }
    Ok(serde_json::to_string(&Vec::from_iter(listings.values())).unwrap_or_default())
}

/// The complete chart of a release.
pub(crate) fn load(
    release: &Release,
    files: &mut dyn Directories,
    downloads: &mut Downloads<'_, '_>,
) -> Result<Chart, Failure> {
    let mut chart = Chart::default();
    match &release.chart {
        ChartSource::Repository(remote) => chart.unpack("", &downloads.chart(remote)?, 0)?,
        ChartSource::Directory(directory) => {
            Loader { chart: &mut chart, files, downloads }.directory("", directory, 0)?;
        }
    }
    if let Some(defaults) = &release.defaults {
        chart.insert(VALUES_FILE.to_owned(), defaults.bytes.to_vec())?;
    }
    Ok(chart)
}

struct Loader<'a, 'd, 'c> {
    chart: &'a mut Chart,
    files: &'a mut dyn Directories,
    downloads: &'a mut Downloads<'d, 'c>,
}

impl Loader<'_, '_, '_> {
    fn directory(&mut self, prefix: &str, directory: &str, depth: usize) -> Result<(), Failure> {
        if depth > DEPTH_MAX {
            return Err(format!("the dependencies of {directory} form a cycle, or are nested more than {DEPTH_MAX} levels deep").into());
        }
        let mut listing = self.files.list(directory)?;
        if !listing.contains_key(CHART_FILE) {
            return Err(format!("dependency {} not found", join(directory, CHART_FILE)).into());
        }
        let rules = self.files.read(&join(directory, HELM_IGNORE_FILE))?.unwrap_or_default();
        let rules = HelmIgnore::parse(&rules);
        listing.retain(|path, _| !rules.excludes(path));
        if self.chart.files.len() + listing.len() > FILES_MAX {
            let why = format!(
                "with the {} files of {directory:?}, the chart has more than {FILES_MAX}: list some in {HELM_IGNORE_FILE}",
                listing.len()
            );
            return Err(why.into());
        }
        for path in listing.into_keys() {
            let content = self.files.read(&join(directory, &path))?.unwrap_or_default();
            self.chart.add(format!("{prefix}{path}"), content, depth)?;
        }
        let locked = listed(directory, LOCKS, self.files)?;
        for (index, dependency) in listed(directory, DECLARATIONS, self.files)?.iter().enumerate() {
            if dependency.repository.is_empty() || self.has(prefix, dependency) {
                continue;
            }
            let inner = format!("{prefix}charts/dependency-{index}/");
            match local_directory(directory, dependency) {
                Some(local) => self.directory(&inner, &local?, depth + 1)?,
                None => {
                    let archive = self.downloads.chart(&remote(dependency, &locked))?;
                    self.chart.unpack(&inner, &archive, depth + 1)?;
                }
            }
        }
        Ok(())
    }

    /// Whether the chart at `prefix` contains a dependency already.
    fn has(&self, prefix: &str, dependency: &Dependency) -> bool {
        let mut all = self.chart.subcharts(prefix).into_iter().map(|at| self.chart.metadata(&at));
        all.any(|found| dependency.accepts(&found.name, &found.version))
    }
}

impl Dependency {
    fn accepts(&self, name: &str, version: &str) -> bool {
        let is_in_range =
            || VersionRange::parse(&self.version).is_some_and(|range| range.contains(version));
        self.name == name && (self.version == version || is_in_range())
    }
}

/// A dependency at its locked version, if that is within its range.
fn remote(dependency: &Dependency, locked: &[Dependency]) -> RemoteChart {
    let lock = locked.iter().find(|lock| dependency.accepts(&lock.name, &lock.version));
    RemoteChart {
        repository: dependency.repository.clone(),
        name: dependency.name.clone(),
        version: lock.unwrap_or(dependency).version.clone(),
    }
}

fn local_directory(from: &str, dependency: &Dependency) -> Option<Result<String, String>> {
    dependency.repository.strip_prefix("file://").map(|path| resolve(from, path))
}

/// The dependencies in some files of a directory.
fn listed(
    directory: &str,
    names: [&str; 2],
    files: &mut dyn Directories,
) -> Result<Vec<Dependency>, String> {
    let mut all = Vec::new();
    for path in names.map(|name| join(directory, name)) {
        if let Some(bytes) = files.read(&path)? {
            all.extend(Metadata::read(&path, &bytes)?.dependencies.unwrap_or_default());
        }
    }
    Ok(all)
}
