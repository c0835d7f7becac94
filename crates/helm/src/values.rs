//! The values that Helm gets: decrypted, or with placeholders for what is encrypted.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kinds::helm::ROTATE_VALUE;
use model::{Problem, Seal};
use render::helm::{Release, Values, leaves, merge, text_of};
use serde_json::{Value, json};
use sops::{Keyring, NAMESPACE_VALUE};

/// One of two sets of placeholders, which differ in every character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mask {
    /// Stands in for the real values in a preview.
    Preview,
    /// Shows by comparison where confidential values end up.
    Contrast,
}

impl Mask {
    /// The placeholder for the value at a place.
    pub(crate) fn text(self, place: &str, length: usize) -> String {
        let first = if self == Self::Preview { b'g' } else { b'q' };
        let seed = model::fnv1a(place.as_bytes()).to_le_bytes();
        seed.iter().cycle().take(length).map(|byte| char::from(first + byte % 10)).collect()
    }

    /// The placeholder for a ciphertext, which shows the type and the length of its value. The
    /// length also tells `True` from `False`.
    fn value(self, place: &str, ciphertext: &str) -> Value {
        let part = |name| ciphertext.split([',', ']']).find_map(|part| part.strip_prefix(name));
        let length =
            part("data:").and_then(|data| STANDARD.decode(data).ok()).map_or(0, |d| d.len());
        match part("type:") {
            Some("bool") => Value::from(length == "True".len()),
            Some("int" | "float") => Value::from(if self == Self::Preview { 11 } else { 13 }),
            _ => Value::from(self.text(place, length)),
        }
    }
}

/// The values of a release, with the decrypted form of each encrypted file.
pub(crate) struct ReleaseValues<'r> {
    release: &'r Release,
    decrypted: BTreeMap<&'r str, Value>,
}

impl<'r> ReleaseValues<'r> {
    /// Decrypts the files, unless the reader is outside the cluster.
    pub(crate) fn open(release: &'r Release, keyring: &Keyring) -> Result<Self, Problem> {
        let plain = release.values.iter().filter(|layer| !layer.is_encrypted());
        for layer in plain.chain(&release.defaults) {
            if let Some((pointer, _)) = ciphertexts(layer).first() {
                let message = "is encrypted, but only a values file of the release that has a sops \
                               block is decrypted: move the value to such a file";
                return Err(Problem { message: message.to_owned(), ..layer.position_of(pointer) });
            }
        }
        let mut decrypted = BTreeMap::new();
        for layer in encrypted(release).filter(|_| !keyring.is_unasked()) {
            decrypted.insert(layer.path.as_str(), keyring.open_values(layer, &release.namespace)?);
        }
        Ok(Self { release, decrypted })
    }

    /// The input of Helm: the real values without a mask.
    pub(crate) fn for_helm(&self, defaults: &Value, mask: Option<Mask>) -> Value {
        let mut all = self.merged(defaults, mask);
        if let Some(all) = all.as_object_mut() {
            all.retain(|key, _| key != ROTATE_VALUE && key != NAMESPACE_VALUE);
        }
        all
    }

    fn merged(&self, defaults: &Value, mask: Option<Mask>) -> Value {
        let mut all = json!({});
        for (index, layer) in self.release.values.iter().enumerate() {
            merge(&mut all, &self.layer(layer, mask));
            if index == 0 && self.release.options.prefers_defaults {
                merge(&mut all, defaults);
            }
        }
        all
    }

    fn layer(&self, layer: &Values, mask: Option<Mask>) -> Value {
        let real = self.decrypted.get(layer.path.as_str()).filter(|_| mask.is_none());
        let mut value = real.unwrap_or(&layer.value).clone();
        for (pointer, ciphertext) in ciphertexts(layer).into_iter().filter(|_| real.is_none()) {
            if let Some(leaf) = value.pointer_mut(&pointer) {
                *leaf = mask.unwrap_or(Mask::Preview).value(&pointer, ciphertext);
            }
        }
        if let Some(map) = value.as_object_mut().filter(|_| layer.is_encrypted()) {
            map.remove("sops");
        }
        value
    }

