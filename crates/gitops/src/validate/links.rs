//! Reports symbolic links and submodules in the place of a directory, which are never followed.

use delivery::admit::Candidate;
use git::{At, Limits, Reader};
use model::{CommitId, Key, Problem};
use render::Ignore;
use state::View;

use crate::{error::Error, render::cache::RenderedCommit};

/// Rejects a candidate that deletes objects because their directory has become a link, and warns
/// about the other links that may hide manifests.
pub(crate) fn check(
    reader: &Reader,
    view: &View,
    rendered: &RenderedCommit,
    candidate: &mut Candidate,
) -> Result<(), Error> {
    for path in rendered.links() {
        let Some(link) = Link::at(reader, rendered.commit(), path)? else { continue };
        if let Some(key) = candidate.deletes.iter().find(|key| came_from(view, key, path)) {
            candidate.problems.push(link.problem(&format!("{key} would be deleted")));
        } else if link.may_hide_manifests(reader, rendered.commit())? {
            candidate
                .warnings
                .push(link.problem("the manifests that it points to are not applied"));
        }
    }
    Ok(())
}

/// Whether the file or the kustomization of an object was in a directory.
fn came_from(view: &View, key: &Key, directory: &str) -> bool {
    let files = view.origin(key).into_iter().flat_map(|o| o.made_by.iter().chain([&o.file]));
    files.filter_map(|file| file.strip_prefix(directory)).any(|rest| rest.starts_with('/'))
}

/// A symbolic link or a submodule.
pub(crate) struct Link<'a> {
    path: &'a str,
    /// `None` for a submodule.
    target: Option<String>,
}

impl<'a> Link<'a> {
    /// The link or submodule at a path of a commit, if there is one.
    pub(crate) fn at(
        reader: &Reader,
        commit: &CommitId,
        path: &'a str,
    ) -> Result<Option<Self>, Error> {
        Ok(match reader.at(commit, path)? {
            At::Link => Some(Self {
                path,
                target: reader.link_target(commit, path)?.or(Some(String::new())),
            }),
            At::Submodule => Some(Self { path, target: None }),
            _ => None,
        })
    }

    /// The problem that the link has a consequence.
    pub(crate) fn problem(&self, consequence: &str) -> Problem {
        let (what, fix) = match self.target {
            Some(_) => ("a symbolic link", "refer to its target from a kustomization"),
            None => ("a submodule", "commit its files, or add a GitSource for its repository"),
        };
        let message = format!(
            "is {what}, which is not followed, so {consequence}; {fix}, or list it in {} if that is intended",
            render::IGNORE_FILE
        );
        Problem { file: self.path.to_owned(), message, ..Problem::default() }
    }

    /// Whether the target has manifests, or is not part of the commit and may be a directory.
    fn may_hide_manifests(&self, reader: &Reader, commit: &CommitId) -> Result<bool, Error> {
        let Some(target) = &self.target else { return Ok(true) };
        let Some(target) = resolve(self.path, target) else { return Ok(!target.starts_with('/')) };
        let ignore = Ignore::parse(b"");
        let listed =
            reader.files(commit, &target, &|path| ignore.is_manifest(path), &Limits::default())?;
        Ok(!listed.files.is_empty())
    }
}

/// The path in the repository to which a link points; `None` if it points outside.
fn resolve(link: &str, target: &str) -> Option<String> {
    let mut parts: Vec<&str> = link.split('/').collect();
    parts.pop();
    for (index, part) in target.split('/').enumerate() {
        match part {
            "" if index == 0 => return None,
            "" | "." => {}
            ".." => drop(parts.pop()?),
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}
