//! Converts State to bytes and back.
//!
//! A snapshot is one JSON value. Its last field, `objects`, has each object on a line of its own,
//! so that they are found without parsing. A snapshot in one line, as earlier releases write it,
//! has the same meaning.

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
struct Snapshot {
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
}

/// The end of a snapshot's first line.
const OBJECTS_PREFIX: &str = r#","objects":["#;
/// A snapshot's last line.
const OBJECTS_END: &str = "\n]}";

/// A snapshot that has no line for each object: only its objects are read here.
#[derive(Deserialize)]
struct OneLine<'a> {
    #[serde(borrow)]
    objects: Vec<&'a RawValue>,
}

impl Snapshot {
    /// Reads a snapshot, leaving its objects as text: decoding them is most of a server's startup
    /// time.
    fn read(bytes: &[u8]) -> Result<(Self, Vec<&str>), String> {
        let fields = |bytes: &[u8]| reading::read::<Self>(bytes).map_err(|e| e.to_string());
        let text = str::from_utf8(bytes).ok().and_then(|text| text.strip_suffix(OBJECTS_END));
        if let Some(mut lines) = text.map(|text| text.split('\n'))
            && let Some(first) = lines.next().and_then(|line| line.strip_suffix(OBJECTS_PREFIX))
        {
            let snapshot = fields(format!("{first}}}").as_bytes())?;
            let objects = lines.map(|line| line.strip_suffix(',').unwrap_or(line));
            return Ok((snapshot, objects.collect()));
        }
        let snapshot = fields(bytes)?;
        let OneLine { objects } = serde_json::from_slice(bytes).map_err(|e| e.to_string())?;
        Ok((snapshot, objects.into_iter().map(RawValue::get).collect()))
    }
}

/// A snapshot object with everything that State must decode of it: most of the startup work, and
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
        };
        // A buffer that grows by doubling would need three times the memory for a moment.
        let room = usize::try_from(view.bytes()).unwrap_or_default() + 2 * view.len();
        let mut bytes = Vec::with_capacity(room);
        serde_json::to_writer(&mut bytes, &snapshot)
            .unwrap_or_else(|e| panic!("cannot serialize the snapshot: {e}"));
        // The closing brace.
        bytes.pop();
        bytes.extend_from_slice(OBJECTS_PREFIX.as_bytes());
        for (number, object) in view.objects().enumerate() {
            bytes.extend_from_slice(if number == 0 { b"\n" } else { b",\n" });
            bytes.extend_from_slice(object.bytes());
        }
        bytes.extend_from_slice(OBJECTS_END.as_bytes());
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
        let (snapshot, objects) = Snapshot::read(bytes)?;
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
        for object in decode(objects) {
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{Command, Entry, Expect, Op, Part};

    fn with_maps(count: usize) -> State {
        let put = |number: usize| {
            let meta = json!({"namespace": "default", "name": format!("map-{number}")});
            let data = json!({"text": "a line,\n]}"});
            let value =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": data});
            let object = Object::from_value(&value).unwrap();
            Op::Put { object, expect: Expect::Any, part: Part::Main }
        };
        let (mut state, write) = (State::default(), Command::Write((0..count).map(put).collect()));
        state.apply(Entry::new(RequestId(1), Timestamp(1), vec![write]));
        state
    }

    /// Earlier releases read a snapshot as JSON, and write it in one line.
    #[test]
    fn multi_line_and_single_line_snapshots_are_equivalent() {
        for count in [0, 1, 3] {
            let lines = with_maps(count).to_snapshot();
            let value: Value = serde_json::from_slice(&lines).unwrap();
            assert_eq!(value["objects"].as_array().unwrap().len(), count);
            assert_eq!(lines.split(|byte| *byte == b'\n').count(), count + 2);
            let one = String::from_utf8(lines.clone()).unwrap().replace('\n', "");
            for bytes in [&lines, one.as_bytes()] {
                assert_eq!(State::from_snapshot(bytes).unwrap().to_snapshot(), lines);
            }
        }
    }

    /// A truncated snapshot must not be mistaken for a State with fewer objects.
    #[test]
    fn truncated_snapshot_is_rejected() {
        let whole = with_maps(3).to_snapshot();
        for end in 0..whole.len() {
            assert!(State::from_snapshot(&whole[..end]).is_err(), "{end} bytes");
        }
    }
}
