//! `mainstay diff [<rev>]`

use std::path::{Path, PathBuf};

use crate::{
    cli::{
        Common, Error,
        client::{
            Client, quoted, revision,
            scope::{Selection, SourceArgs},
        },
        daemon::machine,
        output,
        output::annotations::Annotations,
    },
    git::{Person, Worktree},
    kinds::GitSource,
    model::{CommitId, MAIN_SOURCE, text::count_of},
    render::SourceFiles,
    report::{ClusterStatus, PlanReport, plan_text},
};

/// Seconds that the cluster may take to compare.
const RESPONSE_SECONDS_MAX: u64 = 70;

/// The largest file that any renderer reads, which is in a chart. A larger one, such as a dump that
/// ends in `.json`, would be rejected, so it is not sent.
const FILE_BYTES_MAX: u64 = 5 << 20;

/// Compare files or a revision with the cluster; exit 1 if objects would change, 2 if the changes
/// would be rejected
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Commit, branch or tag, looked up in the local repository and then in the cluster's source.
    /// Defaults to the working tree, including uncommitted changes
    revision: Option<String>,
    /// Directory whose working tree is compared. Outside a working tree, only the directory is
    /// compared
    #[arg(short, long, value_name = "DIR", default_value = ".")]
    files: PathBuf,
    /// Compare only the directory, even if it is inside a repository
    #[arg(long, conflicts_with = "revision")]
    alone: bool,
    /// First merge the revision into the applied commit, to preserve later changes by others
    #[arg(long, conflicts_with = "alone")]
    merged: bool,
    /// Print the problems on stdout in the format of a CI system, and the text on stderr
    #[arg(long, value_enum, conflicts_with = "output")]
    annotations: Option<Annotations>,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    common: Common,
}

/// The place of the compared revision.
#[derive(Debug)]
enum ChangeSource {
    /// In the local repository: a pack of the objects that the cluster does not have.
    Here { old: Option<CommitId>, new: CommitId, pack: Vec<u8> },
    /// In the repository that the cluster follows.
    There(String),
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let selection = command.source.select(&client).await?.whole()?;
    let running = pushed_commit(&client, &selection).await?;
    let (running, source) = (running.as_deref().and_then(CommitId::parse), selection.query());
    let (merged, files) = (command.merged, source_files(&client, &selection).await);
    let report: PlanReport = match find(command, running.as_ref(), &files)? {
        ChangeSource::Here { old, new, pack } => {
            let old = old.map(|old| format!("&old={old}")).unwrap_or_default();
            let path = format!("/mainstay/v1/diff?new={new}&merged={merged}{old}&{source}");
            client.upload(&path, pack, RESPONSE_SECONDS_MAX).await?
        }
        ChangeSource::There(revision) => {
            let revision = quoted(&revision);
            let path = format!("/mainstay/v1/plan?revision={revision}&merged={merged}&{source}");
            client.get(&path).await?
        }
    };
    match command.annotations {
        Some(format) => format.print(&report.problems, &report.warnings, &plan_text(&report))?,
        None => output::print(command.common.output, &report, plan_text)?,
    }
    match (report.problems.len(), report.is_empty()) {
        (0, true) => Ok(()),
        // The subcommand has printed the difference, so the error needs no message.
        (0, false) => Err(Error::no("")),
        (n, _) => {
            Err(Error::yours(format!("the changes would be rejected: {}", count_of(n, "problem"))))
        }
    }
}

/// The applied commit, or the pushed commit below it: a clone cannot have unpushed commits.
async fn pushed_commit(client: &Client, source: &Selection) -> Result<Option<String>, Error> {
    match revision::history(client, source).await {
        Ok(lines) => {
            let running = lines.into_iter().find(|line| line.running);
            Ok(running.map(|line| line.pushed_base.unwrap_or(line.commit)))
        }
        // A role may allow only the paths of the status and of the comparison.
        Err(_) if source.name() == MAIN_SOURCE => {
            let status: ClusterStatus = client.get("/mainstay/v1/status").await?;
            Ok(status.running.map(|running| running.commit))
        }
        Err(error) => Err(error),
    }
}

/// What the source selects. A role may not allow reading it; then any manifest may be an input.
async fn source_files(client: &Client, source: &Selection) -> SourceFiles {
    let path = format!("/apis/mainstay.io/v1/gitsources/{}", quoted(source.name()));
    let spec = client.get::<GitSource>(&path).await.map(|source| source.spec).unwrap_or_default();
    let values_files = spec.helm.map(|helm| helm.values_files).unwrap_or_default();
    SourceFiles { directory: spec.path, values_files }
}

/// A commit with the changes in the files that rendering reads. No other file leaves this machine.
fn draft(tree: &Worktree, files: &SourceFiles) -> crate::git::Result<CommitId> {
    tree.draft(&nobody(), &|all| files.inputs(all.paths, all.read, all.is_new))
}

fn find(
    command: &Command,
    running: Option<&CommitId>,
    files: &SourceFiles,
) -> Result<ChangeSource, Error> {
    let dir = command.files.as_path();
    let around =
        if command.alone { None } else { Worktree::discover(dir).map_err(|e| wrong(dir, &e))? };
    let desk = match (around, &command.revision) {
        (Some(desk), _) => desk.with_file_limit(FILE_BYTES_MAX),
        (None, Some(revision)) => return Ok(ChangeSource::There(revision.clone())),
        (None, None) => return whole(dir, files),
    };
    let here = running.is_none_or(|running| desk.has(running));
    let new = match &command.revision {
        Some(revision) => match desk.revision(revision).filter(|_| here) {
            Some(new) => new,
            None => return Ok(ChangeSource::There(revision.clone())),
        },
        None if here => draft(&desk, files).map_err(|e| wrong(dir, &e))?,
        None => return Err(stranger(&desk, dir, running)),
    };
    let pack = desk.pack(running, &new).map_err(|e| wrong(dir, &e))?;
    Ok(ChangeSource::Here { old: running.cloned(), new, pack })
}

