//! The record of a release: a ConfigMap that exists from its commit until one version is left.

use std::collections::BTreeSet;

use k8s_openapi::api::{
    apps::v1::{Deployment, ReplicaSet},
    core::v1::ConfigMap,
};
use kinds::canary::{CanaryStatus, stable_copy_name};
use model::{CommitId, CommitName, GroupKind, Key, Object, Timestamp, fnv1a};
use serde::{Deserialize, Serialize};
use serde_json::json;
use state::{Change, Command, Expect, Op, Part, View};

use crate::{Phase, observation::Observations, settings::Plan};

pub(crate) const NAMESPACE: &str = "kube-system";
const PREFIX: &str = "canary-release-";
const DATA_KEY: &str = "release.json";

/// The Deployments that advance together, and their progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    /// The name of the record.
    pub name: String,
    /// The commit that started the release.
    pub commit: CommitName,
    /// The part that users see.
    pub status: CanaryStatus,
    /// The Deployments; none once a later commit has taken them over.
    pub members: Vec<Member>,
    /// The objects that left Git with the commit, and are deleted with the stable version.
    pub deferred: BTreeSet<Key>,
    /// The ReplicaSets that get no more traffic, and are scaled to zero.
    pub retired: BTreeSet<Key>,
    /// Since when the release waits for pods, or when it ended.
    pub since: Option<Timestamp>,
    /// For how many seconds after `since` the version without traffic keeps its pods.
    pub keep_seconds: Option<u32>,
    /// How long pods may take to become available, unless it is the default of the cluster.
    pub deadline_seconds: Option<i64>,
    /// What is known about the current weight.
    pub observed: Observations,
    /// Whether the record is from the previous cluster, and waits for the source's first commit.
    pub is_restored: bool,
    /// Whether the pods that stay after the promotion were replaced, to end their connections.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_drained: bool,
    /// The members that were aborted for the fault of another one, or before any step.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub blameless: BTreeSet<Key>,
}

/// One Deployment of a release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The Deployment.
    pub deployment: Key,
    /// The name of the stable ReplicaSet.
    pub stable: String,
    /// The last commit with the stable version.
    pub stable_commit: CommitId,
    /// The ConfigMaps and Secrets of which the stable version has copies.
    pub copied: BTreeSet<Key>,
    /// What tells the new version from another with the same pod template.
    pub config_revision: Option<String>,
}

impl Member {
    /// `shop/web`
    pub fn name(&self) -> String {
        format!("{}/{}", self.deployment.namespace, self.deployment.name)
    }

    /// The stable ReplicaSet.
    pub fn stable_key(&self) -> Key {
        Key::of::<ReplicaSet>(&self.deployment.namespace, &self.stable)
    }

    /// The stable version's copy of a ConfigMap or Secret.
    pub fn copy_of(&self, key: &Key) -> Key {
        Key::new(
            key.kind.clone(),
            &self.deployment.namespace,
            &stable_copy_name(&self.stable, &key.name),
        )
    }

    /// All its copies.
    pub fn copies(&self) -> impl Iterator<Item = Key> {
        self.copied.iter().map(|key| self.copy_of(key))
    }
}

impl Release {
    /// A release without members. A commit may be applied twice, so its name includes the time.
    pub fn new(commit: CommitName, at: Timestamp) -> Self {
        let name = format!("{PREFIX}{:016x}", fnv1a(format!("{commit} {}", at.0).as_bytes()));
        let (status, members, deferred, retired, observed) = Default::default();
        Self {
            name,
            commit,
            status,
            members,
            deferred,
            retired,
            observed,
            since: None,
            keep_seconds: None,
            deadline_seconds: None,
            is_drained: false,
            blameless: BTreeSet::new(),
            is_restored: false,
        }
    }

    /// The release in a stored record. [`crate::unreadable`] has the records that yield none.
    pub fn of(record: &Object) -> Option<&Self> {
        Self::read(record)?.as_ref().ok()
    }

    /// The content of a record; `None` for other objects.
    pub fn read(record: &Object) -> Option<&Result<Self, RecordError>> {
        let parse = |record: &Object| {
            let text = record.view::<ConfigMap>().and_then(|map| map.data.as_ref()?.get(DATA_KEY));
            let release: Self = serde_json::from_str(text.ok_or(RecordError::Empty)?)?;
            if release.name == record.key().name {
                Ok(release)
            } else {
                Err(RecordError::WrongName)
            }
        };
        is_record(record.key()).then(|| record.gist(parse))?
    }

