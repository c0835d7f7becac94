//! The names in a certificate request (PKCS #10, RFC 2986).

use std::net::IpAddr;

use base64::{Engine, engine::general_purpose::STANDARD};
use x509_parser::{
    certification_request::X509CertificationRequest,
    extensions::{GeneralName, ParsedExtension},
    prelude::FromDer,
};

const BEGIN: &str = "-----BEGIN CERTIFICATE REQUEST-----";
const END: &str = "-----END CERTIFICATE REQUEST-----";

/// The subject of a requested certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holder {
    /// CN: the name of the user.
    pub common_name: String,
    /// All O: the groups.
    pub organizations: Vec<String>,
    /// Alternative names that are DNS names.
    pub dns_names: Vec<String>,
    /// Alternative names that are addresses.
    pub addresses: Vec<IpAddr>,
    /// Alternative names of every other kind (mail, URIs, …), as text.
    pub others: Vec<String>,
}

impl Holder {
    /// Parses a PEM request; the error describes the problem. The signature is only verified when
    /// the certificate is signed.
    pub fn read(pem: &[u8]) -> Result<Self, String> {
        let der = der(pem).ok_or("PEM block type must be CERTIFICATE REQUEST")?;
        let request = match X509CertificationRequest::from_der(&der) {
            Ok(([], request)) => request,
            Ok(_) => return Err("trailing data after the certificate request".to_owned()),
            Err(error) => return Err(format!("not a valid PKCS #10 request: {error}")),
        };
        let subject = &request.certification_request_info.subject;
        let text = |value: &x509_parser::x509::AttributeTypeAndValue<'_>| {
            value.as_str().map(str::to_owned).unwrap_or_default()
        };
        let mut holder = Self {
            common_name: subject.iter_common_name().next().map(text).unwrap_or_default(),
            organizations: subject.iter_organization().map(text).collect(),
            ..Self::default()
        };
        for extension in request.requested_extensions().into_iter().flatten() {
            if let ParsedExtension::SubjectAlternativeName(names) = extension {
                names.general_names.iter().for_each(|name| holder.add(name));
            }
        }
        Ok(holder)
    }

    fn add(&mut self, name: &GeneralName<'_>) {
        match name {
            GeneralName::DNSName(name) => self.dns_names.push((*name).to_owned()),
            GeneralName::IPAddress(bytes) => match address(bytes) {
                Some(address) => self.addresses.push(address),
                None => self.others.push(name.to_string()),
            },
            other => self.others.push(other.to_string()),
        }
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// The bytes of the request's PEM block.
fn der(pem: &[u8]) -> Option<Vec<u8>> {
    let (_, rest) = str::from_utf8(pem).ok()?.split_once(BEGIN)?;
    let (body, _) = rest.split_once(END)?;
    let body: String = body.split_whitespace().collect();
    STANDARD.decode(body).ok().filter(|der| !der.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pem(lines: &str) -> String {
        format!("{BEGIN}\n{lines}\n{END}\n")
    }

    /// The subject has Go's form: all groups in one set.
    #[test]
    fn csr_parsing_yields_common_name_organizations_and_sans() {
        let jane = "MIH0MIGbAgEAMDkxKDAKBgNVBAoMA2RldjAKBgNVBAoMA29wczAOBgNVBAoMB29u\n\
            LWNhbGwxDTALBgNVBAMMBGphbmUwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQv\n\
            qMf05NRMh4B+U9zDUfjfOlplRsfWtH0n86KzqOqPOTqDVt5oJkv34AXgpNlmxLzb\n\
            dMQ1xcMR7KIEuwOI2nlsoAAwCgYIKoZIzj0EAwIDSAAwRQIhAKSNs/+LHrJ3QCgE\n\
            x/sjRQthoDHEsNKZgMkaqwQzEfUbAiBad5XjhI4NJg2MrvdYuXPKi6d3/ywzVXd+\n\
            zcGNXnYs6g==";
        let holder = Holder::read(pem(jane).as_bytes()).unwrap();
        assert_eq!(holder.common_name, "jane");
        assert_eq!(holder.organizations, ["dev", "ops", "on-call"]);
        let node = "MIIBEDCBuAIBADAwMRUwEwYDVQQKDAxzeXN0ZW06bm9kZXMxFzAVBgNVBAMMDnN5\n\
            c3RlbTpub2RlOm4xMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEL6jH9OTUTIeA\n\
            flPcw1H43zpaZUbH1rR9J/Ois6jqjzk6g1beaCZL9+AF4KTZZsS823TENcXDEeyi\n\
            BLsDiNp5bKAmMCQGCSqGSIb3DQEJDjEXMBUwEwYDVR0RBAwwCoICbjGHBAoAAAEw\n\
            CgYIKoZIzj0EAwIDRwAwRAIgUCgWI/XNYSejrw0sRBpL/oVUMzvTpT3dMY5C3M0/\n\
            4RMCIHbTNZHMQ5b05Um1b+rckCBOZR7ly2RWrqcV2EDBp7g6";
        let holder = Holder::read(pem(node).as_bytes()).unwrap();
        assert_eq!(holder.dns_names, ["n1"]);
        assert_eq!(holder.addresses, [IpAddr::from([10, 0, 0, 1])]);
    }

    #[test]
    fn malformed_csr_is_rejected_with_a_reason() {
        for (text, why) in [
            ("nothing".to_owned(), "PEM block type must be CERTIFICATE REQUEST"),
            (pem("MAAwAA=="), "not a valid PKCS #10 request"),
            (pem("!"), "PEM block type must be CERTIFICATE REQUEST"),
        ] {
            let error = Holder::read(text.as_bytes()).unwrap_err();
            assert!(error.starts_with(why), "{text:?}: {error}");
        }
    }
}
