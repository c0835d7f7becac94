//! The keys in the server's data directory: renews them before expiry, picks up rotated cluster
//! keys, and passes them to the listener and the clients.

use std::{sync::Arc, time::Duration};

use model::Revision;
use pki::{ALPN_AGENT, ALPN_HTTP, ALPN_RAFT, KeyFiles, Leaf, Validity};
use rustls::{ClientConfig, ServerConfig};
use state::View;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    keys,
    keys::{KeyRecord, Keys},
};
use crate::clock;

/// Maximum seconds between two certificate checks: the clock may be corrected at any time.
const LOOK_SECONDS_MAX: u64 = 20;

/// Seconds until a failed renewal (a full disk) is tried again.
const RETRY_SECONDS: u64 = 60;

/// The key names in a server's data directory: the server's own key, and the administrator's key
/// from `mainstay init`.
const NAMES: [&str; 2] = [SERVER, "admin"];

/// The name of the server's own key.
const SERVER: &str = "server";

/// The server's keys in the form that the listener and the clients use.
pub(crate) struct Keyring {
    files: KeyFiles,
    /// The names and addresses for which the server's certificate must be valid.
    names: Vec<String>,
    keys: watch::Sender<Arc<Keys>>,
    listener: watch::Sender<Arc<ServerConfig>>,
    servers: watch::Sender<Arc<ClientConfig>>,
    agents: watch::Sender<Arc<ClientConfig>>,
}

impl Keyring {
    /// Reads the keys and immediately renews those that are due.
    pub(crate) fn open(files: KeyFiles, names: Vec<String>) -> Result<Self, pki::Error> {
        let keys = Keys::from_data_dir(&files)?;
        if let Err(error) = renew_due(&files, &keys, &names) {
            tracing::warn!(event = "certificate not renewed", %error);
        }
        let (listener, servers, agents) = configs(&files, &keys)?;
        let (listener, servers, agents) =
            (watch::Sender::new(listener), watch::Sender::new(servers), watch::Sender::new(agents));
        Ok(Self {
            files,
            names,
            keys: watch::Sender::new(Arc::new(keys)),
            listener,
            servers,
            agents,
        })
    }

    /// The keys of the cluster.
    pub(crate) fn keys(&self) -> watch::Receiver<Arc<Keys>> {
        self.keys.subscribe()
    }

    /// The TLS settings for incoming connections.
    pub(crate) fn listener(&self) -> watch::Receiver<Arc<ServerConfig>> {
        self.listener.subscribe()
    }

    /// The TLS settings for connections to other servers.
    pub(crate) fn servers(&self) -> watch::Receiver<Arc<ClientConfig>> {
        self.servers.subscribe()
    }

    /// The TLS settings for requests to nodes.
    pub(crate) fn agents(&self) -> watch::Receiver<Arc<ClientConfig>> {
        self.agents.subscribe()
    }

    /// Picks up rotated cluster keys, and checks this server's certificates daily, or sooner if one
    /// is due earlier, until `stop`.
    pub(crate) async fn run(self, mut views: watch::Receiver<View>, stop: CancellationToken) {
        let mut seen = None;
        loop {
            let view = views.borrow_and_update().clone();
            let looked = self.take(&view, &mut seen).and_then(|()| self.look());
            // Holding a View keeps deleted objects in memory.
            drop(view);
            let has_failed = looked.is_err();
            let pause = looked.unwrap_or_else(|error| {
                tracing::warn!(event = "certificate not renewed", %error);
                Duration::from_secs(RETRY_SECONDS)
            });
            let is_other = |view: &View| keys::revision(view) != seen;
            tokio::select! {
                () = stop.cancelled() => return,
                gone = async { views.wait_for(is_other).await.is_err() } => if gone { return },
                () = tokio::time::sleep(pause) => {}
            }
            if has_failed {
                seen = None;
            }
        }
    }

