//! The plaintext of the file that a write changes: sealed values are decrypted for the change, and
//! sealed again before other code sees them (docs/adr/0027-sealed-values.md).

use std::collections::BTreeSet;

use apiserver::NO_KEY;
use k8s_openapi::api::core::v1::Secret;
use kinds::Kinds;
use model::{GroupKind, Key, Problem, Timestamp};
use render::{
    PathContent,
    edit::{self, Repository, Rewritten},
    render_file,
    sealed::{Rule, is_sealed},
};
use serde_json::Value;
use sops::{Fault, Order, Plain};

use super::gather::EditBase;

/// The file of an object, while a write changes it.
pub(super) struct PlaintextFile<'a> {
    edit_base: &'a EditBase<'a>,
    /// The repository with its sealed values.
    repository: &'a Repository<'a>,
    before: &'a Rewritten,
    key: &'a Key,
    /// The sealed file; `None` for a file in plaintext.
    opened: Option<SealedFile>,
    /// The commit with this file in plaintext.
    pub(super) plain: Rewritten,
}

struct SealedFile {
    path: String,
    sealed: Vec<u8>,
    plain: Plain,
}

impl<'a> PlaintextFile<'a> {
    /// Decrypts the file of an object, if it is sealed.
    pub(super) fn open(
        edit_base: &'a EditBase<'a>,
        repository: &'a Repository<'a>,
        before: &'a Rewritten,
        key: &'a Key,
    ) -> Result<Self, Problem> {
        let manifests = before.manifests.with_custom(repository.kinds, &mut BTreeSet::new());
        let path = manifests.object(key).map(|found| found.file);
        let bytes = path.as_ref().and_then(|path| match before.files.get(path) {
            Some(changed) => changed.clone(),
            None => match (repository.find)(path) {
                PathContent::File(bytes) => Some(bytes.to_vec()),
                _ => None,
            },
        });
        if let Some(path) = path.as_ref().filter(|path| edit_base.is_sealed_whole(path)) {
            let why = "the whole file is sealed: edit it with `sops`, or seal only its values";
            return Err(problem(path, why.to_owned()));
        }
        let opened = match (path, bytes.filter(|bytes| is_sealed(bytes))) {
            (Some(path), Some(sealed)) => {
                let plain = edit_base.keyring.open_text(&path, text(&path, &sealed)?)?;
                Some(SealedFile { path, sealed, plain })
            }
            _ => None,
        };
        let mut plain = before.clone();
        if let Some(SealedFile { path, plain: Plain { text, .. }, .. }) = &opened {
            plain = edit::with_file(repository, before, path, text.as_bytes());
            // Without a change, `find` gives the content of this path.
            plain.files.remove(path);
        }
        Ok(Self { edit_base, repository, before, key, opened, plain })
    }

    /// The plaintext of the file, if `path` is its path.
    pub(super) fn find(&self, path: &str) -> Option<PathContent> {
        let opened = self.opened.as_ref().filter(|opened| opened.path == path)?;
        Some(PathContent::File(opened.plain.text.as_bytes().into()))
    }

    /// The commit with its values sealed: the changed file is sealed with the same keys as before.
    pub(super) fn seal(&self, made: Rewritten) -> Result<Rewritten, Problem> {
        let Some(SealedFile { path, sealed, plain }) = &self.opened else {
            return self.seal_first(made);
        };
        self.stays_inside(path, &made)?;
        match made.files.get(path) {
            // The write deletes the file.
            Some(None) => Ok(made),
            Some(Some(bytes)) => {
                let now = written(self.edit_base.now);
                let again = or_plain(path, bytes, |text| plain.seal(path, text, &now))?;
                Ok(edit::with_file(self.repository, &made, path, &again))
            }
            None => {
                let mut made = edit::with_file(self.repository, &made, path, sealed);
                if !self.before.files.contains_key(path) {
                    made.files.remove(path);
                }
                Ok(made)
            }
        }
    }

