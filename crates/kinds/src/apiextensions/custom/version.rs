//! The versions of a custom kind, as its definition gives them.

use std::sync::OnceLock;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinitionVersion;
use model::{Object, Timestamp};
use serde_json::{Value, json};
use smol_str::SmolStr;

use super::{Conversion, path::JsonPath};
use crate::{
    apiextensions::{structural, structural::Rules},
    table,
    table::Column,
};

/// The versions of a custom kind.
#[derive(Debug)]
pub(crate) struct Custom {
    pub(super) versions: Vec<Version>,
    /// The webhook that converts between the versions; without one, they differ only by their
    /// schemas.
    pub(super) conversion: Option<Conversion>,
    /// Whether all objects are stored at one version and its schema has no defaults: then objects
    /// are shown as they are stored.
    pub(super) is_plain: bool,
    /// Whether the definition is being deleted: its objects may be deleted, but no new ones
    /// created.
    pub(super) is_terminating: bool,
}

/// One version of a custom kind.
#[derive(Debug)]
pub(super) struct Version {
    pub(super) api_version: SmolStr,
    pub(super) is_served: bool,
    /// The warning for users of a deprecated version.
    pub(super) deprecation: Option<String>,
    /// The schema as JSON text. It is decoded on first use, because the decoded form is ten times
    /// larger and most versions of most definitions are never used.
    schema_text: String,
    schema: OnceLock<Value>,
    rules: OnceLock<Rules>,
    pub(super) has_status: bool,
    scale: Option<ScalePaths>,
    columns: Vec<PrinterColumn>,
    /// The fields that field selectors may use.
    selectable: Vec<String>,
}

/// The fields of a custom object that a Scale reads and writes, as JSON pointers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScalePaths {
    /// The desired number of replicas.
    pub spec: String,
    /// The current number of replicas.
    pub status: String,
    /// The selector of the pods, as text.
    pub selector: Option<String>,
}

/// A printer column.
#[derive(Debug)]
struct PrinterColumn {
    /// Whether it shows a text from the status, such as a phase or a condition.
    shows_state: bool,
    name: String,
    type_: String,
    format: String,
    description: String,
    priority: i32,
    /// `None` for an invalid path: its cells are empty.
    path: Option<JsonPath>,
}

impl Version {
    pub(super) fn of(
        group: &str,
        version: &CustomResourceDefinitionVersion,
        schema: &Value,
    ) -> Self {
        let sub = version.subresources.as_ref();
        let scale = sub.and_then(|sub| sub.scale.as_ref()).map(|scale| ScalePaths {
            spec: pointer(&scale.spec_replicas_path),
            status: pointer(&scale.status_replicas_path),
            selector: scale.label_selector_path.as_deref().filter(|p| !p.is_empty()).map(pointer),
        });
        let columns = version.additional_printer_columns.as_deref().unwrap_or_default();
        let selectable = version.selectable_fields.iter().flatten();
        let api_version = format!("{group}/{}", version.name);
        let deprecation = (version.deprecated == Some(true)).then(|| {
            let kind = format!("{api_version} is deprecated");
            version.deprecation_warning.clone().unwrap_or(kind)
        });
        Self {
            api_version: api_version.into(),
            is_served: version.served,
            deprecation,
            schema_text: schema.to_string(),
            schema: OnceLock::new(),
            rules: OnceLock::new(),
            has_status: sub.is_some_and(|sub| sub.status.is_some()),
            scale,
            columns: if columns.is_empty() {
                vec![age_column()]
            } else {
                columns
                    .iter()
                    .map(|c| PrinterColumn {
                        shows_state: c.type_ == "string" && c.json_path.starts_with(".status"),
                        name: c.name.clone(),
                        type_: c.type_.clone(),
                        format: c.format.clone().unwrap_or_default(),
                        description: c
                            .description
                            .clone()
                            .unwrap_or_else(|| format!("Value of {} in the object.", c.json_path)),
                        priority: c.priority.unwrap_or_default(),
                        path: JsonPath::parse(&c.json_path),
                    })
                    .collect()
            },
            selectable: selectable.map(|f| f.json_path.trim_start_matches('.').into()).collect(),
        }
    }

    pub(super) fn schema(&self) -> &Value {
        // The text is a part of an object that was decoded, so it decodes.
        self.schema.get_or_init(|| serde_json::from_str(&self.schema_text).unwrap_or_default())
    }

    /// The rules of the schema, in CEL.
    pub(super) fn rules(&self) -> &Rules {
        self.rules.get_or_init(|| Rules::of(self.schema()))
    }
}

