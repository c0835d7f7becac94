//! One Kubernetes object.

use std::{any::Any, borrow::Cow, fmt, sync::OnceLock};

use k8s_openapi::{
    Metadata,
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use once_cell::race::OnceBox;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use smol_str::SmolStr;
use triomphe::{Arc, HeaderSlice};

use super::{GroupKind, Key, ReadError, Revision, read, read_slice};

/// One object: canonical JSON (keys sorted, no white space) and a typed view, which is decoded only
/// once.
///
/// Cheap to clone. Lists and watches send [`bytes`](Object::bytes) unchanged. Two objects are equal
/// when their bytes are equal. The decoded view takes several times the memory of the bytes, so
/// objects that are stored in large numbers are [`lean`](Object::lean).
#[derive(Clone)]
pub struct Object(Arc<Inner>);

struct Inner {
    /// Shared by all copies, even if their decoded views differ.
    body: Arc<Body>,
    /// Empty in a lean object, until the first use.
    decoded: OnceBox<Decoded>,
}

/// The decoded parts of an object.
#[derive(Default)]
struct Decoded {
    /// Empty when the typed view has the metadata too.
    meta: OnceLock<Box<ObjectMeta>>,
    /// `None` inside: the bytes cannot be decoded as the type of the first call.
    typed: OnceLock<Option<SharedView>>,
}

/// The owner that controls an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Controller {
    /// Uid of the owner.
    pub uid: SmolStr,
    /// Kind of the owner.
    pub kind: GroupKind,
    /// Name of the owner, in the namespace of the controlled object.
    pub name: SmolStr,
}

impl Controller {
    fn of(owner: &OwnerReference) -> Self {
        let kind = GroupKind::from_api_version(&owner.api_version, &owner.kind);
        Self { uid: owner.uid.as_str().into(), kind, name: owner.name.as_str().into() }
    }
}

/// The summary and the text of an object, in one allocation. The text is the JSON, and behind it
/// the values of spans that were not found in it.
type Body = HeaderSlice<Summary, str>;

/// The values that are needed all the time: they are kept when the decoded view is dropped.
struct Summary {
    key: Key,
    json_bytes: u32,
    api_version: Span,
    /// Empty for an object that was never stored.
    uid: Span,
    revision: Revision,
    is_terminating: bool,
    is_annotated: bool,
    is_owned: bool,
    controller: Option<Box<Controller>>,
    /// See [`Object::gist`].
    gist: OnceBox<Box<dyn Any + Send + Sync>>,
}

/// A part of an object's text, in place of a copy: a server has hundreds of thousands of objects.
#[derive(Clone, Copy)]
struct Span {
    start: u32,
    end: u32,
}

/// Maximum length in bytes of a value that is searched for in the JSON. The search needs no
/// preprocessing, and takes at most this many steps per byte.
const SOUGHT_BYTES_MAX: usize = 128;

impl Span {
    /// The position of `part` in `text`; `part` is appended if it is not found.
    fn place(text: &mut Cow<'_, str>, part: &str) -> Result<Self, ObjectError> {
        let (all, sought) = (text.as_bytes(), part.as_bytes());
        let found = match sought {
            [] => Some(0),
            _ if sought.len() > SOUGHT_BYTES_MAX => None,
            [first, ..] => {
                memchr::memchr_iter(*first, all).find(|at| all[*at..].starts_with(sought))
            }
        };
        let start = found.unwrap_or_else(|| {
            text.to_mut().push_str(part);
            text.len() - part.len()
        });
        Ok(Self { start: offset(start)?, end: offset(start + part.len())? })
    }
}

fn offset(at: usize) -> Result<u32, ObjectError> {
    u32::try_from(at).map_err(|_| ObjectError::TooLarge)
}

type SharedView = std::sync::Arc<dyn TypedView>;

/// A typed view, of any type.
trait TypedView: Any + Send + Sync {
    fn meta(&self) -> &ObjectMeta;
}

impl<T: Metadata<Ty = ObjectMeta> + Send + Sync + 'static> TypedView for T {
    fn meta(&self) -> &ObjectMeta {
        self.metadata()
    }
}

