//! Private keys, and decryption with them.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Mutex, PoisonError},
};

use age_format::{secrecy::ExposeSecret, x25519};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use model::{Object, Problem, Seal, SealScope, WrappedKey};
use render::sealed::{Leaf, SealedFile, binding_of};
use serde_json::Value;
use sha2::{Digest, Sha256, Sha512};

use super::{
    binding::{self, Binding},
    cipher::{DataKey, KEY_BYTES},
    controller::{self, ControllerKey},
};

/// Maximum number of cached data keys, one for each sealed file; unwrapping a key takes about 0.1
/// ms. When there are more, the whole cache is cleared.
const KNOWN_MAX: usize = 4096;

/// The prefix of a checksum that covers only the encrypted values, so that this checksum never
/// equals the checksum of all values.
const ONLY_ENCRYPTED: [u8; 32] = [
    0x8a, 0x3f, 0xd2, 0xad, 0x54, 0xce, 0x66, 0x52, 0x7b, 0x10, 0x34, 0xf3, 0xd1, 0x47, 0xbe, 0x0b,
    0x0b, 0x97, 0x5b, 0x3b, 0xf4, 0x4f, 0x72, 0xc6, 0xfd, 0xad, 0xec, 0x81, 0x76, 0xf2, 0x7d, 0x69,
];

/// Private keys that decrypt sealed values.
#[derive(Default)]
pub struct Keyring {
    identities: Vec<x25519::Identity>,
    recipients: Vec<String>,
    /// Keys of the controller of SealedSecrets.
    controller: Vec<ControllerKey>,
    /// See [`for_guests`](Self::for_guests).
    bound_only: bool,
    /// See [`unasked`](Self::unasked).
    unasked: bool,
    /// Data keys by the hash of their wrapped form.
    known: Mutex<BTreeMap<[u8; 32], DataKey>>,
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({})", self.recipients.join(", "))
    }
}

/// The reason why a value cannot be decrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsealError {
    /// The server has no key.
    #[error(
        "sealed for {recipients}, but no decryption key is configured; set source.decryption.ageKeyFile on every \
         server"
    )]
    NoKey {
        /// The recipients that can decrypt the value.
        recipients: String,
    },
    /// The server's keys belong to other recipients.
    #[error(
        "sealed for {recipients}, but the configured key is for {ours}; seal it for that recipient as well"
    )]
    OtherKey {
        /// The recipients that can decrypt the value.
        recipients: String,
        /// The recipients of the server's keys.
        ours: String,
    },
    /// The server has no key of a controller.
    #[error(
        "sealed for the Sealed Secrets controller, but no controller key is configured; set \
         source.decryption.sealedSecretsKeyFile on every server, or install the controller with its \
         CustomResourceDefinition"
    )]
    NoController,
    /// The file was changed after it was sealed.
    #[error("{0}")]
    Broken(String),
}

/// Creates a private key as an age identity file, and its recipient.
pub fn generate(now: &str) -> (String, String) {
    let identity = x25519::Identity::generate();
    let recipient = identity.to_public().to_string();
    let secret = identity.to_string();
    let text = format!("# created: {now}\n# public key: {recipient}\n{}\n", secret.expose_secret());
    (text, recipient)
}

