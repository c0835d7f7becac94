//! The cluster keys that this server uses, and their record in State.
//!
//! During key rotation, a Secret contains the new keys and the current step. It is sealed with the
//! CA key, so that access to Secrets does not grant server privileges
//! (docs/adr/0067-replaced-keys.md).

use std::collections::BTreeMap;

use controllers::cluster::rotation::{Rotation, Step};
use k8s_openapi::{
    ByteString, api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{Key, Object, Revision, Timestamp};
use pki::{Ca, KeyFiles, TokenKey, TokenVerifier};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use state::{Command, Expect, Op, Part, View};

/// Namespace and name of the Secret.
const RECORD: (&str, &str) = ("kube-system", "mainstay-keys");

/// The type of the Secret.
const RECORD_TYPE: &str = "mainstay.io/keys";

/// Characters of a CA's hash that name its copy of the record.
const NAME_LENGTH: usize = 16;

/// Seconds for which tokens signed by a rotated key stay valid: longer than the one-year lifetime
/// of pod tokens.
const TOKEN_SECONDS: i64 = 366 * 86_400;

/// A CA as PEM texts.
#[derive(Clone, Serialize, Deserialize)]
struct PemCa {
    certificate: String,
    key: String,
}

impl From<&Ca> for PemCa {
    fn from(ca: &Ca) -> Self {
        Self { certificate: ca.certificate().to_owned(), key: ca.key().to_owned() }
    }
}

impl PemCa {
    fn read(&self) -> Result<Ca, pki::Error> {
        Ca::from_pem(&self.certificate, &self.key)
    }
}

/// A key that no longer signs tokens.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct RetiredKey {
    /// The public half, as a JSON Web Key.
    key: Value,
    /// When its last token expires.
    until: Timestamp,
}

/// The new keys and the current rotation step.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeyRecord {
    pub(crate) rotation: Rotation,
    /// The previous CA, while servers still present certificates from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    old: Option<PemCa>,
    new: PemCa,
    token_key: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    retired: Vec<RetiredKey>,
}

impl KeyRecord {
    /// New keys for a cluster that has `keys`.
    pub(crate) fn begin(
        keys: &Keys,
        id: &str,
        keep_seconds: i64,
        now: Timestamp,
    ) -> Result<Self, pki::Error> {
        let last = keys.record.as_ref();
        Ok(Self {
            rotation: Rotation::begin(keys.number(), keep_seconds, now),
            old: Some(PemCa::from(&keys.ca)),
            new: PemCa::from(&Ca::generate(id, now)?),
            token_key: TokenKey::generate()?.pem().to_owned(),
            retired: last.map(|last| last.retired.clone()).unwrap_or_default(),
        })
    }

    /// The record with another step. `signer` is the key that signed tokens until now.
    pub(crate) fn at(&self, rotation: Rotation, signer: &TokenKey) -> Self {
        let mut next = Self { rotation, ..self.clone() };
        next.retired.retain(|retired| retired.until > rotation.since);
        if (self.rotation.step, rotation.step) == (Step::Accept, Step::Renew) {
            let until = rotation.since.plus_seconds(TOKEN_SECONDS);
            next.retired.push(RetiredKey { key: signer.public(), until });
        }
        next.old.take_if(|_| rotation.step >= Step::Show);
        next
    }

    /// Reads the record in State; `None` when there is none for the owner of this CA's key.
    pub(crate) fn read(view: &View, ca: &Ca) -> Option<Self> {
        let secret: &Secret = view.get(RECORD.0, RECORD.1)?;
        let sealed = secret.data.as_ref()?.get(&name(ca)?)?;
        serde_json::from_slice(&ca.open(&sealed.0)?).ok()
    }

    /// The command that stores the record, in place of the one with the revision `stored`.
    pub(crate) fn command(&self, stored: Option<Revision>) -> anyhow::Result<Command> {
        let mut data = BTreeMap::new();
        let text = serde_json::to_vec(self)?;
        for ca in [self.old.as_ref(), Some(&self.new)].into_iter().flatten() {
            let ca = ca.read()?;
            let name = name(&ca).ok_or_else(|| anyhow::anyhow!("the CA has no hash"))?;
            data.insert(name, ByteString(ca.seal(&text)?));
        }
        let secret = Secret {
            metadata: ObjectMeta {
                namespace: Some(RECORD.0.to_owned()),
                name: Some(RECORD.1.to_owned()),
                ..ObjectMeta::default()
            },
            type_: Some(RECORD_TYPE.to_owned()),
            data: Some(data),
            ..Secret::default()
        };
        let expect = stored.map_or(Expect::Absent, Expect::At);
        let object = Object::of(&secret)?;
        Ok(Command::Write(vec![Op::Put { object, expect, part: Part::Main }]))
    }
}

/// The revision of the record in State.
pub(crate) fn revision(view: &View) -> Option<Revision> {
    view.object(&Key::of::<Secret>(RECORD.0, RECORD.1)).map(Object::revision)
}