/// The reason why bytes are not an object.
#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    /// The bytes are not JSON.
    #[error("{0}")]
    Json(#[from] serde_json::Error),
    /// The JSON does not have the fields of an object.
    #[error("{0}")]
    Shape(#[from] ReadError),
    /// A field of the object's identity is missing.
    #[error("{0} is required")]
    Missing(&'static str),
    /// The JSON is larger than any limit of the API or of a commit allows.
    #[error("an object must be smaller than 4 GiB")]
    TooLarge,
}

/// The fields that every object has.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Head {
    api_version: Option<SmolStr>,
    kind: Option<SmolStr>,
    metadata: Option<ObjectMeta>,
}

impl Object {
    /// Parses an object; field order and white space of the input do not matter.
    pub fn from_slice(json: &[u8]) -> Result<Self, ObjectError> {
        Self::from_value(&serde_json::from_slice(json)?)
    }

    /// Creates an object from a JSON value.
    pub fn from_value(value: &Value) -> Result<Self, ObjectError> {
        Self::with_head(read(value)?, &serde_json::to_string(value)?)
    }

    /// Creates an object from the [`bytes`](Self::bytes) of an earlier one. Only the metadata is
    /// decoded.
    pub fn from_canonical(json: &str) -> Result<Self, ObjectError> {
        // `read` accepts some timestamps that the text decoder rejects.
        let head = serde_json::from_str(json).or_else(|_| read_slice(json.as_bytes()))?;
        Self::with_head(head, json)
    }

    fn with_head(head: Head, json: &str) -> Result<Self, ObjectError> {
        let api_version = head.api_version.ok_or(ObjectError::Missing("apiVersion"))?;
        let kind = head.kind.ok_or(ObjectError::Missing("kind"))?;
        let meta = head.metadata.ok_or(ObjectError::Missing("metadata"))?;
        let name = meta.name.as_deref().ok_or(ObjectError::Missing("metadata.name"))?;
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let key = Key::new(GroupKind::from_api_version(&api_version, &kind), namespace, name);
        let revision = meta.resource_version.as_deref().and_then(|text| text.parse().ok());
        let uid = meta.uid.as_deref().unwrap_or_default();
        let mut owners = meta.owner_references.iter().flatten();
        let controller = owners.find(|owner| owner.controller == Some(true) && !uid.is_empty());
        let mut text = Cow::Borrowed(json);
        let summary = Summary {
            key,
            json_bytes: offset(json.len())?,
            api_version: Span::place(&mut text, &api_version)?,
            uid: Span::place(&mut text, uid)?,
            revision: Revision(revision.unwrap_or_default()),
            is_terminating: meta.deletion_timestamp.is_some(),
            is_annotated: meta.annotations.as_ref().is_some_and(|all| !all.is_empty()),
            is_owned: meta.owner_references.as_ref().is_some_and(|all| !all.is_empty()),
            controller: controller.map(|owner| Box::new(Controller::of(owner))),
            gist: OnceBox::new(),
        };
        let decoded = Decoded { meta: Box::new(meta).into(), typed: OnceLock::new() };
        let body = Arc::from_header_and_str(summary, &text);
        Ok(Self(Arc::new(Inner { body, decoded: OnceBox::with_value(decoded.into()) })))
    }

    fn summary(&self) -> &Summary {
        &self.0.body.header
    }

    fn text(&self, span: Span) -> &str {
        &self.0.body.slice[span.start as usize..span.end as usize]
    }

    fn json(&self) -> &str {
        self.text(Span { start: 0, end: self.summary().json_bytes })
    }

    fn decoded(&self) -> &Decoded {
        self.0.decoded.get_or_init(Box::default)
    }

    /// The typed view, if it was decoded before.
    fn known_view(&self) -> Option<&SharedView> {
        self.0.decoded.get()?.typed.get()?.as_ref()
    }

    fn is_stored(&self) -> bool {
        !self.uid().is_empty()
    }

    /// The object without its decoded view, which the next reader decodes again. This is a copy
    /// when the object is shared.
    #[must_use]
    pub fn lean(mut self) -> Self {
        match Arc::get_mut(&mut self.0) {
            Some(inner) => inner.decoded = OnceBox::new(),
            None => self.0 = Arc::new(Inner { body: self.0.body.clone(), decoded: OnceBox::new() }),
        }
        self
    }

    /// Whether the object has no decoded view.
    pub fn is_lean(&self) -> bool {
        self.0.decoded.get().is_none()
    }

    /// The object for one read among many objects: the decoded view is dropped with the returned
    /// value, unless the object had one before.
    #[must_use]
    pub fn apart(&self) -> Self {
        if self.known_view().is_some() { self.clone() } else { self.clone().lean() }
    }

    /// Whether both values are the same object in memory.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The object without a second copy of its metadata when the typed view has them.
    #[must_use]
    pub fn trimmed(mut self) -> Self {
        if let Some(typed) = self.known_view().cloned()
            && let Some(inner) = Arc::get_mut(&mut self.0)
        {
            let decoded = Decoded { meta: OnceLock::new(), typed: Some(typed).into() };
            inner.decoded = OnceBox::with_value(decoded.into());
        }
        self
    }

    /// Creates an object from a typed one, which must have a name.
    #[inline(never)]
    pub fn of<T>(typed: &T) -> Result<Self, ObjectError>
    where
        T: Metadata<Ty = ObjectMeta> + Serialize,
    {
        Self::from_value(&serde_json::to_value(typed)?)
    }

    /// Kind, namespace and name.
    pub fn key(&self) -> &Key {
        &self.summary().key
    }

    /// `apps/v1`
    pub fn api_version(&self) -> &str {
        self.text(self.summary().api_version)
    }

    /// The metadata.
    pub fn meta(&self) -> &ObjectMeta {
        match self.known_view() {
            Some(typed) => typed.meta(),
            None => self.decoded().meta.get_or_init(|| Box::new(self.decoded_meta())),
        }
    }

    fn decoded_meta(&self) -> ObjectMeta {
        let head: Option<Head> = read_slice(self.bytes()).ok();
        head.and_then(|head| head.metadata).unwrap_or_default()
    }

    /// The uid; empty when the object was never stored.
    pub fn uid(&self) -> &str {
        self.text(self.summary().uid)
    }

    /// The revision at which this version was stored; zero when the object was never stored.
    pub fn revision(&self) -> Revision {
        self.summary().revision
    }

    /// Whether the object has annotations.
    pub fn is_annotated(&self) -> bool {
        self.summary().is_annotated
    }

    /// The value of one annotation.
    pub fn annotation(&self, name: &str) -> Option<&str> {
        if !self.summary().is_annotated {
            return None;
        }
        self.meta().annotations.as_ref()?.get(name).map(String::as_str)
    }

    /// All owners of the object, including those that do not control it.
    pub fn owners(&self) -> &[OwnerReference] {
        if !self.summary().is_owned {
            return &[];
        }
        self.meta().owner_references.as_deref().unwrap_or_default()
    }

    /// The owner that controls this object; `None` for an object that was never stored.
    pub fn controller(&self) -> Option<&Controller> {
        self.summary().controller.as_deref()
    }

    /// The uid of the owner that controls this object.
    pub fn controller_uid(&self) -> Option<&str> {
        if self.is_stored() {
            return self.controller().map(|controller| controller.uid.as_str());
        }
        self.owners().iter().find(|o| o.controller == Some(true)).map(|o| o.uid.as_str())
    }

    /// Whether the object is being deleted, and waits for its grace period or its finalizers.
    pub fn is_terminating(&self) -> bool {
        self.summary().is_terminating
    }

    /// Canonical JSON.
    pub fn bytes(&self) -> &[u8] {
        self.json().as_bytes()
    }

    /// The object as a JSON value, decoded again at each call.
    pub fn value(&self) -> Value {
        serde_json::from_str(self.json()).unwrap_or_default()
    }

    /// The typed view, which is decoded at the first call and then kept. `None` when the object has
    /// another kind, or its bytes cannot be decoded as `T` (not possible in State, since
    /// `state::apply` rejects such bytes).
    pub fn view<T>(&self) -> Option<&T>
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
    {
        self.typed(None)
    }

    /// As [`view`](Self::view), for a caller that made the object from `value` and still has the
    /// value: nothing is parsed again.
    pub fn view_of<T>(&self, value: &Value) -> Option<&T>
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
    {
        self.typed(Some(value))
    }

    /// As [`view`](Self::view), for one read of many objects: the decoded view is not kept.
    pub fn read<T>(&self) -> Option<T>
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned,
    {
        if !self.summary().key.is::<T>() {
            return None;
        }
        read_slice(self.bytes()).ok()
    }

    /// A small value that `make` computes from a stored object. It is computed once and kept even
    /// when the decoded view is dropped, for callers that read all objects of a kind again and
    /// again. `None` for an object that was never stored, and for any other type than that of the
    /// first call.
    pub fn gist<T: Send + Sync + 'static>(&self, make: impl FnOnce(&Self) -> T) -> Option<&T> {
        let gist = self.is_stored().then_some(&self.summary().gist)?;
        let gist: &dyn Any = &**gist.get_or_init(|| Box::new(Box::new(make(self))));
        gist.downcast_ref()
    }

    /// Never inlined, so that crates share it (see `reading`).
    #[inline(never)]
    fn typed<T>(&self, value: Option<&Value>) -> Option<&T>
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
    {
        if !self.summary().key.is::<T>() {
            return None;
        }
        let decode = || value.map_or_else(|| read_slice::<T>(self.bytes()), read);
        let shared = || decode().ok().map(|typed| std::sync::Arc::new(typed) as SharedView);
        let typed: &dyn Any = self.decoded().typed.get_or_init(shared).as_deref()?;
        typed.downcast_ref()
    }
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0.body, &other.0.body) || self.json() == other.json()
    }
}

