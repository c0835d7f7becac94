//! Sealed values: how Git, the Raft log and State store a value that only its readers may see.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Object;

/// The prefix of an encrypted value, in the SOPS format.
const MARK: &str = "ENC[AES256_GCM,";

/// The text after [`MARK`] in a value of a SealedSecret.
const BY_CONTROLLER: &str = "sealed-secret:";

/// The annotation [`NAME`](Self::NAME) of a Secret or ConfigMap with encrypted values: the
/// recipients that can decrypt them, and the scope to which they are bound.
///
/// Only `render` writes this annotation, from a sealed file; users must not set it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    /// The key of the values, encrypted for each recipient.
    pub age: Vec<WrappedKey>,
    /// The namespace in the file: the values cannot be decrypted in another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// In the copy for the stable version of a release: the name of the original object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The names of values that are under `stringData` in the file.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub text: BTreeSet<String>,
    /// For values sealed by the Sealed Secrets controller: the scope to which they are bound. Such
    /// values have no other recipients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub controller: Option<SealScope>,
}

/// The scope in which the values of a SealedSecret can be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SealScope {
    /// Under the same name in the same namespace.
    Strict,
    /// Under any name in the same namespace.
    Namespace,
    /// Everywhere in the cluster.
    Cluster,
}

/// A data key, encrypted for one recipient.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WrappedKey {
    /// `age1…`
    pub recipient: String,
    /// The data key as an armored age file.
    pub enc: String,
}

impl Seal {
    /// The name of the annotation.
    pub const NAME: &'static str = "mainstay.io/sealed";

    /// The seal of a stored object; `None` when the object has no readable seal.
    pub fn of(object: &Object) -> Option<Self> {
        serde_json::from_str(object.annotation(Self::NAME)?).ok()
    }

    /// Whether an object was made from a SealedSecret. Does not parse the seal.
    pub fn is_of_controller(object: &Object) -> bool {
        object.annotation(Self::NAME).is_some_and(|text| text.contains("\"controller\":"))
    }

    /// The form in which State stores a value of a SealedSecret (base64).
    pub fn of_controller(sealed: &str) -> String {
        format!("{MARK}{BY_CONTROLLER}{sealed}]")
    }

    /// The value of a SealedSecret, in base64; `None` for other values.
    pub fn by_controller(value: &str) -> Option<&str> {
        value.strip_prefix(MARK)?.strip_prefix(BY_CONTROLLER)?.strip_suffix(']')
    }

    /// Whether a value is encrypted.
    pub fn covers(value: &[u8]) -> bool {
        value.starts_with(MARK.as_bytes())
    }

    /// Whether a text contains encrypted values.
    pub fn is_in(text: &[u8]) -> bool {
        text.windows(MARK.len()).any(|part| part == MARK.as_bytes())
    }

    /// The recipients: `age1…, age1…`.
    pub fn recipients(&self) -> String {
        WrappedKey::recipients(&self.age)
    }
}

impl WrappedKey {
    /// The recipients of a list, with commas between them.
    pub fn recipients(list: &[Self]) -> String {
        list.iter().map(|key| key.recipient.as_str()).collect::<Vec<_>>().join(", ")
    }
}
