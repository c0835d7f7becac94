//! Serializes objects into a response, in the requested form.

use std::{borrow::Cow, fmt, io::Write, sync::Arc};

use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use flate2::{Compression, write::GzEncoder};
use futures_util::stream;
use kinds::KindInfo;
use model::{Object, Seal, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};
use smol_str::SmolStr;

use super::{
    ParsedRequest,
    table::{self, Include},
};
use crate::{
    Backend, Failure, gzip,
    negotiate::{self, Form, Format, ResponseFormat},
    protobuf::encode::encode,
};

/// Bytes of a list that are buffered before sending: large enough to keep per-chunk overhead low,
/// and small enough that many concurrent lists need little memory.
const CHUNK_BYTES: usize = 64 << 10;

/// Responses of at least this size are compressed for clients that accept gzip: Kubernetes' own
/// threshold. For smaller responses, compression takes more time than it saves.
const GZIP_BYTES_MIN: usize = 128 << 10;

/// The form of a response.
#[derive(Clone, Debug)]
pub(super) struct Shape {
    pub(super) info: Arc<KindInfo>,
    /// The requested version of the objects.
    pub(super) api_version: SmolStr,
    pub(super) accepted: ResponseFormat,
    pub(super) include: Include,
    pretty: bool,
    gzip: bool,
    prefers_protobuf: bool,
    opener: Opener,
    pub(super) now: Timestamp,
}

/// Decrypts sealed values.
#[derive(Clone)]
pub(super) struct Opener(pub(super) Arc<dyn Backend>);

impl fmt::Debug for Opener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Opener")
    }
}

/// The `metadata` of a list.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ListMeta {
    pub(super) resource_version: String,
    #[serde(rename = "continue", skip_serializing_if = "String::is_empty")]
    pub(super) continue_token: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) remaining_item_count: Option<usize>,
}

impl Shape {
    pub(super) fn of(ask: &ParsedRequest, list: bool, now: Timestamp) -> Result<Self, Failure> {
        let protobuf = negotiate::protobuf_form(&ask.headers, list);
        let accepted =
            negotiate::accepted(&ask.headers, list, ask.verb == "watch").or_else(|failure| {
                let is_known =
                    kinds::codec::types::of_kind(&ask.api_version, &ask.info.kind).is_some();
                let form =
                    protobuf.filter(|form| is_known && *form == Form::Objects).ok_or(failure)?;
                Ok::<_, Failure>(ResponseFormat { format: Format::Protobuf, form })
            })?;
        let include = match accepted.form {
            Form::Table(_) => Include::of(&ask.query)?,
            _ => Include::default(),
        };
        let pretty = ask.query.flag("pretty").unwrap_or_default();
        let gzip = gzip::is_accepted(&ask.headers);
        let (info, api_version) = (ask.info.clone(), ask.api_version.clone());
        let opener = ask.opener.clone();
        Ok(Self {
            info,
            api_version,
            accepted,
            include,
            pretty,
            gzip,
            prefers_protobuf: protobuf.is_some(),
            opener,
            now,
        })
    }

    /// Whether the response contains objects as they are stored.
    pub(super) fn is_stored(&self) -> bool {
        self.info.is_shown_as_stored(&self.api_version)
    }

