//! Which versions of a Deployment were stable, and which took steps. This decides whether a commit
//! goes back or forward, whatever its message says.
//!
//! A history is a ConfigMap that is written with each commit that changes the version.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use model::{CommitId, GroupKind, Key, Object, fnv1a};
use serde::{Deserialize, Serialize};
use serde_json::json;
use state::View;

use crate::{record_key, release::NAMESPACE, settings::Plan};

/// The beginning of the names of the records.
pub const PREFIX: &str = "canary-versions-";

const DATA_KEY: &str = "versions.json";

/// Maximum number of stable values of each part, and of attempts.
const ENTRIES_MAX: usize = 10;

/// The part of a [`Fingerprint`] by which an attempt is recognized: the pod spec without the names
/// of its configuration. It stays the same when a generated name or a checksum changes.
pub const PROGRAM: &str = "program";

/// The part for the labels and annotations of the pod template.
pub const METADATA: &str = "metadata";

/// The digests of the parts of a version: those two, its `images`, the rest of its pod `spec`, and
/// each ConfigMap and Secret by its path.
pub type Fingerprint = BTreeMap<String, String>;

/// The versions of one Deployment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionHistory {
    /// The Deployment.
    pub deployment: Key,
    /// The name of its GitSource.
    pub source: String,
    /// Whether the record is from the previous cluster.
    pub is_restored: bool,
    /// The stable values of each part, oldest first, without those that were rolled back. Each part
    /// has its own, so that an image can go back after a later change of the configuration.
    stable: BTreeMap<String, Vec<String>>,
    /// Oldest first.
    attempts: Vec<ReleaseAttempt>,
}

/// A version that has started its steps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseAttempt {
    /// The parts by which it is recognized: its program, and if that was stable, what else was new.
    parts: Fingerprint,
    /// Its steps.
    pub plan: Plan,
    /// The commit whose release of it was aborted.
    pub aborted_in: Option<CommitId>,
}

impl ReleaseAttempt {
    fn matches(&self, version: &Fingerprint) -> bool {
        self.parts.iter().all(|(part, digest)| version.get(part) == Some(digest))
    }
}

impl VersionHistory {
    /// A history without versions.
    pub fn new(deployment: &Key, source: &str) -> Self {
        Self {
            deployment: deployment.clone(),
            source: source.to_owned(),
            is_restored: false,
            stable: BTreeMap::new(),
            attempts: Vec::new(),
        }
    }

    /// The history in a record. One that cannot be read is replaced by the next commit.
    pub fn read(record: &Object) -> Option<Self> {
        let history: Self =
            serde_json::from_str(record.view::<ConfigMap>()?.data.as_ref()?.get(DATA_KEY)?).ok()?;
        (key_for(&history.deployment) == *record.key()).then_some(history)
    }

