//! Converts State to bytes and back.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::{Pod, Service};
use model::{Key, MAIN_SOURCE, Object, RequestId, Revision, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use smol_str::SmolStr;

use super::{
    apply::{DropMark, State},
    command::{Adopt, OutboxItem, Outcome},
    index::digest,
    reading,
    view::{ClusterConfig, Head, Origin, View},
};

/// The data of State without the indexes, which are rebuilt from it. The history is left out: a
/// watch on this replica must list the objects again.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Snapshot<O> {
    version: u16,
    config: Option<ClusterConfig>,
    revision: Revision,
    applied_at: Timestamp,
    /// The head of the main source.
    head: Option<Head>,
    /// The heads of the other sources.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    heads: BTreeMap<SmolStr, Head>,
    exported: Revision,
    outbox: Vec<(u64, OutboxItem)>,
    outbox_next: u64,
    origins: Vec<(Key, Arc<Origin>)>,
    requests: Vec<(RequestId, Vec<Outcome>)>,
    staged: Vec<Adopt>,
    /// They are read as text, one after the other: to decode them would take most of a server's
    /// start.
    objects: Vec<O>,
}

/// An object of a snapshot with all that State must decode of it: most of the work of a start, and
/// independent of the other objects.
#[derive(Debug)]
pub struct SnapshotObject {
    object: Object,
    digest: u64,
}

impl SnapshotObject {
    /// Decodes the text of one object.
    pub fn read(json: &str) -> Result<Self, String> {
        let object = Object::from_canonical(json).map_err(|e| e.to_string())?;
        // The indexes read these kinds.
        object.view::<Pod>();
        object.view::<Service>();
        Ok(Self { digest: digest(&object), object })
    }
}

impl State {
    /// State as bytes: JSON, so that people and later versions can read it.
    pub fn to_snapshot(&self) -> Vec<u8> {
        let view = &self.view;
        let requests = self.request_order.iter();
        let snapshot = Snapshot {
            version: self.version,
            config: view.config.as_deref().cloned(),
            revision: view.revision,
            applied_at: view.applied_at,
            head: view.head().cloned(),
            heads: view.heads.without(MAIN_SOURCE).into_iter().collect(),
            exported: view.exported,
            outbox: view.outbox.iter().map(|(id, item)| (*id, item.clone())).collect(),
            outbox_next: self.outbox_next,
            origins: view.origins.iter().map(|(k, o)| (k.clone(), o.clone())).collect(),
            requests: requests
                .filter_map(|id| Some((*id, self.requests.get(id)?.clone())))
                .collect(),
            staged: self.staged.clone(),
            objects: view.objects.values().collect(),
        };
        // A buffer that grows by doubling would need three times the memory for a moment.
        let mut bytes = Vec::with_capacity(usize::try_from(view.bytes()).unwrap_or_default());
        serde_json::to_writer(&mut bytes, &snapshot).unwrap_or_else(|e| {
            panic!("a snapshot holds only values that serialize, and yet: {e}")
        });
        bytes
    }

    /// Reads State from bytes. It is an error when the bytes are not a snapshot, or come from a
    /// newer version.
    pub fn from_snapshot(bytes: &[u8]) -> Result<Self, String> {
        Self::from_snapshot_with(bytes, |texts| texts.into_iter().map(SnapshotObject::read))
    }

    /// As [`from_snapshot`](Self::from_snapshot), for a caller that has several threads to decode
    /// the objects. `decode` keeps their order.
    pub fn from_snapshot_with<'a, I: Iterator<Item = Result<SnapshotObject, String>>>(
        bytes: &'a [u8],
        decode: impl FnOnce(Vec<&'a str>) -> I,
    ) -> Result<Self, String> {
        let snapshot: Snapshot<&RawValue> = reading::read(bytes).map_err(|e| e.to_string())?;
        let main = snapshot.head.map(|head| (MAIN_SOURCE.into(), head));
        let mut view = View {
            config: snapshot.config.map(Into::into),
            revision: snapshot.revision,
            applied_at: snapshot.applied_at,
            heads: main.into_iter().chain(snapshot.heads).collect(),
            exported: snapshot.exported,
            outbox: snapshot.outbox.into_iter().collect(),
            origins: snapshot.origins.into_iter().collect(),
            ..View::default()
        };
        for object in decode(snapshot.objects.into_iter().map(RawValue::get).collect()) {
            view.restore(object?);
        }
        let owned: Vec<Key> = view.origins.keys().cloned().collect();
        owned.iter().for_each(|key| view.note_drift(key));
        Ok(Self {
            cooled: DropMark::at(view.revision),
            view,
            staged: snapshot.staged,
            request_order: snapshot.requests.iter().map(|(id, _)| *id).collect(),
            requests: snapshot.requests.into_iter().collect(),
            outbox_next: snapshot.outbox_next,
            version: snapshot.version,
        })
    }
}

impl View {
    fn restore(&mut self, SnapshotObject { object, digest }: SnapshotObject) {
        self.index_with_digest(&object, digest);
        self.objects.insert(object.key().clone(), object.lean());
    }
}
