//! The record of a release in State: what must survive a failover, a rollback and a rebuild.
//!
//! A record is a set of Secrets. The first has the index and the ledger, and the others have the
//! output of the last revisions. Ledger and revisions are gzipped JSON, encrypted for the cluster's
//! age keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use k8s_openapi::api::core::v1::Secret;
use kinds::helm::{
    INDEX_KEY, RECORD_NAMESPACE, RECORD_TYPE, ReleaseIndex, ReleaseRevision, SEALED_KEY,
    record_data, record_problem, unreadable_record,
};
use model::{GroupKind, Key, Object, WrappedKey};
use render::helm::{RenderedRelease, record_key};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use sops::Keyring;
use state::{Command, Expect, Op, Part, View};

use crate::{
    fetch::Pins,
    output::{Document, Field, generated::SecretValues},
};

/// Maximum number of revisions of a release. An older commit is rendered again.
const REVISIONS_MAX: usize = 5;

/// Maximum content of one Secret, so that its base64 fits in a Raft log entry.
const PART_BYTES_MAX: usize = 512 << 10;

/// Maximum size of a compressed revision; Helm's own limit is 1 MiB.
const REVISION_BYTES_MAX: usize = 4 << 20;

/// Maximum size of a record after decompression.
const JSON_BYTES_MAX: u64 = 128 << 20;

/// The key of the content in a cluster without an age key.
const PLAIN_KEY: &str = "plain";

/// The label that all Secrets of one record share.
const RECORD_LABEL: &str = "mainstay.io/helm-record";

/// The label with the name of the release.
const NAME_LABEL: &str = "mainstay.io/release-name";

/// The annotation of a Secret that a rebuilt cluster has taken from the status branch.
const RESTORED: &str = "mainstay.io/restored";

/// What a release carries from one revision to the next.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Ledger {
    pub(crate) values: SecretValues,
    pub(crate) rotations: BTreeMap<String, String>,
    pub(crate) pins: Pins,
    /// The key that seals the release's objects.
    pub(crate) key: Vec<WrappedKey>,
}

/// The output for one set of inputs, in plaintext.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Revision {
    pub(crate) documents: Vec<Document>,
    pub(crate) sealed: BTreeSet<Field>,
    /// The checksums that the chart cannot reproduce.
    pub(crate) checksums: BTreeSet<String>,
    pub(crate) defaults: Value,
    pub(crate) warnings: Vec<String>,
    /// A digest of the encrypted values files.
    pub(crate) encrypted_inputs: String,
    /// A digest of each value in the commit, if the release has generated values.
    pub(crate) value_digests: Option<BTreeMap<String, u64>>,
    /// What this revision adds to the ledger.
    pub(crate) ledger: Ledger,
}

/// The keys of all records, by the label with the name of their release.
pub(crate) struct RecordNames(BTreeMap<String, Vec<Key>>);

impl RecordNames {
    pub(crate) fn of(view: &View) -> Self {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for secret in view.of_kind(&GroupKind::of::<Secret>(), Some(RECORD_NAMESPACE)) {
            let labels = secret.meta().labels.as_ref().filter(|_| !secret.key().name.contains('.'));
            if let Some(name) = labels.and_then(|labels| labels.get(NAME_LABEL)) {
                all.entry(name.clone()).or_default().push(secret.key().clone());
            }
        }
        Self(all)
    }
}

impl Ledger {
    /// Adds what the release has had in another source since.
    pub(crate) fn inherit(&mut self, other: Self) {
        self.values.absorb(other.values);
        self.pins.extend(other.pins);
        self.rotations = other.rotations;
    }
}

/// The record of one release, which may not exist yet.
pub struct Record<'a> {
    view: &'a View,
    keyring: &'a Keyring,
    pub(crate) key: Key,
    pub(crate) index: ReleaseIndex,
}

impl<'a> Record<'a> {
    /// The record of a release of a source.
    pub fn of(view: &'a View, keyring: &'a Keyring, source: &str, release: &str) -> Self {
        let key = record_key(source, release);
        let index = view.object(&key).and_then(ReleaseIndex::of).unwrap_or_else(|| ReleaseIndex {
            source: source.to_owned(),
            release: release.to_owned(),
            recipients: keyring.recipients().to_vec(),
            ..ReleaseIndex::default()
        });
        Self { view, keyring, key, index }
    }

    /// The records of a source.
    pub fn all(
        view: &'a View,
        keyring: &'a Keyring,
        source: &'a str,
    ) -> impl Iterator<Item = Self> {
        view.of_kind(&GroupKind::of::<Secret>(), Some(RECORD_NAMESPACE)).filter_map(move |object| {
            let index = ReleaseIndex::of(object).filter(|index| index.source == source)?;
            Some(Self { view, keyring, key: object.key().clone(), index })
        })
    }

