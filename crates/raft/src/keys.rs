//! Encrypts what the log writes, and decrypts what it reads.
//!
//! A message is `key id 8 bytes · salt 16 bytes · number u64 · text · tag 16 bytes`, little endian:
//! AES-256-GCM with a key that HKDF-SHA256 derives from the server's key and the salt. Each process
//! generates its own salt and numbers its messages. So no two messages have the same key and nonce,
//! even after a crash, after years, or when a copy of the directory is used independently.

use std::{
    collections::BTreeMap,
    fmt, io,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    digest::{SHA256, digest},
    hkdf::{HKDF_SHA256, Prk, Salt},
    rand::{SecureRandom, SystemRandom},
};

use super::{Error, REJOIN_ADVICE, mutex::lock};

/// The bytes of a key.
pub(super) type Secret = [u8; 32];

const ID_BYTES: usize = 8;
const SALT_BYTES: usize = 16;
const HEAD_BYTES: usize = ID_BYTES + SALT_BYTES + 8;
const TAG_BYTES: usize = 16;

/// The bytes that encryption adds to a plaintext.
pub(super) const OVERHEAD_BYTES: usize = HEAD_BYTES + TAG_BYTES;

/// A key's identifier, which is derived from the key and reveals nothing about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyId([u8; ID_BYTES]);

impl KeyId {
    fn of_secret(secret: &Secret) -> Self {
        let hash = digest(&SHA256, &[b"mainstay log key", &secret[..]].concat());
        Self(hash.as_ref()[..ID_BYTES].try_into().expect("a hash is longer than a key ID"))
    }

    /// The key that a message is encrypted with; `None` if the message has no header.
    pub(super) fn of(message: &[u8]) -> Option<Self> {
        message.first_chunk().copied().map(Self)
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

/// The reason why a message cannot be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Undecryptable {
    /// The key is missing.
    Key(KeyId),
    /// The message was modified, or belongs to a different position.
    Altered,
}

impl From<Undecryptable> for io::Error {
    fn from(error: Undecryptable) -> Self {
        Self::new(
            io::ErrorKind::InvalidData,
            match error {
                Undecryptable::Key(id) => format!("key {id} is missing"),
                Undecryptable::Altered => "the data was modified after it was encrypted".to_owned(),
            },
        )
    }
}

/// The keys of this server's log. A cheap handle.
#[derive(Clone, Default)]
pub(super) struct Keys {
    /// The key file, for error messages.
    file: PathBuf,
    state: Arc<Mutex<KeyState>>,
}

#[derive(Default)]
struct KeyState {
    all: BTreeMap<KeyId, Prk>,
    newest: Option<Writer>,
    /// Whether new data is encrypted. An older release cannot read it.
    is_on: bool,
    /// The last key derived for decryption: the next message usually uses the same one.
    reader: Option<([u8; ID_BYTES + SALT_BYTES], LessSafeKey)>,
}

/// The derived key with which this process encrypts.
struct Writer {
    id: KeyId,
    salt: [u8; SALT_BYTES],
    key: LessSafeKey,
    /// The number of the next message.
    next: u64,
}

impl Keys {
    /// The keys of a file, the newest last.
    pub(super) fn new(file: PathBuf, secrets: &[Secret]) -> io::Result<Self> {
        let keys = Self { file, state: Arc::default() };
        keys.extend(secrets)?;
        Ok(keys)
    }

    /// Adds keys; new data is encrypted with the last one. Earlier keys still decrypt.
    pub(super) fn extend(&self, secrets: &[Secret]) -> io::Result<()> {
        let mut state = lock(&self.state);
        for secret in secrets {
            let root = Salt::new(HKDF_SHA256, b"mainstay log").extract(secret);
            state.all.insert(KeyId::of_secret(secret), root);
        }
        let Some(id) = secrets.last().map(KeyId::of_secret) else { return Ok(()) };
        if state.newest.as_ref().is_none_or(|writer| writer.id != id) {
            let mut salt = [0; SALT_BYTES];
            let drawn = SystemRandom::new().fill(&mut salt);
            drawn.map_err(|_| io::Error::other("the system random number generator failed"))?;
            let key = derived(&state.all[&id], &salt);
            state.newest = Some(Writer { id, salt, key, next: 0 });
        }
        Ok(())
    }

