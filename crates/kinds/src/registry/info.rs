//! The description of one kind: its names, its versions, and the functions that validate and
//! convert its objects.

use model::{GroupKind, Object};
use schemars::SchemaGenerator;
use serde_json::Value;
use smol_str::SmolStr;

use crate::{FieldError, apiextensions::custom::Custom, table::Table};

/// One kind, as discovery, `kubectl` and the controllers use it.
#[derive(Debug)]
pub struct KindInfo {
    /// `apps`; empty for the core group.
    pub group: SmolStr,
    /// The version at which objects are stored: `v1`.
    pub version: SmolStr,
    /// `apps/v1`
    pub api_version: SmolStr,
    /// `Deployment`
    pub kind: SmolStr,
    /// `deployments`, as in paths.
    pub plural: SmolStr,
    /// `deployment`
    pub singular: SmolStr,
    /// `DeploymentList`
    pub list_kind: SmolStr,
    /// `deploy`
    pub short_names: Vec<SmolStr>,
    /// `all`
    pub categories: Vec<SmolStr>,
    /// Whether the objects are in namespaces.
    pub namespaced: bool,
    /// Whether the cluster itself creates the objects (nodes, leases, events, endpoints, commits).
    /// Git must not contain them.
    pub runtime: bool,
    /// Whether the kind has no controller yet: it is rejected from Git, and the API accepts it with
    /// a warning.
    pub inert: bool,
    /// The other versions at which the kind is served, with their shapes.
    pub also: Vec<ServedAs>,
    /// Whether spec changes increment `metadata.generation`.
    pub generation: bool,
    /// Whether the kind has a `/status` subresource; if so, writes to the main resource do not
    /// change the status.
    pub status: bool,
    /// The place in the order in which objects are applied: lower numbers first.
    pub apply_order: u8,
    /// The rule for names of objects.
    pub(crate) name_rule: fn(&str) -> Vec<String>,
    pub(crate) nature: Nature,
}

/// The source of a kind's description.
#[derive(Debug)]
pub(crate) enum Nature {
    /// A Rust type.
    BuiltIn { rules: KindRules, table: Table },
    /// A CustomResourceDefinition.
    Custom(Custom),
}

/// The functions of a built-in kind. They are function pointers, so that the registry is a plain
/// table.
#[derive(Debug)]
pub(crate) struct KindRules {
    pub(crate) admit: fn(&KindInfo, Value, Strictness) -> Result<Decoded, Vec<FieldError>>,
    pub(crate) create: fn(&KindInfo, Value) -> Option<Value>,
    pub(crate) update: fn(&KindInfo, Pair<'_>) -> Updated,
    pub(crate) replace: fn(&KindInfo, &Object, Value, Strictness) -> Replaced,
    pub(crate) decodes: fn(&Object, &Value) -> bool,
    pub(crate) schema: fn() -> Value,
    pub(crate) define: fn(&mut SchemaGenerator) -> String,
    pub(crate) written: fn(&mut Value),
}

impl KindInfo {
    /// The group and the name of the kind.
    pub fn group_kind(&self) -> GroupKind {
        GroupKind::new(&self.group, &self.kind)
    }

    /// Plural and group: `deployments.apps`; only the plural for the core group.
    pub fn resource(&self) -> String {
        match self.group.as_str() {
            "" => self.plural.to_string(),
            group => format!("{}.{group}", self.plural),
        }
    }
}

/// The treatment of fields that the kind does not have: Kubernetes' `fieldValidation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// Each unknown field is an error. Files from Git are read in this way.
    Strict,
    /// Each unknown field is dropped with a warning. The default of the API.
    Warn,
    /// Unknown fields are dropped without a warning.
    Ignore,
}

/// An object that was read, and the warnings for its author.
pub(crate) type Decoded = (Object, Vec<FieldError>);

/// The source of a new version, which decides which of its fields are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpdateKind {
    /// The owner of the object, through the main resource.
    Update,
    /// A commit.
    Adopt,
    /// A controller, through the status subresource.
    Status,
}

/// The inputs of an update.
pub(crate) struct Pair<'a> {
    /// The stored object, and its JSON value.
    pub(crate) stored: &'a Object,
    pub(crate) live: Value,
    pub(crate) new: Value,
    pub(crate) update_kind: UpdateKind,
}

impl<'a> Pair<'a> {
    pub(crate) fn of(stored: &'a Object, new: Value, update_kind: UpdateKind) -> Self {
        Self { stored, live: stored.value(), new, update_kind }
    }
}

/// The new value; `None` when the update changes no field.
pub(crate) type Updated = Result<Option<Value>, Vec<FieldError>>;

/// The result of a replacement: the new value, as in [`Updated`], and warnings for its author.
pub(crate) type Replaced = Result<(Option<Value>, Vec<FieldError>), Vec<FieldError>>;

/// Another group and version at which a kind is served.
#[derive(Debug)]
pub struct ServedAs {
    /// `autoscaling`
    pub group: SmolStr,
    /// `v1`
    pub version: SmolStr,
    /// `autoscaling/v1`
    pub api_version: SmolStr,
    /// The conversion between the stored shape and this one; `None` for a version of a custom kind,
    /// which differs only by its schema.
    pub(crate) shape: Option<Shape>,
}

/// The shape of a built-in kind at another version.
#[derive(Debug)]
pub(crate) struct Shape {
    pub(crate) read: fn(Value, Strictness) -> Result<Shaped, Vec<FieldError>>,
    pub(crate) schema: fn() -> Value,
    pub(crate) define: fn(&mut SchemaGenerator) -> String,
    pub(crate) to_stored: fn(&mut Value),
    pub(crate) from_stored: fn(&mut Value),
}

/// A converted value, and the warnings for its author.
pub(crate) type Shaped = (Value, Vec<FieldError>);

impl ServedAs {
    /// Another version of a custom kind.
    pub(crate) fn custom(api_version: &str) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        Self {
            group: group.into(),
            version: version.into(),
            api_version: api_version.into(),
            shape: None,
        }
    }

    /// The JSON schema of this shape; `None` for a version of a custom kind.
    pub fn schema(&self) -> Option<Value> {
        self.shape.as_ref().map(|shape| (shape.schema)())
    }

    /// Registers this shape with a generator; returns its name.
    pub(crate) fn define(&self, generator: &mut SchemaGenerator) -> Option<String> {
        self.shape.as_ref().map(|shape| (shape.define)(generator))
    }

    /// Reads a value of this shape; returns the value in the stored shape.
    pub(crate) fn read(
        &self,
        info: &KindInfo,
        value: Value,
        strictness: Strictness,
    ) -> Result<Shaped, Vec<FieldError>> {
        let Some(shape) = &self.shape else { return Ok((value, Vec::new())) };
        let (mut value, warnings) = (shape.read)(value, strictness)?;
        (shape.to_stored)(&mut value);
        value["apiVersion"] = info.api_version.as_str().into();
        Ok((value, warnings))
    }
}