    /// Whether the release has a record.
    pub(crate) fn exists(&self) -> bool {
        self.view.object(&self.key).is_some()
    }

    /// The records that other sources have of the same release.
    pub(crate) fn of_other_sources(&self, names: &RecordNames) -> Vec<Self> {
        let name = label_value(self.index.release.split_once('/').unwrap_or_default().1);
        let others = names.0.get(&name).into_iter().flatten().filter(|key| **key != self.key);
        others
            .filter_map(|key| self.at(key))
            .filter(|other| other.index.release == self.index.release)
            .collect()
    }

    /// When its latest output was stored. The index is also written for other reasons, and the
    /// order of restored records is unknown.
    pub(crate) fn rendered_at(&self) -> Option<model::Revision> {
        let parts = self.index.revisions.iter().flat_map(|entry| self.parts(entry));
        let parts = parts.filter_map(|key| self.view.object(&key));
        parts.filter(|part| part.annotation(RESTORED).is_none()).map(Object::revision).max()
    }

    fn at(&self, key: &Key) -> Option<Self> {
        let index = ReleaseIndex::of(self.view.object(key)?)?;
        Some(Self { view: self.view, keyring: self.keyring, key: key.clone(), index })
    }

    /// The ID of the applied revision.
    pub(crate) fn applied(&self) -> Option<&String> {
        self.index.revisions.first().map(|revision| &revision.id)
    }

    /// Whether an output may be applied: it is recorded, or has the values of the applied revision.
    pub fn accepts(&self, rendered: &RenderedRelease) -> bool {
        rendered.recipients == self.index.recipients
            && (self.has(&rendered.revision) || rendered.base.as_ref() == self.applied())
    }

    pub(crate) fn has(&self, revision: &ReleaseRevision) -> bool {
        self.index.revisions.iter().any(|known| known.id == revision.id)
    }

    /// The ledger. If it cannot be decrypted, the release must not get new passwords silently.
    pub(crate) fn ledger(&self) -> Result<Ledger, String> {
        let Some(first) = self.view.object(&self.key) else { return Ok(Ledger::default()) };
        if let Some(problem) = record_problem(first) {
            return Err(problem);
        }
        if let Some(plain) = record_data(first, PLAIN_KEY).and_then(decompress::<Ledger>) {
            // Nothing authenticates it, and a pin can only select what the repository serves.
            return Ok(Ledger { pins: plain.pins, ..Ledger::default() });
        }
        match record_data(first, SEALED_KEY).and_then(|bytes| self.decode(&self.key.name, bytes)) {
            Some(ledger) => Ok(ledger),
            None if !self.index.has_generated_values => Ok(Ledger::default()),
            None if self
                .keyring
                .recipients()
                .iter()
                .any(|own| self.index.recipients.contains(own)) =>
            {
                Err(unreadable_record(&self.key.name, "its encrypted part is damaged"))
            }
            None => Err(format!(
                "the generated values of release {} are encrypted for {}: add that key to \
                 source.decryption.ageKeyFile on every server, or discard them: remove \
                 releases/{name}* from the status branch, and run `kubectl delete secret -n \
                 {RECORD_NAMESPACE} -l {RECORD_LABEL}={name}`",
                self.index.release,
                self.index.recipients.join(", "),
                name = self.key.name
            )),
        }
    }

    /// A revision and its stored form; `None` if it is incomplete or cannot be decrypted.
    pub(crate) fn load(&self, entry: &ReleaseRevision) -> Option<(Revision, Vec<u8>)> {
        let read = |key: Key| record_data(self.view.object(&key)?, self.data_key());
        let stored = self.parts(entry).map(read).collect::<Option<Vec<_>>>()?.concat();
        Some((self.decode(&self.name_of(entry), &stored)?, stored))
    }

    /// The stored form of a revision.
    pub(crate) fn store(
        &self,
        entry: &ReleaseRevision,
        revision: &Revision,
    ) -> Result<Vec<u8>, String> {
        self.encode(&self.name_of(entry), revision, REVISION_BYTES_MAX)
    }

