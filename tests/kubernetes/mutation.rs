//! Makes manifests that are nearly right: takes a good one, and changes, removes, adds, doubles and
//! swaps fields, with values that are relevant for some rule.

use std::collections::BTreeMap;

use mainstay::kinds::codec::{
    types,
    types::{Field, Type},
};
use rand::{Rng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Map, Value, json};

/// Maximum changes of one manifest: with few changes a difference shows its cause.
const CHANGES_MAX: u32 = 3;

/// Greatest nesting of a generated value.
const DEPTH_MAX: u32 = 4;

/// Fields that the cluster sets and no user sends.
const LEFT_ALONE: [&str; 10] = [
    "status",
    "managedFields",
    "uid",
    "resourceVersion",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "selfLink",
    "generation",
    "namespace",
];

const INTEGERS: [i64; 16] = [
    -1,
    0,
    1,
    2,
    3,
    10,
    99,
    101,
    443,
    511,
    512,
    30_000,
    65_535,
    65_536,
    2_147_483_647,
    -2_147_483_648,
];

const QUANTITIES: [&str; 12] =
    ["0", "1", "-1", "100m", "1m", "0.0001", "1e3", "10Gi", "1.5Gi", "64Mi", "2", "99999999999"];

const TEXTS: [&str; 42] = [
    "",
    "a",
    "web",
    "a-b",
    "A_B",
    "-bad",
    "bad-",
    "two words",
    " a",
    "a.b",
    "a/b",
    "a/b/c",
    "/",
    "/data",
    "/data/",
    "../up",
    "a/../b",
    "..",
    ".",
    "a:b",
    "a,b",
    "é",
    "example.com",
    "example.com/name",
    "*.example.com",
    "Example.com/Name",
    "kubernetes.io/name",
    "None",
    "Always",
    "True",
    "1",
    "0",
    "100%",
    "150%",
    "-5%",
    "10.0.0.1",
    "010.0.0.1",
    "fd00::1",
    "127.0.0.1",
    "10.0.0.0/8",
    "$(NAME)",
    "1h",
];

/// Good manifests, and their values by field name: a value of one object is also tried in other
/// objects with a field of that name.
pub(crate) struct Corpus {
    pub(crate) manifests: Vec<Value>,
    values: BTreeMap<(String, String), Vec<Value>>,
}

/// The place of one value in a manifest.
struct Site {
    pointer: String,
    typ: Type,
    field: String,
}

impl Corpus {
    pub(crate) fn new(manifests: Vec<Value>) -> Self {
        let mut values: BTreeMap<_, Vec<Value>> = BTreeMap::new();
        for manifest in &manifests {
            for site in sites(manifest) {
                let value = manifest.pointer(&site.pointer).cloned().unwrap_or_default();
                let known = values.entry((kind_of(&site.typ), site.field)).or_default();
                if !known.contains(&value) {
                    known.push(value);
                }
            }
        }
        Self { manifests, values }
    }

    /// A random manifest of the corpus with random changes.
    pub(crate) fn mutated(&self, random: &mut StdRng) -> Value {
        let mut manifest = self.manifests.choose(random).cloned().unwrap_or_default();
        for _ in 0..random.random_range(1..=CHANGES_MAX) {
            self.change(&mut manifest, random);
        }
        manifest
    }

    fn change(&self, manifest: &mut Value, random: &mut StdRng) {
        let all = sites(manifest);
        let Some(site) = all.choose(random) else { return };
        match random.random_range(0..100) {
            0..=39 => put(manifest, site, self.value(&site.typ, &site.field, 0, random)),
            40..=64 => self.add(manifest, &all, random),
            65..=77 => remove(manifest, site),
            78..=87 => double(manifest, &all, random),
            88..=95 => swap(manifest, site, &all, random),
            _ => put(manifest, site, wrong(random)),
        }
    }

    /// Adds a field that a message does not have yet.
    fn add(&self, manifest: &mut Value, all: &[Site], random: &mut StdRng) {
        let message = |site: &&Site| matches!(site.typ, Type::Message(_));
        let messages: Vec<&Site> = all.iter().filter(message).collect();
        let Some(site) = messages.choose(random) else { return };
        let Some(Value::Object(map)) = manifest.pointer_mut(&site.pointer) else { return };
        let absent: Vec<&Field> =
            fields(&site.typ).into_iter().filter(|field| !map.contains_key(field.name)).collect();
        let Some(field) = absent.choose(random) else { return };
        map.insert(field.name.to_owned(), self.value(&field.typ, field.name, 0, random));
    }

    /// A value for a field: one from a field of that name in the corpus, or a generated one.
    fn value(&self, typ: &Type, field: &str, depth: u32, random: &mut StdRng) -> Value {
        let seen = self.values.get(&(kind_of(typ), field.to_owned()));
        let seen = seen.filter(|_| random.random_ratio(1, 2));
        if let Some(value) = seen.and_then(|seen| seen.choose(random)) {
            return value.clone();
        }
        self.made(typ, field, depth, random)
    }