    /// The record.
    pub fn to_object(&self) -> Object {
        let value = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": self.name, "namespace": NAMESPACE },
            "data": { DATA_KEY: json!(self).to_string() },
        });
        Object::from_value(&value)
            .unwrap_or_else(|error| panic!("a record is a ConfigMap: {error}"))
    }

    /// The command that replaces a record, unless it has changed meanwhile.
    pub fn replace(&self, record: &Object) -> Command {
        let (object, expect) = (self.to_object(), Expect::At(record.revision()));
        Command::Write(vec![Op::Put { object, expect, part: Part::Main }])
    }

    /// Whether the stable version is still needed.
    pub fn is_unfinished(&self) -> bool {
        !self.members.is_empty() && self.status.phase != Phase::Promoted
    }

    /// Its strategy and steps.
    pub fn plan(&self) -> Plan {
        Plan { strategy: self.status.strategy, steps: self.status.steps.clone() }
    }

    /// Whether all steps have ended, and the promotion is next.
    pub fn awaits_promotion(&self) -> bool {
        self.status.phase == Phase::Progressing && self.status.step >= self.status.steps.len()
    }

    /// The file on the status branch from which a rebuilt cluster continues.
    pub fn export(&self) -> Option<Vec<u8>> {
        let lasting = || Self {
            since: None,
            observed: Observations::default(),
            is_restored: false,
            ..self.clone()
        };
        serde_json::to_vec_pretty(&self.is_unfinished().then(lasting)?).ok()
    }

    /// The record for such a file.
    pub fn import(file: &[u8]) -> Result<Object, RecordError> {
        let release = Self { is_restored: true, ..serde_json::from_slice(file)? };
        is_record_name(&release.name).then(|| release.to_object()).ok_or(RecordError::WrongName)
    }
}

/// Why the record of a release cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The ConfigMap lacks the release.
    #[error("it has no {DATA_KEY}")]
    Empty,
    /// The JSON is damaged, or in a format that this version does not know.
    #[error("{0}")]
    Malformed(#[from] serde_json::Error),
    /// The release is not the one that the record is named after.
    #[error("it has the wrong name")]
    WrongName,
}

fn is_record_name(name: &str) -> bool {
    let is_hex = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    name.strip_prefix(PREFIX).is_some_and(|id| id.len() == 16 && id.bytes().all(is_hex))
}

/// The key of the record with this name.
pub fn record_key(name: &str) -> Key {
    Key::of::<ConfigMap>(NAMESPACE, name)
}

/// Whether a key is that of a record.
pub fn is_record(key: &Key) -> bool {
    is_record_name(&key.name) && key.namespace == NAMESPACE && key.is::<ConfigMap>()
}

/// The ConfigMaps of all records, readable or not.
pub(crate) fn stored(view: &View) -> impl Iterator<Item = &Object> {
    view.of_kind(&GroupKind::of::<ConfigMap>(), Some(NAMESPACE))
        .skip_while(|one| one.key().name.as_str() < PREFIX)
        .take_while(|one| one.key().name.starts_with(PREFIX))
        .filter(|one| is_record(one.key()))
}

/// All readable records, including restored ones.
pub fn records(view: &View) -> impl Iterator<Item = (&Object, &Release)> {
    stored(view).filter_map(|record| Some((record, Release::of(record)?)))
}

/// The releases that are in effect.
pub fn active(view: &View) -> impl Iterator<Item = &Release> {
    records(view).map(|(_, release)| release).filter(|release| !release.is_restored)
}

/// The release that a Deployment is in.
pub fn of_deployment<'a>(view: &'a View, key: &Key) -> Option<(&'a Release, &'a Member)> {
    key.is::<Deployment>().then_some(())?;
    active(view).find_map(|release| {
        Some((release, release.members.iter().find(|one| one.deployment == *key)?))
    })
}

/// The Deployments that the change of a record concerns.
pub fn changed(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.old.iter().chain(&change.new).filter_map(Release::read).any(Result::is_err) {
        let all = view.of_kind(&GroupKind::of::<Deployment>(), None);
        return all.map(|deployment| deployment.key().clone()).collect();
    }
    let releases = change.old.iter().chain(&change.new).filter_map(Release::of);
    let names = releases
        .flat_map(|release| &release.status.deployments)
        .filter_map(|path| path.split_once('/'));
    names.map(|(namespace, name)| Key::of::<Deployment>(namespace, name)).collect()
}