    /// The tokens of [`ROTATE_VALUE`].
    pub(crate) fn rotations(&self) -> Result<BTreeMap<String, String>, Problem> {
        let mut all = self.release.defaults.as_ref().map_or(json!({}), |layer| layer.value.clone());
        merge(&mut all, &self.merged(&json!({}), None));
        match &all[ROTATE_VALUE] {
            Value::Null => Ok(BTreeMap::new()),
            Value::Object(map) => Ok(map.iter().map(|(k, v)| (k.clone(), text_of(v))).collect()),
            _ => Err(self.release.problem(format!(
                "the value {ROTATE_VALUE} must be a map from SECRET or SECRET/KEY to a token, \
                 such as `db/password: 2`"
            ))),
        }
    }

    /// The decrypted strings and numbers.
    pub(crate) fn plaintexts(&self) -> Vec<String> {
        let of_layer = |layer: &'r Values| {
            let plain = self.decrypted.get(layer.path.as_str());
            let secrets =
                ciphertexts(layer).into_iter().filter(|(at, _)| !at.starts_with("/mainstay.io~1"));
            secrets.filter_map(move |(at, _)| plain?.pointer(&at).filter(|v| !v.is_boolean()))
        };
        encrypted(self.release).flat_map(of_layer).map(text_of).collect()
    }

    /// The texts that stand in for the encrypted values in a preview.
    pub(crate) fn placeholders(&self) -> Vec<String> {
        let all = encrypted(self.release).flat_map(ciphertexts);
        all.map(|(at, ciphertext)| text_of(&Mask::Preview.value(&at, ciphertext))).collect()
    }

    /// The strings that Helm gets, of which those that differ from their defaults come first, and
    /// among them those that are named like a password.
    pub(crate) fn strings(&self, defaults: &Value, mask: Option<Mask>) -> Vec<String> {
        let own = self.for_helm(&json!({}), mask);
        let named = leaves(defaults).into_iter().filter(|(at, _)| is_credential(at));
        let mut all = Vec::from_iter(leaves(&own).into_iter().chain(named));
        all.sort_by_key(|(at, value)| (defaults.pointer(at) == Some(value), !is_credential(at)));
        all.into_iter().filter_map(|(_, value)| Some(value.as_str()?.to_owned())).collect()
    }

    /// A digest of each value in the commit, by JSON pointer. Nothing is decrypted for it.
    pub(crate) fn digests(&self) -> BTreeMap<String, u64> {
        let layers = self.release.defaults.iter().chain(&self.release.values);
        let all = layers.flat_map(|layer| leaves(&layer.value));
        all.filter(|(at, _)| !at.starts_with("/sops/"))
            .map(|(at, value)| (at, model::fnv1a(value.to_string().as_bytes())))
            .collect()
    }

    /// The position of the encrypted value whose [`Mask::Contrast`] occurs in a text.
    pub(crate) fn position_of_placeholder(&self, text: &str) -> Option<Problem> {
        let all = encrypted(self.release).flat_map(|layer| {
            let masked = move |(at, ciphertext): (String, &str)| {
                (text_of(&Mask::Contrast.value(&at, ciphertext)), layer, at)
            };
            ciphertexts(layer).into_iter().map(masked)
        });
        let found = all.filter(|(mask, ..)| text.contains(mask) || text == STANDARD.encode(mask));
        found.max_by_key(|(mask, ..)| mask.len()).map(|(_, layer, at)| layer.position_of(&at))
    }
}

/// Whether the value at a JSON pointer is named like a password, is among the users of an
/// authentication, or rotates one.
pub(crate) fn is_credential(pointer: &str) -> bool {
    let name = pointer.rsplit('/').next().unwrap_or_default().to_lowercase();
    let is_reference = name.contains("existing") || name.ends_with("name");
    let is_login =
        pointer.to_lowercase().contains("auth") && pointer.to_lowercase().contains("user");
    let is_rotation = pointer.starts_with("/mainstay.io~1rotate/");
    is_login
        || is_rotation
        || !is_reference
            && ["pass", "secret", "token", "salt"].iter().any(|word| name.contains(word))
}

/// The encrypted files of a release.
pub(crate) fn encrypted(release: &Release) -> impl Iterator<Item = &Values> {
    release.values.iter().filter(|layer| layer.is_encrypted())
}

fn ciphertexts(layer: &Values) -> Vec<(String, &str)> {
    let texts = leaves(&layer.value).into_iter().filter_map(|(at, v)| Some((at, v.as_str()?)));
    texts.filter(|(at, text)| Seal::covers(text.as_bytes()) && !at.starts_with("/sops/")).collect()
}
