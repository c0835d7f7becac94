//! Selects the objects that a patch or a replacement changes.

use model::{Labels, Selector};
use regex::Regex;
use serde_json::{Map, Value};

use super::{
    budget::Budget,
    expression::{self, is_literal},
    fields::Target,
    name_index::NameFilter,
    resource::{Gvk, Id, Resource},
};

/// A compiled [`Target`] of a patch: its texts are regular expressions that must match a whole
/// name.
pub(super) struct Matcher {
    group: Option<Pattern>,
    version: Option<Pattern>,
    kind: Option<Pattern>,
    name: Option<Pattern>,
    namespace: Option<Pattern>,
    marks: Marks,
}

/// A condition on a whole text.
enum Pattern {
    Literal(String),
    Expression(Regex),
}

impl Pattern {
    fn is_match(&self, text: &str) -> bool {
        match self {
            Self::Literal(literal) => literal == text,
            Self::Expression(regex) => regex.is_match(text),
        }
    }
}

/// Conditions on labels and annotations.
pub(super) struct Marks {
    labels: Option<Selector>,
    annotations: Option<Selector>,
}

impl Matcher {
    pub(super) fn new(target: &Target, budget: &mut Budget) -> Result<Self, String> {
        Ok(Self {
            group: whole(&target.group, budget)?,
            version: whole(&target.version, budget)?,
            kind: whole(&target.kind, budget)?,
            name: whole(&target.name, budget)?,
            namespace: whole(&target.namespace, budget)?,
            marks: Marks::new(target)?,
        })
    }

    /// Whether an object is selected, by its original name or its current one.
    pub(super) fn matches(&self, resource: &Resource) -> bool {
        let fits = |wanted: &Option<Pattern>, texts: &[&str]| {
            wanted.as_ref().is_none_or(|pattern| texts.iter().any(|text| pattern.is_match(text)))
        };
        // Most objects fail these two conditions, which need no allocation.
        if !fits(&self.name, &[resource.first_name(), resource.name()])
            || !fits(&self.kind, &[resource.kind()])
        {
            return false;
        }
        let (first, now) = (resource.first_id(), resource.id());
        fits(&self.namespace, &[&first.namespace, &now.namespace])
            && fits(&self.group, &[&now.group])
            && fits(&self.version, &[&now.version])
            && self.marks.match_all(resource)
    }
}

fn whole(pattern: &str, budget: &mut Budget) -> Result<Option<Pattern>, String> {
    if is_literal(pattern) {
        return Ok((!pattern.is_empty()).then(|| Pattern::Literal(pattern.to_owned())));
    }
    match expression::compile(&format!("^(?:{pattern})$"), budget)? {
        Some(regex) => Ok(Some(Pattern::Expression(regex))),
        None => Err(format!("{pattern:?} is not a valid regular expression")),
    }
}

/// A filter that every name passes which the target selects. A dot matches any character.
pub(super) fn name_filter(target: &Target) -> NameFilter<'_> {
    match target.name.split_once('.') {
        _ if !target.name.split('.').all(is_literal) => NameFilter::Prefix(""),
        Some((prefix, _)) => NameFilter::Prefix(prefix),
        None => NameFilter::Exact(&target.name),
    }
}

impl Marks {
    pub(super) fn new(target: &Target) -> Result<Self, String> {
        let parse = |text: &str| match text {
            "" => Ok(None),
            text => Selector::parse(text).map(Some).map_err(|e| format!("{text:?}: {e}")),
        };
        Ok(Self {
            labels: parse(&target.label_selector)?,
            annotations: parse(&target.annotation_selector)?,
        })
    }

    pub(super) fn is_none(&self) -> bool {
        self.labels.is_none() && self.annotations.is_none()
    }

    pub(super) fn match_all(&self, resource: &Resource) -> bool {
        let fits = |wanted: &Option<Selector>, field: &str| {
            let texts = || resource.meta_map(field).map(labels);
            wanted.as_ref().is_none_or(|selector| selector.matches(texts().as_ref()))
        };
        fits(&self.labels, "labels") && fits(&self.annotations, "annotations")
    }
}

fn labels(map: &Map<String, Value>) -> Labels {
    let text = |(name, value): (&String, &Value)| {
        (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    map.iter().map(text).collect()
}

/// Exact conditions on the current or an earlier identity of an object, for replacements.
pub(super) struct Exact<'a> {
    pub(super) gvk: Gvk<'a>,
    pub(super) name: &'a str,
    pub(super) namespace: &'a str,
}

impl<'a> Exact<'a> {
    pub(super) fn of(target: &'a Target) -> Self {
        Self {
            gvk: Gvk { group: &target.group, version: &target.version, kind: &target.kind },
            name: &target.name,
            namespace: &target.namespace,
        }
    }

    pub(super) fn is_none(&self) -> bool {
        self.gvk == Gvk::default() && self.name.is_empty() && self.namespace.is_empty()
    }

    pub(super) fn selects(&self, id: &Id) -> bool {
        (self.name.is_empty() || self.name == id.name)
            && (self.namespace.is_empty() || self.namespace == id.namespace)
            && self.gvk.selects(id)
    }
}
