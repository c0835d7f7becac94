//! Decides whether a webhook should trigger a fetch. Pure: no HTTP here.
//!
//! The signature is verified over the raw body before the body is parsed. The body is not trusted:
//! it can only cause an earlier fetch.

use hmac::{Hmac, KeyInit, Mac};
use serde::Deserialize;
use sha2::Sha256;

/// Maximum body size in bytes; the caller stops reading there. GitHub's push payloads are tens of
/// KB.
pub const HOOK_BYTES_MAX: usize = 1 << 20;

/// The classification of a webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookMessage {
    /// The webhook is authentic and may concern the tracked reference: fetch.
    Desired,
    /// The webhook is authentic and concerns another branch: plan that branch.
    Branch,
    /// The webhook is authentic and concerns another ref (for example mainstay's status branch):
    /// respond with 200 and do nothing.
    OtherRef,
    /// The webhook has no signature or token: respond with 401.
    Unsigned,
    /// The signature or token is wrong: respond with 403.
    Forged,
    /// The body is larger than [`HOOK_BYTES_MAX`]: respond with 400.
    Oversized,
}

/// Verifies one delivery.
///
/// `header` looks up a header by its lower-case name. `reference` is the full name of the tracked
/// ref (`refs/heads/main`), or `None` to match every push. Supports `X-Hub-Signature-256` (GitHub,
/// Gitea, Forgejo), `X-Hub-Signature` with SHA-256 (Bitbucket), `X-Gitea-Signature` and
/// `X-Gitlab-Token`. An empty secret rejects everything.
pub fn verify<'h>(
    secret: &[u8],
    header: impl Fn(&str) -> Option<&'h str>,
    body: &[u8],
    reference: Option<&str>,
) -> HookMessage {
    if body.len() > HOOK_BYTES_MAX {
        return HookMessage::Oversized;
    }
    let genuine = if let Some(signature) = header("x-hub-signature-256") {
        signature.strip_prefix("sha256=").is_some_and(|hex| is_signed(secret, body, hex))
    } else if let Some(hex) = header("x-gitea-signature") {
        is_signed(secret, body, hex)
    } else if let Some(hex) = header("x-hub-signature").and_then(|s| s.strip_prefix("sha256=")) {
        is_signed(secret, body, hex)
    } else if let Some(token) = header("x-gitlab-token") {
        is_token(secret, token)
    } else {
        return HookMessage::Unsigned;
    };
    match genuine && !secret.is_empty() {
        false => HookMessage::Forged,
        true => concerns(body, reference),
    }
}

/// The signature of a webhook that mainstay sends: `sha256=` and the HMAC, as Git hosts sign
/// theirs.
pub fn sign(secret: &[u8], body: &[u8]) -> String {
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(secret) else { return String::new() };
    mac.update(body);
    let hex: String = mac.finalize().into_bytes().iter().map(|b| format!("{b:02x}")).collect();
    format!("sha256={hex}")
}

/// Whether `hex` is HMAC-SHA256(secret, body); compared in constant time.
fn is_signed(secret: &[u8], body: &[u8], hex: &str) -> bool {
    let Some(signature) = unhex(hex) else { return false };
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(secret) else { return false };
    mac.update(body);
    mac.verify_slice(&signature).is_ok()
}

/// Whether the token equals the secret. Both go through the MAC, so that timing does not leak a
/// length or prefix.
fn is_token(secret: &[u8], token: &str) -> bool {
    let keyed = || Hmac::<Sha256>::new_from_slice(secret);
    let (Ok(mut sent_mac), Ok(mut wanted)) = (keyed(), keyed()) else { return false };
    sent_mac.update(token.as_bytes());
    wanted.update(secret);
    sent_mac.verify(&wanted.finalize().into_bytes()).is_ok()
}

fn unhex(hex: &str) -> Option<Vec<u8>> {
    let digits = hex.as_bytes();
    if digits.len() != 64 || !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    let byte = |two: &[u8]| u8::from_str_radix(std::str::from_utf8(two).ok()?, 16).ok();
    digits.chunks(2).map(byte).collect()
}

