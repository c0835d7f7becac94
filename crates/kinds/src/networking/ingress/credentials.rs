//! Checks the Secrets with which an Ingress authenticates clients.

use k8s_openapi::api::core::v1::Secret;
use model::{Object, Seal, Timestamp};
use x509_parser::{parse_x509_crl, pem::Pem};

use super::access::Login;

/// The highest cost of a bcrypt hash, at which one check takes a quarter of a second. Each further
/// step doubles that.
pub const BCRYPT_COST_MAX: u32 = 12;

/// What keeps a user of a password Secret from logging in, as the end of a sentence about it.
pub fn password_fault(login: &Login, secret: &Object) -> Option<String> {
    let data = secret.view::<Secret>()?.data.clone().unwrap_or_default();
    if !login.is_map && !data.contains_key("auth") {
        return Some("has no key \"auth\"; store the output of htpasswd under that key".to_owned());
    }
    if is_sealed(secret) {
        return None;
    }
    let mut users = Vec::new();
    for (key, bytes) in &data {
        let text = String::from_utf8_lossy(&bytes.0);
        if login.is_map {
            users.push((key.clone(), text.trim().to_owned()));
        } else if key == "auth" {
            users.extend(htpasswd_entries(&text).map(|(name, hash)| (name.into(), hash.into())));
        }
    }
    if users.is_empty() {
        return Some("has no users; add them with `htpasswd -B`".to_owned());
    }
    users.iter().find_map(|(name, hash)| {
        let format = unsupported_format(hash)?;
        Some(format!("has {format} for the user {name:?}; create the hash with `htpasswd -B`"))
    })
}

/// The names and hashes in the lines of an htpasswd file: `name:hash[:comment]`.
pub fn htpasswd_entries(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| {
        let mut fields = line.split(':');
        fields.next().zip(fields.next())
    })
}

fn unsupported_format(hash: &str) -> Option<String> {
    let format = match hash.split('$').collect::<Vec<_>>().as_slice() {
        ["", "apr1" | "1", _, _] => return None,
        [sha] if sha.starts_with("{SHA}") => return None,
        ["", "2a" | "2b" | "2x" | "2y", cost, _] => {
            let is_affordable = cost.parse().is_ok_and(|cost: u32| cost <= BCRYPT_COST_MAX);
            return (!is_affordable).then(|| format!("a bcrypt cost above {BCRYPT_COST_MAX}"));
        }
        ["", "5", ..] => "an unsupported SHA-256 crypt hash",
        ["", "6", ..] => "an unsupported SHA-512 crypt hash",
        _ => "an unsupported hash or a plain password",
    };
    Some(format.to_owned())
}

/// What keeps a Secret with CAs from vouching for clients, as the end of a sentence about it.
pub fn authority_fault(secret: &Object, now: Timestamp) -> Option<String> {
    let data = secret.view::<Secret>()?.data.clone().unwrap_or_default();
    let Some(authorities) = data.get("ca.crt") else {
        return Some("has no key \"ca.crt\"; store the CA certificates under that key".to_owned());
    };
    if is_sealed(secret) {
        return None;
    }
    let authorities = pem_blocks(&authorities.0, "CERTIFICATE");
    if authorities.is_empty() || authorities.iter().any(|block| block.parse_x509().is_err()) {
        return Some("has no readable PEM certificates in ca.crt".to_owned());
    }
    let revocations = data.get("ca.crl").filter(|bytes| !bytes.0.is_empty())?;
    let blocks = pem_blocks(&revocations.0, "X509 CRL");
    let lists: Option<Vec<_>> =
        blocks.iter().map(|block| Some(parse_x509_crl(&block.contents).ok()?.1)).collect();
    let Some(lists) = lists.filter(|lists| !lists.is_empty()) else {
        return Some("has no readable PEM revocation list in ca.crl".to_owned());
    };
    let (expired, current): (Vec<_>, Vec<_>) = lists.iter().partition(|list| {
        list.next_update().is_some_and(|next| Timestamp(next.timestamp() * 1000) <= now)
    });
    let mut issuers = expired.iter().map(|list| list.issuer());
    let issuer = issuers.find(|issuer| current.iter().all(|list| list.issuer() != *issuer))?;
    Some(format!("has an expired revocation list of {issuer} in ca.crl; replace it"))
}

/// Only the recipients of a sealed Secret can read its values.
fn is_sealed(secret: &Object) -> bool {
    secret.annotation(Seal::NAME).is_some()
}

/// The PEM blocks with a label; none if any block is malformed.
fn pem_blocks(bytes: &[u8], label: &str) -> Vec<Pem> {
    let blocks = Pem::iter_from_buffer(bytes).collect::<Result<Vec<Pem>, _>>().unwrap_or_default();
    // The parser keeps only the first word of a label.
    blocks.into_iter().filter(|block| label.starts_with(&block.label)).collect()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use model::Key;

    use super::*;

    fn secret(key: &str, value: &str) -> Object {
        let data = Some([(key.to_owned(), ByteString(value.into()))].into());
        let mut secret = Secret { data, ..Secret::default() };
        secret.metadata.name = Some("users".to_owned());
        Object::of(&secret).unwrap()
    }

    #[test]
    fn password_secret_names_the_key_or_the_user_at_fault() {
        let key = Key::of::<Secret>("shop", "users");
        let login = Login { secret: key, is_map: false, realm: String::new() };
        let fault = |key, value| password_fault(&login, &secret(key, value)).unwrap_or_default();
        assert_eq!(fault("auth", "# staff: all\nann:$apr1$salt$hash:Ann\nbob:$2y$12$hash\n"), "");
        assert!(fault("htpasswd", "ann:$apr1$salt$hash").starts_with("has no key \"auth\""));
        assert!(fault("auth", "\n").starts_with("has no users"));
        assert!(
            fault("auth", "ann:$6$salt$hash").contains("SHA-512 crypt hash for the user \"ann\"")
        );
        assert!(fault("auth", "ann:$2y$13$hash").contains("a bcrypt cost above 12"));
        assert!(!fault("auth", "ann:hunter2").contains("hunter2"));
    }
}
