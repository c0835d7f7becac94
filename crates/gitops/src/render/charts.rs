//! Connects the crate `helm` to a commit: its directories, definitions and credentials.

use std::collections::{BTreeMap, BTreeSet};

use delivery::{admit, release_hooks::record_owner};
use git::{BlobId, DirectoryId, Limits, Reader};
use helm::{Capabilities, Credentials, Directories, Mode, Session};
use k8s_openapi::api::core::v1::Secret;
use model::{CommitId, GroupKind, Key, Object, Problem, Seal};
use render::{
    Manifests, RemoteBase,
    helm::{HELM_IGNORE_FILE, HelmIgnore, Release, ReleaseResult, join},
};
use sops::Keyring;
use state::DesiredObject;

use super::{context::RenderContext, remote_bases::RemoteBases};

/// Helm's limit for one file of a chart.
const FILE_BYTES_MAX: u64 = 5 << 20;

/// A session with what the cluster has now.
pub(super) fn session(context: &RenderContext) -> Session<'_> {
    let capabilities = Capabilities::of(context.view.kinds());
    let mut session = Session::new(&context.charts, context.cluster(), context.mode, capabilities);
    session.cancellation = context.cancellation.clone();
    session.set_credentials(applied_credentials(context), false);
    session
}

/// Gives a session the definitions, credentials and objects that a commit brings. Returns whether
/// any are new.
pub(super) fn learn(
    session: &mut Session<'_>,
    context: &RenderContext,
    commit: &Manifests,
) -> bool {
    let mut kinds = admit::kinds(&context.view, &context.source, commit);
    if !commit.is_complete() {
        // The definitions of a release that failed are not removed.
        kinds = context.view.kinds().clone();
        commit
            .definitions()
            .for_each(|found| kinds.promise(&found.object, None, std::iter::empty()));
    }
    let before = std::mem::replace(&mut session.capabilities, Capabilities::of(&kinds));
    let (mut secrets, mut has_others) = (applied_secrets(context), false);
    for found in
        commit.of_kind(GroupKind::of::<Secret>()).filter(|f| Credentials::are_in(&f.object))
    {
        let key = found.object.key();
        if context
            .view
            .origin(key)
            .is_some_and(|origin| origin.manifest_hash == found.manifest_hash)
        {
            continue;
        }
        // A commit could pair a copied ciphertext with a URL of its own.
        let is_trusted = context.mode == Mode::Apply
            && (context.cluster().may)("create", key)
            && is_verified(context, commit, &found);
        match is_trusted || found.object.annotation(Seal::NAME).is_none() {
            true => drop(secrets.insert(key.clone(), found.object)),
            false => has_others = context.mode == Mode::Preview,
        }
    }
    let has_new_objects = session.set_commit(commit);
    session.set_credentials(decrypted(context, &secrets), has_others)
        || has_new_objects
        || before != session.capabilities
}

/// Whether the checksums of the files behind a sealed object are right.
fn is_verified(
    context: &RenderContext,
    commit: &Manifests,
    found: &render::RenderedObject,
) -> bool {
    let file = commit.file(found.made_by.as_ref().unwrap_or(&found.file));
    !context.keyring.is_unasked() && file.is_some_and(|file| !file.has_broken_seal)
}

/// The problems of credentials that no repository would get.
pub(crate) fn unusable_credentials(wanted: &[DesiredObject], keyring: &Keyring) -> Vec<Problem> {
    let all = wanted.iter().filter(|desired| Credentials::are_in(&desired.object));
    let unusable =
        all.filter(|d| keyring.open(&d.object).is_ok_and(|o| Credentials::of(&o).is_none()));
    let problem = |desired: &DesiredObject| Problem {
        file: desired.origin.file.clone(),
        line: desired.origin.line,
        field: "data.url".to_owned(),
        message: "Required value: the URL of the repository, beginning with https:// or oci://"
            .to_owned(),
        reason: None,
    };
    unusable.map(problem).collect()
}

/// The credentials in the applied commits of a source and its units.
pub(crate) fn applied_credentials(context: &RenderContext) -> Vec<Credentials> {
    decrypted(context, &applied_secrets(context))
}

fn applied_secrets(context: &RenderContext) -> BTreeMap<Key, Object> {
    let (view, owner) = (&context.view, context.cluster().source);
    let all = view.origins_of(&GroupKind::of::<Secret>());
    let own = all.filter(|(_, origin)| record_owner(view, &origin.source) == owner);
    let secrets = own.filter_map(|(key, _)| view.object(key)).filter(|o| Credentials::are_in(o));
    secrets.map(|object| (object.key().clone(), object.clone())).collect()
}

