//! The structure of Kubernetes' types, as a table: fields, protobuf numbers, list types, merge
//! keys.
//!
//! Input: names of kinds and fields. Output: [`Message`]s and [`Field`]s. Used by the API's
//! protobuf decoder, by patches and by the OpenAPI documents. Not here: reading values.
//! `types.tsv` was generated from the Go types of Kubernetes 1.37.1 and the list types of its
//! OpenAPI documents.

use std::{collections::BTreeMap, sync::LazyLock};

/// The type of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// A string.
    String,
    /// `true` or `false`.
    Bool,
    /// An integer.
    Int,
    /// A number.
    Double,
    /// Base64 in JSON.
    Bytes,
    /// A time in seconds.
    Time,
    /// A time in microseconds.
    MicroTime,
    /// A duration in Go's form.
    Duration,
    /// `100m`, `1Gi`.
    Quantity,
    /// A number or a name.
    IntOrString,
    /// A whole object of any kind.
    Raw,
    /// Any JSON.
    Json,
    /// The sets of fields in managedFields.
    Fields,
    /// A list of strings that is wrapped in a message in protobuf.
    Wrapped,
    /// A message of the table.
    Message(&'static str),
    /// A message with alternatives, of which JSON has only the value, without the field's name.
    OneOf(&'static str),
    /// A list of values of one type.
    List(Box<Type>),
    /// A map from strings to values of one type.
    Map(Box<Type>),
}

impl Type {
    fn parse(text: &'static str) -> Self {
        match text {
            "string" => Self::String,
            "bool" => Self::Bool,
            "int" => Self::Int,
            "double" => Self::Double,
            "bytes" => Self::Bytes,
            "time" => Self::Time,
            "microtime" => Self::MicroTime,
            "duration" => Self::Duration,
            "quantity" => Self::Quantity,
            "intorstring" => Self::IntOrString,
            "raw" => Self::Raw,
            "json" => Self::Json,
            "fields" => Self::Fields,
            "wrapped" => Self::Wrapped,
            _ => match (text.strip_prefix("[]"), text.strip_prefix("{}")) {
                (Some(item), _) => Self::List(Box::new(Self::parse(item))),
                (_, Some(item)) => Self::Map(Box::new(Self::parse(item))),
                _ => text.strip_prefix('|').map_or(Self::Message(text), Self::OneOf),
            },
        }
    }
}

/// The way in which a list is owned and merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListType {
    /// The list as a single value.
    Atomic,
    /// Each value separately.
    Set,
    /// Each item separately, by its keys.
    Map,
}

/// One field of a message.
#[derive(Clone, Debug)]
pub struct Field {
    /// The name in JSON.
    pub name: &'static str,
    /// The number in protobuf; 0 for a field that is not sent.
    pub number: u32,
    /// The type of the field.
    pub typ: Type,
    /// Whether an absent value differs from zero.
    pub pointer: bool,
    /// Whether JSON leaves out a zero value.
    pub omit_empty: bool,
    /// Whether the fields of the value are part of the enclosing message in JSON.
    pub inline: bool,
    /// The way in which a list in the field is owned.
    pub list: ListType,
    /// The keys of the items, for a list whose items are owned separately.
    pub keys: Vec<&'static str>,
    /// Whether a map is owned as a single value; if unset, its type decides.
    pub atomic: Option<bool>,
    /// Whether strategic merge patches merge a list, rather than replace it.
    pub merge: bool,
    /// Whether strategic merge patches replace the value.
    pub replace: bool,
    /// The merge key of a list's items; if unset, the items themselves are the keys.
    pub merge_key: Option<&'static str>,
    /// The OpenAPI extensions for lists, maps and merging.
    pub rules: Rules,
}

/// OpenAPI extensions with their values, where they are set.
pub type Rules = Vec<(&'static str, &'static str)>;

/// The OpenAPI extensions in the columns of the table, from the sixth on.
const RULES: [&str; 5] = [
    "x-kubernetes-list-type",
    LIST_MAP_KEYS,
    "x-kubernetes-map-type",
    "x-kubernetes-patch-strategy",
    "x-kubernetes-patch-merge-key",
];

/// The only extension whose value is a list, separated by commas in the table.
pub const LIST_MAP_KEYS: &str = "x-kubernetes-list-map-keys";

/// One type.
#[derive(Debug, Default)]
pub struct Message {
    /// Whether the type is owned as a single value.
    pub atomic: bool,
    /// The OpenAPI extensions of the type.
    pub rules: Rules,
    /// The fields by their name in JSON.
    fields: BTreeMap<&'static str, Field>,
    numbers: BTreeMap<u32, &'static str>,
    inline: Vec<&'static str>,
}

impl Message {
    /// A field by its name in JSON, including those of inline messages.
    pub fn field(&self, name: &str) -> Option<&Field> {
        let own = self.fields.get(name).filter(|field| !field.inline);
        own.or_else(|| self.inline.iter().find_map(|inner| message(inner)?.field(name)))
    }

    /// All fields, including those of inline messages.
    pub fn fields(&self) -> Vec<&Field> {
        let own = self.fields.values().filter(|field| !field.inline);
        let inner = self.inline.iter().filter_map(|inner| message(inner));
        own.chain(inner.flat_map(Self::fields)).collect()
    }