    /// The record.
    pub fn to_object(&self) -> Option<Object> {
        let metadata = json!({ "name": key_for(&self.deployment).name, "namespace": NAMESPACE });
        let data = json!({ DATA_KEY: json!(self).to_string() });
        Object::from_value(
            &json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data }),
        )
        .ok()
    }

    /// The file on the status branch. It lacks the digests of Secrets, which would confirm guesses.
    pub fn export(mut self) -> Option<Vec<u8>> {
        let is_public = |part: &String| !part.starts_with("Secret/");
        self.stable.retain(|part, _| is_public(part));
        self.attempts.retain(|attempt| attempt.parts.keys().all(is_public));
        serde_json::to_vec_pretty(&Self { is_restored: false, ..self }).ok()
    }

    /// The record for such a file.
    pub fn import(file: &[u8]) -> Option<Object> {
        Self { is_restored: true, ..serde_json::from_slice(file).ok()? }.to_object()
    }

    /// Whether its Deployment is gone, and not just waiting for the first commit after a rebuild.
    pub fn is_orphaned(&self, view: &View) -> bool {
        view.object(&self.deployment).is_none()
            && (!self.is_restored || view.head_of(&self.source).is_some())
    }

    /// Records that a version is stable. If it was before, the later ones were rolled back.
    pub fn record_stable(&mut self, version: &Fingerprint) {
        // Generated names would pile up.
        if self.stable.len() > version.len() + 2 * ENTRIES_MAX {
            self.stable.retain(|part, _| version.contains_key(part));
        }
        for (part, digest) in version {
            let values = self.stable.entry(part.clone()).or_default();
            values
                .truncate(values.iter().position(|value| value == digest).unwrap_or(values.len()));
            push_limited(values, digest.clone());
        }
        for attempt in self.attempts.iter_mut().filter(|attempt| attempt.matches(version)) {
            attempt.aborted_in = None;
        }
    }

    /// Records the parts of the stable version about which nothing is known.
    pub fn complete_stable(&mut self, version: Fingerprint) {
        for (part, digest) in version {
            self.stable.entry(part).or_insert(vec![digest]);
        }
    }

    /// Records that a version takes these steps, or that they were aborted.
    pub fn record_attempt(
        &mut self,
        version: &Fingerprint,
        plan: Plan,
        aborted_in: Option<CommitId>,
    ) {
        let is_new_program =
            version.get(PROGRAM).is_some_and(|digest| !self.is_current(PROGRAM, digest));
        let mut parts = version.clone();
        parts.retain(|part, digest| {
            part == PROGRAM || !is_new_program && !self.is_current(part, digest)
        });
        let earlier = self.attempts.extract_if(.., |earlier| earlier.parts == parts).last();
        let aborted_in =
            aborted_in.map(|now| earlier.and_then(|one| one.aborted_in).unwrap_or(now));
        // What takes steps goes forward, and must be promoted again.
        for (part, values) in &mut self.stable {
            if values.last() != version.get(part) {
                values.retain(|value| Some(value) != version.get(part));
            }
        }
        push_limited(&mut self.attempts, ReleaseAttempt { parts, plan, aborted_in });
    }

    /// How many stable versions back a version is, by its oldest part; `None` if a part was never
    /// stable, or was rolled back. Configuration that is forgotten comes with its template.
    pub fn distance(&self, version: &Fingerprint) -> Option<usize> {
        let of_part = |(part, digest): (&String, &String)| match self.stable.get(part) {
            Some(values) => values.iter().rev().position(|value| value == digest),
            None => (!self.stable.is_empty()).then_some(0),
        };
        let mut parts =
            version.iter().filter(|(part, _)| ![PROGRAM, METADATA].contains(&part.as_str()));
        match parts.try_fold(0, |oldest, part| Some(of_part(part)?.max(oldest)))? {
            // Chart labels and checksums count only if nothing else changes.
            0 => of_part(version.get_key_value(METADATA)?),
            distance => Some(distance),
        }
    }

    /// The last attempt with a version, unless what it brought is stable now.
    pub fn unpromoted(&self, version: &Fingerprint) -> Option<&ReleaseAttempt> {
        self.attempts.iter().rev().find(|attempt| {
            attempt.matches(version)
                && attempt.parts.iter().any(|(part, digest)| !self.is_current(part, digest))
        })
    }

    /// Whether a change of versions undoes what a release has brought.
    pub fn undoes_release(&self, from: &Fingerprint, to: &Fingerprint) -> bool {
        self.distance(to).is_some()
            && self.attempts.iter().any(|attempt| attempt.matches(from) && !attempt.matches(to))
    }

    fn is_current(&self, part: &str, digest: &String) -> bool {
        self.stable.get(part).and_then(|values| values.last()) == Some(digest)
    }
}

fn push_limited<T>(entries: &mut Vec<T>, entry: T) {
    entries.push(entry);
    entries.drain(..entries.len().saturating_sub(ENTRIES_MAX));
}

/// The key of the record for a Deployment.
pub fn key_for(deployment: &Key) -> Key {
    record_key(&format!(
        "{PREFIX}{}.{:016x}",
        deployment.namespace,
        fnv1a(deployment.name.as_bytes())
    ))
}

/// Whether a key is that of a record.
pub fn is_record(key: &Key) -> bool {
    key.name.starts_with(PREFIX) && key.namespace == NAMESPACE && key.is::<ConfigMap>()
}

/// All records.
pub fn records(view: &View) -> impl Iterator<Item = &Object> {
    view.of_kind(&GroupKind::of::<ConfigMap>(), Some(NAMESPACE)).filter(|one| is_record(one.key()))
}
