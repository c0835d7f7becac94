//! Opens sealed values as late as possible: only for clients and nodes that may read them.
//!
//! The log and State hold ciphertext. The leader checks that it can open a file before it accepts
//! the file. Every server opens objects in its answers to clients with the right to read them, and
//! the leader opens the objects that it sends to the nodes of the pods that use them
//! (docs/adr/0027-sealed-values.md).

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use model::{GroupKind, Object, Problem, Seal, session::AssignmentUpdate};
use render::{FileResult, PathContent, render_file};
use sops::{Keyring, Whole};
use state::{DesiredObject, View};

use crate::store::Store;

/// The manifests of a file. A file that is sealed as a whole is opened first, but its values stay
/// sealed.
pub(crate) fn read_file(path: &str, bytes: &[u8], keyring: &Keyring) -> FileResult {
    let problem = |line: u32, message: String| {
        vec![Problem { file: path.to_owned(), line, field: String::new(), message }]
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
            let message = "the whole file is sealed: what it says is known to the cluster alone";
            FileResult { warnings: problem(1, message.to_owned()), ..nothing }
        }
    }
}

/// The content of a path for a kustomization; a file that is sealed as a whole is opened.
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
        result.problems.extend(keyring.prove(&file));
    }
    result
}

/// The problems of SealedSecrets that a commit changes: each value is opened once as a check, and
/// the plain text is dropped.
pub(crate) fn unopened(wanted: &[DesiredObject], keyring: &Keyring) -> Vec<Problem> {
    let wrong = |desired: &DesiredObject| {
        let why = keyring.open(&desired.object).err()?;
        let (file, line) = (desired.origin.file.clone(), desired.origin.line);
        Some(Problem { file, line, field: "spec".to_owned(), message: why.to_string() })
    };
    wanted
        .iter()
        .filter(|desired| Seal::is_of_controller(&desired.object))
        .filter_map(wrong)
        .collect()
}

/// Opens objects of State.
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

    /// The keys that open sealed files.
    pub fn keyring(&self) -> Arc<Keyring> {
        self.keyring.clone()
    }

    /// The recipients of new sealed values.
    pub fn recipients(&self) -> Vec<String> {
        self.keyring.recipients().to_vec()
    }

    /// The object with plain values. An object that cannot be opened stays as it is stored. So does
    /// an object that is not from Git, because only checked files may be opened.
    pub fn open(&self, object: &Object) -> Object {
        let is_sealed = object.annotation(Seal::NAME).is_some();
        let view = self.store.view();
        let Some(origin) = view.origin(object.key()).filter(|_| is_sealed) else {
            return object.clone();
        };
        self.keyring.open(object).unwrap_or_else(|why| {
            let (object_key, file, line) = (object.key(), &origin.file, origin.line);
            tracing::error!(event = "stays sealed", object = %object_key, file, line, %why);
            object.clone()
        })
    }

    /// An assignment for an agent, with plain values.
    pub fn open_for_agent(&self, mut desired: AssignmentUpdate) -> AssignmentUpdate {
        for object in &mut desired.upserts {
            if object.annotation(Seal::NAME).is_some() {
                *object = self.open(object);
            }
        }
        desired
    }

    /// The reason why an object of the running commit stays sealed, if one does. The text names no
    /// object, because every client may read the text.
    pub fn failure(&self) -> Option<String> {
        let view = self.store.view();
        let kinds = [GroupKind::of::<Secret>(), GroupKind::of::<ConfigMap>()];
        let shut = kinds.iter().any(|kind| self.has_shut(&view, kind));
        let why = "what is sealed cannot be opened here: give the server the key of the others \
                   (source.decryption.ageKeyFile); its log names the files";
        shut.then(|| why.to_owned())
    }

    fn has_shut(&self, view: &View, kind: &GroupKind) -> bool {
        let sealed = view.origins_of(kind).filter_map(|(key, _)| view.object(key));
        let mut sealed = sealed.filter(|object| object.annotation(Seal::NAME).is_some());
        sealed.any(|object| self.keyring.open(object).is_err())
    }
}
