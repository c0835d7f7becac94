//! Decrypts sealed values as late as possible: only for clients and nodes that are allowed to read
//! them.
//!
//! The Raft log and State store ciphertext. The leader checks that it can decrypt a file before
//! accepting it. Every server decrypts objects in its responses to clients with read permission,
//! and the leader decrypts the objects that it sends to the nodes whose pods use them
//! (docs/adr/0027-sealed-values.md).

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use model::{GroupKind, Object, Problem, Seal, session::AssignmentUpdate};
use render::{FileResult, PathContent, render_file};
use sops::{Keyring, Whole};
use state::{DesiredObject, View};

use crate::store::Store;

/// The manifests of a file. A file that is sealed as a whole is decrypted first, but its values
/// stay sealed.
pub(crate) fn read_file(path: &str, bytes: &[u8], keyring: &Keyring) -> FileResult {
    let problem = |line: u32, message: String| {
        vec![Problem { file: path.to_owned(), line, field: String::new(), message, reason: None }]
    };
    let nothing = FileResult { path: path.to_owned(), ..FileResult::default() };
    match keyring.open_whole(bytes) {
        None => proven(render_file(path, bytes), keyring),
        Some(Whole::Opened(text)) => proven(render_file(path, text.as_bytes()), keyring),
        Some(Whole::Shut(line, why)) => {
            let message = format!("the whole file is sealed: {why}");
            FileResult { problems: problem(line, message), ..nothing }
        }
        Some(Whole::Unasked) => {
            let message = "the whole file is sealed: only the cluster can read its contents";
            FileResult { warnings: problem(1, message.to_owned()), ..nothing }
        }
    }
}

/// The content of a path for a kustomization; a file that is sealed as a whole is decrypted.
pub(crate) fn shown(found: PathContent, keyring: &Keyring) -> PathContent {
    let PathContent::File(bytes) = &found else { return found };
    match keyring.open_whole(bytes) {
        None => found,
        Some(Whole::Opened(text)) => PathContent::File(text.into_bytes().into()),
        Some(Whole::Shut(_, why)) => PathContent::Unusable(format!("is sealed as a whole: {why}")),
        Some(Whole::Unasked) => PathContent::File([].into()),
    }
}

/// The manifests of a file, with the problems of its seals.
pub(crate) fn proven(mut result: FileResult, keyring: &Keyring) -> FileResult {
    for file in std::mem::take(&mut result.sealed) {
        let problems = keyring.prove(&file);
        result.has_broken_seal |= !problems.is_empty();
        result.problems.extend(problems);
    }
    result
}

/// The problems of SealedSecrets that a commit changes: each value is decrypted once as a check,
/// and the plaintext is discarded.
pub(crate) fn unopened(wanted: &[DesiredObject], keyring: &Keyring) -> Vec<Problem> {
    let wrong = |desired: &DesiredObject| {
        let why = keyring.open(&desired.object).err()?;
        let (file, line) = (desired.origin.file.clone(), desired.origin.line);
        Some(Problem {
            file,
            line,
            field: "spec".to_owned(),
            message: why.to_string(),
            reason: None,
        })
    };
    wanted
        .iter()
        .filter(|desired| Seal::is_of_controller(&desired.object))
        .filter_map(wrong)
        .collect()
}

/// Decrypts objects from State.
#[derive(Clone)]
pub struct Opener {
    store: Store,
    keyring: Arc<Keyring>,
}

impl Opener {
    /// An opener for the objects in this server's State, with these keys.
    pub fn new(store: Store, keyring: Arc<Keyring>) -> Self {
        Self { store, keyring }
    }

    /// The keys that decrypt sealed files.
    pub fn keyring(&self) -> Arc<Keyring> {
        self.keyring.clone()
    }

    /// The recipients of new sealed values.
    pub fn recipients(&self) -> Vec<String> {
        self.keyring.recipients().to_vec()
    }

    /// The object with decrypted values. An object that cannot be decrypted is returned as stored.
    /// So is an object that was never in Git, because only verified files may be decrypted. One
    /// that a rollback or an annotation has retained still has its seal, which no API write can
    /// set.
    pub fn open(&self, object: &Object) -> Object {
        let is_sealed = object.annotation(Seal::NAME).is_some();
        let view = self.store.view();
        let origin = view.origin(object.key());
        if !is_sealed || origin.is_none() && object.annotation("mainstay.io/commit").is_none() {
            return object.clone();
        }
        self.keyring.open(object).unwrap_or_else(|why| {
            let (file, line) = origin.map(|o| (o.file.as_str(), o.line)).unwrap_or_default();
            tracing::error!(
                event = "stays sealed", object = %object.key(), file, line, %why,
                "cannot decrypt the object, so its values stay encrypted; check the key"
            );
            object.clone()
        })
    }

    /// An assignment for an agent, with decrypted values.
    pub fn open_for_agent(&self, mut desired: AssignmentUpdate) -> AssignmentUpdate {
        for object in &mut desired.upserts {
            if object.annotation(Seal::NAME).is_some() {
                *object = self.open(object);
            }
        }
        desired
    }

    /// Why an object of the applied commit cannot be decrypted, if any. The message does not
    /// identify the object, because every client can read it.
    pub fn failure(&self) -> Option<String> {
        let view = self.store.view();
        let kinds = [GroupKind::of::<Secret>(), GroupKind::of::<ConfigMap>()];
        let shut = kinds.iter().any(|kind| self.has_shut(&view, kind));
        let why = "cannot decrypt sealed values on this server: give it the same key as the other servers \
             (source.decryption.ageKeyFile); its log lists the affected files";
        shut.then(|| why.to_owned())
    }

    fn has_shut(&self, view: &View, kind: &GroupKind) -> bool {
        let sealed = view.origins_of(kind).filter_map(|(key, _)| view.object(key));
        let copies =
            canary::active(view).flat_map(|one| &one.members).flat_map(canary::Member::copies);
        let sealed = sealed.chain(copies.filter_map(|key| view.object(&key)));
        let mut sealed = sealed.filter(|object| object.annotation(Seal::NAME).is_some());
        sealed.any(|object| self.keyring.open(object).is_err())
    }
}