impl Keyring {
    /// Reads an age identity file: one private key per line, and comments.
    ///
    /// # Errors
    ///
    /// The number of the line that is not a private key; the message leaves its text out.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut keyring = Self::default();
        for (number, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let identity: x25519::Identity = line.parse().map_err(|_| {
                format!("line {} is not an age private key (AGE-SECRET-KEY-1…)", number + 1)
            })?;
            keyring.recipients.push(identity.to_public().to_string());
            keyring.identities.push(identity);
        }
        match keyring.identities.is_empty() {
            true => Err("no age private key (AGE-SECRET-KEY-1…) found".to_owned()),
            false => Ok(keyring),
        }
    }

    /// The same keys, for sources that are restricted to some namespaces. These sources may decrypt
    /// only files that specify their own namespace and were not sealed for another one: any other
    /// sealed value could have been copied from another repository.
    #[must_use]
    pub fn for_guests(&self) -> Self {
        let (identities, recipients) = (self.identities.clone(), self.recipients.clone());
        let controller = self.controller.clone();
        Self { identities, recipients, controller, bound_only: true, ..Self::default() }
    }

    /// No keys, for readers outside the cluster: checksums are not verified, and the missing keys
    /// are not a problem of the files.
    pub fn unasked() -> Self {
        Self { unasked: true, ..Self::default() }
    }

    /// Adds the private keys of a Sealed Secrets controller: as PEM, or as the Secrets in which the
    /// controller stores them (`kubectl get secret -o yaml`).
    ///
    /// # Errors
    ///
    /// The error in the text; the message does not include the text.
    pub fn with_controller(mut self, text: &str) -> Result<Self, String> {
        self.controller = controller::keys_of(text)?;
        Ok(self)
    }

    /// Whether this is the keyring [without keys](Self::unasked).
    pub fn is_unasked(&self) -> bool {
        self.unasked
    }

    /// Whether this keyring is [for guests](Self::for_guests).
    pub(super) fn is_for_guests(&self) -> bool {
        self.bound_only
    }

    /// The private keys of age.
    pub(super) fn identities(&self) -> &[x25519::Identity] {
        &self.identities
    }

    /// The recipients of these keys: `age1…`.
    pub fn recipients(&self) -> &[String] {
        &self.recipients
    }

    /// Decrypts the values of an object of State; an object without a seal is returned as it is.
    pub fn open(&self, object: &Object) -> Result<Object, UnsealError> {
        let Some(seal) = Seal::of(object) else { return Ok(object.clone()) };
        if let Some(scope) = seal.controller {
            let key = object.key();
            let original = model::Key::new(
                key.kind.clone(),
                &key.namespace,
                seal.name.as_deref().unwrap_or(&key.name),
            );
            return self.open_of_controller(object, &original, scope);
        }
        let namespace = object.key().namespace.as_str();
        if seal.namespace.as_deref().is_some_and(|bound| bound != namespace) {
            return Err(UnsealError::Broken("sealed for a different namespace".to_owned()));
        }
        let key = self.data_key(&seal.age)?;
        let mut value = object.value();
        let is_secret = value["kind"] == "Secret";
        for field in ["data", "binaryData"] {
            let Some(values) = value.get_mut(field).and_then(Value::as_object_mut) else {
                continue;
            };
            for (name, stored) in values {
                let encoded = is_secret || field == "binaryData";
                if let Some(plain) = opened(&key, &seal, field, name, encoded, stored)? {
                    *stored = plain.into();
                }
            }
        }
        unmarked(value)
    }

    /// Decrypts an object sealed for the Sealed Secrets controller, if the object is within the
    /// scope for which it was sealed.
    fn open_of_controller(
        &self,
        object: &Object,
        original: &model::Key,
        scope: SealScope,
    ) -> Result<Object, UnsealError> {
        if self.controller.is_empty() {
            return Err(UnsealError::NoController);
        }
        if self.bound_only && scope == SealScope::Cluster {
            let why = "sealed cluster-wide, which is not allowed in a namespace-restricted source because anyone could \
                 have copied the value; seal it again with a narrower scope";
            return Err(UnsealError::Broken(why.to_owned()));
        }
        let label = controller::label(scope, original);
        let mut value = object.value();
        for (name, stored) in value["data"].as_object_mut().into_iter().flatten() {
            let text = stored.as_str().and_then(|text| STANDARD.decode(text).ok());
            let text = text.and_then(|text| String::from_utf8(text).ok()).unwrap_or_default();
            let Some(sealed) = Seal::by_controller(&text) else { continue };
            let plain = STANDARD.decode(sealed).ok().and_then(|sealed| {
                let (wrapped, rest) = controller::parts(&sealed)?;
                let key = self.remembered(&[label.as_bytes(), b"\0", wrapped].concat(), &|| {
                    controller::session_key(&self.controller, &label, wrapped)
                })?;
                controller::open(&key, rest)
            });
            let Some(plain) = plain else {
                return Err(UnsealError::Broken(format!(
                    "no configured key can decrypt {name}: it was sealed for a different controller, name or \
                     namespace"
                )));
            };
            *stored = STANDARD.encode(plain).into();
        }
        unmarked(value)
    }

    /// Verifies that a file is unchanged since it was sealed: every value can be decrypted at its
    /// place, and the checksum of all values is correct.
    pub fn prove(&self, file: &SealedFile) -> Vec<Problem> {
        let problem = |line: u32, field: &str, message: String| Problem {
            file: file.path.clone(),
            line,
            field: field.to_owned(),
            message,
            reason: None,
        };
        if self.unasked {
            return Vec::new();
        }
        if self.bound_only && !file.is_bound() {
            let message = "sealed files in this source must set metadata.namespace in every document and must not use \
                 mac_only_encrypted; fix the file and seal it again";
            return vec![problem(file.line, "sops", message.to_owned())];
        }
        let namespaces = file.namespaces();
        let namespaces = namespaces.iter().map(String::as_str).collect();
        match self.data_key(&file.age) {
            Ok(key) if self.bound_only && binding::of(&key, &namespaces) == Binding::Other => {
                let message = "this file was sealed for a different set of namespaces; set the namespace in the unencrypted \
                     manifest and seal it with `mainstay seal`";
                vec![problem(file.line, "sops", message.to_owned())]
            }
            Ok(key) => prove(&key, file, &problem),
            Err(why) => vec![problem(file.line, "sops.age", why.to_string())],
        }
    }

    /// Whether another team could have an object's values decrypted in its own namespace, because
    /// their data key is not bound to this namespace alone. False when no configured key decrypts
    /// them.
    pub fn needs_resealing(&self, object: &Object) -> bool {
        let Some(seal) = Seal::of(object).filter(|seal| seal.controller.is_none()) else {
            return false;
        };
        let namespaces = [seal.namespace.as_deref().unwrap_or_default()].into();
        self.data_key(&seal.age).is_ok_and(|key| binding::of(&key, &namespaces) != Binding::Same)
    }

    pub(super) fn data_key(&self, wrapped: &[WrappedKey]) -> Result<DataKey, UnsealError> {
        let recipients = || WrappedKey::recipients(wrapped);
        if self.identities.is_empty() {
            return Err(UnsealError::NoKey { recipients: recipients() });
        }
        let ours = |key: &&WrappedKey| self.recipients.contains(&key.recipient);
        // The recipient's name may be wrong although the key fits, so keys with other names are
        // tried afterwards.
        let (named, others): (Vec<&WrappedKey>, Vec<&WrappedKey>) = wrapped.iter().partition(ours);
        let found = named.into_iter().chain(others).find_map(|key| self.unwrap(&key.enc));
        let ours = || self.recipients.join(", ");
        found.ok_or_else(|| UnsealError::OtherKey { recipients: recipients(), ours: ours() })
    }

    fn unwrap(&self, enc: &str) -> Option<DataKey> {
        self.remembered(enc.as_bytes(), &|| {
            let opened = |identity| age_format::decrypt(identity, enc.as_bytes()).ok();
            let bytes = self.identities.iter().find_map(opened)?;
            <[u8; KEY_BYTES]>::try_from(bytes).ok().map(DataKey)
        })
    }

    /// The data key with this wrapped form; it is unwrapped only at the first call.
    fn remembered(&self, wrapped: &[u8], open: &dyn Fn() -> Option<DataKey>) -> Option<DataKey> {
        let hash: [u8; 32] = Sha256::digest(wrapped).into();
        let known = || self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(key) = known().get(&hash) {
            return Some(*key);
        }
        let key = open()?;
        let mut known = known();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(hash, key);
        Some(key)
    }
}

