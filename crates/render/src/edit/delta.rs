//! A change of a value, separate from the value, so that it can be applied to another value.

use serde_json::{Map, Value};

/// Fields that identify the items of a list, in the order in which they are tried: the merge keys
/// of Kubernetes' types.
const IDENTITIES: [&str; 10] = [
    "name",
    "mountPath",
    "devicePath",
    "containerPort",
    "port",
    "key",
    "ip",
    "topologyKey",
    "type",
    "uid",
];

/// Maximum number of pairs of items that are compared to find the common items of two lists: about
/// 10 ms. In longer lists, only the items of the common beginning count as unchanged.
const COMPARED_MAX: usize = 1_000_000;

/// The change from one value to another.
#[derive(Clone, Debug, PartialEq)]
pub enum Delta {
    /// There is no change.
    Same,
    /// The value is replaced.
    Set(Value),
    /// The value is removed.
    Remove,
    /// Some entries of a map change.
    Map(Vec<(String, Delta)>),
    /// Some items of a list change.
    List {
        /// The field that identifies the items; `None` when there is none.
        identity: Option<&'static str>,
        /// The new items, in order.
        items: Vec<Item>,
        /// The removed items, by the value of that field.
        gone: Vec<Value>,
        /// The length of the old list.
        length: usize,
        /// The whole new list, for a list whose items cannot be identified.
        whole: Value,
    },
}

/// One item of the new list.
#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    /// An item of the old list.
    Old {
        /// The old index of the item.
        index: usize,
        /// The field and the value that identify the item.
        identity: Option<(&'static str, Value)>,
        /// The change of the item.
        delta: Delta,
    },
    /// A new item.
    New(Value),
}

impl Delta {
    /// Finds the change between two values.
    pub fn between(old: &Value, new: &Value) -> Self {
        match (old, new) {
            (old, new) if old == new => Self::Same,
            (Value::Object(old), Value::Object(new)) => Self::Map(entries(old, new)),
            (Value::Array(old), Value::Array(new)) => list(old, new),
            (_, new) => Self::Set(new.clone()),
        }
    }

    /// Applies the change to another value; `None` means a missing value.
    pub fn apply(&self, value: Option<&Value>) -> Option<Value> {
        match self {
            Self::Same => value.cloned(),
            Self::Set(new) => Some(new.clone()),
            Self::Remove => None,
            Self::Map(entries) => {
                let mut map = value.and_then(Value::as_object).cloned().unwrap_or_default();
                for (key, delta) in entries {
                    match delta.apply(map.get(key)) {
                        Some(new) => map.insert(key.clone(), new),
                        None => map.remove(key),
                    };
                }
                let nothing = map.is_empty() && value.is_none();
                (!nothing).then_some(Value::Object(map))
            }
            Self::List { identity, items, gone, length, whole } => {
                let old = value.and_then(Value::as_array);
                let made = old.and_then(|old| match identity {
                    Some(field) => by_identity(old, field, items, gone),
                    None => items.iter().map(|item| item.apply(old, *length)).collect(),
                });
                Some(made.map_or_else(|| whole.clone(), Value::Array))
            }
        }
    }

    /// Whether a value has every item that this change affects. Otherwise the value is only a part
    /// of the changed object, and the missing item comes from another place.
    pub(super) fn finds_all(&self, value: Option<&Value>) -> bool {
        match self {
            Self::Same | Self::Set(_) | Self::Remove => true,
            Self::Map(entries) => {
                entries.iter().all(|(key, delta)| delta.finds_all(value.and_then(|v| v.get(key))))
            }
            Self::List { items, length, .. } => {
                let old = value.and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
                items.iter().all(|item| match item {
                    Item::New(_) | Item::Old { delta: Self::Same, .. } => true,
                    Item::Old { index, identity, delta } => {
                        let found = Item::find(old, *index, identity.as_ref(), *length);
                        found.is_some() && delta.finds_all(found)
                    }
                })
            }
        }
    }

    /// The same change as separate changes of single fields.
    pub fn parts(&self) -> Vec<Self> {
        match self {
            Self::Same => Vec::new(),
            Self::Set(_) | Self::Remove => vec![self.clone()],
            Self::Map(entries) => {
                let below = |(key, delta): &(String, Self)| {
                    let part = |part| Self::Map(vec![(key.clone(), part)]);
                    delta.parts().into_iter().map(part).collect::<Vec<_>>()
                };
                entries.iter().flat_map(below).collect()
            }
            Self::List { identity, items, gone, length, whole } => {
                let stays = |(at, item): (usize, &Item)| match item {
                    Item::Old { index, identity, .. } => identity.is_some() && *index == at,
                    Item::New(_) => false,
                };
                if items.len() != *length || !items.iter().enumerate().all(stays) {
                    return vec![self.clone()];
                }
                let one = |at: usize, part: Self| {
                    let mut items: Vec<Item> = items.iter().map(Item::unchanged).collect();
                    if let Item::Old { delta, .. } = &mut items[at] {
                        *delta = part;
                    }
                    let (gone, whole) = (gone.clone(), whole.clone());
                    Self::List { identity: *identity, items, gone, length: *length, whole }
                };
                let parts = items.iter().enumerate().flat_map(|(at, item)| match item {
                    Item::Old { delta, .. } => {
                        delta.parts().into_iter().map(|part| one(at, part)).collect()
                    }
                    Item::New(_) => Vec::new(),
                });
                parts.collect()
            }
        }
    }