/// The column of a kind that defines no columns.
fn age_column() -> PrinterColumn {
    PrinterColumn {
        shows_state: false,
        name: "Age".to_owned(),
        type_: "date".to_owned(),
        format: String::new(),
        description: "Time since the object was created.".to_owned(),
        priority: 0,
        path: JsonPath::parse(".metadata.creationTimestamp"),
    }
}

/// `.spec.replicas` as a JSON pointer.
fn pointer(path: &str) -> String {
    path.replace('.', "/")
}

/// A value as a cell of a column's type.
fn cell_of(type_: &str, value: &Value, now: Timestamp) -> Value {
    match (type_, value) {
        ("integer", Value::Number(number)) => {
            let whole = number.as_i64().or_else(|| number.as_f64().map(|n| n as i64));
            whole.map_or(Value::Null, Value::from)
        }
        ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => value.clone(),
        ("string", Value::String(_)) => value.clone(),
        ("string", Value::Null) => Value::Null,
        ("string", other) => other.to_string().into(),
        ("date", Value::String(text)) => match text.parse::<jiff::Timestamp>() {
            Ok(time) => table::since(Timestamp(time.as_millisecond()), now).into(),
            Err(_) => "<invalid>".into(),
        },
        _ => Value::Null,
    }
}

impl Custom {
    pub(super) fn version(&self, api_version: &str) -> Option<&Version> {
        self.versions.iter().find(|version| version.api_version == api_version)
    }

    /// The schema of one version.
    pub(crate) fn schema(&self, api_version: &str) -> Option<&Value> {
        self.version(api_version).map(Version::schema)
    }

    /// Whether the API serves the version.
    pub(crate) fn serves(&self, api_version: &str) -> bool {
        self.version(api_version).is_some_and(|version| version.is_served)
    }

    pub(crate) fn has_status(&self, api_version: &str) -> bool {
        self.version(api_version).is_some_and(|version| version.has_status)
    }

    pub(crate) fn scale(&self, api_version: &str) -> Option<&ScalePaths> {
        self.version(api_version)?.scale.as_ref()
    }

    pub(crate) fn selectable(&self, api_version: &str) -> &[String] {
        self.version(api_version).map(|version| &*version.selectable).unwrap_or_default()
    }

    pub(crate) fn conversion(&self) -> Option<&Conversion> {
        self.conversion.as_ref()
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.is_plain
    }

    pub(crate) fn is_terminating(&self) -> bool {
        self.is_terminating
    }

    /// A stored value as it is shown at one version. With a webhook, the value is already
    /// converted.
    pub(crate) fn shown(&self, api_version: &str, mut value: Value) -> Value {
        value["apiVersion"] = api_version.into();
        if let Some(version) = self.version(api_version) {
            structural::default_fields(&mut value, version.schema());
        }
        value
    }

    /// See [`crate::KindInfo::awaits_status`].
    pub(crate) fn awaits_status(&self, object: &model::Object) -> bool {
        let version = object.api_version();
        let conditions = self
            .schema(version)
            .and_then(|one| one.pointer("/properties/status/properties/conditions"));
        let columns = self.version(version).map(|v| &*v.columns).unwrap_or_default();
        let paths = Vec::from_iter(columns.iter().filter(|c| c.shows_state).flat_map(|c| &c.path));
        if conditions.is_none() || paths.is_empty() {
            return false;
        }
        let value = object.value();
        paths.iter().all(|path| path.first(&value).is_none())
    }

    /// The columns of one version, in the form of a Table.
    pub(crate) fn columns(&self, api_version: &str) -> Value {
        let name = Column {
            description: "Name of the object, unique per kind within its namespace.",
            ..table::NAME
        };
        let own = self.version(api_version).map(|v| &*v.columns).unwrap_or_default();
        let own = own.iter().map(|c| {
            json!({
                "name": c.name, "type": c.type_, "format": c.format,
                "description": c.description, "priority": c.priority,
            })
        });
        std::iter::once(name.definition()).chain(own).collect()
    }

    /// The cells of one object, as of `now`.
    pub(crate) fn cells(&self, api_version: &str, object: &Object, now: Timestamp) -> Vec<Value> {
        let value = self.shown(api_version, object.value());
        let own = self.version(api_version).map(|v| &*v.columns).unwrap_or_default();
        let cell = |column: &PrinterColumn| {
            let found = column.path.as_ref().and_then(|path| path.first(&value));
            found.map_or(Value::Null, |found| cell_of(&column.type_, found, now))
        };
        std::iter::once(object.key().name.as_str().into()).chain(own.iter().map(cell)).collect()
    }
}
