//! Encrypts what the cluster produces itself: the records of Helm releases, and the values of
//! their objects.

use std::collections::BTreeSet;

use age_format::{secrecy::ExposeSecret, x25519};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit, Mac};
use model::{Seal, WrappedKey};
use render::{helm::steps, sealed::binding_of};
use serde_json::Value;
use sha2::Sha256;

use super::{archive::encrypt, binding, cipher::DataKey, keyring::Keyring, make::wrapped};

const TAG_BYTES: usize = 32;

fn hmac(key: &[u8], parts: [&[u8]; 2]) -> Hmac<Sha256> {
    let mut mac = Hmac::new_from_slice(key).unwrap_or_else(|_| unreachable!("any key length fits"));
    mac.update(&(parts[0].len() as u64).to_be_bytes());
    parts.iter().for_each(|part| mac.update(part));
    mac
}

fn tag(identity: &x25519::Identity, name: &str, content: &[u8]) -> Hmac<Sha256> {
    hmac(identity.to_string().expose_secret().as_bytes(), [name.as_bytes(), content])
}

impl Keyring {
    /// Encrypts the record with this name. Anyone can encrypt for an age recipient, so the content
    /// is also authenticated with each private key: otherwise, a push to the status branch could
    /// deploy objects after a rebuild.
    pub fn seal_record(&self, name: &str, content: &[u8]) -> Result<Vec<u8>, String> {
        let count = u8::try_from(self.identities().len()).map_err(|_| "too many age keys")?;
        let mut plain = vec![count];
        for identity in self.identities() {
            plain.extend(tag(identity, name, content).finalize().into_bytes());
        }
        plain.extend(content);
        encrypt(&plain, self.recipients()).map_err(|fault| fault.to_string())
    }

    /// Decrypts a record that a holder of one of these keys has sealed under this name.
    pub fn open_record(&self, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let plain = self.decrypt(sealed).ok()?;
        let (count, rest) = plain.split_first()?;
        let (tags, content) = rest.split_at_checked(usize::from(*count) * TAG_BYTES)?;
        let is_authentic = self.identities().iter().any(|identity| {
            let expected = tag(identity, name, content);
            tags.chunks(TAG_BYTES).any(|found| expected.clone().verify_slice(found).is_ok())
        });
        is_authentic.then(|| content.to_vec())
    }

    /// The key in `known`, if it is wrapped for exactly these recipients; otherwise a new one.
    pub fn object_key(&self, known: &[WrappedKey]) -> Result<ObjectKey, String> {
        if known.iter().map(|key| &key.recipient).eq(self.recipients())
            && let Ok(key) = self.data_key(known)
        {
            return Ok(ObjectKey { key, age: known.to_vec() });
        }
        // Bound to no namespace, so that no file of a team can use it.
        let key = binding::key_for(&rand::random(), &BTreeSet::from([""]));
        Ok(ObjectKey { key, age: wrapped(&key, self.recipients()).map_err(|e| e.to_string())? })
    }
}

/// Seals values in the form that [`Keyring::open`] decrypts.
pub struct ObjectKey {
    key: DataKey,
    /// The key, encrypted for each recipient.
    pub age: Vec<WrappedKey>,
}

impl ObjectKey {
    /// The annotation of the objects that this key seals.
    pub fn annotation(&self) -> String {
        let seal = Seal { age: self.age.clone(), ..Seal::default() };
        serde_json::to_string(&seal).unwrap_or_default()
    }

    /// Seals a value of a Secret or ConfigMap, given by a JSON pointer such as `/data/password`.
    /// The nonce is derived from the value, so that an unchanged object has an unchanged manifest.
    pub fn seal(&self, object: &mut Value, pointer: &str) {
        let is_encoded = object["kind"] == "Secret" || pointer.starts_with("/binaryData/");
        let binding = binding_of(&Vec::from_iter(steps(pointer)));
        let place = format!("{} {} {binding}", object["kind"], object["metadata"]["name"]);
        let Some(Value::String(text)) = object.pointer_mut(pointer) else { return };
        let nonce = hmac(&self.key.0, [place.as_bytes(), text.as_bytes()]).finalize().into_bytes();
        let sealed = self.key.close_with(nonce.into(), text, "str", &binding).unwrap_or_default();
        *text = if is_encoded { STANDARD.encode(sealed) } else { sealed };
        let mark =
            serde_json::json!({ "metadata": { "annotations": { Seal::NAME: self.annotation() } } });
        render::helm::merge(object, &mark);
    }
}

#[cfg(test)]
mod tests {
    use model::Object;
    use serde_json::json;

    use super::*;
    use crate::generate;

    #[test]
    fn record_opens_only_under_its_name_and_cannot_be_forged() {
        let (old, new) = (generate("now").0, generate("now").0);
        let both = Keyring::parse(&format!("{old}{new}")).unwrap();
        let keyring = Keyring::parse(&new).unwrap();
        let sealed = both.seal_record("a", b"content").unwrap();
        assert_eq!(keyring.open_record("a", &sealed).unwrap(), b"content");
        assert_eq!(keyring.open_record("b", &sealed), None);
        let forged = encrypt(b"\0content", keyring.recipients()).unwrap();
        assert_eq!(keyring.open_record("a", &forged), None);
    }

    #[test]
    fn unchanged_value_keeps_its_ciphertext_and_opens() {
        let keyring = Keyring::parse(&generate("now").0).unwrap();
        let plain = json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": { "name": "db", "namespace": "shop" }, "data": { "password": "cHc=" },
        });
        let (mut first, mut second) = (plain.clone(), plain.clone());
        let key = keyring.object_key(&[]).unwrap();
        key.seal(&mut first, "/data/password");
        keyring.object_key(&key.age).unwrap().seal(&mut second, "/data/password");
        assert_eq!(first, second);
        assert_ne!(first["data"], plain["data"]);
        assert_eq!(keyring.open(&Object::from_value(&first).unwrap()).unwrap().value(), plain);
    }
}
