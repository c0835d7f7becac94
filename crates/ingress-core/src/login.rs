//! The users that may log in: names and hashes of passwords, in the format of `htpasswd`.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use k8s_openapi::api::core::v1::Secret;
use kinds::Login;
use model::{Object, Objects};
use sha1::{Digest, Sha1};
use sha2::Sha256;

use super::md5_crypt;

/// Maximum size in bytes of a password, as for `htpasswd`: MD5 hashes it a thousand times.
const PASSWORD_BYTES_MAX: usize = 255;

/// Users by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users(BTreeMap<String, Arc<User>>);

/// Whether a user name and password are valid.
pub(super) enum Admission {
    Granted,
    Denied,
    /// Only a slow check can tell.
    Unknown(PasswordCheck),
}

/// The check of a password against a bcrypt hash.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordCheck {
    user: Arc<User>,
    password: String,
}

impl PasswordCheck {
    /// The namespace whose Secret has the hash.
    pub fn namespace(&self) -> &str {
        &self.user.namespace
    }

    /// Hashes the password. A correct one is accepted immediately from then on.
    pub fn run(&self) {
        if bcrypt::verify(&self.password, &self.user.hash).unwrap_or(false) {
            self.user.password.0.get_or_init(|| Sha256::digest(&self.password).into());
        }
    }
}

impl std::fmt::Debug for PasswordCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PasswordCheck").finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct User {
    namespace: String,
    /// The hash of the password.
    hash: String,
    password: FastDigest,
}

/// The digest of the right password after its first use: bcrypt takes milliseconds, and browsers
/// send the password with every request.
#[derive(Clone, Debug, Default)]
struct FastDigest(OnceLock<[u8; 32]>);

/// The digest is ignored when users are compared: it changes when a user logs in.
impl PartialEq for FastDigest {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for FastDigest {}

impl User {
    fn new(namespace: &str, hash: &str) -> Arc<Self> {
        let (namespace, hash) = (namespace.to_owned(), hash.to_owned());
        Arc::new(Self { namespace, hash, password: FastDigest::default() })
    }

    fn admit(self: &Arc<Self>, password: &str) -> Admission {
        if password.len() > PASSWORD_BYTES_MAX {
            return Admission::Denied;
        }
        if !self.hash.starts_with("$2") {
            return if fits(&self.hash, password) { Admission::Granted } else { Admission::Denied };
        }
        let digest: [u8; 32] = Sha256::digest(password).into();
        let cost = self.hash.split('$').nth(2).and_then(|cost| cost.parse::<u32>().ok());
        if self.password.0.get().is_some_and(|known| is_same(known, &digest)) {
            Admission::Granted
        } else if cost.is_some_and(|cost| cost <= kinds::BCRYPT_COST_MAX) {
            Admission::Unknown(PasswordCheck { user: self.clone(), password: password.to_owned() })
        } else {
            Admission::Denied
        }
    }
}

impl Users {
    /// The users of a Secret; none if the Secret does not exist.
    pub(super) fn of(login: &Login, objects: &Objects) -> Self {
        let secret = objects.get(&login.secret).and_then(Object::view::<Secret>);
        let data = secret.and_then(|secret| secret.data.as_ref());
        let texts = data.into_iter().flatten().filter_map(|(name, bytes)| {
            Some((name.clone(), String::from_utf8(bytes.0.clone()).ok()?))
        });
        let texts: BTreeMap<String, String> = texts.collect();
        let user = |hash: &str| User::new(&login.secret.namespace, hash);
        if login.is_map {
            return Self(texts.into_iter().map(|(n, hash)| (n, user(hash.trim()))).collect());
        }
        let users = texts.get("auth").into_iter().flat_map(|text| kinds::htpasswd_entries(text));
        Self(users.map(|(name, hash)| (name.to_owned(), user(hash))).collect())
    }

    /// Whether an `Authorization` header has the name and password of a user.
    pub(super) fn admit(&self, authorization: Option<&str>) -> Admission {
        let credentials = authorization.and_then(|credentials| {
            let (scheme, text) = credentials.split_once(' ')?;
            let text = scheme.eq_ignore_ascii_case("basic").then(|| STANDARD.decode(text.trim()));
            String::from_utf8(text?.ok()?).ok()
        });
        let Some((name, password)) =
            credentials.as_ref().and_then(|credentials| credentials.split_once(':'))
        else {
            return Admission::Denied;
        };
        self.0.get(name).map_or(Admission::Denied, |user| user.admit(password))
    }
}

/// Whether a password has this hash: `$apr1$` (the default of `htpasswd`), `$1$` or `{SHA}`. Hashes
/// of other kinds match no password.
fn fits(hash: &str, password: &str) -> bool {
    let made = match hash.split('$').collect::<Vec<_>>().as_slice() {
        ["", magic @ ("apr1" | "1"), salt, _] => md5_crypt::hash(magic, salt, password),
        [_] if hash.starts_with("{SHA}") => {
            format!("{{SHA}}{}", STANDARD.encode(Sha1::digest(password)))
        }
        _ => return false,
    };
    is_same(made.as_bytes(), hash.as_bytes())
}

/// Compares in constant time.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len()
        && one.iter().zip(other).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

/// The header that asks a client to log in.
pub(super) fn challenge(login: &Login) -> (&'static str, String) {
    let realm = login.realm.replace(['"', '\\'], "");
    ("www-authenticate", format!("Basic realm=\"{realm}\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(user: &Arc<User>, password: &str) -> bool {
        if let Admission::Unknown(check) = user.admit(password) {
            check.run();
        }
        matches!(user.admit(password), Admission::Granted)
    }

    #[test]
    fn an_expensive_hash_is_never_computed() {
        let hash =
            |cost| format!("$2y${cost}$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC");
        assert!(matches!(User::new("shop", &hash(12)).admit("x"), Admission::Unknown(_)));
        assert!(matches!(User::new("shop", &hash(13)).admit("x"), Admission::Denied));
    }

    /// The examples of httpd.apache.org/docs/2.4/misc/password_encryptions.html.
    #[test]
    fn passwords_verify_against_htpasswd_hashes() {
        let apr1 = "$apr1$r31.....$HqJZimcKQFAMYayBlzkrA/";
        let sha = "{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE=";
        let bcrypt = "$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC";
        for hash in [apr1, sha, bcrypt] {
            let user = User::new("shop", hash);
            for _ in ["the first time", "from then on"] {
                assert!(!has(&user, "mypassword") && !has(&user, ""), "{hash}");
                assert!(has(&user, "myPassword"), "{hash}");
            }
        }
        for unknown in ["", "myPassword", "rqXexS6ZhobKA", "$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7o"] {
            assert!(!has(&User::new("shop", unknown), "myPassword"), "{unknown}");
        }
    }
}