    /// Loads the keys from State if their record changed; `seen` is the revision of the last one. A
    /// record from an earlier step is ignored: it may have been saved and replayed.
    fn take(&self, view: &View, seen: &mut Option<Revision>) -> Result<(), pki::Error> {
        let revision = keys::revision(view);
        if *seen == revision {
            return Ok(());
        }
        *seen = revision;
        let known = self.keys.borrow().clone();
        // Until a server has completed the first new step, it can only read the record with the old
        // key.
        let record =
            [&known.ca, &known.server_ca].into_iter().find_map(|ca| KeyRecord::read(view, ca));
        let Some(record) = record.filter(|record| record.rotation.number >= known.number()) else {
            if revision.is_some() {
                tracing::warn!(
                    event = "keys not taken",
                    "this server cannot decrypt the new keys; if it was offline during key rotation, remove its \
                     data directory and rejoin"
                );
            }
            return Ok(());
        };
        let (step, number) = (record.rotation.step, record.rotation.number);
        let is_new = number > known.number();
        let next = Arc::new(known.with(record)?);
        next.save(&self.files)?;
        renew_due(&self.files, &next, &self.names)?;
        self.show(&next)?;
        self.keys.send_replace(next);
        if is_new {
            tracing::info!(
                event = "keys taken",
                ?step,
                number,
                "this server loaded the keys for the next key rotation step"
            );
        }
        Ok(())
    }

    /// Renews the due keys; returns the time until the next check.
    fn look(&self) -> Result<Duration, pki::Error> {
        let keys = self.keys.borrow().clone();
        if renew_due(&self.files, &keys, &self.names)? {
            self.show(&keys)?;
        }
        let mut pause = Duration::from_secs(LOOK_SECONDS_MAX);
        for name in NAMES.into_iter().filter(|name| self.files.has(name)) {
            let validity = Validity::of(&self.files.issued(name)?.certificate)?;
            pause = pause.min(validity.renew_at().since(clock::now()));
        }
        Ok(pause)
    }

    /// Uses the keys and certificates for new connections.
    fn show(&self, keys: &Keys) -> Result<(), pki::Error> {
        let (listener, servers, agents) = configs(&self.files, keys)?;
        self.listener.send_replace(listener);
        self.servers.send_replace(servers);
        self.agents.send_replace(agents);
        Ok(())
    }
}

type Configs = (Arc<ServerConfig>, Arc<ClientConfig>, Arc<ClientConfig>);

fn configs(files: &KeyFiles, keys: &Keys) -> Result<Configs, pki::Error> {
    let (roots, issued) = (&keys.roots, files.issued("server")?);
    let alpn = [ALPN_AGENT, ALPN_RAFT, ALPN_HTTP[0], ALPN_HTTP[1]];
    Ok((
        pki::server(roots, &issued, &alpn)?,
        pki::client(roots, &issued, ALPN_RAFT)?,
        pki::client(roots, &issued, ALPN_HTTP[1])?,
    ))
}

/// Renews the keys that are due, were signed by the old CA, or are missing one of the server's
/// `names`; returns whether there were any.
fn renew_due(files: &KeyFiles, keys: &Keys, names: &[String]) -> Result<bool, pki::Error> {
    let mut any = false;
    for name in NAMES.into_iter().filter(|name| files.has(name)) {
        let ca = if name == SERVER { &keys.server_ca } else { &keys.ca };
        let certificate = files.issued(name)?.certificate;
        let mut leaf = Leaf::of(&certificate)?;
        let has_new_names = name == SERVER && leaf.add_names(names);
        let (validity, now) = (Validity::of(&certificate)?, clock::now());
        // It was issued while the clock was ahead. A time before the CA's is itself wrong.
        let is_premature = (Validity::of(ca.certificate())?.from..validity.from).contains(&now);
        let is_due = has_new_names || is_premature || validity.renew_at() <= now;
        // Without the record, it is not known which CA signs for servers.
        if !is_due && (keys.record.is_none() || pki::has_signed(ca.certificate(), &certificate)?) {
            continue;
        }
        files.replace_issued(name, &ca.issue(&leaf, clock::now())?)?;
        tracing::info!(event = "certificate renewed", name);
        any = true;
    }
    Ok(any)
}