/// An object with decrypted values and without the seal annotation.
fn unmarked(mut value: Value) -> Result<Object, UnsealError> {
    if let Some(annotations) = value["metadata"]["annotations"].as_object_mut() {
        annotations.remove(Seal::NAME);
        if annotations.is_empty()
            && let Some(meta) = value["metadata"].as_object_mut()
        {
            meta.remove("annotations");
        }
    }
    Object::from_value(&value).map_err(|error| UnsealError::Broken(error.to_string()))
}

/// Decrypts a value of an object; `None` when the value is not encrypted.
fn opened(
    key: &DataKey,
    seal: &Seal,
    field: &str,
    name: &str,
    encoded: bool,
    stored: &Value,
) -> Result<Option<String>, UnsealError> {
    let broken = |why: &str| UnsealError::Broken(format!("{field}.{name} {why}"));
    let Some(stored) = stored.as_str() else { return Ok(None) };
    let text = match encoded {
        true => match STANDARD.decode(stored).map(String::from_utf8) {
            Ok(Ok(text)) => text,
            _ => return Ok(None),
        },
        false => stored.to_owned(),
    };
    if !Seal::covers(text.as_bytes()) {
        return Ok(None);
    }
    let is_text = encoded && seal.text.contains(name);
    let written = if is_text { "stringData" } else { field };
    let at = binding_of(&[written.to_owned(), name.to_owned()]);
    let plain = key.open(&text, &at).ok_or_else(|| broken("was modified after it was sealed"))?;
    match (encoded, is_text) {
        (true, true) => Ok(Some(STANDARD.encode(plain))),
        (true, false) => {
            let bytes = from_base64(&plain).ok_or_else(|| broken("is not base64"))?;
            Ok(Some(STANDARD.encode(bytes)))
        }
        _ => String::from_utf8(plain).map(Some).map_err(|_| broken("is not UTF-8")),
    }
}

