//! `mainstay vet [<path>]`

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    cli::{
        Error, Format,
        daemon::machine,
        output,
        output::{annotations::Annotations, text},
    },
    git::{self, Worktree},
    gitops::{self, VetOptions, VetResult},
    kinds::helm::HelmSpec,
    model::{CommitId, Problem, text::count_of},
    render::{Layout, SourceFiles},
};

/// Validate the manifests in a directory or file as the cluster would, without a cluster
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Directory that the cluster would read, or one manifest to check on its own
    #[arg(default_value = ".")]
    dir: PathBuf,
    /// Namespace that exists in the cluster but not in the directory. Can be repeated
    #[arg(long = "live-namespace")]
    live_namespaces: Vec<String>,
    /// Download nothing, and warn about the charts and remote bases that cannot be checked
    #[arg(long)]
    offline: bool,
    /// Check the directory as a Helm chart with this release name
    #[arg(long)]
    release_name: Option<String>,
    /// Namespace of that release
    #[arg(long, requires = "release_name")]
    release_namespace: Option<String>,
    /// Values file of that release, relative to the chart. Can be repeated
    #[arg(long = "values", requires = "release_name", value_name = "FILE")]
    values_files: Vec<String>,
    /// NodePort range of the cluster, if it is not 30000-32767
    #[arg(long, value_name = "FIRST-LAST", value_parser = port_range)]
    node_ports: Option<(u16, u16)>,
    /// Print the problems on stdout in the format of a CI system, and the text on stderr
    #[arg(long, value_enum, conflicts_with = "output")]
    annotations: Option<Annotations>,
    /// Output format
    #[arg(short, long, value_enum, default_value = "text")]
    output: Format,
}

/// The result of `mainstay vet`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VetReport {
    /// The number of objects in the directory.
    pub(crate) objects: usize,
    /// Skipped files and directories (with a trailing `/`) that belong to other tools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) left_alone: Vec<String>,
    /// The number of charts, remote bases and objects that were not checked or not followed. The
    /// warnings name them.
    #[serde(default)]
    pub(crate) unchecked: usize,
    /// The problems for which the commit would be rejected.
    pub(crate) problems: Vec<Problem>,
    /// Warnings for the commit's author.
    pub(crate) warnings: Vec<Problem>,
}

fn port_range(text: &str) -> Result<(u16, u16), &'static str> {
    let ports = text.split_once('-').and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
    ports.filter(|(first, last)| first <= last).ok_or("expected a range such as 20000-32767")
}

impl Command {
    fn options(&self) -> VetOptions {
        let helm = self.release_name.clone().map(|release_name| HelmSpec {
            release_name,
            namespace: self.release_namespace.clone().unwrap_or_default(),
            values_files: self.values_files.clone(),
            values: String::new(),
        });
        // A chart rarely creates its own namespace.
        let namespaces =
            BTreeSet::from_iter(self.live_namespaces.iter().chain(&self.release_namespace));
        let namespaces = namespaces.into_iter().cloned().collect();
        VetOptions { namespaces, node_ports: self.node_ports, helm, is_offline: self.offline }
    }
}

pub(crate) fn run(command: &Command) -> Result<(), Error> {
    let options = command.options();
    let path = command.dir.as_path();
    path.metadata().map_err(|e| Error::yours(format!("{}: {e}", path.display())))?;
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let (dir, report) = if path.is_dir() {
        (path, vet(path, &options)?)
    } else if Layout::is_kustomization(&path.to_string_lossy()) {
        (parent, vet(parent, &options)?)
    } else {
        (parent, vet_file(path, &options)?)
    };
    match command.annotations {
        Some(format) => {
            let (top, folder) = repository(dir);
            let [problems, warnings] = [&report.problems, &report.warnings].map(|all| {
                all.iter().map(|one| in_repository(&top, &folder, one)).collect::<Vec<_>>()
            });
            format.print(&problems, &warnings, &text::vet(&report))?;
        }
        None => output::print(command.output, &report, text::vet)?,
    }
    match report.problems.len() {
        0 if report.objects == 0 && report.unchecked > 0 && !command.offline => {
            Err(Error::no("nothing was checked")
                .hint("to check a chart, name its directory and pass --release-name"))
        }
        0 => Ok(()),
        n if report
            .problems
            .iter()
            .any(|one| one.reason() == model::ProblemReason::NamespaceNotFound) =>
        {
            Err(Error::no(count_of(n, "problem"))
                .hint("if another source defines the namespace, name it with --live-namespace"))
        }
        n => Err(Error::no(count_of(n, "problem"))),
    }
}

/// A problem with its path from the root of the repository. A base outside the checked directory
/// has that path already.
fn in_repository(top: &Path, folder: &str, problem: &Problem) -> Problem {
    let path = Path::new(folder).join(&problem.file);
    if problem.file.is_empty() || !top.join(&path).exists() {
        return problem.clone();
    }
    Problem { file: path.to_string_lossy().into_owned(), ..problem.clone() }
}

