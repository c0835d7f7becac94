//! Tokens that others sign: JSON Web Tokens of identity providers (RFC 7515, RFC 7517, RFC 7518).
//!
//! Other than the cluster's own tokens ([`TokenKey`](super::TokenKey)), their headers have to be
//! parsed. A header chooses among the algorithms that the configuration allows, and a key counts
//! for algorithms of its own type alone.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;

/// Most keys of an issuer that are read. Issuers have two or three; a token without a key id is
/// tried with each.
const KEYS_MAX: usize = 64;

/// Why a token does not count.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// The text is not a signed token, or its header asks for something else than a signature.
    #[error("it is not a signed JSON Web Token: {0}")]
    Malformed(String),
    /// The algorithm is not one of the allowed ones.
    #[error("it is signed with {0:?}, which is not allowed")]
    Algorithm(String),
    /// The issuer has no such key, as far as is known.
    #[error("the issuer has no key {0:?} for it")]
    UnknownKey(String),
    /// The signature is wrong.
    #[error("its signature is wrong")]
    Signature,
}

/// A token in its parts, before its signature is verified.
#[derive(Clone, Debug)]
pub struct SignedToken<'a> {
    /// The bytes that are signed.
    signed: &'a str,
    header: Header,
    claims: Value,
    signature: Vec<u8>,
}

#[derive(Clone, Debug, Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
    /// Extensions that the reader must understand.
    crit: Option<Value>,
}

impl<'a> SignedToken<'a> {
    /// Takes a token apart.
    pub fn parse(token: &'a str) -> Result<Self, SignatureError> {
        let wrong = |what: &str| SignatureError::Malformed(what.to_owned());
        let parts = token.rsplit_once('.');
        let (signed, signature) = parts.ok_or_else(|| wrong("it has no signature"))?;
        let (header, claims) = signed.split_once('.').ok_or_else(|| wrong("it has no claims"))?;
        let decoded = |part: &str| BASE64.decode(part).map_err(|e| wrong(&e.to_string()));
        let header: Header = serde_json::from_slice(&decoded(header)?)
            .map_err(|error| wrong(&format!("its header: {error}")))?;
        if header.crit.is_some() {
            return Err(wrong("its header has extensions"));
        }
        let claims: Value = serde_json::from_slice(&decoded(claims)?)
            .map_err(|error| wrong(&format!("its claims: {error}")))?;
        Ok(Self { signed, header, claims, signature: decoded(signature)? })
    }

    /// The issuer that the token names. Nothing has proved it yet.
    pub fn issuer(&self) -> &str {
        self.claims["iss"].as_str().unwrap_or_default()
    }

    /// The claims, when one of the issuer's keys has signed them with one of the allowed
    /// algorithms.
    pub fn verify(&self, keys: &IssuerKeys, allowed: &[String]) -> Result<&Value, SignatureError> {
        let Header { alg, kid, .. } = &self.header;
        if !allowed.contains(alg) || !ALGORITHMS.contains(&alg.as_str()) {
            return Err(SignatureError::Algorithm(alg.clone()));
        }
        let is_meant = |key: &&IssuerKey| (kid.is_empty() || key.id == *kid) && key.is_for(alg);
        let mut meant = keys.0.iter().filter(is_meant).peekable();
        if meant.peek().is_none() {
            return Err(SignatureError::UnknownKey(kid.clone()));
        }
        match meant.any(|key| key.has_signed(alg, self.signed.as_bytes(), &self.signature)) {
            true => Ok(&self.claims),
            false => Err(SignatureError::Signature),
        }
    }
}

/// The algorithms that can be verified.
pub const ALGORITHMS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

/// The public keys of an issuer.
#[derive(Clone, Debug, Default)]
pub struct IssuerKeys(Vec<IssuerKey>);

#[derive(Clone, Debug)]
struct IssuerKey {
    id: String,
    /// The only algorithm of the key; empty when the issuer names none.
    algorithm: String,
    public: PublicKey,
}

#[derive(Clone, Debug)]
enum PublicKey {
    /// The modulus and the exponent, without leading zeroes.
    Rsa(Vec<u8>, Vec<u8>),
    /// An uncompressed point.
    P256(Vec<u8>),
    /// An uncompressed point.
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl IssuerKeys {
    /// Reads a set of JSON Web Keys. Keys for other uses, or of other types, are left out.
    pub fn read(document: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        let document: Document = serde_json::from_slice(document).map_err(|e| e.to_string())?;
        let keys: Vec<_> =
            document.keys.iter().filter_map(IssuerKey::read).take(KEYS_MAX).collect();
        if keys.is_empty() {
            return Err("it has no key that verifies signatures".to_owned());
        }
        Ok(Self(keys))
    }
}

impl IssuerKey {
    fn read(key: &Value) -> Option<Self> {
        let text = |name: &str| key[name].as_str().unwrap_or_default();
        let bytes = |name: &str| BASE64.decode(text(name).trim_end_matches('=')).ok();
        let number = |name: &str| {
            let bytes = bytes(name)?;
            let zeroes = bytes.iter().take_while(|byte| **byte == 0).count();
            Some(bytes[zeroes..].to_vec())
        };
        let point = || Some([&[4][..], &bytes("x")?, &bytes("y")?].concat());
        if !matches!(text("use"), "" | "sig") {
            return None;
        }
        let public = match (text("kty"), text("crv")) {
            ("RSA", _) => PublicKey::Rsa(number("n")?, number("e")?),
            ("EC", "P-256") => PublicKey::P256(point()?),
            ("EC", "P-384") => PublicKey::P384(point()?),
            ("OKP", "Ed25519") => PublicKey::Ed25519(bytes("x")?),
            _ => return None,
        };
        Some(Self { id: text("kid").to_owned(), algorithm: text("alg").to_owned(), public })
    }