fn decrypted(context: &RenderContext, secrets: &BTreeMap<Key, Object>) -> Vec<Credentials> {
    secrets
        .values()
        .filter_map(|secret| Credentials::of(&context.keyring.open(secret).ok()?))
        .collect()
}

/// Renders one release whose chart, if it is in Git, is that of a commit.
pub(crate) fn render_release(
    context: &RenderContext,
    reader: &Reader,
    commit: &CommitId,
    release: &Release,
) -> ReleaseResult {
    session(context).render(release, &mut CommitDirectories::new(reader, commit, &context.bases))
}

/// The directories of a commit and of its remote bases.
pub(super) struct CommitDirectories<'a> {
    reader: &'a Reader,
    commit: &'a CommitId,
    bases: &'a RemoteBases,
    /// Many releases may share one chart.
    listings: BTreeMap<String, BTreeMap<String, String>>,
    /// The listed files. Finding one by its path would read its whole directory again.
    blobs: BTreeMap<String, BlobId>,
    /// The directories that were asked for.
    asked: BTreeSet<String>,
    /// The first error of Git.
    failed: Option<git::Error>,
}

impl<'a> CommitDirectories<'a> {
    pub(super) fn new(reader: &'a Reader, commit: &'a CommitId, bases: &'a RemoteBases) -> Self {
        Self {
            reader,
            commit,
            bases,
            listings: [].into(),
            blobs: [].into(),
            asked: [].into(),
            failed: None,
        }
    }

    /// The directories of the commit that were asked for, each with its ID.
    pub(super) fn into_seen(self) -> git::Result<BTreeMap<String, Option<DirectoryId>>> {
        self.failed.map_or(Ok(()), Err)?;
        let own = self.asked.into_iter().filter(|path| RemoteBase::of(path).is_none());
        own.map(|path| self.reader.folder(self.commit, &path).map(|id| (path, id))).collect()
    }

    /// Runs `read` in the repository that a path leads into.
    fn at<T>(
        &mut self,
        path: &str,
        read: impl FnOnce(&Reader, &CommitId, &str) -> git::Result<T>,
    ) -> Result<T, String> {
        let result = match RemoteBase::of(path) {
            None => read(self.reader, self.commit, path),
            Some((base, inner)) => {
                let (reader, commit) =
                    self.bases.copy(&base).ok_or(format!("{base} has not been fetched"))?;
                read(&reader, &commit, inner)
            }
        };
        result.map_err(|error| self.failed.get_or_insert(error).to_string())
    }
}

impl Directories for CommitDirectories<'_> {
    fn list(&mut self, directory: &str) -> Result<BTreeMap<String, String>, String> {
        if let Some(known) = self.listings.get(directory) {
            return Ok(known.clone());
        }
        self.asked.insert(directory.to_owned());
        let limits = Limits { file_bytes: FILE_BYTES_MAX, ..Limits::default() };
        let (found, skipped) = self.at(directory, |reader, commit, inner| {
            let exists = reader.folder(commit, inner)?.is_some();
            let found =
                exists.then(|| reader.files(commit, inner, &|_| true, &limits)).transpose()?;
            Ok((found.unwrap_or_default(), inner.len()))
        })?;
        // Charts often link their documentation, which no template reads.
        let is_documentation = |file: &str| file.ends_with(".md") || file.ends_with("LICENSE");
        let inner =
            |path: &str| path.get(skipped..).unwrap_or_default().trim_start_matches('/').to_owned();
        let rules =
            HelmIgnore::parse(&self.read(&join(directory, HELM_IGNORE_FILE))?.unwrap_or_default());
        let is_unread =
            |file: &str| is_documentation(file) || !file.is_empty() && rules.excludes(&inner(file));
        if let Some(problem) = found.problems.iter().find(|problem| !is_unread(&problem.file)) {
            return Err(problem.to_string().replace(render::IGNORE_FILE, HELM_IGNORE_FILE));
        }
        self.blobs.extend(
            found.files.iter().map(|file| (join(directory, &inner(&file.path)), file.blob)),
        );
        let listing =
            found.files.iter().map(|file| (inner(&file.path), file.blob.to_string())).collect();
        Ok(self.listings.entry(directory.to_owned()).or_insert(listing).clone())
    }

    fn read(&mut self, path: &str) -> Result<Option<Vec<u8>>, String> {
        match self.blobs.get(path).copied() {
            Some(blob) => self.at(path, |reader, _, _| reader.read(blob).map(Some)),
            None => self.at(path, Reader::read_path),
        }
    }
}