/// The name of the copy that the owner of a CA's key can read.
fn name(ca: &Ca) -> Option<String> {
    let hash = ca.hash().ok()?;
    hash.strip_prefix("sha256:")?.get(..NAME_LENGTH).map(str::to_owned)
}

/// The keys of the cluster that this server uses.
#[derive(Clone)]
pub(crate) struct Keys {
    /// Signs node and user certificates.
    pub(crate) ca: Ca,
    /// Signs the certificates that servers present.
    pub(crate) server_ca: Ca,
    /// The certificates of the trusted CAs, with the signing CA first.
    pub(crate) roots: String,
    /// Signs tokens.
    pub(crate) token_key: TokenKey,
    /// Other keys whose tokens are valid, each until a time.
    others: Vec<(TokenVerifier, Timestamp)>,
    /// The record that these keys come from.
    pub(crate) record: Option<KeyRecord>,
}

impl Keys {
    /// The keys in a server's data directory.
    pub(crate) fn from_data_dir(files: &KeyFiles) -> Result<Self, pki::Error> {
        let ca = files.ca()?;
        Ok(Self {
            server_ca: ca.clone(),
            ca,
            roots: files.ca_certificate()?,
            token_key: files.token_key()?,
            others: Vec::new(),
            record: None,
        })
    }

    /// Whether users with certificates from the old CA should get new ones.
    pub(crate) fn is_renewing(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.rotation.step == Step::Renew)
    }

    /// The number of the last step that this server has done.
    pub(crate) fn number(&self) -> u64 {
        self.record.as_ref().map_or(0, |record| record.rotation.number)
    }

    /// The keys that a record specifies.
    pub(crate) fn with(&self, record: KeyRecord) -> Result<Self, pki::Error> {
        let step = record.rotation.step;
        let new = record.new.read()?;
        let old = record.old.as_ref().map(PemCa::read).transpose()?;
        let before = old.clone().unwrap_or_else(|| new.clone());
        let token_key = TokenKey::from_pem(&record.token_key)?;
        let retired = record.retired.iter();
        let mut others: Vec<_> = retired
            .filter_map(|one| Some((TokenVerifier::from_public(&one.key)?, one.until)))
            .collect();
        let (ca, token_key) = match step {
            Step::Accept => {
                others.push((token_key.verifier().clone(), Timestamp(i64::MAX)));
                (before.clone(), self.token_key.clone())
            }
            _ => (new.clone(), token_key),
        };
        let roots = match step {
            Step::Accept => [before.certificate(), new.certificate()].concat(),
            Step::Renew => [new.certificate(), before.certificate()].concat(),
            // The other servers may still present certificates from the old CA.
            Step::Show => with_first(new.certificate(), &self.roots),
            Step::Done => new.certificate().to_owned(),
        };
        Ok(Self { ca, server_ca: before, roots, token_key, others, record: Some(record) })
    }

    /// The trusted CA certificates for a joining node. The CA that servers present comes first,
    /// because agents of older releases read only the first.
    pub(crate) fn roots_for_joiners(&self) -> String {
        with_first(self.server_ca.certificate(), &self.roots)
    }

    /// The certificates of the front-proxy CAs with which this server, or one that is a step ahead
    /// or behind, may sign.
    pub(crate) fn front_proxy_roots(&self) -> Result<String, pki::Error> {
        let next = self.record.as_ref().map(|record| record.new.read()).transpose()?;
        let next = next.filter(|next| next.key() != self.server_ca.key());
        let cas = std::iter::once(&self.server_ca).chain(&next);
        cas.map(|ca| pki::FrontProxyCa::of(ca)?.certificate()).collect()
    }

    /// Writes the keys to a server's data directory.
    pub(crate) fn save(&self, files: &KeyFiles) -> Result<(), pki::Error> {
        files.replace_ca(&self.ca, &self.roots)?;
        if files.token_key()?.pem() != self.token_key.pem() {
            files.write_token_key(&self.token_key)?;
        }
        Ok(())
    }

    /// The claims of a token that the cluster signed; `None` for every other text.
    pub(crate) fn open_token(&self, token: &str, now: Timestamp) -> Option<Vec<u8>> {
        let others = || self.others.iter().filter(|(_, until)| *until > now);
        let opened = self.token_key.open(token);
        opened.or_else(|| others().find_map(|(key, _)| key.open(token)))
    }

    /// The keys that verify the cluster's tokens, as JSON Web Keys.
    pub(crate) fn public_token_keys(&self, now: Timestamp) -> Vec<Value> {
        let others = self.others.iter().filter(|(_, until)| *until > now);
        let others = others.map(|(key, _)| key.public());
        std::iter::once(self.token_key.public()).chain(others).collect()
    }
}