    /// The commands that make an output the applied revision, one for each Raft log entry. The last
    /// one writes the index, and deletes the record that is taken over, so an interruption leaves
    /// both as they were.
    pub fn apply(
        &self,
        rendered: &RenderedRelease,
        finished_hooks: BTreeSet<String>,
    ) -> Result<Vec<Command>, String> {
        /// Only this part of a revision is needed.
        #[derive(Deserialize)]
        struct Additions {
            ledger: Ledger,
        }
        let mut index = self.index.clone();
        index.finished_hooks.extend(finished_hooks);
        if self.applied() == Some(&rendered.revision.id) {
            let write = (index != self.index).then(|| self.write_index(index, self.ledger()?));
            return Ok(Vec::from_iter(write.transpose()?.map(Command::Write)));
        }
        let added = self.decode::<Additions>(&self.name_of(&rendered.revision), &rendered.stored);
        let added = added.ok_or("the release was rendered for a preview")?.ledger;
        let [donor, predecessor] =
            [&rendered.donor, &rendered.predecessor].map(|key| self.at(key.as_ref()?));
        let mut ledger = self.ledger()?;
        if let Some(donor) = donor.filter(|_| !self.has(&rendered.revision)) {
            ledger.inherit(donor.ledger()?);
            index.finished_hooks.extend(donor.index.finished_hooks);
            // The earlier outputs have values that the release has replaced since.
            index.revisions.clear();
        }
        let predecessor = predecessor.filter(|_| !self.has(&rendered.revision));
        index.certificates = Some(added.values.certificates());
        ledger.values.absorb(added.values);
        ledger.pins.extend(added.pins);
        ledger.rotations = added.rotations;
        let (mut entry, mut commands) = (rendered.revision.clone(), Vec::new());
        entry.parts = rendered.stored.len().div_ceil(PART_BYTES_MAX);
        if !self.has(&entry) {
            commands = self.write_parts(&entry, &rendered.stored)?;
        }
        if ledger.key.is_empty() {
            ledger.key = added.key;
        }
        index.revisions.retain(|other| other.id != entry.id);
        index.revisions.insert(0, entry);
        index.revisions.truncate(REVISIONS_MAX);
        let mut last = self.write_index(index, ledger)?;
        last.extend(predecessor.iter().flat_map(|old| old.delete(|_| true)));
        commands.push(Command::Write(last));
        Ok(commands)
    }

    /// The commands that bring a record up to date, if the keys have changed or an earlier release
    /// has not listed its certificates.
    pub fn refresh(&self) -> Result<Vec<Command>, String> {
        if !self.has_key() {
            Ok(Vec::new())
        } else if self.index.recipients != self.keyring.recipients() {
            self.reseal()
        } else if self.has_unlisted_certificates()? {
            let applied = self.index.revisions.first().and_then(|entry| self.load(entry));
            let certificates = applied.map(|(revision, _)| revision.ledger.values.certificates());
            let index = ReleaseIndex {
                certificates: Some(certificates.unwrap_or_default()),
                ..self.index.clone()
            };
            Ok(vec![Command::Write(self.write_index(index, self.ledger()?)?)])
        } else {
            Ok(Vec::new())
        }
    }

    fn has_unlisted_certificates(&self) -> Result<bool, String> {
        let is_unknown = self.index.certificates.is_none() && self.index.has_generated_values;
        Ok(is_unknown && !self.ledger()?.values.certificates().is_empty())
    }

    fn reseal(&self) -> Result<Vec<Command>, String> {
        let (ledger, mut index, mut commands) = (self.ledger()?, self.index.clone(), Vec::new());
        for entry in &mut index.revisions {
            let Some((revision, _)) = self.load(entry) else { continue };
            entry.id = new_id();
            let stored = self.store(entry, &revision)?;
            entry.parts = stored.len().div_ceil(PART_BYTES_MAX);
            commands.extend(self.write_parts(entry, &stored)?);
        }
        commands.push(Command::Write(self.write_index(index, ledger)?));
        Ok(commands)
    }

    fn write_parts(&self, entry: &ReleaseRevision, stored: &[u8]) -> Result<Vec<Command>, String> {
        let write = |(key, part): (Key, &[u8])| {
            Ok(Command::Write(vec![self.put(&key, &[(self.data_key(), part)])?]))
        };
        self.parts(entry).zip(stored.chunks(PART_BYTES_MAX)).map(write).collect()
    }

    /// Writes the first Secret, and deletes the parts that it does not list.
    fn write_index(&self, mut index: ReleaseIndex, mut ledger: Ledger) -> Result<Vec<Op>, String> {
        index.recipients = self.keyring.recipients().to_vec();
        index.has_generated_values = ledger.values.has_generated();
        match self.has_key() {
            true => ledger.key = self.keyring.object_key(&ledger.key)?.age,
            false => ledger = Ledger { pins: ledger.pins, ..Ledger::default() },
        }
        let content = self.encode(&self.key.name, &ledger, PART_BYTES_MAX)?;
        index.sealed_checksum = self.has_key().then(|| model::fnv1a(&content));
        let put =
            self.put(&self.key, &[(INDEX_KEY, &index.to_bytes()), (self.data_key(), &content)])?;
        let listed =
            BTreeSet::from_iter(index.revisions.iter().flat_map(|entry| self.parts(entry)));
        let unlisted = self.delete(|key| *key != self.key && !listed.contains(key));
        Ok([put].into_iter().chain(unlisted).collect())
    }

