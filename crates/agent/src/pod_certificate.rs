//! Pod certificates: requests one from a signer with a PodCertificateRequest, and waits for the
//! response.
//!
//! The private key is generated on the node and never leaves it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use agent_core::{
    Assignment,
    pod::credentials::{CertificateNeed, Credential},
    runtime::Error,
};
use k8s_openapi::{
    ByteString,
    api::{
        certificates::v1::{PodCertificateRequest, PodCertificateRequestStatus},
        core::v1::{Node, Pod, ServiceAccount},
    },
};
use model::Timestamp;
use openssl::{
    ec::{EcGroup, EcKey},
    error::ErrorStack,
    hash::MessageDigest,
    nid::Nid,
    pkey::{PKey, Private},
    rsa::Rsa,
    x509::{X509, X509Name, X509Req},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::session::servers::Servers;

/// How long one attempt waits for the signer; the pod's events then report what the pod is waiting
/// for.
const WAIT: Duration = Duration::from_secs(20);

/// The interval at which the request is polled.
const LOOK: Duration = Duration::from_secs(1);

/// The age at which a pending request is abandoned. The servers delete it then.
const AGE_MAX: Duration = Duration::from_secs(15 * 60);

/// The pending requests, by pod uid and required credential.
#[derive(Clone, Default)]
pub(super) struct CertificateRequests(Arc<Mutex<RequestsByNeed>>);

type RequestsByNeed = BTreeMap<(String, CertificateNeed), CertificateRequest>;

impl std::fmt::Debug for CertificateRequests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateRequests").finish_non_exhaustive()
    }
}

/// A request that waits for its signer.
struct CertificateRequest {
    /// The path of the object in the API.
    path: String,
    /// The private key as PEM.
    key: String,
    since: Instant,
}

impl CertificateRequests {
    /// A certificate for a pod, with its private key.
    pub(super) async fn certificate(
        &self,
        servers: &Servers,
        want: &Assignment,
        need: &CertificateNeed,
    ) -> Result<Credential, Error> {
        let slot = (want.uid.clone(), need.clone());
        let request = match self.take(&slot) {
            Some(request) => request,
            None => create_request(servers, want, need).await?,
        };
        let until = Instant::now() + WAIT;
        loop {
            let found: PodCertificateRequest = read(&servers.get(&request.path).await?)?;
            if let Some(answer) = answer(&found.status.unwrap_or_default(), &request.key) {
                return answer.map_err(Error::Refused);
            }
            if Instant::now() >= until {
                let name = found.metadata.name.unwrap_or_default();
                let why =
                    format!("waiting for the signer to respond to PodCertificateRequest {name:?}");
                self.lock().insert(slot, request);
                return Err(Error::Refused(why));
            }
            sleep(LOOK).await;
        }
    }

    fn take(&self, slot: &(String, CertificateNeed)) -> Option<CertificateRequest> {
        let mut all = self.lock();
        all.retain(|_, request| request.since.elapsed() < AGE_MAX);
        all.remove(slot)
    }

    fn lock(&self) -> MutexGuard<'_, RequestsByNeed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Creates the request of a pod.
async fn create_request(
    servers: &Servers,
    want: &Assignment,
    need: &CertificateNeed,
) -> Result<CertificateRequest, Error> {
    let CertificateNeed { signer, key_type, seconds, annotations } = need;
    let kind = key_type.clone();
    let made = tokio::task::spawn_blocking(move || key_and_proof(&kind)).await;
    let made = made.map_err(|e| Error::Refused(e.to_string()))?;
    let (key, proof) =
        made.map_err(|e| Error::Refused(format!("cannot generate a key of type {key_type}: {e}")))?;
    let pod = want.object.as_ref().and_then(|object| object.view::<Pod>());
    let node = pod.and_then(|pod| pod.spec.as_ref()?.node_name.clone()).unwrap_or_default();
    let (namespace, account) = (&want.key.namespace, &want.account);
    let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}");
    let of_account: ServiceAccount = read(&servers.get(&path).await?)?;
    let of_node: Node = read(&servers.get(&format!("/api/v1/nodes/{node}")).await?)?;
    let body = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "PodCertificateRequest",
        "metadata": {
            "generateName": "req-",
            "ownerReferences": [
                { "apiVersion": "v1", "kind": "Pod", "name": want.key.name, "uid": want.uid },
            ],
        },
        "spec": {
            "signerName": signer, "maxExpirationSeconds": seconds,
            "podName": want.key.name, "podUID": want.uid,
            "serviceAccountName": account, "serviceAccountUID": of_account.metadata.uid,
            "nodeName": node, "nodeUID": of_node.metadata.uid,
            "stubPKCS10Request": ByteString(proof), "unverifiedUserAnnotations": annotations,
        },
    });
    let path =
        format!("/apis/certificates.k8s.io/v1/namespaces/{namespace}/podcertificaterequests");
    let made: PodCertificateRequest = read(&servers.post(&path, &body).await?)?;
    let path = format!("{path}/{}", made.metadata.name.unwrap_or_default());
    Ok(CertificateRequest { path, key, since: Instant::now() })
}

fn read<T: DeserializeOwned>(answer: &Value) -> Result<T, Error> {
    model::read(answer).map_err(|e| Error::Refused(format!("unexpected response: {e}")))
}