    /// An object at the requested version, with its sealed values decrypted.
    pub(super) fn json<'a>(&self, object: &'a Object) -> Cow<'a, [u8]> {
        if object.annotation(Seal::NAME).is_some() {
            let opened = self.opener.0.opened(object).value();
            let shown = self.info.served_at(&self.api_version, opened);
            return Cow::Owned(shown.to_string().into_bytes());
        }
        if let Some(lease) = kinds::node_lease::renewed(object, || self.opener.0.now()) {
            return Cow::Owned(lease.to_string().into_bytes());
        }
        if self.is_stored() {
            return Cow::Borrowed(object.bytes());
        }
        let shown = self.info.served_at(&self.api_version, object.value());
        Cow::Owned(shown.to_string().into_bytes())
    }

    /// A response with one object.
    pub(super) fn one(&self, code: StatusCode, object: &Object) -> Response {
        match self.accepted.form {
            Form::Objects => self.bytes(code, self.json(object).into_owned()),
            Form::Metadata => self.bytes(code, metadata_of(object)),
            Form::Table(version) => {
                let meta = json!({ "resourceVersion": object.revision().to_string() });
                let mut body = table::head(self, version, &meta.to_string());
                table::row(self, object, self.now, &mut body);
                body.extend_from_slice(b"]}");
                self.bytes(code, body)
            }
        }
    }

    /// A response that is not a stored object.
    pub(super) fn value(&self, code: StatusCode, value: &Value) -> Response {
        self.bytes(code, value.to_string().into_bytes())
    }

    /// A response with this JSON in the requested format.
    fn bytes(&self, code: StatusCode, mut json: Vec<u8>) -> Response {
        let media = match self.accepted.format {
            Format::Yaml => {
                json = reread(&json, |value| serde_yaml::to_string(value).ok());
                "application/yaml"
            }
            Format::Protobuf => {
                match serde_json::from_slice(&json).ok().as_ref().and_then(encode) {
                    Some(encoded) => {
                        json = encoded;
                        negotiate::PROTOBUF
                    }
                    None => "application/json",
                }
            }
            Format::Json => {
                if self.pretty {
                    json = reread(&json, |value| serde_json::to_string_pretty(value).ok());
                }
                json.push(b'\n');
                "application/json"
            }
        };
        let headers = [(header::CONTENT_TYPE, HeaderValue::from_static(media))];
        if self.gzip && json.len() >= GZIP_BYTES_MIN {
            let pieces = vec![Bytes::from(json)];
            let body = Body::from_stream(compressed(pieces.into_iter()));
            return gzip::marked((code, headers, body));
        }
        (code, headers, json).into_response()
    }

    /// A list response. Each chunk is built once the client has read the previous one, so a large
    /// list needs only one chunk of memory.
    pub(super) fn list(&self, meta: &ListMeta, objects: Vec<Object>) -> Response {
        let meta = serde_json::to_string(meta).unwrap_or_default();
        let size: usize = objects.iter().map(|object| object.bytes().len()).sum();
        let pieces = Pieces { shape: self.clone(), meta: Some(meta), objects: objects.into_iter() };
        if self.accepted.format != Format::Json || self.pretty {
            let whole: Vec<u8> = pieces.flat_map(|piece| piece.to_vec()).collect();
            return self.bytes(StatusCode::OK, whole);
        }
        let headers = [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
        if size < CHUNK_BYTES {
            let mut whole: Vec<u8> = pieces.flat_map(|piece| piece.to_vec()).collect();
            whole.push(b'\n');
            return (headers, whole).into_response();
        }
        let end = std::iter::once(Bytes::from_static(b"\n"));
        let pieces = pieces.chain(end);
        if self.gzip && size >= GZIP_BYTES_MIN {
            let body = Body::from_stream(compressed(pieces));
            return gzip::marked((StatusCode::OK, headers, body));
        }
        let body = Body::from_stream(stream::iter(pieces.map(Ok::<_, std::io::Error>)));
        (headers, body).into_response()
    }

    fn list_head(&self, meta: &str) -> Vec<u8> {
        match self.accepted.form {
            Form::Table(version) => table::head(self, version, meta),
            Form::Metadata => head("PartialObjectMetadataList", "meta.k8s.io/v1", meta),
            Form::Objects => head(&self.info.list_kind, &self.api_version, meta),
        }
    }

    fn item(&self, object: &Object, out: &mut Vec<u8>) {
        match self.accepted.form {
            Form::Objects => out.extend_from_slice(&self.json(object)),
            // In protobuf items have no kind, and client-go compares them with single objects.
            Form::Metadata if self.prefers_protobuf => {
                out.extend(format!(r#"{{"metadata":{}}}"#, raw_metadata(object)).bytes())
            }
            Form::Metadata => out.extend(metadata_of(object)),
            Form::Table(_) => table::row(self, object, self.now, out),
        }
    }
}

fn head(kind: &str, api_version: &str, meta: &str) -> Vec<u8> {
    let (kind, api_version) = (json!(kind), json!(api_version));
    format!(r#"{{"kind":{kind},"apiVersion":{api_version},"metadata":{meta},"items":["#)
        .into_bytes()
}

/// The chunks of a list response.
struct Pieces {
    shape: Shape,
    /// The metadata of the list; `None` after the head is sent.
    meta: Option<String>,
    objects: std::vec::IntoIter<Object>,
}

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let (mut out, mut first) = match self.meta.take() {
            Some(meta) => (self.shape.list_head(&meta), true),
            None if self.objects.len() == 0 => return None,
            None => (Vec::with_capacity(CHUNK_BYTES + (CHUNK_BYTES >> 2)), false),
        };
        while out.len() < CHUNK_BYTES {
            let Some(object) = self.objects.next() else { break };
            if !std::mem::take(&mut first) {
                out.push(b',');
            }
            self.shape.item(&object, &mut out);
        }
        if self.objects.len() == 0 {
            out.extend_from_slice(b"]}");
        }
        Some(out.into())
    }
}

fn raw_metadata(object: &Object) -> &str {
    #[derive(Deserialize)]
    struct Parts<'a> {
        #[serde(borrow)]
        metadata: &'a RawValue,
    }
    let parts: Option<Parts<'_>> = serde_json::from_slice(object.bytes()).ok();
    parts.map_or("{}", |parts| parts.metadata.get())
}

/// The metadata of an object.
pub(super) fn metadata_of(object: &Object) -> Vec<u8> {
    let metadata = raw_metadata(object);
    format!(
        r#"{{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":{metadata}}}"#
    )
    .into_bytes()
}

fn reread(json: &[u8], write: impl Fn(&Value) -> Option<String>) -> Vec<u8> {
    let value: Option<Value> = serde_json::from_slice(json).ok();
    value.and_then(|value| write(&value)).map_or_else(|| json.to_vec(), String::into_bytes)
}

/// The status of a success without an object.
pub(super) fn success(code: StatusCode) -> Value {
    let mut body =
        json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success" });
    if code != StatusCode::OK {
        body["code"] = code.as_u16().into();
    }
    body
}

/// Compresses chunks on demand: compressed bytes are buffered at most until the next chunk.
fn compressed(
    pieces: impl Iterator<Item = Bytes> + Send + 'static,
) -> impl stream::Stream<Item = std::io::Result<Bytes>> + Send + 'static {
    let mut pieces = pieces;
    let mut encoder = Some(GzEncoder::new(Vec::new(), Compression::fast()));
    stream::iter(std::iter::from_fn(move || {
        let mut open = encoder.take()?;
        let done = match pieces.next() {
            Some(piece) => open.write_all(&piece).map(|()| {
                let ready = std::mem::take(open.get_mut());
                encoder = Some(open);
                ready
            }),
            None => open.finish(),
        };
        Some(done.map(Bytes::from))
    }))
}
