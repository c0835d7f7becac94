//! Paths in repositories, and the resolution of references in kustomizations.

use super::remote::{self, RemoteBase};

/// The URL prefix of a repository in a local directory.
const LOCAL: &str = "file://";

/// The path of a name in a directory.
pub(crate) fn join(folder: &str, name: &str) -> String {
    match folder {
        top if remote::split(top).1.is_empty() => format!("{top}{name}"),
        folder => format!("{folder}/{name}"),
    }
}

/// Whether a path is below a directory.
pub(super) fn inside(folder: &str, path: &str) -> Result<(), String> {
    let below = path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'));
    let is_top = remote::split(folder).1.is_empty();
    match is_top && remote::split(path).0 == folder || below || remote::is_file(path) {
        true => Ok(()),
        false => Err(format!(
            "{path} is not in or below {folder}: a kustomization can only reference files in its own directory; \
             add a kustomization next to that file and reference its directory"
        )),
    }
}

/// Resolves a reference to a path in this repository, or in another one.
pub(crate) fn resolve(folder: &str, reference: &str) -> Result<String, String> {
    let (here, folder) = remote::split(folder);
    if let Some((base, inner)) = RemoteBase::read(reference)? {
        if base.url.starts_with(LOCAL) && !here.is_empty() && !here.starts_with(LOCAL) {
            return Err(format!(
                "{reference:?} is a local directory, which a remote base cannot reference"
            ));
        }
        return match base.reference {
            Some(_) => within(&base.top(), "", &inner, reference),
            None => Ok(base.url),
        };
    }
    if reference.starts_with('/') || reference.is_empty() {
        return Err(format!(
            "{reference:?} is not relative to this directory: use a relative path"
        ));
    }
    within(here, folder, reference, reference)
}

/// Resolves the path `relative` from a directory of the repository `here`.
fn within(here: &str, folder: &str, relative: &str, reference: &str) -> Result<String, String> {
    let mut parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    for part in relative.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.pop().is_none() => {
                return Err(format!("{reference:?} points outside the repository"));
            }
            ".." => {}
            part => parts.push(part),
        }
    }
    Ok(here.to_owned() + &parts.join("/"))
}

/// The directories above a path, the nearest first, the repository root last.
pub(crate) fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| above(path)).skip(1)
}

fn above(path: &str) -> Option<&str> {
    let folder = || path.rsplit_once('/').map_or("", |(folder, _)| folder);
    (!path.is_empty()).then(folder)
}
