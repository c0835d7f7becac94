//! Keeps the passwords and certificates that a chart generates.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kinds::helm::ROTATE_VALUE;
use regex::{Captures, Regex};
use render::helm::Overlay;
use serde::{Deserialize, Serialize};

use super::{
    Deployed, Document, Field,
    certificates::{self, PemValue},
    decoded, differences,
    ignored_changes::{UnexplainedKey, how_to_rotate},
    is_certificate, is_checksum,
    password_hashes::{Password, Passwords, has_hash},
    pattern::{self, Comparison},
    secret_data,
};
use crate::support;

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
    /// The namespace of the Secret after all overlays. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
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
            known.namespace = value.namespace;
            known.by_token.extend(value.by_token);
        }
    }

    /// Whether these values have all generated ones of others.
    pub(crate) fn includes(&self, others: &Self) -> bool {
        others.0.iter().filter(|(_, other)| other.is_generated).all(|(name, other)| {
            let own = self.0.get(name).map(|own| &own.by_token);
            other
                .by_token
                .iter()
                .all(|(token, value)| own.and_then(|own| own.get(token)) == Some(value))
        })
    }

    /// The namespaces of the Secrets, for a release in a namespace.
    pub(crate) fn namespaces<'a>(&'a self, of_release: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().map(move |(name, value)| {
            // An overlay may have moved the objects of a release that names no namespace.
            let printed = name.split('/').next().filter(|printed| *printed != "default");
            value.namespace.as_deref().or(printed).unwrap_or(of_release)
        })
    }

    /// When the generated certificates of a revision expire, by `SECRET/KEY`.
    pub(crate) fn certificates(&self) -> BTreeMap<String, i64> {
        let expiry = |(name, value): (&String, &SecretValue)| {
            let text = decoded(value.by_token.values().next().filter(|_| value.is_generated)?)?;
            Some((name.split_once('/')?.1.to_owned(), certificates::expiry(&text)?))
        };
        self.0.iter().filter_map(expiry).collect()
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
    pub(crate) overlay: &'a Overlay,
    pub(crate) known: &'a SecretValues,
    /// The tokens that the commit sets, by `SECRET` or `SECRET/KEY`.
    pub(crate) rotations: &'a BTreeMap<String, String>,
    pub(crate) deployed: Deployed<'a>,
    /// [`Kept::checksums`] of the applied revision.
    pub(crate) checksums: &'a BTreeSet<String>,
    /// The values that the chart may have hashed, the likely ones first.
    pub(crate) passwords: &'a [String],
    /// In a preview, the texts that stand in for values that have not changed.
    pub(crate) placeholders: &'a [String],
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
    /// The keys that are kept without knowing what they depend on.
    pub(crate) unexplained: Vec<UnexplainedKey>,
    pub(crate) warnings: Vec<String>,
}

/// A key of a Secret.
struct Slot {
    field: Field,
    /// `NAMESPACE/SECRET/KEY`
    name: String,
    token: String,
}