    /// The fields that are sent in protobuf, in order; an inline message is one field.
    pub fn numbered(&self) -> impl Iterator<Item = &Field> {
        self.numbers.range(1..).filter_map(|(_, name)| self.fields.get(name))
    }

    /// A field by its number in protobuf.
    pub fn number(&self, number: u32) -> Option<&Field> {
        self.fields.get(self.numbers.get(&number)?)
    }
}

struct Table {
    kinds: BTreeMap<(&'static str, &'static str), &'static str>,
    messages: BTreeMap<&'static str, Message>,
}

static TABLE: LazyLock<Table> = LazyLock::new(|| read(include_str!("types.tsv")));

/// The options of a deletion. Clients send them with the group and version of the deleted object.
const DELETE_OPTIONS: &str = "DeleteOptions";

/// The type of a kind; `None` for kinds that do not come from Kubernetes.
pub fn of_kind(api_version: &str, kind: &str) -> Option<&'static str> {
    let api_version = if kind == DELETE_OPTIONS { "v1" } else { api_version };
    let is = |(version, name): &(&str, &str)| *version == api_version && *name == kind;
    TABLE.kinds.iter().find(|(key, _)| is(key)).map(|(_, name)| *name)
}

/// A type by its name.
pub fn message(name: &str) -> Option<&'static Message> {
    TABLE.messages.get(name)
}

fn read(text: &'static str) -> Table {
    let mut table = Table { kinds: BTreeMap::new(), messages: BTreeMap::new() };
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let columns: Vec<&'static str> = line.split('\t').collect();
        let at = |n: usize| columns.get(n).copied().unwrap_or_default();
        if at(0) == "!" {
            table.kinds.insert((at(1), at(2)), at(3));
            continue;
        }
        let message = table.messages.entry(at(0)).or_default();
        if at(1).is_empty() {
            message.atomic = at(7) == "atomic";
            message.rules = rules(&at);
            continue;
        }
        let field = field(&at);
        message.numbers.insert(field.number, field.name);
        if let (true, Type::Message(inner)) = (field.inline, &field.typ) {
            message.inline.push(inner);
        }
        message.fields.insert(field.name, field);
    }
    table
}

fn rules(at: &dyn Fn(usize) -> &'static str) -> Rules {
    let words = RULES.into_iter().zip(5..).map(|(word, column)| (word, at(column)));
    words.filter(|(_, value)| !value.is_empty()).collect()
}

fn field(at: &dyn Fn(usize) -> &'static str) -> Field {
    let flags = at(4);
    Field {
        name: at(1),
        number: at(2).parse().unwrap_or(0),
        typ: Type::parse(at(3)),
        pointer: flags.contains('p'),
        omit_empty: flags.contains('o'),
        inline: flags.contains('i'),
        list: match at(5) {
            "set" => ListType::Set,
            "map" => ListType::Map,
            _ => ListType::Atomic,
        },
        keys: at(6).split(',').filter(|key| !key.is_empty()).collect(),
        atomic: Some(at(7)).filter(|text| !text.is_empty()).map(|text| text == "atomic"),
        merge: at(8).split(',').any(|word| word == "merge"),
        replace: at(8).split(',').any(|word| word == "replace"),
        merge_key: Some(at(9)).filter(|key| !key.is_empty()),
        rules: rules(at),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A type that is referenced but missing from the table would stop every traversal of a value.
    #[test]
    fn type_table_contains_every_referenced_type() {
        fn named(typ: &Type) -> Option<&'static str> {
            match typ {
                Type::Message(name) | Type::OneOf(name) => Some(name),
                Type::List(item) | Type::Map(item) => named(item),
                _ => None,
            }
        }
        let fields = TABLE.messages.values().flat_map(|message| message.fields.values());
        let names = fields.filter_map(|f| named(&f.typ)).chain(TABLE.kinds.values().copied());
        let missing: Vec<&str> = names.filter(|name| message(name).is_none()).collect();
        assert_eq!(missing, Vec::<&str>::new());
        assert!(TABLE.kinds.len() > 50, "{} kinds", TABLE.kinds.len());
    }

    /// The patches would treat a missing kind like a custom kind, and the protobuf decoder could
    /// not read it.
    #[test]
    fn type_table_contains_every_served_kubernetes_kind() {
        let kinds = crate::registry().iter().filter(|info| info.group != crate::GROUP);
        let served = kinds.flat_map(|info| {
            let also = info.also.iter().map(|also| also.api_version.to_string());
            also.chain([info.api_version.to_string()]).map(|version| (version, info.kind.clone()))
        });
        let missing: Vec<_> = served.filter(|(v, kind)| of_kind(v, kind).is_none()).collect();
        assert_eq!(missing, []);
    }

    #[test]
    fn fields_of_inline_messages_are_found_by_name() {
        let volume = message("core.v1.Volume").unwrap();
        assert_eq!(volume.field("hostPath").unwrap().number, 1);
        assert_eq!(volume.field("name").unwrap().number, 1);
        assert!(volume.field("nope").is_none());
    }
}