    /// Rejects a write that would move values from their sealed file into a patch in plaintext.
    fn stays_inside(&self, path: &str, made: &Rewritten) -> Result<(), Problem> {
        let after = self.values(made);
        let is_same = after.is_none() || after == self.values(&self.plain);
        let is_new = |(other, new): (&String, &Option<Vec<u8>>)| {
            other != path && new.is_some() && self.before.files.get(other) != Some(new)
        };
        if is_same || !made.files.iter().any(is_new) {
            return Ok(());
        }
        let why = format!(
            "this sealed file is also used by other objects, and a patch that changes only {} would be \
             unencrypted: change it for all of them with `sops`, or move the object to its own file",
            self.key
        );
        Err(problem(path, why))
    }

    /// The fields of the object that may be sealed; `None` when they are all empty.
    fn values(&self, commit: &Rewritten) -> Option<[Value; 2]> {
        let value = commit.manifests.object(self.key)?.object.value();
        let values = ["data", "binaryData"].map(|field| value[field].clone());
        let says = |value: &Value| value.as_object().is_some_and(|map| !map.is_empty());
        values.iter().any(says).then_some(values)
    }

    /// Seals the file of a Secret that gets its first value: before, the file had no values to
    /// seal.
    fn seal_first(&self, made: Rewritten) -> Result<Rewritten, Problem> {
        let says = |commit: &Rewritten| self.values(commit).is_some();
        if !self.key.is::<Secret>() || says(self.before) || !says(&made) {
            return Ok(made);
        }
        let path = made.manifests.object(self.key).map(|found| found.file).unwrap_or_default();
        let bytes = made.files.get(&path).cloned().flatten().unwrap_or_default();
        if is_sealed(&bytes) {
            return Ok(made);
        }
        let refused = |remedy: &str| {
            let key = self.key;
            problem(&path, format!("{key} would be stored unencrypted in this file, and {remedy}"))
        };
        if self.edit_base.keyring.recipients().is_empty() {
            return Err(refused(NO_KEY));
        }
        if render_file(&path, &bytes).objects.len() != 1 {
            return Err(refused(
                "the file contains other objects: move it to its own file so that it can be sealed",
            ));
        }
        let sealed = for_cluster(self.edit_base, &path, &bytes)?;
        Ok(edit::with_file(self.repository, &made, &path, &sealed))
    }
}

/// The bytes of a new file with one object. A Secret is sealed for the cluster, unless the cluster
/// has no key.
pub(super) fn new_file(
    edit_base: &EditBase<'_>,
    kinds: &Kinds,
    value: &Value,
) -> Result<Vec<u8>, Problem> {
    let bytes = edit::new_file(kinds, value);
    let text = |field: &str| value[field].as_str().unwrap_or_default();
    let kind = GroupKind::from_api_version(text("apiVersion"), text("kind"));
    if kind != GroupKind::of::<Secret>() || edit_base.keyring.recipients().is_empty() {
        return Ok(bytes);
    }
    let name = value["metadata"]["name"].as_str().unwrap_or_default();
    for_cluster(edit_base, &format!("{name}.yaml"), &bytes)
}

/// A file sealed for the keys of the cluster.
fn for_cluster(edit_base: &EditBase<'_>, path: &str, bytes: &[u8]) -> Result<Vec<u8>, Problem> {
    let (rule, now) = (Rule::usual(), written(edit_base.now));
    let recipients = edit_base.keyring.recipients();
    let order = Order { path, recipients, rule: &rule, only_encrypted: false, now: &now };
    or_plain(path, bytes, |text| sops::seal(text, &order))
}

/// The sealed file; a file without values stays as it is.
fn or_plain(
    path: &str,
    bytes: &[u8],
    seal: impl Fn(&str) -> Result<String, Fault>,
) -> Result<Vec<u8>, Problem> {
    match seal(text(path, bytes)?) {
        Ok(sealed) => Ok(sealed.into_bytes()),
        Err(Fault::Empty(_)) => Ok(bytes.to_vec()),
        Err(fault) => Err(problem(path, fault.to_string())),
    }
}

fn text<'b>(path: &str, bytes: &'b [u8]) -> Result<&'b str, Problem> {
    std::str::from_utf8(bytes).map_err(|_| problem(path, "the file is not valid UTF-8".to_owned()))
}

fn written(now: Timestamp) -> String {
    now.to_time().0.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

fn problem(path: &str, message: String) -> Problem {
    Problem { file: path.to_owned(), message, ..Problem::default() }
}