/// Checks one manifest without the files around it, so its namespaces are assumed to exist.
fn vet_file(path: &Path, options: &VetOptions) -> Result<VetReport, Error> {
    let wrong = |e: std::io::Error| Error::yours(format!("{}: {e}", path.display()));
    let (alone, bytes) = (tempfile::tempdir().map_err(wrong)?, std::fs::read(path).map_err(wrong)?);
    std::fs::write(alone.path().join(path.file_name().unwrap_or_default()), &bytes)
        .map_err(wrong)?;
    let text = crate::model::text::decode(&bytes).unwrap_or_default();
    let documents = serde_yaml::Deserializer::from_str(&text);
    let documents = documents.map_while(|one| serde_json::Value::deserialize(one).ok());
    let named = documents.filter_map(|one| Some(one["metadata"]["namespace"].as_str()?.to_owned()));
    let is_builtin = |name: &String| name == "default" || name.starts_with("kube-");
    let all: BTreeSet<String> =
        named.filter(|name| !is_builtin(name)).chain(options.namespaces.iter().cloned()).collect();
    let report = vet(
        alone.path(),
        &VetOptions { namespaces: all.into_iter().collect(), ..options.clone() },
    )?;
    if report.objects == 0 && report.problems.is_empty() {
        let text = format!("{} contains no Kubernetes objects", path.display());
        return Err(Error::yours(text).hint("name a .yaml, .yml or .json manifest, or a directory"));
    }
    Ok(report)
}

fn vet(dir: &Path, options: &VetOptions) -> Result<VetReport, Error> {
    let wrong = |e: String| Error::yours(format!("{}: {e}", dir.display()));
    let (desk, commit, folder) = drafted(dir, options).map_err(|e| wrong(e.to_string()))?;
    let judged = gitops::vet(&desk, &commit, &folder, options, machine::now());
    let VetResult { objects, left_alone, unchecked, problems, warnings } =
        judged.map_err(|e| wrong(format!("{e:#}")))?;
    Ok(VetReport {
        objects,
        unchecked,
        left_alone: left_alone.iter().map(|path| inside(&folder, path).to_owned()).collect(),
        problems: below(&folder, problems),
        warnings: below(&folder, warnings),
    })
}

/// The files of a directory as a commit in the enclosing repository, and the directory's path in
/// that repository.
///
/// Files that Git ignores are not part of a commit. A directory that is itself ignored (such as
/// build output) is checked on its own, without the repository.
fn drafted(dir: &Path, options: &VetOptions) -> git::Result<(Worktree, CommitId, String)> {
    let (top, folder) = repository(dir);
    let draft = |tree: &Worktree, directory: &str| {
        let values_files = options.helm.iter().flat_map(|helm| helm.values_files.clone()).collect();
        let files = SourceFiles { directory: directory.to_owned(), values_files };
        // Nothing is sent anywhere, and the report lists the files of other tools.
        tree.draft(&super::diff::nobody(), &|all| files.inputs(all.paths, all.read, &|_| false))
    };
    let around = Worktree::discover(&top).ok().flatten();
    let around = match around {
        Some(desk) if desk.ignores(&folder) => None,
        // Git may reject the repository: it belongs to another user, or a merge is in progress.
        Some(desk) => match draft(&desk, &folder) {
            Err(error @ git::Error::LargeFile { .. }) => return Err(error),
            result => result.ok().map(|commit| (desk, commit)),
        },
        None => {
            let desk = Worktree::without_repository(&top)?;
            Some((draft(&desk, &folder)?, desk)).map(|(commit, desk)| (desk, commit))
        }
    };
    if let Some((desk, commit)) = around {
        return Ok((desk, commit, folder));
    }
    let desk = Worktree::without_repository(dir)?;
    let commit = draft(&desk, "")?;
    Ok((desk, commit, String::new()))
}

/// The repository that contains a directory, and the directory's path in it; the directory itself
/// if it is not in a repository.
fn repository(dir: &Path) -> (PathBuf, String) {
    let whole = || (dir.to_owned(), String::new());
    let Ok(full) = dir.canonicalize() else { return whole() };
    let Some(top) = full.ancestors().find(|path| path.join(".git").exists()) else {
        return whole();
    };
    match full.strip_prefix(top).ok().and_then(Path::to_str) {
        Some(prefix) => (top.to_owned(), prefix.to_owned()),
        None => whole(),
    }
}

/// Makes the paths of problems relative to the checked directory.
fn below(prefix: &str, mut problems: Vec<Problem>) -> Vec<Problem> {
    for problem in &mut problems {
        problem.file = inside(prefix, &problem.file).to_owned();
    }
    problems
}

/// Makes a repository path relative to a directory in that repository.
fn inside<'a>(folder: &str, path: &'a str) -> &'a str {
    let rest = path.strip_prefix(folder).and_then(|rest| rest.strip_prefix('/'));
    rest.map_or(path, |rest| if rest.is_empty() { "./" } else { rest })
}

#[cfg(test)]
pub(crate) fn vet_for_test(dir: &Path) -> VetReport {
    vet(dir, &VetOptions { namespaces: vec!["shop".to_owned()], ..VetOptions::default() }).unwrap()
}