/// The certificate, and the others of `roots`.
fn with_first(first: &str, roots: &str) -> String {
    let others = pki::split_roots(roots).into_iter().filter(|root| root != first);
    std::iter::once(first.to_owned()).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use controllers::cluster::rotation::{Machines, NodeProgress, ServerProgress};
    use model::{NodeName, RequestId};
    use state::{Entry, Outcome, State};

    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);
    const DAY: i64 = 86_400;

    /// A server's data directory, and the keys that it uses.
    struct Server {
        _dir: tempfile::TempDir,
        files: KeyFiles,
        keys: Keys,
    }

    impl Server {
        fn new(ca: &Ca, token_key: &TokenKey) -> Self {
            let dir = tempfile::tempdir().unwrap();
            let files = KeyFiles::new(dir.path());
            files.write_ca(ca).unwrap();
            files.write_token_key(token_key).unwrap();
            let keys = Keys::from_data_dir(&files).unwrap();
            Self { _dir: dir, files, keys }
        }

        /// Takes the record in State, as `renew` does; restarts in between.
        fn take(&mut self, state: &State) {
            let record = KeyRecord::read(state.view(), &self.keys.ca).unwrap();
            self.keys.with(record).unwrap().save(&self.files).unwrap();
            self.keys = Keys::from_data_dir(&self.files).unwrap();
            let record = KeyRecord::read(state.view(), &self.keys.ca).unwrap();
            self.keys = self.keys.with(record).unwrap();
        }
    }

    fn store(state: &mut State, record: &KeyRecord) {
        let command = record.command(revision(state.view())).unwrap();
        let id = RequestId(state.view().revision().0.into());
        let outcomes = state.apply(Entry::new(id, NOW, vec![command]));
        assert!(matches!(outcomes[0], Outcome::Done(_)), "{outcomes:?}");
    }

    /// Between two steps, no server may reject a certificate or token issued by another, and
    /// reading the Secret must not reveal the keys.
    #[test]
    fn servers_one_rotation_step_apart_accept_each_others_certificates_and_tokens() {
        let (old, old_tokens) = (Ca::generate("a", NOW).unwrap(), TokenKey::generate().unwrap());
        let mut ahead = Server::new(&old, &old_tokens);
        let mut behind = Server::new(&old, &old_tokens);
        let mut state = State::default();
        let all = Machines {
            servers: vec![("a".into(), ServerProgress::Did(99))],
            nodes: vec![(
                NodeName::new("n"),
                NodeProgress { connected: true, accepts: true, renewed: true },
            )],
        };
        let mut record = KeyRecord::begin(&ahead.keys, "b", DAY, NOW).unwrap();
        let first = old_tokens.sign(b"{}").unwrap();
        let mut later = NOW.plus_seconds(2 * DAY);
        loop {
            later = later.plus_seconds(60);
            store(&mut state, &record);
            ahead.take(&state);
            for (one, other) in [(&ahead, &behind), (&behind, &ahead)] {
                let accepted = pki::root_hashes(&other.keys.roots);
                for ca in [&one.keys.ca, &one.keys.server_ca] {
                    // The last step starts when no certificates from the old CA are in use.
                    assert!(accepted.contains(&ca.hash().unwrap()), "{:?}", record.rotation.step);
                }
                let front_proxy = pki::FrontProxyCa::of(&one.keys.ca).unwrap().certificate();
                let published = other.keys.front_proxy_roots().unwrap();
                assert!(published.contains(&front_proxy.unwrap()), "{:?}", record.rotation.step);
                let token = one.keys.token_key.sign(b"{}").unwrap();
                assert!(other.keys.open_token(&token, later).is_some());
            }
            behind.take(&state);
            assert!(behind.keys.open_token(&first, later).is_some(), "an old token");
            let secret = view_of_secret(&state);
            assert!(!secret.contains("PRIVATE KEY") && !secret.contains("certificate"), "{secret}");
            let Some(next) = record.rotation.next(&all, later) else { break };
            record = record.at(next, &ahead.keys.token_key);
        }
        assert_eq!(record.rotation.step, Step::Done);
        assert_ne!(behind.keys.ca.hash().unwrap(), old.hash().unwrap());
        assert_eq!(behind.files.ca_certificate().unwrap(), behind.keys.ca.certificate());
        assert_eq!(pki::root_hashes(&behind.keys.front_proxy_roots().unwrap()).len(), 1);
        assert_eq!(behind.keys.public_token_keys(later).len(), 2);
        let year = later.plus_seconds(TOKEN_SECONDS);
        assert_eq!(behind.keys.public_token_keys(year).len(), 1);
        assert_eq!(behind.keys.open_token(&first, year), None, "its last token has run out");
        assert!(KeyRecord::read(state.view(), &old).is_none(), "the old key opens nothing more");
        // The next rotation continues from here.
        let next = KeyRecord::begin(&behind.keys, "c", DAY, year).unwrap();
        assert!(next.rotation.number > record.rotation.number);
    }

    fn view_of_secret(state: &State) -> String {
        let secret: &Secret = state.view().get(RECORD.0, RECORD.1).unwrap();
        let texts = secret.data.iter().flatten().map(|(_, text)| String::from_utf8_lossy(&text.0));
        texts.collect()
    }
}