#[cfg(test)]
mod tests {
    use pki::{Ca, CertifiedKey};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(60);

    fn issued(ca: &Ca, name: &str, days_ago: i64, seconds: i64) -> CertifiedKey {
        let leaf = Leaf {
            common_name: name.into(),
            organizations: vec!["mainstay:servers".into()],
            names: vec!["localhost".into()],
            days: 90,
        };
        ca.issue(&leaf, clock::now().plus_seconds(seconds - days_ago * 86_400)).unwrap()
    }

    #[test]
    fn only_expiring_certificates_are_renewed_at_startup() {
        let dir = tempfile::tempdir().unwrap();
        let keys = KeyFiles::new(dir.path());
        let ca = Ca::generate("t", clock::now()).unwrap();
        keys.write_issued("server", &issued(&ca, "s", 80, 0)).unwrap();
        let fresh = issued(&ca, "a", 1, 0);
        keys.write_issued("admin", &fresh).unwrap();
        let old = keys.issued("server").unwrap();
        keys.write_ca(&ca).unwrap();
        let _ring = Keyring::open(keys.clone(), vec!["localhost".into()]).unwrap();
        let new = keys.issued("server").unwrap();
        assert_ne!((&new.key, &new.certificate), (&old.key, &old.certificate));
        let left = Validity::of(&new.certificate).unwrap().until.since(clock::now());
        assert!(left > Duration::from_secs(89 * 86_400), "{left:?}");
        assert_eq!(keys.issued("admin").unwrap().certificate, fresh.certificate);
    }

    #[test]
    fn certificate_from_a_clock_that_was_ahead_is_issued_again() {
        let dir = tempfile::tempdir().unwrap();
        let (keys, ca) = (KeyFiles::new(dir.path()), Ca::generate("t", clock::now()).unwrap());
        keys.write_issued("server", &issued(&ca, "s", -65, 0)).unwrap();
        keys.write_ca(&ca).unwrap();
        let _ring = Keyring::open(keys.clone(), vec!["localhost".into()]).unwrap();
        assert!(
            Validity::of(&keys.issued("server").unwrap().certificate).unwrap().from <= clock::now()
        );
    }

    #[tokio::test]
    async fn certificate_is_renewed_when_it_becomes_due_at_runtime() {
        let dir = tempfile::tempdir().unwrap();
        let keys = KeyFiles::new(dir.path());
        let ca = Ca::generate("t", clock::now()).unwrap();
        // The last third of the validity starts in about two seconds: `not_before` is 300 s early.
        let (third, early) = ((90 * 86_400 + 300) / 3, 300);
        let ago = 90 * 86_400 - third;
        keys.write_issued("server", &issued(&ca, "s", 0, 2 - ago)).unwrap();
        let old = keys.issued("server").unwrap();
        let due = Validity::of(&old.certificate).unwrap().renew_at().since(clock::now());
        assert!(due <= Duration::from_secs(early), "{due:?}");
        keys.write_ca(&ca).unwrap();
        let ring = Keyring::open(keys.clone(), vec!["localhost".into()]).unwrap();
        assert_eq!(keys.issued("server").unwrap().certificate, old.certificate, "not yet due");
        let (mut listener, mut dial) = (ring.listener(), ring.servers());
        let stop = CancellationToken::new();
        let (_views, views) = watch::channel(View::default());
        let running = tokio::spawn(ring.run(views, stop.clone()));
        tokio::time::timeout(DEADLINE, listener.changed()).await.unwrap().unwrap();
        tokio::time::timeout(DEADLINE, dial.changed()).await.unwrap().unwrap();
        assert_ne!(keys.issued("server").unwrap().certificate, old.certificate);
        stop.cancel();
        running.await.unwrap();
    }
}
