//! `mainstay vet <dir>`

use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    cli::{Error, Format, daemon::machine, output, output::text},
    git::{self, Person, Worktree},
    gitops::{self, VetResult},
    model::{CommitId, Problem, text::count_of},
};

/// Validate the manifests in a directory offline, as the cluster would
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Directory that the cluster would read
    dir: PathBuf,
    /// Namespace that exists in the cluster but not in the directory. Can be repeated
    #[arg(long = "live-namespace")]
    live_namespaces: Vec<String>,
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
    /// The problems for which the commit would be rejected.
    pub(crate) problems: Vec<Problem>,
    /// Warnings for the commit's author.
    pub(crate) warnings: Vec<Problem>,
}

pub(crate) fn run(command: &Command) -> Result<(), Error> {
    let report = vet(&command.dir, &command.live_namespaces)?;
    output::print(command.output, &report, text::vet)?;
    match report.problems.len() {
        0 => Ok(()),
        n => Err(Error::no(count_of(n, "problem"))),
    }
}

fn vet(dir: &Path, live_namespaces: &[String]) -> Result<VetReport, Error> {
    let wrong = |e: String| Error::yours(format!("{}: {e}", dir.display()));
    let (desk, commit, folder) = drafted(dir).map_err(|e| wrong(e.to_string()))?;
    let judged = gitops::vet(&desk, &commit, &folder, live_namespaces, machine::now());
    let VetResult { objects, left_alone, problems, warnings } =
        judged.map_err(|e| wrong(format!("{e:#}")))?;
    Ok(VetReport {
        objects,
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
fn drafted(dir: &Path) -> git::Result<(Worktree, CommitId, String)> {
    let (top, folder) = repository(dir);
    let nobody = Person { name: "you".into(), email: "you@localhost".into(), at: machine::now() };
    let around = Worktree::discover(&top).ok().flatten();
    let around = match around {
        Some(desk) if desk.ignores(&folder) => None,
        // Git may reject the repository: it belongs to another user, or a merge is in progress.
        Some(desk) => desk.draft(&nobody).ok().map(|commit| (desk, commit)),
        None => {
            let desk = Worktree::without_repository(&top)?;
            Some((desk.draft(&nobody)?, desk)).map(|(commit, desk)| (desk, commit))
        }
    };
    if let Some((desk, commit)) = around {
        return Ok((desk, commit, folder));
    }
    let desk = Worktree::without_repository(dir)?;
    let commit = desk.draft(&nobody)?;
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
    rest.unwrap_or(path)
}

#[cfg(test)]
pub(crate) fn vet_for_test(dir: &Path) -> VetReport {
    vet(dir, &["shop".to_owned()]).unwrap()
}