impl Slot {
    /// The namespace as printed, and `SECRET/KEY`.
    fn split(&self) -> (&str, &str) {
        self.name.split_once('/').unwrap_or_default()
    }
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
pub(crate) fn keep(first: &mut [Document], second: Vec<Document>, history: &History<'_>) -> Kept {
    let mut slots = Vec::from_iter(secret_data(first).into_iter().map(|f| history.slot(first, f)));
    // A password comes before a URL that contains it, so that the rest of the URL can change. New
    // keys come later, so that they never replace a part of an existing one.
    slots.sort_by_cached_key(|slot| {
        let is_new =
            !history.known.0.contains_key(&slot.name) && history.value(first, slot).is_none();
        (is_new, slot.field.text(first).len())
    });
    let printed = Vec::from_iter(slots.iter().map(|slot| text(first, slot)));
    let mut runs = AlignedRuns {
        volatile: differences(first, &second),
        first,
        second,
        history,
        generated: BTreeSet::new(),
        has_new_certificate: false,
        kept: Kept::default(),
    };
    let renewed = runs.renewed_certificates(&slots);
    let (hashes, others): (Vec<_>, Vec<_>) =
        slots.iter().zip(&printed).partition(|(_, text)| has_hash(text));
    for (slot, _) in &others {
        let earlier = history.value(runs.first, slot).filter(|_| !renewed.contains(&slot.name));
        runs.settle(slot, earlier, None);
    }
    let passwords = runs.passwords(&others);
    for (slot, _) in hashes {
        runs.settle(slot, history.value(runs.first, slot), Some(&passwords));
        let name = slot.split().1;
        runs.kept.warnings.extend(passwords.is_exhausted().then(|| {
            format!("{name} has too many hashes to check them all: if one of its passwords has changed, {}", how_to_rotate(name))
        }));
    }
    slots.iter().for_each(|slot| runs.record(slot));
    let AlignedRuns { first, second, has_new_certificate, mut kept, .. } = runs;
    kept.warnings.extend(unused_rotations(&kept.values, history));
    keep_derived(first, &second, history, has_new_certificate, &mut kept);
    kept
}

/// The decoded value of a key; empty if it is binary.
fn text(all: &[Document], slot: &Slot) -> String {
    decoded(&slot.field.text(all)).unwrap_or_default()
}

/// Two runs, while their generated keys get their final values.
struct AlignedRuns<'a> {
    first: &'a mut [Document],
    second: Vec<Document>,
    history: &'a History<'a>,
    /// The fields in which they differed at the start.
    volatile: BTreeSet<Field>,
    /// The names of the generated keys.
    generated: BTreeSet<String>,
    has_new_certificate: bool,
    kept: Kept,
}

impl AlignedRuns<'_> {
    fn texts(&self, slot: &Slot) -> [String; 2] {
        [text(self.first, slot), text(&self.second, slot)]
    }

    /// The names of the certificates and private keys that do not keep their values.
    fn renewed_certificates(&mut self, slots: &[Slot]) -> BTreeSet<String> {
        let volatile = slots.iter().filter(|slot| self.volatile.contains(&slot.field));
        let slots =
            Vec::from_iter(volatile.filter(|slot| text(self.first, slot).contains("-----BEGIN")));
        let value = |slot: &&Slot| PemValue {
            document: slot.field.document,
            runs: self.texts(slot),
            kept: self.history.value(self.first, slot).and_then(|value| decoded(&value)),
        };
        let renewed = certificates::renewed(&Vec::from_iter(slots.iter().map(value)));
        renewed.into_iter().map(|index| slots[index].name.clone()).collect()
    }

    /// What the chart may have hashed: the other keys, which were `printed` so, and its values.
    fn passwords(&self, printed: &[(&Slot, &String)]) -> Passwords {
        let mut keys = Vec::from(printed);
        keys.retain(|(_, text)| !self.history.placeholders.contains(text));
        let of_keys = keys.into_iter().map(|(slot, printed)| Password {
            printed: printed.clone(),
            deployed: text(self.first, slot),
        });
        let of_values = self
            .history
            .passwords
            .iter()
            .map(|one| Password { printed: one.clone(), deployed: one.clone() });
        Passwords::new(of_keys.chain(of_values).collect())
    }

    /// Gives a key its final value in both runs, if they differ in it. `earlier` is in base64.
    fn settle(&mut self, slot: &Slot, earlier: Option<String>, passwords: Option<&Passwords>) {
        let fresh = slot.field.text(self.first);
        if fresh == slot.field.text(&self.second) {
            return;
        }
        self.generated.insert(slot.name.clone());
        let mut texts = self.texts(slot);
        if let Some(passwords) = passwords.filter(|all| earlier.is_some() || all.has_replaced()) {
            passwords.settle(&mut texts, &earlier.as_deref().and_then(decoded).unwrap_or_default());
        }
        let value = match earlier {
            Some(earlier) => self.follow(slot, &texts, earlier),
            None if passwords.is_some() => STANDARD.encode(&texts[0]),
            None => fresh.clone(),
        };
        let is_public = decoded(&value).is_some_and(|text| is_certificate(&text));
        self.has_new_certificate |= is_public && value == fresh;
        let copies = replace(self.first, &self.volatile, &slot.field, &value);
        replace(&mut self.second, &self.volatile, &slot.field, &value);
        self.kept.copies.extend(copies.into_iter().filter(|_| !is_public));
    }

    /// The earlier value with the changes that both runs agree on.
    fn follow(&mut self, slot: &Slot, [first, second]: &[String; 2], earlier: String) -> String {
        let Some(kept) = decoded(&earlier).filter(|_| !first.is_empty()) else { return earlier };
        if self.history.placeholders.iter().any(|one| !one.is_empty() && first.contains(one)) {
            return earlier;
        }
        if first == second {
            return if *first == kept { earlier } else { STANDARD.encode(first) };
        }
        let name = slot.split().1;
        match pattern::compare(first, second, &kept) {
            Comparison::Updated(text) => return STANDARD.encode(text),
            Comparison::Unresolved => self.kept.warnings.push(format!(
                "{name} is partly random, and keeps its value although the rest of it has changed: {}",
                how_to_rotate(name)
            )),
            Comparison::Same if first.contains("-----BEGIN") => {}
            Comparison::Same => {
                let is_digest = has_hash(first) || first.split(|c: char| !c.is_alphanumeric()).any(is_checksum);
                self.kept.unexplained.push(UnexplainedKey { name: name.to_owned(), is_digest });
            }
        }
        earlier
    }

    /// Adds the final value of a key to those of the revision.
    fn record(&mut self, slot: &Slot) {
        let value = slot.field.text(self.first);
        // With `lookup`, a chart returns its generated value in both runs.
        let known = self.history.known.0.get(&slot.name).filter(|known| known.is_generated);
        let is_generated = self.generated.contains(&slot.name)
            || known.is_some_and(|known| known.by_token.get(&slot.token) == Some(&value));
        if is_generated || value.len() <= EXPLICIT_CHARS_MAX {
            let namespace = Some(self.history.overlay.apply(&[slot.split().0], "").0);
            let by_token = [(slot.token.clone(), value)].into();
            self.kept
                .values
                .0
                .insert(slot.name.clone(), SecretValue { is_generated, namespace, by_token });
        }
    }
}

