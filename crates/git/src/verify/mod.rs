//! Commit and tag signatures: verifies users' signatures, and creates mainstay's own.
//!
//! In: the keys that a configuration allows ([`Keys`]), commits of the mirror. Out: the signer of
//! each commit ([`SignedCommit`]), or the reason why no valid signer was found. Called by `gitops`,
//! which passes the results to `controllers::trust`. The consequence of a missing signature is not
//! decided here.
//!
//! A signature covers the commit itself, without the signature, so it does not match any other
//! commit.

mod gpg;
mod signers;
mod ssh;
#[cfg(test)]
mod tests;

use std::path::Path;

use git2::{Oid, Repository};
use model::{CommitId, Signature, SignedCommit, Timestamp, text};
use ssh_key::{HashAlg, LineEnding, PrivateKey, SshSig};

use self::{
    gpg::Keyring,
    signers::{Signer, Signers},
};
use super::{
    error::{Error, Result},
    mirror::{Reader, commit_id, find_commit, target, tracking},
};

/// Maximum number of commits verified per call. An SSH signature takes about 0.1 ms, a gpg
/// signature 10 ms.
pub const SIGNED_COMMITS_MAX: usize = 1000;

/// The first line of an OpenPGP signature.
const PGP: &[u8] = b"-----BEGIN PGP SIGNATURE-----";

/// The first line of an SSH signature.
const SSH: &[u8] = b"-----BEGIN SSH SIGNATURE-----";

/// The allowed signing keys.
#[derive(Debug, Default)]
pub struct Keys {
    signers: Signers,
    pgp: Option<String>,
}

impl Keys {
    /// Parses the configured keys: OpenSSH `allowed_signers` and revoked keys, and OpenPGP public
    /// keys. The error includes the line and field.
    pub fn read(
        allowed: &str,
        revoked: &str,
        pgp: &str,
        ours: Option<&SigningKey>,
    ) -> std::result::Result<Self, String> {
        let mut allowed = signers::allowed(allowed)?;
        let ours = ours.map(|key| key.0.public_key().key_data().clone());
        allowed.extend(ours.map(Signer::ourselves));
        let signers = Signers { allowed, revoked: signers::keys(revoked)? };
        let pgp = pgp.trim_start_matches('\u{feff}');
        let pgp = (!pgp.trim().is_empty()).then(|| pgp.to_owned());
        Ok(Self { signers, pgp })
    }
}

/// The key with which mainstay signs its commits.
#[derive(Clone, Debug)]
pub struct SigningKey(PrivateKey);

/// The public half of an OpenSSH private key, in the form that Git hosts accept: `ssh-ed25519 AAAA…
/// comment`.
pub fn public_key(path: &Path) -> Result<String> {
    let wrong = |reason: String| Error::Argument { what: path.display().to_string(), reason };
    let text = key_text(path).map_err(wrong)?;
    let key = PrivateKey::from_openssh(&text)
        .map_err(|e| wrong(format!("it is not an OpenSSH private key ({e})")))?;
    key.public_key().to_openssh().map_err(|e| wrong(e.to_string()))
}

fn key_text(path: &Path) -> std::result::Result<String, String> {
    let bytes = std::fs::read(path).map_err(|e| e.to_string())?;
    text::decode_lines(&bytes).map_err(|e| e.to_string())
}

impl SigningKey {
    /// Reads an OpenSSH private key that has no passphrase.
    pub fn read(path: &Path) -> std::result::Result<Self, String> {
        let text = key_text(path).map_err(|e| format!("{}: {e}", path.display()))?;
        let key = PrivateKey::from_openssh(&text)
            .map_err(|e| format!("{}: not an OpenSSH private key: {e}", path.display()))?;
        if key.is_encrypted() {
            let text = "is protected by a passphrase, which servers cannot prompt for";
            return Err(format!("{}: {text}", path.display()));
        }
        // A trial signature detects an unusable key before a real one is needed.
        ssh::sign(&key, b"").map_err(|why| format!("{}: {why}", path.display()))?;
        Ok(Self(key))
    }

    /// The armored signature of a commit's bytes.
    pub(super) fn sign(&self, commit: &str) -> Result<String> {
        let fail = |reason| Error::Argument { what: "signing a commit".into(), reason };
        let signature = ssh::sign(&self.0, commit.as_bytes()).map_err(fail)?;
        signature.to_pem(LineEnding::LF).map_err(|e| fail(e.to_string()))
    }
}

impl Reader {
    /// The commits of `tip` that `after` does not contain, newest first, each with its signer. `at`
    /// is the time at which the signatures must be valid; it defaults to the time of each commit.
    ///
    /// Stops at `since`: this commit and older ones need no signature. `None` if there are more
    /// than [`SIGNED_COMMITS_MAX`] commits.
    pub fn signed(
        &self,
        keys: &Keys,
        tip: &CommitId,
        after: Option<&CommitId>,
        since: Option<&CommitId>,
        at: Option<Timestamp>,
    ) -> Result<Option<Vec<SignedCommit>>> {
        let mut walk = self.repo.revwalk()?;
        walk.set_sorting(git2::Sort::TOPOLOGICAL)?;
        walk.push(find_commit(&self.repo, tip)?.id())?;
        for known in [after, since].into_iter().flatten() {
            // A commit that the mirror does not have excludes nothing: then more commits need a
            // signature, not fewer.
            if let Ok(known) = find_commit(&self.repo, known) {
                walk.hide(known.id())?;
            }
        }
        let ring = keys.pgp.as_deref().map(Keyring::import).transpose()?;
        let mut found = Vec::new();
        for id in walk {
            if found.len() == SIGNED_COMMITS_MAX {
                return Ok(None);
            }
            found.push(signed(&self.repo, keys, ring.as_ref(), id?, at)?);
        }
        Ok(Some(found))
    }
}