    /// Whether the file had no key.
    pub(super) fn is_empty(&self) -> bool {
        lock(&self.state).all.is_empty()
    }

    /// Encrypts new data from now on.
    pub(super) fn turn_on(&self) {
        lock(&self.state).is_on = true;
    }

    /// The key that new data is encrypted with; `None` while data is written unencrypted.
    pub(super) fn current(&self) -> Option<KeyId> {
        let state = lock(&self.state);
        state.newest.as_ref().filter(|_| state.is_on).map(|writer| writer.id)
    }

    /// Whether one of these secrets is the newest key.
    pub(super) fn newest_is_in(&self, secrets: &[Secret]) -> bool {
        let newest = lock(&self.state).newest.as_ref().map(|writer| writer.id);
        newest.is_none_or(|id| secrets.iter().any(|secret| KeyId::of_secret(secret) == id))
    }

    /// Checks that a file of the log can be decrypted; `place` is the name of the file.
    pub(super) fn check(&self, place: &str, id: KeyId) -> Result<(), Error> {
        if lock(&self.state).all.contains_key(&id) {
            return Ok(());
        }
        let file = self.file.display();
        Err(Error::Key {
            what: format!("{place} is encrypted with key {id}, which is not in {file}"),
            hint: format!(
                "nothing was changed: restore the line with this key from a copy of the file, and restart the \
                 server. Without the key, this Raft log cannot be decrypted. {REJOIN_ADVICE}"
            ),
        })
    }

    /// Encrypts a plaintext, bound to one position: it can be decrypted only there. `None` while
    /// data is written unencrypted.
    pub(super) fn encrypt(&self, place: &[u64], text: &[u8]) -> Option<Vec<u8>> {
        let (head, key, number) = {
            let mut state = lock(&self.state);
            let is_on = state.is_on;
            let writer = state.newest.as_mut().filter(|_| is_on)?;
            let number = writer.next;
            writer.next += 1;
            let head = [&writer.id.0[..], &writer.salt, &number.to_le_bytes()].concat();
            (head, writer.key.clone(), number)
        };
        let mut message = Vec::with_capacity(text.len() + OVERHEAD_BYTES);
        message.extend_from_slice(&head);
        message.extend_from_slice(text);
        let (nonce, place) = (nonce(number), Aad::from(bytes_of(place)));
        let tag = key.seal_in_place_separate_tag(nonce, place, &mut message[HEAD_BYTES..]);
        message.extend_from_slice(tag.expect("a plaintext is smaller than 64 GiB").as_ref());
        Some(message)
    }

    /// Decrypts a message in place, and returns the text.
    pub(super) fn decrypt<'a>(
        &self,
        place: &[u64],
        message: &'a mut [u8],
    ) -> Result<&'a mut [u8], Undecryptable> {
        let head = message.first_chunk::<HEAD_BYTES>().copied().ok_or(Undecryptable::Altered)?;
        let (from, number) = head.split_at(ID_BYTES + SALT_BYTES);
        let number = u64::from_le_bytes(number.try_into().expect("eight bytes"));
        let key = self.reader(from.try_into().expect("an id and a salt"))?;
        let place = Aad::from(bytes_of(place));
        let text = key.open_within(nonce(number), place, message, HEAD_BYTES..);
        text.map_err(|_| Undecryptable::Altered)
    }

    fn reader(&self, from: [u8; ID_BYTES + SALT_BYTES]) -> Result<LessSafeKey, Undecryptable> {
        let mut state = lock(&self.state);
        if let Some((_, key)) = state.reader.as_ref().filter(|(known, _)| *known == from) {
            return Ok(key.clone());
        }
        let id = KeyId::of(&from).ok_or(Undecryptable::Altered)?;
        let root = state.all.get(&id).ok_or(Undecryptable::Key(id))?;
        let key = derived(root, &from[ID_BYTES..]);
        state.reader = Some((from, key.clone()));
        Ok(key)
    }
}

