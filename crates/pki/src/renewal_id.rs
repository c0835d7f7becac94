//! The identifier by which an ACME server knows a certificate's renewal information.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use x509_parser::{extensions::ParsedExtension, pem::Pem};

/// The identifier of the first certificate of a PEM chain (RFC 9773, 4.1); `None` if it has no
/// authority key identifier.
pub fn renewal_id(chain: &[u8]) -> Option<String> {
    let pem = Pem::iter_from_buffer(chain).next()?.ok()?;
    let certificate = pem.parse_x509().ok()?;
    let authority =
        certificate.extensions().iter().find_map(|one| match one.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
            _ => None,
        })?;
    let parts = [authority.0, certificate.raw_serial()];
    Some(parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join("."))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair};

    use super::*;

    /// A serial number with its highest bit set keeps the leading zero of its DER encoding.
    #[test]
    fn the_identifier_joins_the_authority_key_and_the_serial_number() {
        let mut params = CertificateParams::default();
        params.serial_number = Some(vec![0x87, 0x65, 0x43, 0x21].into());
        params.key_identifier_method = KeyIdMethod::PreSpecified(vec![0xfb, 0xff]);
        let key = KeyPair::generate().unwrap();
        assert_eq!(renewal_id(params.self_signed(&key).unwrap().pem().as_bytes()), None);
        params.use_authority_key_identifier_extension = true;
        let id = renewal_id(params.self_signed(&key).unwrap().pem().as_bytes());
        assert_eq!(id.as_deref(), Some("-_8.AIdlQyE"));
    }
}
