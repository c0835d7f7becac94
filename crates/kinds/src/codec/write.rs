//! Admits, creates and updates values by their kind.

use k8s_openapi::{Metadata, Resource, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use model::{GroupKind, Object};
use serde::Serialize;
use serde_json::Value;

use crate::{
    FieldError, KindInfo, Kinds, Reason, ServedAs, Strictness,
    apiextensions::custom::{Custom, Purpose},
    codec::{decode, tidy},
    core::pod,
    lookup,
    registry::{
        info::{Decoded, Nature, Pair, UpdateKind},
        unsupported,
    },
};

/// An object that was read as its kind.
#[derive(Clone, Debug, PartialEq)]
pub struct Admitted {
    /// The object, valid and with its defaults.
    pub object: Object,
    /// Warnings for the author: fields that are ignored, deprecated or not implemented yet.
    pub warnings: Vec<FieldError>,
}

impl Kinds {
    /// Reads a value as the kind that it names: decodes it, adds the defaults and validates it.
    ///
    /// Reports all errors at once. For a kind that is not served, there is one error on `kind` (or
    /// `apiVersion`) that says what to do. No field is removed: [`create`](Self::create) and
    /// [`update`](Self::update) do that.
    pub fn admit(&self, value: Value, strictness: Strictness) -> Result<Admitted, Vec<FieldError>> {
        let admitted = self.read(value, strictness, Custom::admit)?;
        match pod::not_on_create(&admitted.object) {
            Some(error) => Err(vec![error]),
            None => Ok(admitted),
        }
    }

    /// As [`admit`](Self::admit), for a new version of a stored object, which may have fields that
    /// a new object must not have (a pod's ephemeral containers).
    pub fn admit_change(
        &self,
        value: Value,
        strictness: Strictness,
    ) -> Result<Admitted, Vec<FieldError>> {
        self.read(value, strictness, |custom, info, value, strictness| {
            custom.read(info, value, strictness, Purpose::Any)
        })
    }

    /// As [`admit_change`](Self::admit_change), for an update of the status of `live`: the parts of
    /// a custom object that stay the same need not fit the current schema.
    pub fn admit_status(
        &self,
        live: &Object,
        value: Value,
        strictness: Strictness,
    ) -> Result<Admitted, Vec<FieldError>> {
        self.read(value, strictness, |custom, info, value, strictness| {
            custom.read(info, value, strictness, Purpose::Status(live))
        })
    }

    fn read(
        &self,
        value: Value,
        strictness: Strictness,
        custom_as: impl FnOnce(
            &Custom,
            &KindInfo,
            Value,
            Strictness,
        ) -> Result<Decoded, Vec<FieldError>>,
    ) -> Result<Admitted, Vec<FieldError>> {
        let (info, other) = identify(self, &value).map_err(|e| vec![e])?;
        let (object, warnings) = match &info.nature {
            Nature::Custom(custom) => custom_as(custom, info, value, strictness)?,
            Nature::BuiltIn { rules, .. } => {
                let (value, mut warnings) = as_stored(info, other, value, strictness)?;
                let (object, more) = (rules.admit)(info, value, strictness)?;
                warnings.extend(more);
                (object, warnings)
            }
        };
        Ok(Admitted { object, warnings })
    }

    /// The fields of a value that its kind does not have.
    pub fn unknown_fields(&self, value: Value) -> Vec<FieldError> {
        let found = self.admit_change(value, Strictness::Strict);
        let errors = found.err().unwrap_or_default().into_iter();
        errors.filter(|error| error.reason == Reason::Unknown).collect()
    }

    /// Applies the rules of a custom kind to an object that replaces `live`, or to a new object, in
    /// addition to [`admit`](Self::admit). Called at admission, never by State: applying a Raft log
    /// entry must not incur the cost of the rules.
    pub fn validate_rules(
        &self,
        live: Option<&Object>,
        new: &Object,
    ) -> Result<(), Vec<FieldError>> {
        match self.lookup(&new.key().kind).map(|info| (info, &info.nature)) {
            Some((info, Nature::Custom(custom))) => custom.validate_rules(info, live, new),
            _ => Ok(()),
        }
    }

    /// A new version of a stored object, as its owner sends it: combines
    /// [`admit_change`](Self::admit_change) and [`update`](Self::update). Returns the live object
    /// when no field changed.
    pub fn replace(
        &self,
        live: &Object,
        value: Value,
        strictness: Strictness,
    ) -> Result<Admitted, Vec<FieldError>> {
        let (info, other) = identify(self, &value).map_err(|e| vec![e])?;
        let (updated, warnings) = match &info.nature {
            Nature::Custom(custom) => {
                let (object, warnings) =
                    custom.read(info, value, strictness, Purpose::Update(live))?;
                let pair = Pair::of(live, object.value(), UpdateKind::Update);
                (custom.update(info, pair)?, warnings)
            }
            Nature::BuiltIn { rules, .. } => {
                let (value, mut warnings) = as_stored(info, other, value, strictness)?;
                let (updated, more) = (rules.replace)(info, live, value, strictness)?;
                warnings.extend(more);
                (updated, warnings)
            }
        };
        let object = written(live, updated)?;
        match object.key() == live.key() {
            true => Ok(Admitted { object, warnings }),
            false => Err(another(live, &object)),
        }
    }

    /// Prepares an admitted object for being stored for the first time: removes the fields that
    /// only the cluster may set (uid, resourceVersion, times, status), and gives it the initial
    /// status of Kubernetes.
    ///
    /// The caller adds uid, creationTimestamp and allocated addresses. An object of a kind that is
    /// not served is returned unchanged.
    pub fn create(&self, object: &Object) -> Object {
        let created = self.create_value(&object.key().kind, object.value());
        created.and_then(|v| Object::from_value(&v).ok()).unwrap_or_else(|| object.clone())
    }

    /// As [`create`](Self::create), for JSON values. `None` when the kind is not served or the
    /// value does not decode as the kind.
    pub fn create_value(&self, kind: &GroupKind, value: Value) -> Option<Value> {
        let info = self.lookup(kind)?;
        match &info.nature {
            Nature::BuiltIn { rules, .. } => (rules.create)(info, value),
            Nature::Custom(custom) => custom.create(info, value),
        }
    }

    /// An update of the main resource by the object's owner: keeps the live status, uid,
    /// timestamps, allocated addresses and controller annotations, updates the generation, and
    /// rejects changes that are not allowed.
    ///
    /// Returns the live object, byte for byte, if no field changed.
    pub fn update(&self, live: &Object, new: &Object) -> Result<Object, Vec<FieldError>> {
        self.change(live, new, UpdateKind::Update)
    }

    /// An update from Git: as [`update`](Self::update), but also keeps the fields that Git never
    /// contains: system-managed fields, and the node of a pod.
    pub fn adopt(&self, live: &Object, new: &Object) -> Result<Object, Vec<FieldError>> {
        self.change(live, new, UpdateKind::Adopt)
    }

    /// An update of the status: takes status, labels and annotations of `new`, and keeps all other
    /// fields of `live`.
    pub fn update_status(&self, live: &Object, new: &Object) -> Result<Object, Vec<FieldError>> {
        self.change(live, new, UpdateKind::Status)
    }

    fn change(
        &self,
        live: &Object,
        new: &Object,
        update_kind: UpdateKind,
    ) -> Result<Object, Vec<FieldError>> {
        let info = self.lookup(&live.key().kind).filter(|_| live.key() == new.key());
        let info = info.ok_or_else(|| another(live, new))?;
        let pair = Pair::of(live, new.value(), update_kind);
        let updated = match &info.nature {
            Nature::BuiltIn { rules, .. } => (rules.update)(info, pair)?,
            Nature::Custom(custom) => custom.update(info, pair)?,
        };
        written(live, updated)
    }

    /// Whether an object decodes as the type of its kind; `value` is the object's JSON. An object
    /// of an unknown kind comes from a server of a later release, which has checked it.
    pub fn decodes(&self, object: &Object, value: &Value) -> bool {
        self.lookup(&object.key().kind).is_none_or(|info| match &info.nature {
            Nature::BuiltIn { rules, .. } => {
                info.api_version == object.api_version() && (rules.decodes)(object, value)
            }
            // An object may still be stored at an older version, which is only known when the
            // object is read.
            Nature::Custom(_) => true,
        })
    }
}

/// As [`Kinds::admit`], for the built-in kinds.
pub fn admit_built_in(value: Value, strictness: Strictness) -> Result<Admitted, Vec<FieldError>> {
    Kinds::default().admit(value, strictness)
}

/// As [`Kinds::create`], for the built-in kinds.
pub fn create_built_in(object: &Object) -> Object {
    Kinds::default().create(object)
}

/// As [`Kinds::update`], for the built-in kinds.
pub fn update(live: &Object, new: &Object) -> Result<Object, Vec<FieldError>> {
    Kinds::default().update(live, new)
}

/// As [`Kinds::adopt`], for the built-in kinds.
pub fn adopt(live: &Object, new: &Object) -> Result<Object, Vec<FieldError>> {
    Kinds::default().adopt(live, new)
}

/// As [`Kinds::update_status`], for the built-in kinds.
pub fn update_status(live: &Object, new: &Object) -> Result<Object, Vec<FieldError>> {
    Kinds::default().update_status(live, new)
}

/// The stored form of a typed object, without empty fields.
///
/// For controllers, which build typed values; equal values give equal bytes. An error when the name
/// is missing or the kind is not in the registry.
pub fn to_object<T>(typed: &T) -> Result<Object, FieldError>
where
    T: Resource + Metadata<Ty = ObjectMeta> + Serialize,
{
    let info = lookup(&GroupKind::of::<T>()).ok_or_else(|| FieldError {
        field: "kind".to_owned(),
        reason: Reason::NotSupported,
        detail: format!("{} is not served", T::KIND),
    })?;
    decode::object(&tidy::to_value(info, typed)?)
}

/// The kind that a value names in `apiVersion` and `kind`, and its shape when that is not the
/// stored shape.
fn identify<'a>(
    kinds: &'a Kinds,
    value: &Value,
) -> Result<(&'a KindInfo, Option<&'a ServedAs>), FieldError> {
    let fail = |field: &str, reason, detail: String| {
        Err(FieldError { field: field.to_owned(), reason, detail })
    };
    if !value.is_object() {
        return fail("", Reason::TypeInvalid, "expected a map with apiVersion and kind".to_owned());
    }
    let text = |field: &str| value.get(field).and_then(Value::as_str).filter(|t| !t.is_empty());
    let Some(api_version) = text("apiVersion") else {
        return fail("apiVersion", Reason::Required, "Required value".to_owned());
    };
    let Some(kind) = text("kind") else {
        return fail("kind", Reason::Required, "Required value".to_owned());
    };
    match kinds.served(api_version, kind) {
        Some((info, other)) => Ok((info, other)),
        None => {
            let (field, detail) = unsupported::unsupported(api_version, kind);
            fail(field, Reason::NotSupported, detail)
        }
    }
}

/// A value in the stored shape of its kind, and the warnings for its author.
fn as_stored(
    info: &KindInfo,
    other: Option<&ServedAs>,
    value: Value,
    strictness: Strictness,
) -> Result<(Value, Vec<FieldError>), Vec<FieldError>> {
    match other {
        Some(other) => other.read(info, value, strictness),
        None => Ok((value, Vec::new())),
    }
}

fn another(live: &Object, new: &Object) -> Vec<FieldError> {
    let detail = format!("{} does not match the existing object {}", new.key(), live.key());
    vec![FieldError { field: "metadata.name".to_owned(), reason: Reason::Invalid, detail }]
}

/// The object after an update.
fn written(live: &Object, updated: Option<Value>) -> Result<Object, Vec<FieldError>> {
    match updated {
        Some(value) => decode::object(&value).map_err(|e| vec![e]),
        None => Ok(live.clone()),
    }
}