impl Reader {
    /// The tag as of the last fetch, with its signer. `at` is the time at which the signature must
    /// be valid; it defaults to the time of the tag.
    ///
    /// A tag that no longer points to `tip` is an error.
    pub fn signed_tag(
        &self,
        keys: &Keys,
        name: &str,
        tip: &CommitId,
        at: Option<Timestamp>,
    ) -> Result<SignedCommit> {
        let id = target(&self.repo, &tracking(&format!("refs/tags/{name}")))?;
        let tag = id.map(|id| self.repo.find_object(id, None)).transpose()?;
        let names_tip = |object: &git2::Object<'_>| {
            object.peel_to_commit().is_ok_and(|commit| commit_id(commit.id()) == *tip)
        };
        let by = match tag.filter(names_tip).map(git2::Object::into_tag) {
            None => Err("it now points to a different commit".to_owned()),
            Some(Err(_)) => {
                Err("it is a lightweight tag, which has no signature: use `git tag -s`".to_owned())
            }
            Some(Ok(tag)) => self.by_tag(keys, &tag, at)?,
        };
        Ok(SignedCommit { commit: tip.clone(), subject: format!("tag {name}"), adds: false, by })
    }

    fn by_tag(
        &self,
        keys: &Keys,
        tag: &git2::Tag<'_>,
        at: Option<Timestamp>,
    ) -> Result<std::result::Result<Signature, String>> {
        let made = tag.tagger().map_or(0, |tagger| tagger.when().seconds());
        let at = at.unwrap_or(Timestamp(made.saturating_mul(1000)));
        let odb = self.repo.odb()?;
        let object = odb.read(tag.id())?;
        let Some((signed, signature)) = split_signature(object.data()) else {
            return Ok(Err("it is not signed".to_owned()));
        };
        let ring = keys.pgp.as_deref().map(Keyring::import).transpose()?;
        whose(keys, ring.as_ref(), signature, signed, at)
    }
}

/// Splits a tag into its signed part and the signature. As in Git, the signature begins at the last
/// line that looks like the beginning of one.
fn split_signature(tag: &[u8]) -> Option<(&[u8], &[u8])> {
    let begins = |at: &usize| {
        let rest = tag.get(*at..).unwrap_or_default();
        rest.starts_with(SSH) || rest.starts_with(PGP)
    };
    let newlines = tag.iter().enumerate().filter(|(_, byte)| **byte == b'\n');
    let at = newlines.map(|(at, _)| at + 1).rfind(begins)?;
    tag.split_at_checked(at)
}

fn signed(
    repo: &Repository,
    keys: &Keys,
    ring: Option<&Keyring>,
    id: Oid,
    at: Option<Timestamp>,
) -> Result<SignedCommit> {
    let commit = repo.find_commit(id)?;
    let at = at.unwrap_or(Timestamp(commit.committer().when().seconds().saturating_mul(1000)));
    let by = match repo.extract_signature(&id, None) {
        Ok((signature, signed)) => whose(keys, ring, &signature, &signed, at)?,
        Err(cause) if cause.code() == git2::ErrorCode::NotFound => Err("it is not signed".into()),
        Err(cause) => return Err(cause.into()),
    };
    let subject = crate::commit::subject_of(&commit);
    Ok(SignedCommit { commit: commit_id(id), subject, adds: adds(repo, &commit)?, by })
}

fn whose(
    keys: &Keys,
    ring: Option<&Keyring>,
    signature: &[u8],
    signed: &[u8],
    at: Timestamp,
) -> Result<std::result::Result<Signature, String>> {
    if signature.starts_with(SSH) {
        return Ok(by_ssh(&keys.signers, signature, signed, at));
    }
    if !signature.starts_with(PGP) {
        return Ok(Err("the signature is neither an SSH nor an OpenPGP signature".into()));
    }
    let Some(ring) = ring else {
        return Ok(Err("it has an OpenPGP signature, but no pgpKeys are configured".into()));
    };
    let by = ring.check(signature, signed)?;
    Ok(by.map(|(name, key)| Signature { name, key, is_ours: false }))
}

fn by_ssh(
    signers: &Signers,
    signature: &[u8],
    signed: &[u8],
    at: Timestamp,
) -> std::result::Result<Signature, String> {
    let signature =
        SshSig::from_pem(signature).map_err(|e| format!("cannot parse the signature: {e}"))?;
    let signer = signers.who(signature.public_key(), at)?;
    if !ssh::holds(&signature, signed) {
        return Err("the signature does not match the content".to_owned());
    }
    Ok(Signature {
        name: signer.name.clone(),
        key: signature.public_key().fingerprint(HashAlg::Sha256).to_string(),
        is_ours: signer.is_ours,
    })
}

/// Whether a commit has changes of its own. A merge equal to Git's automatic merge has none, nor
/// has a commit with the same files as its parent.
fn adds(repo: &Repository, commit: &git2::Commit<'_>) -> Result<bool> {
    let mut parents = commit.parents();
    let tree = commit.tree_id();
    let (Some(first), second) = (parents.next(), parents.next()) else { return Ok(true) };
    if first.tree_id() == tree {
        return Ok(false);
    }
    let (Some(second), None) = (second, parents.next()) else { return Ok(true) };
    if second.tree_id() == tree {
        // A merge that takes all files of the second parent drops the changes of the first parent,
        // unless the second parent contains the first.
        return Ok(!repo.graph_descendant_of(second.id(), first.id())?);
    }
    let mut merged = repo.merge_commits(&first, &second, None)?;
    Ok(merged.has_conflicts() || merged.write_tree_to(repo)? != tree)
}