fn derived(root: &Prk, salt: &[u8]) -> LessSafeKey {
    let about = [salt];
    let key = root.expand(&about, &AES_256_GCM).expect("a key is shorter than 8 KiB");
    LessSafeKey::new(UnboundKey::from(key))
}

fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

fn bytes_of(place: &[u64]) -> Vec<u8> {
    place.iter().flat_map(|part| part.to_le_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(secrets: &[u8]) -> Keys {
        let secrets: Vec<Secret> = secrets.iter().map(|byte| [*byte; 32]).collect();
        let keys = Keys::new("log.key".into(), &secrets).unwrap();
        keys.turn_on();
        keys
    }

    #[test]
    fn decryption_requires_intact_ciphertext_its_log_position_and_its_key() {
        let own = keys(&[1]);
        for text in [&b""[..], b"a Secret", &[7; 70_000]] {
            let message = own.encrypt(&[4, 2], text).unwrap();
            assert_eq!(message.len(), text.len() + OVERHEAD_BYTES);
            assert!(text.is_empty() || !message.windows(text.len()).any(|part| part == text));
            // Another process with the same key, and one that has since added a newer key.
            for reader in [&own, &keys(&[1]), &keys(&[1, 2])] {
                assert_eq!(reader.decrypt(&[4, 2], &mut message.clone()).unwrap(), text);
            }
            let id = KeyId::of(&message).unwrap();
            let why = keys(&[2]).decrypt(&[4, 2], &mut message.clone()).unwrap_err();
            assert_eq!(why, Undecryptable::Key(id));
            let why = own.decrypt(&[5, 2], &mut message.clone()).unwrap_err();
            assert_eq!(why, Undecryptable::Altered, "it belongs to another entry");
            for at in (ID_BYTES..message.len()).step_by(1 + message.len() / 100) {
                let mut flipped = message.clone();
                flipped[at] ^= 1;
                assert!(own.decrypt(&[4, 2], &mut flipped).is_err(), "byte {at}");
            }
            for end in [0, 5, HEAD_BYTES, message.len() - 1] {
                assert!(own.decrypt(&[4, 2], &mut message[..end].to_vec()).is_err(), "{end}");
            }
        }
    }

    /// Two plaintexts must never share a key and nonce, which would leak their content.
    #[test]
    fn encryption_never_reuses_a_nonce() {
        let own = keys(&[1]);
        let heads = |keys: &Keys| -> Vec<Vec<u8>> {
            (0..100).map(|_| keys.encrypt(&[], b"same").unwrap()[..HEAD_BYTES].to_vec()).collect()
        };
        // The second process has the same key and restarts the counter.
        let mut all = [heads(&own), heads(&keys(&[1]))].concat();
        own.extend(&[[1; 32]]).unwrap();
        all.extend(heads(&own));
        let count = all.len();
        all.sort();
        all.dedup();
        assert_eq!(all.len(), count);
    }

    #[test]
    fn newest_key_encrypts_once_encryption_is_enabled() {
        let keys = Keys::new("log.key".into(), &[[1; 32]]).unwrap();
        assert_eq!((keys.encrypt(&[], b"x"), keys.current()), (None, None));
        keys.turn_on();
        let first = keys.current().unwrap();
        keys.extend(&[[1; 32], [2; 32]]).unwrap();
        let second = keys.current().unwrap();
        assert!(first != second && keys.newest_is_in(&[[2; 32]]) && !keys.newest_is_in(&[[1; 32]]));
        assert_eq!(KeyId::of(&keys.encrypt(&[], b"x").unwrap()), Some(second));
        keys.check("segment 1", first).unwrap();
        let other = Keys::new("log.key".into(), &[[3; 32]]).unwrap();
        let why = other.check("segment 1", first).unwrap_err().to_string();
        assert!(why.contains(&first.to_string()) && why.contains("not in log.key"), "{why}");
        assert!(Keys::default().is_empty() && Keys::default().encrypt(&[], b"x").is_none());
    }
}
