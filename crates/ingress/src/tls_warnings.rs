//! Warning events about TLS Secrets that the proxy cannot use.
//!
//! The controllers see only the ciphertext of a sealed Secret, so the agent checks the decrypted
//! values. A message has the Secret's name and a fixed sentence, never a parser's error, which may
//! quote the data.

use std::collections::BTreeMap;

use ingress_core::{TlsFault, TlsReference, tls_references, tls_secret, validity};
use model::{Key, Object, Objects, Timestamp, session::ObservedEvent};
use rustls::InconsistentKeys;

use crate::certificates;

/// Maximum number of events in one report, so that a report stays far below the size of a log
/// entry.
const EVENTS_MAX: usize = 100;

/// The warnings about the current TLS Secrets; each is reported once for each version of a Secret.
#[derive(Default)]
pub struct TlsWarnings {
    secrets: BTreeMap<Key, SecretVersion>,
}

/// One version of a Secret.
struct SecretVersion {
    secret: Object,
    /// The fault, and the time from which it applies: a usable certificate eventually expires.
    fault: TlsFault,
    from: Timestamp,
    /// The objects that get an event, by uid.
    recipients: BTreeMap<String, Recipient>,
}

struct Recipient {
    key: Key,
    is_warned: bool,
}

impl TlsWarnings {
    /// Follows the desired state. Only new and changed Secrets are parsed.
    pub fn update(&mut self, objects: &Objects) {
        let before = std::mem::take(&mut self.secrets);
        for TlsReference { secret, regarding } in tls_references(objects) {
            let known = before.get(secret.key()).filter(|known| known.secret == *secret);
            let checked = self.secrets.entry(secret.key().clone()).or_insert_with(|| {
                let (fault, from) =
                    known.map_or_else(|| check(secret), |known| (known.fault, known.from));
                SecretVersion { secret: secret.clone(), fault, from, recipients: BTreeMap::new() }
            });
            let earlier = known.and_then(|known| known.recipients.get(regarding.uid()));
            let is_warned = earlier.is_some_and(|recipient| recipient.is_warned);
            let recipient = Recipient { key: regarding.key().clone(), is_warned };
            checked.recipients.insert(regarding.uid().to_owned(), recipient);
        }
    }

    /// Passes the events that are due to `send`, if there are any. When `send` returns false, the
    /// next call passes them again.
    pub fn report(&mut self, now: Timestamp, send: impl FnOnce(Vec<ObservedEvent>) -> bool) {
        let (mut events, mut recipients) = (vec![], vec![]);
        for (secret, checked) in self.secrets.iter_mut().filter(|(_, checked)| checked.from <= now)
        {
            let waiting = checked.recipients.iter_mut().filter(|(_, to)| !to.is_warned);
            for (uid, recipient) in waiting.take(EVENTS_MAX - events.len()) {
                events.push(ObservedEvent {
                    regarding: recipient.key.clone(),
                    uid: uid.clone(),
                    warning: true,
                    reason: checked.fault.reason().to_owned(),
                    message: checked.fault.sentence(&secret.name),
                    at: now,
                });
                recipients.push(recipient);
            }
        }
        if !events.is_empty() && send(events) {
            recipients.into_iter().for_each(|recipient| recipient.is_warned = true);
        }
    }
}

/// The fault of a Secret, and the time from which it applies.
fn check(secret: &Object) -> (TlsFault, Timestamp) {
    match expiry(secret) {
        Ok(end) => (TlsFault::Expired, end),
        Err(fault) => (fault, Timestamp::default()),
    }
}

/// The time at which the certificate expires, if the proxy can load it and its key.
fn expiry(secret: &Object) -> Result<Timestamp, TlsFault> {
    let secret = tls_secret(Some(secret))?;
    let (_, end) = validity(&secret.chain).ok_or(TlsFault::NoCertificate)?;
    match certificates::read(&secret.chain, &secret.key) {
        Ok(_) => Ok(end),
        Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            Err(TlsFault::WrongKey)
        }
        Err(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => {
            Err(TlsFault::NoCertificate)
        }
        Err(_) => Err(TlsFault::NoKey),
    }
}
