//! Keeps the passwords and certificates that a chart generates.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};

use super::{
    Deployed, Document, Field, decoded, differences, is_certificate, is_checksum, secret_data,
};
use crate::values::ROTATE_VALUE;

/// Minimum length of a value that is searched for in other fields; shorter ones occur by chance.
const SEARCHED_CHARS_MIN: usize = 8;

/// Maximum length of a value that is remembered although it is not generated. A password that is
/// removed from the values, and so becomes generated, must stay the same too.
const EXPLICIT_CHARS_MAX: usize = 1024;

/// The values of a release's Secrets, by `NAMESPACE/SECRET/KEY`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecretValues(BTreeMap<String, SecretValue>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SecretValue {
    is_generated: bool,
    /// The base64 for each rotation token, so that a revert of a rotation finds the earlier value.
    by_token: BTreeMap<String, String>,
}

impl SecretValues {
    pub(crate) fn has_generated(&self) -> bool {
        self.0.values().any(|value| value.is_generated)
    }

    /// Adds the values of a revision that is applied. Generated values are never forgotten.
    pub(crate) fn absorb(&mut self, applied: Self) {
        self.0.retain(|name, value| value.is_generated || applied.0.contains_key(name));
        for (name, value) in applied.0 {
            let known = self.0.entry(name).or_default();
            known.is_generated |= value.is_generated;
            known.by_token.extend(value.by_token);
        }
    }

    /// The generated values that must not appear in public fields.
    pub(crate) fn confidential(&self) -> Vec<String> {
        let generated = self.0.values().filter(|value| value.is_generated);
        let texts = generated.flat_map(|value| value.by_token.values()).filter_map(|v| decoded(v));
        texts.filter(|text| text.len() >= SEARCHED_CHARS_MIN && !is_certificate(text)).collect()
    }
}

/// What a release had before.
pub(crate) struct History<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) known: &'a SecretValues,
    /// The tokens that the commit sets, by `SECRET` or `SECRET/KEY`.
    pub(crate) rotations: &'a BTreeMap<String, String>,
    pub(crate) deployed: Deployed<'a>,
    /// [`Kept::checksums`] of the applied revision.
    pub(crate) checksums: &'a BTreeSet<String>,
}

/// The result of [`keep`].
#[derive(Debug, Default)]
pub(crate) struct Kept {
    /// The values of this revision.
    pub(crate) values: SecretValues,
    /// The fields that contain a confidential generated value.
    pub(crate) copies: BTreeSet<Field>,
    /// The checksums that the chart cannot reproduce. With `lookup` they are random only in the
    /// first revision, so later ones need this list.
    pub(crate) checksums: BTreeSet<String>,
    pub(crate) warnings: Vec<String>,
}

/// A key of a Secret.
struct Slot {
    field: Field,
    name: String,
    token: String,
}

impl History<'_> {
    fn slot(&self, all: &[Document], field: Field) -> Slot {
        let [_, namespace, secret] = all[field.document].id();
        let namespace = if namespace.is_empty() { self.namespace } else { namespace };
        let key = format!("{secret}/{}", field.pointer.trim_start_matches("/data/"));
        let token = |name: &str| self.rotations.get(name).map_or("", String::as_str);
        Slot {
            name: format!("{namespace}/{key}"),
            token: format!("{}/{}", token(secret), token(&key)),
            field,
        }
    }

    /// The recorded value, or for a key without a record the deployed one.
    fn value(&self, all: &[Document], slot: &Slot) -> Option<String> {
        match self.known.0.get(&slot.name) {
            Some(known) => known.by_token.get(&slot.token).cloned(),
            None => {
                let deployed = (self.deployed)(&all[slot.field.document])?;
                deployed.pointer(&slot.field.pointer)?.as_str().map(str::to_owned)
            }
        }
        .filter(|value| !value.is_empty())
    }
}

/// Gives the fields in which two runs differ their earlier values, in `first`.
pub(crate) fn keep(
    first: &mut [Document],
    mut second: Vec<Document>,
    history: &History<'_>,
) -> Kept {
    let volatile = differences(first, &second);
    let mut slots = Vec::from_iter(secret_data(first).into_iter().map(|f| history.slot(first, f)));
    // A password comes before a URL that contains it, so that the rest of the URL can change. New
    // keys come last, so that they never replace a part of an existing one.
    slots.sort_by_cached_key(|slot| {
        let is_new =
            !history.known.0.contains_key(&slot.name) && history.value(first, slot).is_none();
        (is_new, slot.field.text(first).len())
    });
    let (mut kept, mut has_new_certificate) = (Kept::default(), false);
    let mut generated = BTreeSet::new();
    for slot in &slots {
        let fresh = [slot.field.text(first), slot.field.text(&second)];
        if fresh[0] == fresh[1] {
            continue;
        }
        generated.insert(&slot.name);
        let value = history.value(first, slot).unwrap_or_else(|| fresh[0].clone());
        let is_public = decoded(&value).is_some_and(|text| is_certificate(&text));
        has_new_certificate |= is_public && value == fresh[0];
        if hides_a_change(&fresh, &value) {
            kept.warnings.push(format!(
                "{} is partly random, so its previous value is kept even though other lines in it have \
                 changed: rotate it with the value {ROTATE_VALUE}",
                slot.field.describe(first)
            ));
        }
        let copies = replace(first, &volatile, &slot.field, &value);
        replace(&mut second, &volatile, &slot.field, &value);
        kept.copies.extend(copies.into_iter().filter(|_| !is_public));
    }
    for slot in &slots {
        let value = slot.field.text(first);
        // With `lookup`, a chart returns its generated value in both runs.
        let known = history.known.0.get(&slot.name).filter(|known| known.is_generated);
        let is_generated = generated.contains(&slot.name)
            || known.is_some_and(|known| known.by_token.get(&slot.token) == Some(&value));
        if is_generated || value.len() <= EXPLICIT_CHARS_MAX {
            let by_token = [(slot.token.clone(), value)].into();
            kept.values.0.insert(slot.name.clone(), SecretValue { is_generated, by_token });
        }
    }
    kept.warnings.extend(unused_rotations(&kept.values, history));
    keep_derived(first, &second, history, has_new_certificate, &mut kept);
    kept
}

