//! Tokens that the cluster signs: JSON Web Tokens with ES256 (RFC 7515, RFC 7518 §3.4).

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use rcgen::{KeyPair, PublicKeyData};
use ring::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _,
        UnparsedPublicKey,
    },
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::ca::Error;

/// Bytes of one coordinate of a point on P-256.
const COORDINATE_BYTES: usize = 32;

/// The first byte of a point that has both coordinates.
const UNCOMPRESSED: u8 = 4;

/// The key that signs the cluster's tokens; all servers have the same key.
#[derive(Clone)]
pub struct TokenKey(Arc<Inner>);

struct Inner {
    pem: String,
    verifier: TokenVerifier,
    pair: EcdsaKeyPair,
    random: SystemRandom,
}

/// The public half of a [`TokenKey`]. It also verifies the tokens of a retired key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenVerifier {
    /// The id by which other programs find the key.
    id: String,
    /// The first part of every token.
    header: String,
    /// The public key: an uncompressed point of P-256.
    point: Vec<u8>,
}

impl TokenKey {
    /// Generates a new key.
    pub fn generate() -> Result<Self, Error> {
        Self::of(&KeyPair::generate()?)
    }

    /// Reads a key from its PEM text (PKCS #8, P-256).
    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        Self::of(&KeyPair::from_pem(pem)?)
    }

    fn of(key: &KeyPair) -> Result<Self, Error> {
        let random = SystemRandom::new();
        let der = key.serialize_der();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &der, &random);
        let pair = pair.map_err(|e| Error::Signing(e.to_string()))?;
        let id = BASE64.encode(Sha256::digest(key.subject_public_key_info()));
        let verifier = TokenVerifier::new(id, pair.public_key().as_ref().to_vec());
        Ok(Self(Arc::new(Inner { pem: key.serialize_pem(), verifier, pair, random })))
    }

    /// The key as PEM. Secret: its owner can act as any service account.
    pub fn pem(&self) -> &str {
        &self.0.pem
    }

    /// Creates the token with `claims` (a JSON object).
    pub fn sign(&self, claims: &[u8]) -> Result<String, Error> {
        let signed = format!("{}.{}", self.0.verifier.header, BASE64.encode(claims));
        let signature = self.0.pair.sign(&self.0.random, signed.as_bytes());
        let signature =
            signature.map_err(|_| Error::Signing("cannot generate random bytes".to_owned()))?;
        Ok(format!("{signed}.{}", BASE64.encode(signature)))
    }

    /// The public half of the key.
    pub fn verifier(&self) -> &TokenVerifier {
        &self.0.verifier
    }

    /// As [`TokenVerifier::open`].
    pub fn open(&self, token: &str) -> Option<Vec<u8>> {
        self.0.verifier.open(token)
    }

    /// As [`TokenVerifier::public`].
    pub fn public(&self) -> Value {
        self.0.verifier.public()
    }
}

impl TokenVerifier {
    fn new(id: String, point: Vec<u8>) -> Self {
        let header = BASE64.encode(format!(r#"{{"alg":"ES256","kid":"{id}"}}"#));
        Self { id, header, point }
    }

    /// Reads what [`public`](Self::public) wrote; `None` for everything else.
    pub fn from_public(key: &Value) -> Option<Self> {
        let part = |name: &str| BASE64.decode(key[name].as_str()?).ok();
        let point = [&[UNCOMPRESSED][..], &part("x")?, &part("y")?].concat();
        let is_whole = point.len() == 1 + 2 * COORDINATE_BYTES;
        is_whole.then(|| key["kid"].as_str())?.map(|id| Self::new(id.to_owned(), point))
    }

    /// The claims of a token that this key has signed; `None` for every other text.
    ///
    /// The header is compared, not parsed: this key writes only one header, so a token cannot
    /// choose how it is verified (without an algorithm, with another algorithm or another key). A
    /// change of a single byte in the header would invalidate all existing tokens.
    pub fn open(&self, token: &str) -> Option<Vec<u8>> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        if header != self.header {
            return None;
        }
        let signature = BASE64.decode(signature).ok()?;
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &self.point);
        key.verify(signed.as_bytes(), &signature).ok()?;
        BASE64.decode(claims).ok()
    }

    /// The key as a JSON Web Key (RFC 7517, RFC 7518 §6.2).
    pub fn public(&self) -> Value {
        let (x, y) = self.point[1..].split_at_checked(COORDINATE_BYTES).unwrap_or_default();
        json!({
            "use": "sig", "kty": "EC", "kid": self.id, "crv": "P-256", "alg": "ES256",
            "x": BASE64.encode(x), "y": BASE64.encode(y),
        })
    }
}

#[cfg(test)]
mod tests {
    use ring::hmac;

    use super::*;

    const CLAIMS: &[u8] = br#"{"sub":"a"}"#;

    fn text(part: &str) -> String {
        BASE64.encode(part)
    }

