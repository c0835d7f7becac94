//! Generated certificates. A CA, the certificates that it has signed, and their private keys are a
//! group, which is kept or renewed as a whole.

use std::collections::{BTreeMap, BTreeSet};

use x509_parser::{extensions::ParsedExtension, pem::Pem, prelude::X509Certificate};

/// A generated key of a Secret with PEM blocks.
pub(super) struct PemValue {
    /// The index of its Secret.
    pub(super) document: usize,
    /// Its text in each run.
    pub(super) runs: [String; 2],
    /// Its earlier text, unless it is new or rotated.
    pub(super) kept: Option<String>,
}

struct Certificate {
    /// Identifies the key that has signed it.
    signer: Vec<u8>,
    /// A part of the public key, which the private key contains too.
    key_sample: Vec<u8>,
    /// The subject, the issuer and the alternative names.
    names: BTreeSet<String>,
    is_ed25519: bool,
    expires: i64,
}

impl Certificate {
    fn new(parsed: &X509Certificate<'_>) -> Self {
        let (mut own_id, mut signer_id) = (None, None);
        let mut names = BTreeSet::from([format!("{} from {}", parsed.subject(), parsed.issuer())]);
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => own_id = Some(id.0),
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    signer_id = id.key_identifier.as_ref().map(|id| id.0)
                }
                ParsedExtension::SubjectAlternativeName(all) => {
                    names.extend(all.general_names.iter().map(ToString::to_string))
                }
                _ => {}
            }
        }
        // An RSA key ends with its exponent, which is the same in all keys.
        let key = &parsed.public_key().subject_public_key.data;
        let key_sample = key[key.len().saturating_sub(32)..key.len().saturating_sub(8)].to_vec();
        let signer = signer_id.or(own_id).map_or_else(|| key_sample.clone(), <[u8]>::to_vec);
        Self {
            signer,
            key_sample,
            names,
            is_ed25519: key.len() == 32,
            expires: parsed.validity().not_after.timestamp(),
        }
    }
}

fn blocks(text: &str) -> impl Iterator<Item = Pem> {
    Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok)
}

fn certificates(text: &str) -> Vec<Certificate> {
    let all = blocks(text).filter(|block| block.label == "CERTIFICATE");
    all.filter_map(|block| Some(Certificate::new(&block.parse_x509().ok()?))).collect()
}

/// When the first certificate in a text expires, in seconds since the Unix epoch.
pub(super) fn expiry(text: &str) -> Option<i64> {
    certificates(text).iter().map(|one| one.expires).min()
}

/// The indexes of the values whose earlier texts cannot be kept: a member of their group is new or
/// has other names, or the earlier texts do not belong together.
pub(super) fn renewed(all: &[PemValue]) -> BTreeSet<usize> {
    let fresh = signers(all, |value| &value.runs[0]);
    let earlier = signers(all, |value| value.kept.as_deref().unwrap_or_default());
    let mut groups = BTreeMap::<&Vec<u8>, Vec<usize>>::new();
    for (index, signer) in fresh.iter().enumerate() {
        signer.iter().for_each(|signer| groups.entry(signer).or_default().push(index));
    }
    let is_outdated = |members: &Vec<usize>| {
        members
            .iter()
            .any(|index| has_changed(&all[*index]) || earlier[*index] != earlier[members[0]])
    };
    groups
        .into_values()
        .filter(is_outdated)
        .flatten()
        .filter(|index| all[*index].kept.is_some())
        .collect()
}

/// The signer of the first certificate of each value, or of the certificate for its private key.
fn signers<'a>(
    all: &'a [PemValue],
    text: impl Fn(&'a PemValue) -> &'a str,
) -> Vec<Option<Vec<u8>>> {
    let firsts =
        Vec::from_iter(all.iter().map(|value| certificates(text(value)).into_iter().next()));
    let contains = |value, certificate: &Certificate| {
        let sample = &certificate.key_sample;
        let mut keys = blocks(text(value));
        !sample.is_empty()
            && keys.any(|key| key.contents.windows(sample.len()).any(|one| one == sample))
    };
    let signer = |(value, own): (&'a PemValue, &Option<Certificate>)| {
        let of_key = || firsts.iter().flatten().find(|certificate| contains(value, certificate));
        // An Ed25519 key lacks its public key.
        let beside = || {
            let near =
                all.iter().zip(&firsts).filter(|(other, _)| other.document == value.document);
            near.filter_map(|(_, certificate)| certificate.as_ref()).find(|one| one.is_ed25519)
        };
        Some(own.as_ref().or_else(of_key).or_else(beside)?.signer.clone())
    };
    all.iter().zip(&firsts).map(signer).collect()
}

/// Whether a value is new, or both runs agree on names or a CA that the earlier text lacks.
fn has_changed(value: &PemValue) -> bool {
    let Some(kept) = &value.kept else { return true };
    let [first, second, kept] =
        [&value.runs[0], &value.runs[1], kept].map(|text| certificates(text));
    first.len() != kept.len()
        || first.iter().zip(&second).zip(&kept).any(|((first, second), kept)| {
            first.names == second.names && first.names != kept.names
                || first.signer == second.signer && first.signer != kept.signer
        })
}