/// Decodes base64 as Kubernetes does: line breaks are ignored.
fn from_base64(text: &[u8]) -> Option<Vec<u8>> {
    let joined: Vec<u8> = text.iter().copied().filter(|byte| !b"\r\n".contains(byte)).collect();
    STANDARD.decode(joined).ok()
}

pub(super) fn prove(
    key: &DataKey,
    file: &SealedFile,
    problem: &dyn Fn(u32, &str, String) -> Problem,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut sum = Sum::new(file.only_encrypted);
    for leaf in &file.leaves {
        if !leaf.is_sealed {
            sum.add(leaf, leaf.text.as_bytes());
            continue;
        }
        match key.open(&leaf.text, &leaf.binding()) {
            Some(plain) => {
                if !leaf.is_base64 || from_base64(&plain).is_some() {
                    sum.add(leaf, &plain);
                    continue;
                }
                let message = "value is not valid base64; move it to stringData and seal it again";
                problems.push(problem(leaf.line, &leaf.field(), message.to_owned()));
            }
            None => {
                let message = "value was modified or moved after it was sealed; seal it again";
                problems.push(problem(leaf.line, &leaf.field(), message.to_owned()));
            }
        }
    }
    let wanted = key.open(&file.mac, &file.modified);
    if problems.is_empty() && wanted.as_deref() != Some(sum.text().as_bytes()) {
        let message = "checksum mismatch: the file was modified after it was sealed; edit it with `sops`, or seal it again";
        problems.push(problem(file.line, "sops.mac", message.to_owned()));
    }
    problems
}

/// The checksum of a file's values.
pub(super) struct Sum {
    hash: Sha512,
    only_encrypted: bool,
}

impl Sum {
    pub(super) fn new(only_encrypted: bool) -> Self {
        let mut hash = Sha512::new();
        if only_encrypted {
            hash.update(ONLY_ENCRYPTED);
        }
        Self { hash, only_encrypted }
    }

    pub(super) fn add(&mut self, leaf: &Leaf, plain: &[u8]) {
        if leaf.is_sealed || !self.only_encrypted {
            self.hash.update(plain);
        }
    }

    pub(super) fn text(self) -> String {
        self.hash.finalize().iter().map(|byte| format!("{byte:02X}")).collect()
    }
}