    #[test]
    fn signed_token_verifies_on_every_server_with_the_same_key() {
        let key = TokenKey::generate().unwrap();
        let token = key.sign(CLAIMS).unwrap();
        assert_eq!(key.open(&token).as_deref(), Some(CLAIMS));
        let other_server = TokenKey::from_pem(key.pem()).unwrap();
        assert_eq!(other_server.open(&token).as_deref(), Some(CLAIMS));
        assert_eq!(TokenKey::generate().unwrap().open(&token), None, "another cluster");
        // Only the public half of a retired key is kept.
        let kept = TokenVerifier::from_public(&key.public()).unwrap();
        assert_eq!((&kept, kept.open(&token).as_deref()), (key.verifier(), Some(CLAIMS)));
        assert_eq!(TokenVerifier::from_public(&json!({ "kid": "x", "x": "AA", "y": "AA" })), None);
        TokenKey::from_pem("-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----")
            .err()
            .unwrap();
    }

    /// External verifiers have only the public document.
    #[test]
    fn public_jwk_verifies_a_token() {
        let key = TokenKey::generate().unwrap();
        let token = key.sign(CLAIMS).unwrap();
        let public = key.public();
        let part = |name: &str| BASE64.decode(public[name].as_str().unwrap()).unwrap();
        let point = [&[4][..], &part("x"), &part("y")].concat();
        assert_eq!(point.len(), 65);
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let signature = BASE64.decode(signature).unwrap();
        let verifier = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point);
        verifier.verify(signed.as_bytes(), &signature).unwrap();
        let header = BASE64.decode(token.split('.').next().unwrap()).unwrap();
        let header: Value = serde_json::from_slice(&header).unwrap();
        assert_eq!(header, json!({ "alg": "ES256", "kid": public["kid"] }));
        assert!(!public.to_string().contains("\"d\""), "the private half");
    }

    #[test]
    fn hostile_tokens_are_refused() {
        let key = TokenKey::generate().unwrap();
        let good = key.sign(CLAIMS).unwrap();
        let parts: Vec<&str> = good.split('.').collect();
        let (header, claims, signature) = (parts[0], parts[1], parts[2]);
        let id = key.public()["kid"].as_str().unwrap().to_owned();
        let with_header = |header: String| format!("{}.{claims}.{signature}", text(&header));
        let other = TokenKey::generate().unwrap().sign(CLAIMS).unwrap();
        let foreign = other.rsplit('.').next().unwrap();

        // Here an attacker uses the public key as the secret of an HMAC.
        let hs = format!("{}.{claims}", text(&format!(r#"{{"alg":"HS256","kid":"{id}"}}"#)));
        let mut confused = Vec::new();
        for secret in [key.0.pair.public_key().as_ref(), key.public().to_string().as_bytes()] {
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), hs.as_bytes());
            confused.push(format!("{hs}.{}", BASE64.encode(tag)));
        }
        let huge = "k".repeat(1 << 20);
        let table = [
            ("none", with_header(r#"{"alg":"none"}"#.into())),
            ("no signature", format!("{}.{claims}.", text(r#"{"alg":"none"}"#))),
            ("None", format!("{}.{claims}.", text(&format!(r#"{{"alg":"None","kid":"{id}"}}"#)))),
            ("HS256, point", confused[0].clone()),
            ("HS256, document", confused[1].clone()),
            ("RS256", with_header(format!(r#"{{"alg":"RS256","kid":"{id}"}}"#))),
            (
                "an own key",
                with_header(format!(r#"{{"alg":"ES256","jwk":{},"kid":"x"}}"#, id.len())),
            ),
            ("another kid", with_header(r#"{"alg":"ES256","kid":"x"}"#.into())),
            ("a huge kid", with_header(format!(r#"{{"alg":"ES256","kid":"{huge}"}}"#))),
            ("a path as kid", with_header(r#"{"alg":"ES256","kid":"../../dev/null"}"#.into())),
            ("crit", with_header(format!(r#"{{"alg":"ES256","crit":["b"],"kid":"{id}"}}"#))),
            ("other claims", format!("{header}.{}.{signature}", text(r#"{"sub":"b"}"#))),
            ("another key's signature", format!("{header}.{claims}.{foreign}")),
            ("an empty signature", format!("{header}.{claims}.")),
            ("zeroes", format!("{header}.{claims}.{}", BASE64.encode([0; 64]))),
            ("a short signature", format!("{header}.{claims}.{}", &signature[..20])),
            ("padding", format!("{good}==")),
            ("a fourth part", format!("{good}.{signature}")),
            ("a part less", format!("{header}.{claims}")),
            ("a space", format!(" {good}")),
            ("a line", format!("{good}\n")),
            ("dots", "...".to_owned()),
            ("nothing", String::new()),
        ];
        for (what, token) in table {
            assert_eq!(key.open(&token), None, "{what}");
        }
    }
}
