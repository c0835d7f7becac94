//! Verifies the JSON Web Tokens of identity providers (RFC 7515, RFC 7517, RFC 7518).
//!
//! `jsonwebtoken` parses the keys and verifies the signatures. This module adds the policy: a
//! header chooses among the algorithms that the configuration allows and has no critical
//! extensions, and a key is valid only for the algorithms of its type. The caller validates the
//! claims.

use std::fmt;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use jsonwebtoken::{
    Algorithm, DecodingKey,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, PublicKeyUse},
};
use serde::Deserialize;
use serde_json::{Map, Value};

/// Maximum number of keys read from an issuer. Issuers have two or three; a token without a key id
/// is tried with each.
const KEYS_MAX: usize = 64;

/// The reason why a token is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// The text is not a signed token, or its header requires something other than a signature.
    #[error("not a signed JSON Web Token: {0}")]
    Malformed(String),
    /// The algorithm is not one of the allowed ones.
    #[error("signing algorithm {0:?} is not allowed")]
    Algorithm(String),
    /// The issuer has no such key, as far as is known.
    #[error("the issuer has no matching key {0:?}")]
    UnknownKey(String),
    /// The signature is wrong.
    #[error("invalid signature")]
    Signature,
}

/// A token in its parts, before its signature is verified.
#[derive(Clone, Debug)]
pub struct SignedToken<'a> {
    /// The bytes that are signed.
    signed: &'a str,
    header: Header,
    claims: Value,
    /// The signature in base64url.
    signature: &'a str,
}

/// The header of `jsonwebtoken` ignores `crit`, and cannot name an unknown algorithm in an error.
#[derive(Clone, Debug, Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
    /// Extensions that the reader must understand.
    crit: Option<Value>,
}

impl<'a> SignedToken<'a> {
    /// Parses a token without verifying it.
    pub fn parse(token: &'a str) -> Result<Self, SignatureError> {
        let wrong = |what: &str| SignatureError::Malformed(what.to_owned());
        let parts = token.rsplit_once('.');
        let (signed, signature) = parts.ok_or_else(|| wrong("missing signature"))?;
        let (header, claims) = signed.split_once('.').ok_or_else(|| wrong("missing claims"))?;
        let decoded = |part: &str| BASE64.decode(part).map_err(|e| wrong(&e.to_string()));
        let header: Header = serde_json::from_slice(&decoded(header)?)
            .map_err(|error| wrong(&format!("invalid header: {error}")))?;
        if header.crit.is_some() {
            return Err(wrong("critical header extensions are not supported"));
        }
        let claims: Value = serde_json::from_slice(&decoded(claims)?)
            .map_err(|error| wrong(&format!("invalid claims: {error}")))?;
        decoded(signature)?;
        Ok(Self { signed, header, claims, signature })
    }

    /// The issuer that the token names. It is not verified yet.
    pub fn issuer(&self) -> &str {
        self.claims["iss"].as_str().unwrap_or_default()
    }

    /// The claims, when one of the issuer's keys has signed them with one of the allowed
    /// algorithms.
    pub fn verify(&self, keys: &IssuerKeys, allowed: &[String]) -> Result<&Value, SignatureError> {
        let Header { alg, kid, .. } = &self.header;
        let is_allowed = allowed.contains(alg) && ALGORITHMS.contains(&alg.as_str());
        let algorithm = alg.parse::<Algorithm>().ok().filter(|_| is_allowed);
        let algorithm = algorithm.ok_or_else(|| SignatureError::Algorithm(alg.clone()))?;
        let matches = |key: &&IssuerKey| {
            (kid.is_empty() || key.id == *kid) && key.algorithms.contains(&algorithm)
        };
        let mut candidates = keys.0.iter().filter(matches).peekable();
        if candidates.peek().is_none() {
            return Err(SignatureError::UnknownKey(kid.clone()));
        }
        let has_signed = |key: &IssuerKey| {
            let message = self.signed.as_bytes();
            jsonwebtoken::crypto::verify(self.signature, message, &key.public, algorithm)
                .is_ok_and(|is_valid| is_valid)
        };
        if candidates.any(has_signed) { Ok(&self.claims) } else { Err(SignatureError::Signature) }
    }
}

/// The algorithms that can be verified.
pub const ALGORITHMS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

/// The public keys of an issuer.
#[derive(Clone, Debug, Default)]
pub struct IssuerKeys(Vec<IssuerKey>);

#[derive(Clone)]
struct IssuerKey {
    id: String,
    /// The algorithms of the key's type, or only the one that the issuer names. Never an HMAC
    /// algorithm, which would use the public key as a secret.
    algorithms: Vec<Algorithm>,
    public: DecodingKey,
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
            return Err("no signature verification key found".to_owned());
        }
        Ok(Self(keys))
    }
}

impl IssuerKey {
    fn read(key: &Value) -> Option<Self> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        let jwk: Jwk = serde_json::from_value(normalize(key)?).ok()?;
        if !matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature)) {
            return None;
        }
        let mut algorithms = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => vec![RS256, RS384, RS512, PS256, PS384, PS512],
            AlgorithmParameters::EllipticCurve(ec) if ec.curve == EllipticCurve::P256 => {
                vec![ES256]
            }
            AlgorithmParameters::EllipticCurve(ec) if ec.curve == EllipticCurve::P384 => {
                vec![ES384]
            }
            AlgorithmParameters::OctetKeyPair(pair) if pair.curve == EllipticCurve::Ed25519 => {
                vec![EdDSA]
            }
            _ => return None,
        };
        if let Some(named) = jwk.common.key_algorithm {
            let named = named.to_string().parse::<Algorithm>().ok();
            algorithms.retain(|algorithm| Some(*algorithm) == named);
        }
        let public = DecodingKey::from_jwk(&jwk).ok()?;
        Some(Self { id: jwk.common.key_id.unwrap_or_default(), algorithms, public })
    }
}

