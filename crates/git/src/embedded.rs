//! The repository embedded in `mainstay dev`: an ordinary bare repository that every user of the
//! host can push to.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use git2::{Repository, RepositoryInitOptions};

use super::error::{Error, Result};

/// The first branch of a new repository.
pub const BRANCH: &str = "main";

/// Creates the bare repository in `dir`, or repairs the settings of an existing one. Keeps all
/// commits.
///
/// Rejects a directory that contains a non-bare repository.
pub fn init(dir: &Path) -> Result<()> {
    let repo = match Repository::open_ext(
        dir,
        git2::RepositoryOpenFlags::NO_SEARCH,
        std::iter::empty::<&Path>(),
    ) {
        Ok(repo) => repo,
        Err(cause) if cause.code() == git2::ErrorCode::NotFound => create(dir)?,
        Err(cause) => {
            let reason =
                format!("cannot open the repository: {}; move it out of the way", cause.message());
            return Err(Error::Disk { path: dir.into(), reason });
        }
    };
    if !repo.is_bare() {
        let reason = "it is not a bare repository; specify a different directory".into();
        return Err(Error::Disk { path: dir.into(), reason });
    }
    let mut config = repo.config()?.open_level(git2::ConfigLevel::Local)?;
    // Any client that can connect is allowed to push over HTTP: `mainstay dev` listens on loopback
    // only.
    config.set_bool("http.receivepack", true)?;
    // A push must be complete: objects are verified on arrival, and are on disk before the push is
    // acknowledged.
    config.set_bool("receive.fsckObjects", true)?;
    config.set_str("core.fsync", "committed,reference")?;
    Ok(())
}

/// The line that marks a hook as written by mainstay.
const MARK: &str = "# Written by mainstay; `mainstay dev --on-push` decides what it does.";

/// The state of an installed hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookResult {
    /// The hook is installed as configured.
    Done,
    /// A hook that mainstay did not write exists, and is left unchanged.
    Foreign,
}

/// Installs a `pre-receive` hook that runs a command to validate pushes, or removes the hook. A
/// hook that mainstay did not write is left unchanged.
pub fn guard(dir: &Path, command: Option<&str>) -> Result<HookResult> {
    let path = dir.join("hooks/pre-receive");
    if path.exists() && !is_ours(&path) {
        return Ok(HookResult::Foreign);
    }
    let disk = |cause: std::io::Error| Error::disk(&path, &cause);
    let Some(command) = command else {
        if path.exists() {
            fs::remove_file(&path).map_err(disk)?;
        }
        return Ok(HookResult::Done);
    };
    fs::create_dir_all(dir.join("hooks")).map_err(disk)?;
    // Git may run the hook at any moment, so the file must be replaced atomically.
    let new = path.with_extension("new");
    fs::write(&new, format!("#!/bin/sh\n{MARK}\nexec {command}\n")).map_err(disk)?;
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).map_err(disk)?;
    fs::rename(&new, &path).map_err(disk)?;
    Ok(HookResult::Done)
}

/// Whether mainstay wrote a hook. Such a hook validates users' pushes; mainstay's own commits are
/// already validated.
pub(super) fn is_ours(hook: &Path) -> bool {
    fs::read_to_string(hook).is_ok_and(|text| text.lines().nth(1) == Some(MARK))
}

fn create(dir: &Path) -> Result<Repository> {
    let mut options = RepositoryInitOptions::new();
    options.bare(true).mkpath(true).external_template(false).initial_head(BRANCH);
    Ok(Repository::init_opts(dir, &options)?)
}