/// Whether both runs have a line that the kept value lacks.
fn hides_a_change(fresh: &[String; 2], kept: &str) -> bool {
    let [first, second, kept] =
        [&fresh[0], &fresh[1], kept].map(|v| decoded(v).unwrap_or_default());
    let mut common = first.lines().zip(second.lines()).filter(|(a, b)| a == b);
    !first.contains("-----BEGIN") && common.any(|(line, _)| !kept.contains(line))
}

/// Sets a key of a Secret, and its copies among the volatile fields. Returns the copies.
fn replace(all: &mut [Document], volatile: &BTreeSet<Field>, key: &Field, new: &str) -> Vec<Field> {
    let old = key.text(all);
    all[key.document].set(&key.pointer, new);
    let texts = decoded(&old).filter(|old| old.len() >= SEARCHED_CHARS_MIN).zip(decoded(new));
    let pairs =
        Vec::from_iter(texts.into_iter().flat_map(|texts| [texts, (old.clone(), new.to_owned())]));
    let replaced = |text: &str| {
        let found = pairs.iter().filter(|(old, _)| text.contains(old));
        found.fold(None, |done: Option<String>, (old, new)| {
            Some(done.as_deref().unwrap_or(text).replace(old, new))
        })
    };
    let mut copies = Vec::new();
    for field in volatile.iter().filter(|field| *field != key) {
        let text = field.text(all);
        let in_base64 =
            decoded(&text).and_then(|inner| replaced(&inner)).map(|t| STANDARD.encode(t));
        if let Some(text) = in_base64.or_else(|| replaced(&text)) {
            all[field.document].set(&field.pointer, text);
            copies.push(field.clone());
        }
    }
    copies
}

/// Keeps checksums while the release's configuration is unchanged, and CA bundles while its
/// certificates are. Warns if other fields are random too.
fn keep_derived(
    first: &mut [Document],
    second: &[Document],
    history: &History<'_>,
    has_new_certificate: bool,
    kept: &mut Kept,
) {
    let deployed = history.deployed;
    let is_unchanged = first.iter().filter(|one| one.is_configuration()).all(|one| {
        let entries = |value: &serde_json::Value| {
            ["data", "binaryData"].map(|at| value[at].as_object().cloned().unwrap_or_default())
        };
        deployed(one).is_some_and(|old| entries(&old) == entries(&one.value))
    });
    let mut random = Vec::new();
    let mut volatile = differences(first, second);
    let is_searched = |_| is_unchanged && !history.checksums.is_empty();
    volatile.extend(super::fields(first, is_searched, |field, value| {
        value.as_str().is_some_and(is_checksum)
            && history.checksums.contains(&field.describe(first))
    }));
    for field in volatile {
        kept.checksums.extend(is_checksum(&field.text(first)).then(|| field.describe(first)));
        let document = &first[field.document];
        let is_kept = if field.is_ca_bundle() {
            !has_new_certificate
        } else if field.pointer.contains("/metadata/annotations/")
            || is_checksum(&field.text(first))
        {
            is_unchanged
        } else {
            random.extend((field.pointer != "/metadata/name").then(|| field.describe(first)));
            false
        };
        let old = (is_kept && !document.is_configuration()).then(|| deployed(document)).flatten();
        if let Some(old) = old.as_ref().and_then(|old| old.pointer(&field.pointer)?.as_str()) {
            first[field.document].set(&field.pointer, old);
        }
    }
    let advice = "is random and not in a Secret, so it changes whenever the release does: set it in the values";
    kept.warnings.extend(random.first().map(|field| format!("{field} {advice}")));
}

fn unused_rotations(values: &SecretValues, history: &History<'_>) -> Vec<String> {
    let generated = values.0.iter().filter(|(_, value)| value.is_generated);
    let keys = Vec::from_iter(generated.filter_map(|(name, _)| Some(name.split_once('/')?.1)));
    let is_used =
        |name: &str| keys.iter().any(|key| *key == name || key.split('/').next() == Some(name));
    let unused = history.rotations.keys().filter(|name| !is_used(name));
    let all = if keys.is_empty() { "none".to_owned() } else { keys.join(", ") };
    unused
        .map(|name| {
            format!("{ROTATE_VALUE} has no effect on {name}; the generated values are: {all}")
        })
        .collect()
}