impl fmt::Debug for IssuerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut key = f.debug_struct("IssuerKey");
        key.field("id", &self.id).field("algorithms", &self.algorithms).finish_non_exhaustive()
    }
}

/// The members of a key that verification needs, in the strict form of RFC 7518. Some providers
/// publish empty members, padded base64 or RSA numbers with leading zeroes.
fn normalize(key: &Value) -> Option<Value> {
    let mut members = Map::new();
    for name in ["kty", "crv", "use", "alg", "kid", "n", "e", "x", "y"] {
        let Some(text) = key[name].as_str().filter(|text| !text.is_empty()) else { continue };
        let text = match name {
            "n" | "e" => {
                let bytes = BASE64.decode(text.trim_end_matches('=')).ok()?;
                let zeroes = bytes.iter().take_while(|byte| **byte == 0).count();
                BASE64.encode(&bytes[zeroes..])
            }
            "x" | "y" => text.trim_end_matches('=').to_owned(),
            _ => text.to_owned(),
        };
        members.insert(name.to_owned(), text.into());
    }
    Some(members.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::TokenKey;

    /// A set of keys and a token for each, generated with OpenSSL.
    const KEYS: &str = include_str!("signed_token_keys.json");
    const TOKENS: &str = include_str!("signed_token_examples.txt");

    fn all() -> Vec<String> {
        ALGORITHMS.map(str::to_owned).into()
    }

    fn verify(token: &str, keys: &IssuerKeys, allowed: &[String]) -> Result<Value, SignatureError> {
        SignedToken::parse(token)?.verify(keys, allowed).cloned()
    }

    #[test]
    fn tokens_signed_by_openssl_verify() {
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
            (with(&format!(r#"{{"alg":"RS256","kid":"{id}"}}"#)), "has no matching key"),
            (with(r#"{"alg":"ES256","kid":"other"}"#), "has no matching key \"other\""),
            (with(&format!(r#"{{"alg":"ES256","kid":"{id}","crit":["b64"]}}"#)), "extensions"),
            (with(&format!(r#"{{"alg":"ES256","alg":"none","kid":"{id}"}}"#)), "duplicate"),
            // The header is signed, too.
            (with(&format!(r#"{{"alg":"ES256", "kid":"{id}"}}"#)), "invalid signature"),
            (format!("{header}.{}", rest.split_once('.').unwrap().0), "not a signed"),
            (format!("{good}."), "not a signed"),
            (String::new(), "missing signature"),
        ];
        for (token, expected) in table {
            let error = verify(&token, &keys, &all()).unwrap_err().to_string();
            assert!(error.contains(expected), "{token}: {error}");
        }
    }

    #[test]
    fn non_signing_and_unsupported_jwks_keys_are_ignored() {
        let key = TokenKey::generate().unwrap().public();
        let with = |name: &str, value: &str| {
            let mut key = key.clone();
            key[name] = value.into();
            IssuerKeys::read(json!({ "keys": [key] }).to_string().as_bytes())
        };
        assert!(with("use", "sig").is_ok());
        for (name, value) in [("use", "enc"), ("kty", "oct"), ("crv", "P-521"), ("x", "!")] {
            assert!(
                with(name, value).unwrap_err().contains("no signature verification key"),
                "{name}"
            );
        }
        assert!(IssuerKeys::read(b"<html>").is_err());
    }

    #[test]
    fn keys_with_padding_leading_zeroes_or_empty_members_verify() {
        let mut document: Value = serde_json::from_str(KEYS).unwrap();
        let modulus = BASE64.decode(document["keys"][0]["n"].as_str().unwrap()).unwrap();
        let modulus = [&[0][..], &modulus].concat();
        document["keys"][0]["n"] = base64::prelude::BASE64_URL_SAFE.encode(modulus).into();
        document["keys"][0]["alg"] = "".into();
        let x = format!("{}=", document["keys"][1]["x"].as_str().unwrap());
        document["keys"][1]["x"] = x.into();
        let keys = IssuerKeys::read(document.to_string().as_bytes()).unwrap();
        for token in TOKENS.lines() {
            assert_eq!(verify(token, &keys, &all()).unwrap()["sub"], "ann");
        }
    }

    #[test]
    fn key_that_names_an_algorithm_verifies_only_that_one() {
        let mut document: Value = serde_json::from_str(KEYS).unwrap();
        document["keys"][0]["alg"] = "PS256".into();
        let keys = IssuerKeys::read(document.to_string().as_bytes()).unwrap();
        let tokens = TOKENS.lines().zip(ALGORITHMS);
        let verified = tokens.filter(|(token, _)| verify(token, &keys, &all()).is_ok());
        let verified: Vec<_> = verified.map(|(_, algorithm)| algorithm).collect();
        assert_eq!(verified, ["PS256", "ES256", "ES384", "EdDSA"]);
    }

    #[test]
    fn hmac_is_rejected_even_when_the_caller_allows_it() {
        let keys = IssuerKeys::read(KEYS.as_bytes()).unwrap();
        let header = BASE64.encode(r#"{"alg":"HS256","kid":"rsa"}"#);
        let token = format!("{header}.{}.AAAA", BASE64.encode("{}"));
        let error = verify(&token, &keys, &["HS256".to_owned()]).unwrap_err();
        assert_eq!(error, SignatureError::Algorithm("HS256".into()));
    }
}