    /// The changed fields that another writer has changed in the meantime: `base` is the value for
    /// which this change was made, `now` the current value.
    pub fn conflicts(&self, base: Option<&Value>, now: Option<&Value>) -> Vec<String> {
        let mut found = Vec::new();
        self.compare("", base, now, &mut found);
        found
    }

    fn compare(
        &self,
        path: &str,
        base: Option<&Value>,
        now: Option<&Value>,
        found: &mut Vec<String>,
    ) {
        match self {
            Self::Same => {}
            _ if base == now || self.apply(base) == now.cloned() => {}
            Self::Map(entries) => {
                for (key, delta) in entries {
                    let of = |value: Option<&Value>| value.and_then(|v| v.get(key)).cloned();
                    let (base, now) = (of(base), of(now));
                    delta.compare(&below(path, key), base.as_ref(), now.as_ref(), found);
                }
            }
            Self::List { items, .. } if items.iter().all(Item::is_known) => {
                let of = |value: Option<&Value>| value.and_then(Value::as_array).cloned();
                let (base, now) = (of(base).unwrap_or_default(), of(now).unwrap_or_default());
                for item in items {
                    item.compare(path, &base, &now, found);
                }
            }
            _ => found.push(path.to_owned()),
        }
    }

    /// The changed fields, in human-readable form: `spec.replicas`.
    pub fn fields(&self) -> Vec<String> {
        let mut found = Vec::new();
        self.name("", &mut found);
        found
    }

    fn name(&self, path: &str, found: &mut Vec<String>) {
        match self {
            Self::Same => {}
            Self::Map(entries) => {
                entries.iter().for_each(|(key, delta)| delta.name(&below(path, key), found));
            }
            Self::List { items, length, .. } => {
                let old = |item: &&Item| matches!(item, Item::Old { .. });
                if items.len() != *length || !items.iter().all(|item| old(&item)) {
                    found.push(path.to_owned());
                    return;
                }
                for item in items {
                    if let Item::Old { index, identity, delta } = item {
                        delta.name(&at(path, *index, identity.as_ref()), found);
                    }
                }
            }
            Self::Set(_) | Self::Remove => found.push(path.to_owned()),
        }
    }
}

impl Item {
    fn apply(&self, old: &[Value], length: usize) -> Option<Value> {
        match self {
            Self::New(value) => Some(value.clone()),
            Self::Old { index, identity, delta } => {
                delta.apply(Some(Self::find(old, *index, identity.as_ref(), length)?))
            }
        }
    }

    /// Finds an old item in another list.
    fn find<'v>(
        old: &'v [Value],
        index: usize,
        identity: Option<&(&'static str, Value)>,
        length: usize,
    ) -> Option<&'v Value> {
        match identity {
            Some((field, value)) => old.iter().find(|v| v.get(field) == Some(value)),
            None => old.get(index).filter(|_| old.len() == length),
        }
    }

    fn unchanged(&self) -> Self {
        match self {
            Self::Old { index, identity, .. } => {
                Self::Old { index: *index, identity: identity.clone(), delta: Delta::Same }
            }
            new => new.clone(),
        }
    }

    /// Whether a field identifies the item.
    fn is_known(&self) -> bool {
        matches!(self, Self::Old { identity: Some(_), .. } | Self::New(Value::Object(_)))
    }

    fn compare(&self, path: &str, base: &[Value], now: &[Value], found: &mut Vec<String>) {
        let Self::Old { index, identity: Some((field, value)), delta } = self else { return };
        let of = |list: &[Value]| list.iter().find(|v| v.get(field) == Some(value)).cloned();
        let path = at(path, *index, Some(&(*field, value.clone())));
        delta.compare(&path, of(base).as_ref(), of(now).as_ref(), found);
    }
}

/// Changes a list whose items are identified by a field. Items that other writers removed stay
/// removed, and items that they added are kept at the end. `None` when an item that should change
/// does not exist.
fn by_identity(old: &[Value], field: &str, items: &[Item], gone: &[Value]) -> Option<Vec<Value>> {
    let name_of = |value: &Value| value.get(field).cloned();
    let mut made = Vec::new();
    for item in items {
        match item {
            Item::New(value) => made.push(value.clone()),
            Item::Old { identity, delta, .. } => {
                let found =
                    old.iter().find(|v| name_of(v) == identity.as_ref().map(|i| i.1.clone()));
                match (found, delta) {
                    (None, Delta::Same) => {}
                    (found, delta) => made.push(delta.apply(Some(found?))?),
                }
            }
        }
    }
    let known: Vec<Option<Value>> = made.iter().map(name_of).collect();
    let is_others = |value: &&Value| {
        let name = name_of(value);
        !known.contains(&name) && !name.is_some_and(|name| gone.contains(&name))
    };
    let others: Vec<Value> = old.iter().filter(is_others).cloned().collect();
    Some([made, others].concat())
}