#[derive(Deserialize)]
struct Push {
    #[serde(rename = "ref")]
    reference: Option<String>,
}

/// A body that specifies another ref does not concern the tracked ref; a body that specifies no
/// ref, or is not JSON, might.
fn concerns(body: &[u8], wanted: Option<&str>) -> HookMessage {
    let named = serde_json::from_slice::<Push>(body).ok().and_then(|push| push.reference);
    match (named, wanted) {
        (Some(named), Some(wanted)) if named != wanted => {
            let branch = named.strip_prefix("refs/heads/");
            let foreign = branch.is_some_and(|branch| !branch.starts_with("mainstay/"));
            if foreign { HookMessage::Branch } else { HookMessage::OtherRef }
        }
        _ => HookMessage::Desired,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8] = b"It's a Secret to Everybody";
    /// GitHub's documented example: "Validating webhook deliveries".
    const SIGNED: &str = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
    const BODY: &[u8] = b"Hello, World!";

    fn check(name: &str, value: &str, body: &[u8], expect: HookMessage) {
        let header = |wanted: &str| (wanted == name).then_some(value);
        assert_eq!(
            verify(SECRET, header, body, Some("refs/heads/main")),
            expect,
            "{name}: {value}"
        );
    }

    #[test]
    fn only_a_valid_signature_or_token_triggers_a_fetch() {
        check("x-hub-signature-256", &format!("sha256={SIGNED}"), BODY, HookMessage::Desired);
        check("x-gitea-signature", SIGNED, BODY, HookMessage::Desired);
        check("x-hub-signature-256", &sign(SECRET, BODY), BODY, HookMessage::Desired);
        check("x-gitlab-token", "It's a Secret to Everybody", BODY, HookMessage::Desired);
        check(
            "x-hub-signature-256",
            &format!("sha256={SIGNED}"),
            b"Hello, World?",
            HookMessage::Forged,
        );
        check("x-hub-signature-256", SIGNED, BODY, HookMessage::Forged);
        check("x-hub-signature-256", "sha256=", BODY, HookMessage::Forged);
        check("x-hub-signature-256", "sha256=é", BODY, HookMessage::Forged);
        check("x-gitlab-token", "It's a Secret to Everybod", BODY, HookMessage::Forged);
        check("x-gitlab-token", "", BODY, HookMessage::Forged);
        check("x-hub-signature", "sha1=00", BODY, HookMessage::Unsigned);
        check("x-hub-signature", &sign(SECRET, BODY), BODY, HookMessage::Desired);
        check("x-hub-signature", &sign(b"other", BODY), BODY, HookMessage::Forged);
        check("none", "", BODY, HookMessage::Unsigned);
    }

    #[test]
    fn an_empty_secret_accepts_nothing() {
        let header = |name: &str| (name == "x-gitlab-token").then_some("");
        assert_eq!(verify(b"", header, BODY, None), HookMessage::Forged);
    }

    #[test]
    fn a_large_body_is_refused_before_it_is_hashed() {
        check("x-gitlab-token", "x", &vec![b' '; HOOK_BYTES_MAX + 1], HookMessage::Oversized);
    }

    #[test]
    fn pushed_ref_is_classified_only_after_authentication() {
        let token = "It's a Secret to Everybody";
        check("x-gitlab-token", token, br#"{"ref":"refs/heads/main"}"#, HookMessage::Desired);
        check("x-gitlab-token", token, br#"{"zen":"ping"}"#, HookMessage::Desired);
        let other = br#"{"ref":"refs/heads/mainstay/status"}"#;
        check("x-gitlab-token", token, other, HookMessage::OtherRef);
        check("x-gitlab-token", token, br#"{"ref":"refs/heads/next"}"#, HookMessage::Branch);
        check("x-gitlab-token", token, br#"{"ref":"refs/tags/v1"}"#, HookMessage::OtherRef);
        check("x-gitlab-token", "wrong", other, HookMessage::Forged);
    }
}