    fn made(&self, typ: &Type, field: &str, depth: u32, random: &mut StdRng) -> Value {
        match typ {
            Type::String => text(random),
            Type::Bool => random.random_bool(0.5).into(),
            Type::Int => INTEGERS.choose(random).copied().into(),
            Type::Double => 1.5.into(),
            Type::Bytes => "YWJj".into(),
            Type::Time => "2026-01-02T03:04:05Z".into(),
            Type::MicroTime => "2026-01-02T03:04:05.000006Z".into(),
            Type::Duration => "5s".into(),
            Type::Quantity => QUANTITIES.choose(random).copied().into(),
            Type::IntOrString => match random.random_bool(0.5) {
                true => INTEGERS.choose(random).copied().into(),
                false => text(random),
            },
            Type::Raw | Type::Json | Type::Fields => json!({ "a": 1 }),
            Type::Wrapped => json!(["a"]),
            Type::Message(_) | Type::OneOf(_) => self.message(typ, depth, random),
            Type::List(item) => {
                let items =
                    (0..random.random_range(0..=2)).map(|_| self.value(item, field, depth, random));
                items.collect::<Vec<_>>().into()
            }
            Type::Map(item) => {
                let entry = |random: &mut StdRng| {
                    let key = text(random).as_str().unwrap_or_default().to_owned();
                    (key, self.value(item, field, depth, random))
                };
                (0..random.random_range(0..=2)).map(|_| entry(random)).collect::<Map<_, _>>().into()
            }
        }
    }

    fn message(&self, typ: &Type, depth: u32, random: &mut StdRng) -> Value {
        let all = fields(typ);
        let mut map = Map::new();
        for _ in 0..random.random_range(0..=3) {
            let Some(field) = all.choose(random).filter(|_| depth < DEPTH_MAX) else { break };
            let value = self.value(&field.typ, field.name, depth + 1, random);
            map.insert(field.name.to_owned(), value);
        }
        map.into()
    }
}

fn text(random: &mut StdRng) -> Value {
    match random.random_range(0..24) {
        0 => "a".repeat(16).into(),
        1 => "a".repeat(64).into(),
        2 => "a".repeat(254).into(),
        _ => TEXTS.choose(random).copied().into(),
    }
}

/// A value of a type that is wrong in nearly every field.
fn wrong(random: &mut StdRng) -> Value {
    [Value::Null, json!({}), json!([]), json!("1"), json!(1), json!(true), json!([{}])]
        .choose(random)
        .cloned()
        .unwrap_or_default()
}

fn fields(typ: &Type) -> Vec<&'static Field> {
    let Type::Message(name) = typ else { return Vec::new() };
    let all = types::message(name).map(types::Message::fields).unwrap_or_default();
    all.into_iter().filter(|field| !LEFT_ALONE.contains(&field.name)).collect()
}

fn kind_of(typ: &Type) -> String {
    format!("{typ:?}")
}

/// The places of all values in a manifest that a user may send.
fn sites(manifest: &Value) -> Vec<Site> {
    let text = |field: &str| manifest[field].as_str().unwrap_or_default();
    let mut all = Vec::new();
    if let Some(name) = types::of_kind(text("apiVersion"), text("kind")) {
        gather(manifest, &Type::Message(name), "", "", &mut all);
    }
    all
}

fn gather(value: &Value, typ: &Type, field: &str, pointer: &str, all: &mut Vec<Site>) {
    if !["/apiVersion", "/kind", "/metadata/name"].contains(&pointer) {
        all.push(Site { pointer: pointer.to_owned(), typ: typ.clone(), field: field.to_owned() });
    }
    match (typ, value) {
        (Type::Message(_), Value::Object(map)) => {
            for field in fields(typ) {
                if let Some(value) = map.get(field.name) {
                    let pointer = format!("{pointer}/{}", field.name);
                    gather(value, &field.typ, field.name, &pointer, all);
                }
            }
        }
        (Type::List(item), Value::Array(items)) => {
            for (i, value) in items.iter().enumerate() {
                gather(value, item, field, &format!("{pointer}/{i}"), all);
            }
        }
        (Type::Map(item), Value::Object(map)) => {
            for (key, value) in map {
                let key = key.replace('~', "~0").replace('/', "~1");
                gather(value, item, field, &format!("{pointer}/{key}"), all);
            }
        }
        _ => {}
    }
}

fn put(manifest: &mut Value, site: &Site, value: Value) {
    // The top level stays, as apiVersion and kind select the rules.
    if let Some(target) = manifest.pointer_mut(&site.pointer).filter(|_| !site.pointer.is_empty()) {
        *target = value;
    }
}

fn remove(manifest: &mut Value, site: &Site) {
    let Some((parent, last)) = site.pointer.rsplit_once('/') else { return };
    match manifest.pointer_mut(parent) {
        Some(Value::Object(map)) => drop(map.remove(&last.replace("~1", "/").replace("~0", "~"))),
        Some(Value::Array(items)) => {
            if let Some(at) = last.parse().ok().filter(|at| *at < items.len()) {
                items.remove(at);
            }
        }
        _ => {}
    }
}

/// Repeats an item of a list.
fn double(manifest: &mut Value, all: &[Site], random: &mut StdRng) {
    let list = |site: &&Site| matches!(site.typ, Type::List(_));
    let lists: Vec<&Site> = all.iter().filter(list).collect();
    let list = lists.choose(random).and_then(|site| manifest.pointer_mut(&site.pointer));
    if let Some(Value::Array(items)) = list
        && let Some(item) = items.choose(random).cloned()
    {
        items.push(item);
    }
}

/// Swaps two values of the same type.
fn swap(manifest: &mut Value, site: &Site, all: &[Site], random: &mut StdRng) {
    let alike = |other: &&Site| {
        other.typ == site.typ
            && !other.pointer.starts_with(&site.pointer)
            && !site.pointer.starts_with(&other.pointer)
    };
    let alike: Vec<&Site> = all.iter().filter(alike).collect();
    let Some(other) = alike.choose(random) else { return };
    let of = |site: &Site| manifest.pointer(&site.pointer).cloned();
    if let (Some(one), Some(two)) = (of(site), of(other)) {
        put(manifest, site, two);
        put(manifest, other, one);
    }
}