impl Eq for Object {}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.json())
    }
}

impl Serialize for Object {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let raw: &serde_json::value::RawValue =
            serde_json::from_str(self.json()).map_err(serde::ser::Error::custom)?;
        raw.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        Self::from_value(&value).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{ConfigMap, Secret};
    use serde_json::json;

    use super::*;

    fn map() -> Object {
        let value = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": {"word": "first"},
            "metadata": {
                "name": "web", "resourceVersion": "7", "uid": "u-1", "labels": {"app": "web"},
            },
        });
        Object::from_value(&value).unwrap()
    }

    fn holds(object: &Object) -> (bool, bool) {
        let has_meta = object.0.decoded.get().is_some_and(|decoded| decoded.meta.get().is_some());
        (has_meta, object.known_view().is_some())
    }

    /// Must not happen: an object returns different values once its decoded view is dropped.
    #[test]
    fn dropped_decoded_views_are_decoded_again_on_demand() {
        let label = |object: &Object| object.meta().labels.clone().unwrap()["app"].clone();
        let word = |object: &Object| object.view::<ConfigMap>().unwrap().data.clone().unwrap();
        let whole = map();
        assert_eq!((label(&whole), word(&whole)["word"].as_str()), ("web".into(), "first"));
        assert_eq!(holds(&whole), (true, true));
        let trimmed = whole.trimmed();
        assert_eq!(holds(&trimmed), (false, true));
        assert_eq!(label(&trimmed), "web", "the view says it");
        let lean = trimmed.lean();
        assert_eq!((lean.revision(), lean.uid()), (Revision(7), "u-1"));
        assert!(lean.owners().is_empty() && lean.controller_uid().is_none());
        assert!(!lean.is_terminating() && lean.annotation("any").is_none());
        assert!(lean.read::<ConfigMap>().is_some() && lean.read::<Secret>().is_none());
        assert_eq!(holds(&lean), (false, false), "nothing of that had to be kept");
        assert_eq!((label(&lean), word(&lean)["word"].as_str()), ("web".into(), "first"));
        assert_eq!(lean, map());
    }

    #[test]
    fn escaped_api_version_and_uid_survive_in_a_lean_object() {
        let meta = json!({"name": "wëb", "uid": "ü\n1"});
        let value = json!({"apiVersion": "a\"b/v1", "kind": "Thing", "metadata": meta});
        let object = Object::from_value(&value).unwrap().lean();
        assert_eq!((object.api_version(), object.uid()), ("a\"b/v1", "ü\n1"));
        assert_eq!(object.bytes(), value.to_string().as_bytes());
        assert_eq!(serde_json::to_value(&object).unwrap(), value);
    }

    /// Must not happen: a uid that almost matches everywhere takes quadratic time.
    #[test]
    fn long_uid_is_stored_separately_without_a_quadratic_search() {
        let uid = "a".repeat(1 << 20) + "b";
        let meta = json!({"name": "web", "uid": uid});
        let value = json!({"apiVersion": "v1", "kind": "Thing", "data": uid, "metadata": meta});
        let object = Object::from_value(&value).unwrap();
        assert!(object.uid() == uid && object.bytes() == value.to_string().as_bytes());
        assert_eq!(object.0.body.slice.len(), object.bytes().len() + uid.len());
    }

    /// With its counter, `Inner` has 32 bytes; one field more would take an allocation of 48.
    #[test]
    fn object_structs_stay_within_their_size_budget() {
        assert_eq!((size_of::<Inner>(), size_of::<Summary>()), (24, 56));
    }

    #[test]
    fn dropping_decoded_views_does_not_affect_other_clones() {
        let one = map();
        let other = one.clone();
        let lean = one.lean();
        assert_eq!((holds(&lean), holds(&other)), ((false, false), (true, false)));
        assert!(lean == other && !lean.is_same(&other));
        // The computed value is kept even when the decoded view is dropped.
        let made = |object: &Object| object.gist(|o| o.bytes().len()).copied();
        assert_eq!(made(&lean), Some(lean.bytes().len()));
        assert_eq!(lean.clone().lean().gist::<usize>(|_| unreachable!()), made(&lean).as_ref());
        assert_eq!(lean.gist::<String>(|_| unreachable!()), None);
        // After one read, no decoded view is kept.
        assert!(lean.apart().view::<ConfigMap>().is_some());
        assert_eq!(holds(&lean), (false, false));
        assert!(lean.view::<ConfigMap>().is_some() && lean.apart().is_same(&lean));
    }
}
