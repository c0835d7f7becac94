//! The columns and cells of a kind's table.

use model::{Object, Timestamp};
use serde_json::{Value, json};

/// One column of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Column {
    /// The heading (`Up-to-date`); kubectl prints it in capitals.
    pub name: &'static str,
    /// The JSON type of its cells (`string`, `integer`, `boolean`), or `date`.
    pub type_: &'static str,
    /// `name` for the column that contains the object's name, otherwise empty.
    pub format: &'static str,
    /// The description of the column, in one sentence.
    pub description: &'static str,
    /// 0 for a column that is always shown, 1 for a column that only `-o wide` shows.
    pub priority: i32,
}

impl Column {
    /// A string column.
    pub(crate) const fn text(name: &'static str, description: &'static str) -> Self {
        Self { name, type_: "string", format: "", description, priority: 0 }
    }

    /// An integer column.
    pub(crate) const fn number(name: &'static str, description: &'static str) -> Self {
        Self { type_: "integer", ..Self::text(name, description) }
    }

    /// A column of Boolean values.
    pub(crate) const fn flag(name: &'static str, description: &'static str) -> Self {
        Self { type_: "boolean", ..Self::text(name, description) }
    }

    /// The column in the form of a Table.
    pub(crate) fn definition(&self) -> Value {
        json!({
            "name": self.name, "type": self.type_, "format": self.format,
            "description": self.description, "priority": self.priority,
        })
    }

    /// The column, shown only by `-o wide`.
    pub(crate) const fn wide(self) -> Self {
        Self { priority: 1, ..self }
    }
}

/// The name of the object.
pub(crate) const NAME: Column = Column {
    format: "name",
    ..Column::text("Name", "Name of the object, unique per kind within its namespace.")
};

/// The time since the creation of the object.
pub(crate) const AGE: Column = Column::text("Age", "Time since the object was created.");

pub(crate) const CONTAINERS: Column =
    Column::text("Containers", "Names of the containers in each pod.").wide();

pub(crate) const IMAGES: Column = Column::text("Images", "Container images of each pod.").wide();

pub(crate) const SELECTOR: Column = Column::text("Selector", "Label selector for the pods.").wide();

/// The cells of an object; `None` when it does not decode as its kind.
pub(crate) type Cells = fn(&Object, Timestamp) -> Option<Vec<Value>>;

/// The table of one kind, as part of its entry in the registry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Table {
    pub(crate) columns: &'static [Column],
    pub(crate) cells: Cells,
}