/// Sets a key of a Secret, and its copies among the volatile fields. Returns the copies.
fn replace(all: &mut [Document], volatile: &BTreeSet<Field>, key: &Field, new: &str) -> Vec<Field> {
    let old = key.text(all);
    all[key.document].set(&key.pointer, new);
    let texts = decoded(&old).filter(|old| old.len() >= SEARCHED_CHARS_MIN).zip(decoded(new));
    let pairs = Vec::from_iter(
        texts.clone().into_iter().flat_map(|texts| [texts, (old.clone(), new.to_owned())]),
    );
    let replaced = |text: &str| {
        let found = pairs.iter().filter(|(old, _)| text.contains(old));
        found.fold(None, |done: Option<String>, (old, new)| {
            Some(done.as_deref().unwrap_or(text).replace(old, new))
        })
    };
    let mut copies = Vec::new();
    for field in volatile.iter().filter(|field| *field != key) {
        let text = field.text(all);
        let document = &all[field.document];
        let in_data = |inner: String| {
            let literal = replaced(&inner);
            let derived = texts.as_ref().filter(|_| document.is_secret());
            derived
                .and_then(|(old, new)| with_derived(literal.as_ref().unwrap_or(&inner), old, new))
                .or(literal)
        };
        let in_base64 = decoded(&text).and_then(in_data).map(|t| STANDARD.encode(t));
        if let Some(text) = in_base64.or_else(|| replaced(&text)) {
            all[field.document].set(&field.pointer, text);
            copies.push(field.clone());
        }
    }
    copies
}

/// Replaces the SHA-256 of a password, as in a Redis ACL, and the password within base64, as in
/// `Authorization: Basic`. `None` if the text has neither.
fn with_derived(text: &str, old: &str, new: &str) -> Option<String> {
    static BASE64: LazyLock<Regex> = LazyLock::new(|| support::pattern("[A-Za-z0-9+/]{12,}={0,2}"));
    let [old_digest, new_digest] = [old, new].map(|password| support::digest(password.as_bytes()));
    let mut is_found = text.contains(&old_digest);
    let text = text.replace(&old_digest, &new_digest);
    let text = BASE64.replace_all(&text, |word: &Captures<'_>| {
        let inner = decoded(&word[0]).filter(|inner| inner.contains(old));
        is_found |= inner.is_some();
        inner.map_or_else(|| word[0].to_owned(), |inner| STANDARD.encode(inner.replace(old, new)))
    });
    is_found.then(|| text.into_owned())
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