    /// Deletes some Secrets of the record.
    fn delete(&self, is_deleted: impl Fn(&Key) -> bool) -> Vec<Op> {
        let is_own = |key: &Key| key.name.split('.').next() == Some(&self.key.name);
        let all = self.view.of_kind(&self.key.kind, Some(RECORD_NAMESPACE));
        let delete = |secret: &Object| Op::Delete {
            key: secret.key().clone(),
            uid: secret.uid().to_owned(),
            grace_seconds: None,
        };
        all.filter(|secret| is_own(secret.key()) && is_deleted(secret.key())).map(delete).collect()
    }

    fn put(&self, key: &Key, data: &[(&str, &[u8])]) -> Result<Op, String> {
        let data =
            BTreeMap::from_iter(data.iter().map(|(key, bytes)| (key, STANDARD.encode(bytes))));
        let (namespace, name) = self.index.release.split_once('/').unwrap_or_default();
        let labels = json!({
            RECORD_LABEL: self.key.name,
            "mainstay.io/release-namespace": label_value(namespace),
            NAME_LABEL: label_value(name),
        });
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": RECORD_TYPE, "data": data,
            "metadata": { "name": key.name, "namespace": key.namespace, "labels": labels },
        });
        let object = Object::from_value(&secret).map_err(|error| error.to_string())?;
        let expect =
            self.view.object(key).map_or(Expect::Absent, |live| Expect::At(live.revision()));
        Ok(Op::Put { object, expect, part: Part::Main })
    }

    fn parts(&self, entry: &ReleaseRevision) -> impl Iterator<Item = Key> + use<> {
        let prefix = format!("{}.{}", self.key.name, entry.id);
        let numbers = 0..entry.parts.min(REVISION_BYTES_MAX / PART_BYTES_MAX);
        numbers.map(move |part| Key::of::<Secret>(RECORD_NAMESPACE, &format!("{prefix}.{part}")))
    }

    /// What the encryption binds a revision to, because the index is not authenticated.
    fn name_of(&self, entry: &ReleaseRevision) -> String {
        format!("{} {}", self.key.name, entry.inputs)
    }

    pub(crate) fn has_key(&self) -> bool {
        !self.keyring.recipients().is_empty()
    }

    fn data_key(&self) -> &'static str {
        if self.has_key() { SEALED_KEY } else { PLAIN_KEY }
    }

    fn encode(
        &self,
        name: &str,
        value: &impl Serialize,
        bytes_max: usize,
    ) -> Result<Vec<u8>, String> {
        let mut bytes = compress(value).map_err(|error| error.to_string())?;
        if self.has_key() {
            bytes = self.keyring.seal_record(name, &bytes)?;
        }
        let too_large = || {
            format!(
                "the record of the release exceeds {bytes_max} compressed bytes: split the release"
            )
        };
        Some(bytes).filter(|bytes| bytes.len() <= bytes_max).ok_or_else(too_large)
    }

    fn decode<T: DeserializeOwned>(&self, name: &str, bytes: &[u8]) -> Option<T> {
        match self.has_key() {
            true => decompress(&self.keyring.open_record(name, bytes)?),
            false => decompress(bytes),
        }
    }
}

/// A Secret from the status branch, as a rebuilt cluster stores it.
pub fn restored(secret: Object) -> Object {
    let mut value = secret.value();
    value["metadata"]["annotations"] = json!({ RESTORED: "true" });
    Object::from_value(&value).ok().filter(kinds::helm::is_record).unwrap_or(secret)
}

/// The ID of a new revision.
pub(crate) fn new_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

fn label_value(text: &str) -> String {
    let allowed = text.chars().filter(|c| c.is_ascii_alphanumeric() || "-.".contains(*c));
    allowed.take(63).collect::<String>().trim_matches(['-', '.']).to_owned()
}

fn compress(value: &impl Serialize) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&serde_json::to_vec(value)?)?;
    encoder.finish()
}

fn decompress<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut json = Vec::new();
    GzDecoder::new(bytes).take(JSON_BYTES_MAX).read_to_end(&mut json).ok()?;
    serde_json::from_slice(&json).ok()
}
