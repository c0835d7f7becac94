//! The credentials of the programs in a pod: the tokens and certificates that its volumes need, and
//! the times of their renewal.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::api::core::v1::{
    PodCertificateProjection, PodSpec, ServiceAccountTokenProjection,
};
use model::Timestamp;

/// Share of a token's lifetime after which it is replaced, as in the kubelet.
const REFRESH_PERCENT: u32 = 80;
/// Age at which a token is renewed, even when it is valid for longer.
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The default lifetime of a token, in seconds.
const SECONDS: i64 = 3600;
/// The default lifetime of a certificate, in seconds.
const CERTIFICATE_SECONDS: i64 = 86_400;

/// A credential that a pod needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CredentialNeed {
    /// A token of the pod's account.
    Token {
        /// The audience of the token; empty for the API.
        audience: String,
        /// The wanted lifetime in seconds.
        seconds: i64,
    },
    /// A private key, with a certificate that a signer issues for the pod.
    Certificate(CertificateNeed),
}

/// The certificate that a pod needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateNeed {
    /// The name of the signer.
    pub signer: String,
    /// The kind of the key (`ED25519`).
    pub key_type: String,
    /// The longest lifetime in seconds; the signer may choose a shorter one.
    pub seconds: Option<i32>,
    /// The annotations passed to the signer.
    pub annotations: BTreeMap<String, String>,
}

/// A credential that the cluster issued.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// The text of a token, or a private key and its certificates as PEM. Any process that has it
    /// has the pod's permissions.
    pub text: String,
    /// The expiry time.
    pub expires: Timestamp,
    /// The time at which it should be renewed, if its signer specifies one.
    pub renew_at: Option<Timestamp>,
}

/// The credentials of one pod, each with the reason if it was denied. A credential is missing while
/// its first request is in flight.
pub type Credentials = BTreeMap<CredentialNeed, Result<Credential, String>>;

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential").field("expires", &self.expires).finish_non_exhaustive()
    }
}

impl CredentialNeed {
    /// The token that a projected volume source requests.
    pub fn token(source: &ServiceAccountTokenProjection) -> Self {
        let audience = source.audience.clone().unwrap_or_default();
        Self::Token { audience, seconds: source.expiration_seconds.unwrap_or(SECONDS) }
    }

    /// The certificate that a projected volume source requests.
    pub fn certificate(source: &PodCertificateProjection) -> Self {
        Self::Certificate(CertificateNeed {
            signer: source.signer_name.clone(),
            key_type: source.key_type.clone(),
            seconds: source.max_expiration_seconds,
            annotations: source.user_annotations.clone().unwrap_or_default(),
        })
    }

    /// The wanted lifetime in seconds.
    pub fn seconds(&self) -> i64 {
        match self {
            Self::Token { seconds, .. } => *seconds,
            Self::Certificate(need) => need.seconds.map_or(CERTIFICATE_SECONDS, i64::from),
        }
    }
}

/// The credentials that the volumes of a pod contain, each once.
pub fn needs(spec: &PodSpec) -> Vec<CredentialNeed> {
    let volumes = spec.volumes.iter().flatten();
    let sources = volumes.flat_map(|v| v.projected.iter().flat_map(|p| p.sources.iter().flatten()));
    let needs = sources.filter_map(|source| {
        let token = source.service_account_token.as_ref().map(CredentialNeed::token);
        token.or_else(|| source.pod_certificate.as_ref().map(CredentialNeed::certificate))
    });
    BTreeSet::from_iter(needs).into_iter().collect()
}

impl Credential {
    /// The time at which a credential that was issued at `now` must be renewed.
    pub fn refresh_at(&self, now: Timestamp) -> Timestamp {
        let life = self.expires.since(now);
        self.renew_at.unwrap_or_else(|| now + (life * REFRESH_PERCENT / 100).min(AGE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn token_is_refreshed_before_it_expires() {
        let at = |seconds: i64| Timestamp(seconds * 1000);
        for (life, next) in [(600, 480), (3607, 2885), (365 * 86_400, 86_400), (-5, 0)] {
            let token = Credential { text: "t".into(), expires: at(1000 + life), renew_at: None };
            let seconds = token.refresh_at(at(1000)).since(at(1000)).as_secs();
            assert_eq!(seconds, next, "{life}");
        }
    }

    #[test]
    fn identical_token_projections_are_requested_once() {
        let token = |token: serde_json::Value| json!({ "serviceAccountToken": token });
        let spec: PodSpec = serde_json::from_value(json!({ "containers": [], "volumes": [
            { "name": "a", "projected": { "sources": [
                token(json!({ "path": "t", "expirationSeconds": 3607 })),
                token(json!({ "path": "v", "audience": "vault", "expirationSeconds": 600 })),
            ] } },
            { "name": "b", "emptyDir": {} },
            { "name": "c", "projected": { "sources": [
                token(json!({ "path": "x", "expirationSeconds": 3607 })),
            ] } },
        ] }))
        .unwrap();
        let token =
            |audience: &str, seconds| CredentialNeed::Token { audience: audience.into(), seconds };
        assert_eq!(needs(&spec), [token("", 3607), token("vault", 600)]);
    }

    #[test]
    fn a_token_is_not_printed() {
        let token = Credential { text: "secret".into(), expires: Timestamp(0), renew_at: None };
        assert!(!format!("{token:?}").contains("secret"));
    }
}
