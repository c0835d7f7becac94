//! When a certificate is due for renewal, and its renewal.

use std::net::IpAddr;

use model::Timestamp;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::ca::{Ca, Error, Leaf, certificate_of};

/// One day in milliseconds.
const DAY_MS: i64 = 86_400_000;

/// The time in which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The start of the validity.
    pub from: Timestamp,
    /// The end of the validity.
    pub until: Timestamp,
}

impl Validity {
    /// Reads the validity from the PEM text of a certificate.
    pub fn of(certificate: &str) -> Result<Self, Error> {
        parsed(certificate, |parsed| {
            let seconds = |time: x509_parser::time::ASN1Time| Timestamp(time.timestamp() * 1000);
            let validity = parsed.validity();
            Self { from: seconds(validity.not_before), until: seconds(validity.not_after) }
        })
    }

    /// The time at which a third of the validity is left: a server that is down has weeks to come
    /// back.
    pub fn renew_at(&self) -> Timestamp {
        Timestamp(self.until.0 - (self.until.0 - self.from.0) / 3)
    }
}

impl Ca {
    /// The name of the CA, which its certificates have as their issuer.
    pub fn name(&self) -> Result<String, Error> {
        let leaf = parsed(self.certificate(), |parsed| leaf(parsed, 0))?;
        Ok(leaf.common_name)
    }
}

impl Leaf {
    /// The content of a certificate, for another one that is valid for as long.
    pub fn of(certificate: &str) -> Result<Self, Error> {
        let validity = Validity::of(certificate)?;
        let days = ((validity.until.0 - validity.from.0) / DAY_MS).max(1);
        parsed(certificate, |parsed| leaf(parsed, days))
    }

    /// Adds names and addresses; returns whether any was new.
    pub fn add_names(&mut self, names: &[String]) -> bool {
        let count = self.names.len();
        for name in names {
            // An address of IPv6 has several spellings.
            let name = name.parse::<IpAddr>().map_or_else(|_| name.clone(), |ip| ip.to_string());
            if !self.names.contains(&name) {
                self.names.push(name);
            }
        }
        self.names.len() > count
    }
}

fn parsed<T>(pem: &str, read: impl FnOnce(&X509Certificate<'_>) -> T) -> Result<T, Error> {
    let what = "the certificate file";
    let der = certificate_of(pem, what)?;
    let malformed = |cause: String| Error::Pem { what: what.into(), kind: "certificate", cause };
    let (_, certificate) =
        X509Certificate::from_der(&der).map_err(|cause| malformed(cause.to_string()))?;
    Ok(read(&certificate))
}

fn leaf(certificate: &X509Certificate<'_>, days: i64) -> Leaf {
    let subject = certificate.subject();
    let common_name = subject.iter_common_name().next().and_then(|name| name.as_str().ok());
    let groups = subject.iter_organization().filter_map(|group| group.as_str().ok());
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|found| &found.value.general_names).filter_map(name);
    Leaf {
        common_name: common_name.unwrap_or_default().to_owned(),
        organizations: groups.map(str::to_owned).collect(),
        names: names.collect(),
        days,
    }
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let v6 = || <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| v6()).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