/// The certificate, or the reason why there is none; `None` while the signer has not responded.
fn answer(status: &PodCertificateRequestStatus, key: &str) -> Option<Result<Credential, String>> {
    let conditions = status.conditions.iter().flatten().filter(|c| c.status == "True");
    let (condition, is_issued) = conditions.into_iter().find_map(|c| match c.type_.as_str() {
        "Issued" => Some((c, true)),
        "Denied" | "Failed" => Some((c, false)),
        _ => None,
    })?;
    if !is_issued {
        let (type_, reason, text) = (&condition.type_, &condition.reason, &condition.message);
        return Some(Err(format!("the signer reported {type_}: {reason}: {text}")));
    }
    let chain = status.certificate_chain.as_deref().unwrap_or_default();
    let chain =
        clean(chain).map_err(|e| format!("the signer returned an invalid certificate: {e}"));
    let time = |time: &Option<_>| time.as_ref().map(Timestamp::from);
    let (expires, renew_at) = (time(&status.not_after), time(&status.begin_refresh_at));
    Some(chain.map(|chain| Credential {
        text: format!("{key}{chain}"),
        expires: expires.unwrap_or_default(),
        renew_at,
    }))
}

/// The certificates of a PEM text, without anything between them.
fn clean(chain: &str) -> Result<String, ErrorStack> {
    let all = X509::stack_from_pem(chain.as_bytes())?;
    let all = all.iter().map(|one| one.to_pem()).collect::<Result<Vec<_>, _>>()?;
    Ok(String::from_utf8_lossy(&all.concat()).into_owned())
}

/// A new private key as PEM, and a certificate request without a subject (PKCS #10, DER), which
/// proves that its sender has the key.
fn key_and_proof(kind: &str) -> Result<(String, Vec<u8>), ErrorStack> {
    let of_curve = |curve| -> Result<PKey<Private>, ErrorStack> {
        PKey::from_ec_key(EcKey::generate(EcGroup::from_curve_name(curve)?.as_ref())?)
    };
    let (key, digest) = match kind {
        "RSA3072" => (PKey::from_rsa(Rsa::generate(3072)?)?, MessageDigest::sha256()),
        "RSA4096" => (PKey::from_rsa(Rsa::generate(4096)?)?, MessageDigest::sha256()),
        "ECDSAP384" => (of_curve(Nid::SECP384R1)?, MessageDigest::sha384()),
        "ECDSAP521" => (of_curve(Nid::SECP521R1)?, MessageDigest::sha512()),
        "ED25519" => (PKey::generate_ed25519()?, MessageDigest::null()),
        // The API accepts only the key types above and this one.
        _ => (of_curve(Nid::X9_62_PRIME256V1)?, MessageDigest::sha256()),
    };
    let mut request = X509Req::builder()?;
    request.set_version(0)?;
    request.set_subject_name(&X509Name::builder()?.build())?;
    request.set_pubkey(&key)?;
    request.sign(&key, digest)?;
    let text = String::from_utf8_lossy(&key.private_key_to_pem_pkcs8()?).into_owned();
    Ok((text, request.build().to_der()?))
}

#[cfg(test)]
mod tests {
    use openssl::asn1::Asn1Time;

    use super::*;

    #[test]
    fn every_key_type_produces_a_valid_proof_of_possession() {
        for kind in ["RSA3072", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"] {
            let (key, proof) = key_and_proof(kind).unwrap();
            let key = PKey::private_key_from_pem(key.as_bytes()).unwrap();
            let request = X509Req::from_der(&proof).unwrap();
            assert!(request.verify(&key).unwrap(), "{kind}");
            assert!(request.public_key().unwrap().public_eq(&key), "{kind}");
        }
    }

    #[test]
    fn request_status_yields_a_certificate_or_the_denial_reason() {
        let status = |value: Value| -> PodCertificateRequestStatus {
            serde_json::from_value(value).unwrap()
        };
        let condition = |type_: &str| {
            json!([{ "type": type_, "status": "True", "reason": "R", "message": "m",
                "lastTransitionTime": "2026-01-01T00:00:00Z" }])
        };
        assert_eq!(answer(&status(json!({})), "key"), None);
        let denied = answer(&status(json!({ "conditions": condition("Denied") })), "key");
        assert_eq!(denied, Some(Err("the signer reported Denied: R: m".to_owned())));
        let one = certificate();
        let chain = format!("# a note\n{one}\n# another\n{one}");
        let issued = answer(
            &status(json!({ "conditions": condition("Issued"), "certificateChain": chain,
                "notAfter": "1970-01-01T00:00:09Z", "beginRefreshAt": "1970-01-01T00:00:05Z" })),
            "key\n",
        );
        let issued = issued.unwrap().unwrap();
        assert_eq!(issued.text, format!("key\n{one}{one}"));
        assert_eq!((issued.expires, issued.renew_at), (Timestamp(9000), Some(Timestamp(5000))));
    }

    /// A self-signed certificate.
    fn certificate() -> String {
        let key = PKey::generate_ed25519().unwrap();
        let mut certificate = X509::builder().unwrap();
        certificate.set_pubkey(&key).unwrap();
        certificate.set_not_before(&Asn1Time::days_from_now(0).unwrap()).unwrap();
        certificate.set_not_after(&Asn1Time::days_from_now(1).unwrap()).unwrap();
        certificate.sign(&key, MessageDigest::null()).unwrap();
        let pem = certificate.build().to_pem().unwrap();
        String::from_utf8(pem).unwrap()
    }
}
