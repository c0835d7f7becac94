//! Decides whether a CA vouches for a client's certificate. OpenSSL checks the chain, so that the
//! same certificates are valid as for nginx.

use openssl::{
    asn1::Asn1Time,
    error::ErrorStack,
    stack::Stack,
    x509::{
        CrlStatus, X509, X509Crl, X509PurposeId, X509StoreContext, X509VerifyResult,
        store::X509StoreBuilder,
        verify::{X509VerifyFlags, X509VerifyParam},
    },
};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject};

/// OpenSSL's level that rejects SHA-1, and RSA below 2048 bits.
const SECURITY_LEVEL: i32 = 2;

/// Whether a certificate is valid now, chains to one of the CAs, and is not revoked. The CAs and
/// their revocation lists are PEM; if they cannot be read, no certificate is valid.
pub(crate) fn is_valid(
    own: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    authorities: &[u8],
    revocations: &[u8],
) -> bool {
    let Ok(authorities) = X509::stack_from_pem(authorities) else { return false };
    let Ok(Some(chain)) = verified_chain(own, issuers, &authorities) else { return false };
    if revocations.is_empty() {
        return true;
    }
    let lists = CertificateRevocationListDer::pem_slice_iter(revocations);
    let lists: Option<Vec<_>> = lists.map(|list| X509Crl::from_der(&list.ok()?).ok()).collect();
    let Some(lists) = lists.filter(|lists| !lists.is_empty()) else { return false };
    let chain = up_to_root(chain, &authorities);
    chain.iter().enumerate().all(|(index, certificate)| {
        let is_self_signed = has_issued(certificate, certificate);
        let issuer = chain.get(index + 1).or(is_self_signed.then_some(certificate));
        // A CA that the user lists needs no list that clears it, but is subject to one.
        is_cleared(certificate, issuer, &lists).unwrap_or(authorities.contains(certificate))
    })
}

/// The chain from a certificate to the first of the CAs; `None` if it is invalid.
fn verified_chain(
    own: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    authorities: &[X509],
) -> Result<Option<Vec<X509>>, ErrorStack> {
    let mut parameters = X509VerifyParam::new()?;
    parameters.set_auth_level(SECURITY_LEVEL);
    parameters.set_purpose(X509PurposeId::SSL_CLIENT)?;
    // A CA need not be a root.
    parameters.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    let mut store = X509StoreBuilder::new()?;
    store.set_param(&parameters)?;
    for authority in authorities {
        store.add_cert(authority.clone())?;
    }
    let mut presented = Stack::new()?;
    for issuer in issuers {
        presented.push(X509::from_der(issuer)?)?;
    }
    let (store, own) = (store.build(), X509::from_der(own)?);
    X509StoreContext::new()?.init(&store, &own, &presented, |context| {
        let is_valid = context.verify_cert()?;
        let chain = context.chain().filter(|_| is_valid);
        Ok(chain.map(|chain| chain.iter().map(ToOwned::to_owned).collect()))
    })
}

/// Continues a chain with the CAs above its last certificate.
fn up_to_root(mut chain: Vec<X509>, authorities: &[X509]) -> Vec<X509> {
    while let Some(last) = chain.last()
        && let Some(next) =
            authorities.iter().find(|ca| !chain.contains(ca) && has_issued(ca, last))
    {
        chain.push(next.clone());
    }
    chain
}

fn has_issued(issuer: &X509, certificate: &X509) -> bool {
    issuer.issued(certificate) == X509VerifyResult::OK
        && issuer.public_key().and_then(|key| certificate.verify(&key)).unwrap_or(false)
}

/// Whether the issuer of a certificate has a current revocation list, and has not revoked it;
/// `None` if the issuer has no list at all.
fn is_cleared(certificate: &X509, issuer: Option<&X509>, lists: &[X509Crl]) -> Option<bool> {
    let is_of_issuer = |list: &&X509Crl| {
        let is_signed_by = |ca: &X509| ca.public_key().and_then(|key| list.verify(&key));
        list.issuer_name().try_cmp(certificate.issuer_name()).is_ok_and(|order| order.is_eq())
            && issuer.is_none_or(|issuer| is_signed_by(issuer).unwrap_or(false))
    };
    let is_current = |list: &&X509Crl| {
        Asn1Time::days_from_now(0).is_ok_and(|now| {
            list.last_update() <= now && list.next_update().is_none_or(|next| next > now)
        })
    };
    let revokes = |list: &&X509Crl| matches!(list.get_by_cert(certificate), CrlStatus::Revoked(_));
    let own: Vec<&X509Crl> = lists.iter().filter(is_of_issuer).collect();
    (!own.is_empty()).then(|| own.iter().any(is_current) && !own.iter().any(revokes))
}