fn at(path: &str, index: usize, identity: Option<&(&'static str, Value)>) -> String {
    match identity {
        Some((_, Value::String(text))) => format!("{path}[{text}]"),
        Some((_, value)) => format!("{path}[{value}]"),
        None => format!("{path}[{index}]"),
    }
}

fn below(path: &str, key: &str) -> String {
    let key = if key.contains(['.', '/']) { format!("[{key}]") } else { key.to_owned() };
    match path {
        "" => key,
        path if key.starts_with('[') => format!("{path}{key}"),
        path => format!("{path}.{key}"),
    }
}

fn entries(old: &Map<String, Value>, new: &Map<String, Value>) -> Vec<(String, Delta)> {
    let gone = old.keys().filter(|key| !new.contains_key(*key));
    let gone = gone.map(|key| (key.clone(), Delta::Remove));
    let changed = new.iter().filter_map(|(key, value)| match old.get(key) {
        Some(old) if old == value => None,
        Some(old) => Some((key.clone(), Delta::between(old, value))),
        None => Some((key.clone(), Delta::Set(value.clone()))),
    });
    gone.chain(changed).collect()
}

fn list(old: &[Value], new: &[Value]) -> Delta {
    let identity = identity(old, new);
    let mut items = Vec::new();
    for (value, matched) in aligned(old, new, identity) {
        items.push(match matched {
            Some(index) => Item::Old {
                index,
                identity: identity.and_then(|field| Some((field, old[index].get(field)?.clone()))),
                delta: Delta::between(&old[index], value),
            },
            None => Item::New(value.clone()),
        });
    }
    let name_of = |value: &Value| value.get(identity?).cloned();
    let kept: Vec<Option<Value>> = new.iter().map(name_of).collect();
    let gone = old.iter().map(name_of).filter(|name| !kept.contains(name)).flatten().collect();
    let whole = Value::Array(new.to_vec());
    Delta::List { identity, items, gone, length: old.len(), whole }
}

/// Each new item with the index of its old version. The index is found by the identifying field, by
/// position when both lists have the same length, or otherwise by the common order.
pub(super) fn aligned<'v>(
    old: &[Value],
    new: &'v [Value],
    identity: Option<&str>,
) -> Vec<(&'v Value, Option<usize>)> {
    let found: Vec<Option<usize>> = match identity {
        Some(field) => {
            let same = |value: &Value| old.iter().position(|o| o.get(field) == value.get(field));
            new.iter().map(same).collect()
        }
        None if old.len() == new.len() => (0..new.len()).map(Some).collect(),
        None => common(old, new),
    };
    new.iter().zip(found).collect()
}

/// The longest common subsequence: the equal old item for each new item.
fn common(old: &[Value], new: &[Value]) -> Vec<Option<usize>> {
    let mut found = vec![None; new.len()];
    let head = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    (0..head).for_each(|at| found[at] = Some(at));
    let (rows, columns) = (old.len() - head, new.len() - head);
    if rows * columns > COMPARED_MAX {
        return found;
    }
    let equal = |row: usize, column: usize| old[head + row] == new[head + column];
    let mut longest = vec![vec![0u32; columns + 1]; rows + 1];
    for row in (0..rows).rev() {
        for column in (0..columns).rev() {
            longest[row][column] = match equal(row, column) {
                true => longest[row + 1][column + 1] + 1,
                false => longest[row + 1][column].max(longest[row][column + 1]),
            };
        }
    }
    let (mut row, mut column) = (0, 0);
    while row < rows && column < columns {
        if equal(row, column) {
            found[head + column] = Some(head + row);
            (row, column) = (row + 1, column + 1);
        } else if longest[row + 1][column] >= longest[row][column + 1] {
            row += 1;
        } else {
            column += 1;
        }
    }
    found
}

/// The field that identifies all items of both lists.
pub(super) fn identity(old: &[Value], new: &[Value]) -> Option<&'static str> {
    let tells = |list: &[Value], field: &str| {
        let mut seen: Vec<&Value> = Vec::new();
        list.iter().all(|item| {
            let value = item.get(field).filter(|value| !value.is_null() && !value.is_object());
            let fresh = value.filter(|value| !seen.contains(value));
            seen.extend(fresh);
            fresh.is_some()
        })
    };
    IDENTITIES.into_iter().find(|field| tells(old, field) && tells(new, field))
}