/// Only the directory, without history.
fn whole(dir: &Path, files: &SourceFiles) -> Result<ChangeSource, Error> {
    let desk = Worktree::without_repository(dir).map_err(|e| wrong(dir, &e))?;
    let desk = desk.with_file_limit(FILE_BYTES_MAX);
    let new = draft(&desk, files).map_err(|e| wrong(dir, &e))?;
    let pack = desk.pack(None, &new).map_err(|e| wrong(dir, &e))?;
    Ok(ChangeSource::Here { old: None, new, pack })
}

fn wrong(dir: &Path, error: &crate::git::Error) -> Error {
    Error::yours(format!("{}: {error}", dir.display()))
}

fn stranger(desk: &Worktree, dir: &Path, running: Option<&CommitId>) -> Error {
    let folder = desk.files().unwrap_or(dir).display().to_string();
    let running = running.map_or("?", CommitId::short);
    Error::yours(format!("the applied commit {running} was not found in {folder}")).hint(
        "run git fetch, specify the correct working tree with --files, or compare only the directory with --alone",
    )
}

/// The author of a draft, which is a commit of files that are not committed.
pub(super) fn nobody() -> Person {
    Person { name: "you".to_owned(), email: "you@localhost".to_owned(), at: machine::now() }
}

#[cfg(test)]
mod tests {
    use std::{fs, process};

    use super::*;

    fn git(dir: &Path, args: &[&str]) -> String {
        let output = process::Command::new("git")
            .args(["-c", "user.name=Ada", "-c", "user.email=ada@example.org"])
            .args(args)
            .current_dir(dir)
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    fn find(command: &Command, running: Option<&CommitId>) -> Result<ChangeSource, Error> {
        super::find(command, running, &SourceFiles::default())
    }

    fn command(files: &Path, revision: Option<&str>, alone: bool) -> Command {
        let common = Common { access: Default::default(), output: output::Format::Text };
        let revision = revision.map(str::to_owned);
        Command {
            revision,
            files: files.to_owned(),
            alone,
            merged: false,
            annotations: None,
            source: SourceArgs::default(),
            common,
        }
    }

    /// An unrelated working tree must not be compared, since it would look as if all objects were
    /// deleted.
    #[test]
    fn diff_selects_the_right_base_and_rejects_unrelated_working_trees() {
        let dir = tempfile::tempdir().unwrap();
        let (repo, plain) = (dir.path().join("repo"), dir.path().join("plain"));
        fs::create_dir_all(repo.join("apps")).unwrap();
        fs::create_dir_all(&plain).unwrap();
        fs::write(plain.join("a.yaml"), "a: 1\n").unwrap();
        fs::write(repo.join("apps/a.yaml"), "a: 1\n").unwrap();
        git(&repo, &["init", "--quiet", "--initial-branch", "main"]);
        git(&repo, &["add", "."]);
        git(&repo, &["commit", "--quiet", "--message", "one"]);
        let first = CommitId::parse(&git(&repo, &["rev-parse", "HEAD"])).unwrap();
        let other = CommitId::parse(&"7".repeat(40)).unwrap();
        let here =
            |command: &Command, running: Option<&CommitId>| match find(command, running).unwrap() {
                ChangeSource::Here { old, new, pack } => (old, new, pack.len()),
                ChangeSource::There(revision) => panic!("{revision} was looked for elsewhere"),
            };
        let apps = repo.join("apps");
        let clean = here(&command(&apps, None, false), Some(&first));
        assert_eq!((clean.0, clean.1), (Some(first.clone()), first.clone()));
        let (old, new, size) = here(&command(&apps, None, true), Some(&first));
        assert!(old.is_none() && new != first && size > 100, "by itself it has no history");
        let (old, _, size) = here(&command(&plain, None, false), Some(&first));
        assert!(old.is_none() && size > 100);
        let at_main = here(&command(&apps, Some("main"), false), Some(&first));
        assert_eq!(at_main.1, first);
        let refused = find(&command(&apps, None, false), Some(&other)).unwrap_err();
        assert!(refused.message.contains("applied commit 7777777"), "{}", refused.message);
        assert!(refused.hint.unwrap().contains("--alone"));
        for (folder, revision) in [(&apps, "nowhere"), (&plain, "main")] {
            let found = find(&command(folder, Some(revision), false), Some(&first)).unwrap();
            assert!(matches!(found, ChangeSource::There(name) if name == revision));
        }
        fs::File::create(apps.join("dump.json")).unwrap().set_len(FILE_BYTES_MAX + 1).unwrap();
        let refused = find(&command(&apps, None, false), Some(&first)).unwrap_err();
        assert!(refused.message.contains("apps/dump.json has"), "{}", refused.message);
        let unrelated = find(&command(&apps, Some("main"), false), Some(&other)).unwrap();
        assert!(
            matches!(unrelated, ChangeSource::There(_)),
            "main of the cluster's repository is meant"
        );
    }
}
