//! Sets of fields, in the format of managedFields (FieldsV1): `f:` is a field, `k:` an item of a
//! list by its keys, `v:` a value of a set, and `.` the value itself.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// Maximum depth of a set read from an object; deeper parts are dropped.
const DEPTH_MAX: usize = 128;

/// A set of fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSet {
    /// Whether the value at this place is in the set.
    here: bool,
    below: BTreeMap<String, FieldSet>,
}

/// The step to a field.
pub fn to_field(name: &str) -> String {
    format!("f:{name}")
}

/// The step to a value of a set.
pub fn to_value(value: &Value) -> String {
    format!("v:{value}")
}

/// The step to an item with these keys.
pub fn to_item(keys: &BTreeMap<&str, Value>) -> String {
    let map: Map<String, Value> = keys.iter().map(|(k, v)| ((*k).to_owned(), v.clone())).collect();
    let mut pairs: Vec<(&String, &Value)> = map.iter().collect();
    pairs.sort_by_key(|(key, _)| *key);
    let pairs: Vec<String> =
        pairs.iter().map(|(k, v)| format!("{}:{v}", Value::from(k.as_str()))).collect();
    format!("k:{{{}}}", pairs.join(","))
}

impl FieldSet {
    /// Whether the set has no member.
    pub fn is_empty(&self) -> bool {
        !self.here && self.below.is_empty()
    }

    /// Adds a member.
    pub fn insert(&mut self, path: &[String]) {
        match path.split_first() {
            None => self.here = true,
            Some((step, rest)) => self.below.entry(step.clone()).or_default().insert(rest),
        }
    }

    /// The part of the set below a step.
    pub fn at(&self, step: &str) -> Option<&Self> {
        self.below.get(step)
    }

    /// Whether the value at this place is in the set.
    pub fn is_here(&self) -> bool {
        self.here
    }

    /// The members of either set.
    pub fn union(&self, other: &Self) -> Self {
        let mut all = self.clone();
        all.here |= other.here;
        for (step, set) in &other.below {
            let merged = all.below.entry(step.clone()).or_default();
            *merged = merged.union(set);
        }
        all
    }

    /// The members that the other set lacks.
    pub fn difference(&self, other: &Self) -> Self {
        let here = self.here && !other.here;
        self.each(here, |step, set| match other.below.get(step) {
            Some(gone) => set.difference(gone),
            None => set.clone(),
        })
    }

    /// The members of both sets.
    pub fn intersection(&self, other: &Self) -> Self {
        let here = self.here && other.here;
        self.each(here, |step, set| {
            other.below.get(step).map(|kept| set.intersection(kept)).unwrap_or_default()
        })
    }

    fn each(&self, here: bool, change: impl Fn(&str, &Self) -> Self) -> Self {
        let below = self.below.iter().map(|(step, set)| (step.clone(), change(step, set)));
        Self { here, below: below.filter(|(_, set)| !set.is_empty()).collect() }
    }

    /// The set without a place and the fields below it.
    pub fn without(mut self, path: &[&str]) -> Self {
        self.cut(path);
        self
    }

    fn cut(&mut self, path: &[&str]) {
        match path {
            [] => *self = Self::default(),
            [step, rest @ ..] => {
                let emptied = self.below.get_mut(*step).is_some_and(|set| {
                    set.cut(rest);
                    set.is_empty()
                });
                if emptied {
                    self.below.remove(*step);
                }
            }
        }
    }

    /// The set without one field; the fields below it stay.
    pub fn without_member(mut self, step: &str) -> Self {
        if let Some(set) = self.below.get_mut(step) {
            set.here = false;
            if set.is_empty() {
                self.below.remove(step);
            }
        }
        self
    }

    /// The set with all fields on the path to a member: the owner of `spec.replicas` also holds
    /// `spec`.
    pub fn with_ways(&self) -> Self {
        let below = self.below.iter().map(|(step, set)| {
            let mut set = set.with_ways();
            set.here |= step.starts_with("f:");
            (step.clone(), set)
        });
        Self { here: self.here, below: below.collect() }
    }

    /// The members as texts: `.spec.containers[name="web"].image`.
    pub fn paths(&self) -> Vec<String> {
        self.members().iter().map(|steps| steps.iter().map(|step| spoken(step)).collect()).collect()
    }

    /// The steps to each member.
    pub(super) fn members(&self) -> Vec<Vec<String>> {
        let mut found = Vec::from_iter(self.here.then(Vec::new));
        for (step, set) in &self.below {
            found.extend(set.members().into_iter().map(|rest| [vec![step.clone()], rest].concat()));
        }
        found
    }

    /// Writes FieldsV1.
    pub fn to_json(&self) -> Value {
        let mut map = Map::new();
        if self.here && !self.below.is_empty() {
            map.insert(".".to_owned(), Value::Object(Map::new()));
        }
        for (step, set) in &self.below {
            map.insert(step.clone(), set.to_json());
        }
        Value::Object(map)
    }

    /// Reads FieldsV1; leaves out parts that are not valid.
    pub fn from_json(value: &Value) -> Self {
        let mut set = Self::read(value, 0);
        set.here = false;
        set
    }

    fn read(value: &Value, depth: usize) -> Self {
        let Some(map) = value.as_object().filter(|_| depth < DEPTH_MAX) else {
            return Self::default();
        };
        let steps = map
            .iter()
            .filter(|(step, _)| ["f:", "k:", "v:", "i:"].iter().any(|kind| step.starts_with(kind)));
        let below = steps.map(|(step, value)| (step.clone(), Self::read(value, depth + 1)));
        Self { here: map.is_empty() || map.contains_key("."), below: below.collect() }
    }
}

/// A step in Kubernetes' notation.
pub fn spoken(step: &str) -> String {
    let (kind, rest) = step.split_at_checked(2).unwrap_or((step, ""));
    match kind {
        "f:" => format!(".{rest}"),
        "v:" => format!("[={rest}]"),
        "k:" => {
            let keys: Map<String, Value> = serde_json::from_str(rest).unwrap_or_default();
            let keys: Vec<String> =
                keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("[{}]", keys.join(","))
        }
        _ => format!("[{rest}]"),
    }
}