    fn is_for(&self, algorithm: &str) -> bool {
        let fits = match self.public {
            PublicKey::Rsa(..) => algorithm.starts_with("RS") || algorithm.starts_with("PS"),
            PublicKey::P256(_) => algorithm == "ES256",
            PublicKey::P384(_) => algorithm == "ES384",
            PublicKey::Ed25519(_) => algorithm == "EdDSA",
        };
        fits && (self.algorithm.is_empty() || self.algorithm == algorithm)
    }

    fn has_signed(&self, algorithm: &str, text: &[u8], signature: &[u8]) -> bool {
        let with = |kind: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(kind, key).verify(text, signature).is_ok()
        };
        match &self.public {
            PublicKey::Rsa(n, e) => rsa(algorithm).is_some_and(|kind| {
                RsaPublicKeyComponents { n, e }.verify(kind, text, signature).is_ok()
            }),
            PublicKey::P256(point) => with(&ECDSA_P256_SHA256_FIXED, point),
            PublicKey::P384(point) => with(&ECDSA_P384_SHA384_FIXED, point),
            PublicKey::Ed25519(key) => with(&ED25519, key),
        }
    }
}

fn rsa(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &RSA_PSS_2048_8192_SHA256,
        "PS384" => &RSA_PSS_2048_8192_SHA384,
        "PS512" => &RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::TokenKey;

    /// A set of keys and a token of each, made with OpenSSL.
    const KEYS: &str = include_str!("signed_token_keys.json");
    const TOKENS: &str = include_str!("signed_token_examples.txt");

    fn all() -> Vec<String> {
        ALGORITHMS.map(str::to_owned).into()
    }

    fn verify(token: &str, keys: &IssuerKeys, allowed: &[String]) -> Result<Value, SignatureError> {
        SignedToken::parse(token)?.verify(keys, allowed).cloned()
    }

    #[test]
    fn tokens_that_openssl_signed_are_read() {
        let keys = IssuerKeys::read(KEYS.as_bytes()).unwrap();
        let tokens: Vec<&str> = TOKENS.lines().collect();
        let algorithms: Vec<String> = tokens
            .iter()
            .map(|token| {
                assert_eq!(verify(token, &keys, &all()).unwrap()["sub"], "ann");
                let parts: Vec<&str> = token.split('.').collect();
                let claims = BASE64.encode(r#"{"sub":"bob"}"#);
                let other = format!("{}.{claims}.{}", parts[0], parts[2]);
                assert_eq!(verify(&other, &keys, &all()), Err(SignatureError::Signature));
                SignedToken::parse(token).unwrap().header.alg
            })
            .collect();
        assert_eq!(algorithms, ALGORITHMS);
    }

    /// What must not happen: a token chooses how it is verified.
    #[test]
    fn hostile_tokens_are_refused() {
        let key = TokenKey::generate().unwrap();
        let keys = json!({ "keys": [key.public()] }).to_string();
        let keys = IssuerKeys::read(keys.as_bytes()).unwrap();
        let good = key.sign(br#"{"iss":"a","sub":"ann"}"#).unwrap();
        assert_eq!(verify(&good, &keys, &all()).unwrap()["sub"], "ann");
        assert_eq!(SignedToken::parse(&good).unwrap().issuer(), "a");
        let rs256 = ["RS256".to_owned()];
        assert_eq!(verify(&good, &keys, &rs256), Err(SignatureError::Algorithm("ES256".into())));

        let (header, rest) = good.split_once('.').unwrap();
        let with = |header: &str| format!("{}.{rest}", BASE64.encode(header));
        let id = key.public()["kid"].as_str().unwrap().to_owned();
        let table = [
            (with(r#"{"alg":"none"}"#), "not allowed"),
            (with(&format!(r#"{{"alg":"HS256","kid":"{id}"}}"#)), "not allowed"),
            (with(&format!(r#"{{"alg":"RS256","kid":"{id}"}}"#)), "has no key"),
            (with(r#"{"alg":"ES256","kid":"other"}"#), "has no key \"other\""),
            (with(&format!(r#"{{"alg":"ES256","kid":"{id}","crit":["b64"]}}"#)), "extensions"),
            (with(&format!(r#"{{"alg":"ES256","alg":"none","kid":"{id}"}}"#)), "duplicate"),
            // The header is signed, too.
            (with(&format!(r#"{{"alg":"ES256", "kid":"{id}"}}"#)), "signature is wrong"),
            (format!("{header}.{}", rest.split_once('.').unwrap().0), "not a signed"),
            (format!("{good}."), "not a signed"),
            (String::new(), "no signature"),
        ];
        for (token, expected) in table {
            let error = verify(&token, &keys, &all()).unwrap_err().to_string();
            assert!(error.contains(expected), "{token}: {error}");
        }
    }

    #[test]
    fn keys_for_other_uses_are_left_out() {
        let key = TokenKey::generate().unwrap().public();
        let with = |name: &str, value: &str| {
            let mut key = key.clone();
            key[name] = value.into();
            IssuerKeys::read(json!({ "keys": [key] }).to_string().as_bytes())
        };
        assert!(with("use", "sig").is_ok());
        for (name, value) in [("use", "enc"), ("kty", "oct"), ("crv", "P-521"), ("x", "!")] {
            assert!(with(name, value).unwrap_err().contains("no key"), "{name}");
        }
        assert!(IssuerKeys::read(b"<html>").is_err());
    }
}
