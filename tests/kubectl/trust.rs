//! A cluster that admits signed commits only: unsigned pushes, signatures of one person and of two,
//! and old commits that are pushed again.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::world::{World, git, kubectls, repository};

/// Creates a key; returns the path of the private key.
pub(crate) fn key(dir: &Path, name: &str) -> PathBuf {
    let path = dir.join(name);
    let args = ["-q", "-t", "ed25519", "-N", "", "-C", name, "-f", path.to_str().unwrap()];
    assert!(Command::new("ssh-keygen").args(args).status().unwrap().success());
    path
}

/// The options by which git signs commits with a key.
pub(crate) fn with(key: &Path) -> [String; 6] {
    let key = format!("user.signingkey={}", key.display());
    ["-c", "gpg.format=ssh", "-c", &key, "-c", "commit.gpgsign=true"].map(str::to_owned)
}

/// A cluster, and the directory with the keys.
struct Signed {
    world: World,
    keys: tempfile::TempDir,
}

impl Signed {
    /// A cluster that follows commits of Ann and Bob; `more` stands in `verify:` beside their keys.
    fn up(more: &str) -> Self {
        let keys = tempfile::tempdir().unwrap();
        let (ann, bob) = (key(keys.path(), "ann"), key(keys.path(), "bob"));
        let public = |key: &Path| fs::read_to_string(key.with_extension("pub")).unwrap();
        let signers = format!("ann {}bob {}", public(&ann), public(&bob));
        let signers = serde_json::to_string(&signers).unwrap();
        let world = World::up_from(1, "", |dir| {
            repository(dir, &[]);
            // The commit before the first signed one.
            let since = git(&dir.join("work"), &["rev-parse", "HEAD"]);
            format!(
                ", intervalSeconds: 1, verify: {{allowedSigners: {signers}, since: {since}{more}}}"
            )
        });
        Self { world, keys }
    }

    /// Changes the object of the repository and commits it, signed with a key or unsigned; returns
    /// the commit's id.
    fn commit(&self, by: Option<&str>, value: &str) -> String {
        let file = self.world.work().join("cluster.yaml");
        let text = fs::read_to_string(&file).unwrap();
        let (before, _) = text.rsplit_once("data:").unwrap();
        fs::write(file, format!("{before}data: {{a: {value}}}\n")).unwrap();
        self.empty(by, value)
    }

    /// Commits the working tree, also without a change, and pushes by force.
    fn empty(&self, by: Option<&str>, subject: &str) -> String {
        let config = by.map(|name| with(&self.keys.path().join(name))).unwrap_or_default();
        let mut args: Vec<&str> = config.iter().map(String::as_str).collect();
        args.retain(|arg| !arg.is_empty());
        args.extend(["commit", "--quiet", "--all", "--allow-empty", "--message", subject]);
        git(&self.world.work(), &args);
        git(&self.world.work(), &["push", "--quiet", "--force", "../repo.git", "HEAD:main"]);
        git(&self.world.work(), &["rev-parse", "HEAD"])
    }

    fn get(&self, args: &[&str]) -> String {
        self.world.kubectl(0, "kubectl", &[&["get"], args].concat()).unwrap_or_default()
    }

    fn refused(&self, commit: &str, why: &str) {
        let status = || self.get(&["commit", commit, "-o", "jsonpath={.status}"]);
        self.world.until(why, || status().contains("Refused"));
        assert!(status().contains(why), "{why} in {}", status());
    }

    fn runs(&self, value: &str) {
        let current = || self.get(&["cm", "owned", "-n", "free", "-o", "jsonpath={.data.a}"]);
        self.world.until(value, || current() == value);
    }
}

#[test]
fn only_signed_descendants_of_the_running_commit_are_admitted() {
    let test = "only_signed_descendants_of_the_running_commit_are_admitted";
    if kubectls(test).is_empty() {
        return;
    }
    let signed = Signed::up("");
    let first = signed.commit(Some("ann"), "one");
    signed.runs("one");
    let by = signed.get(&["commit", &first, "-o", "jsonpath={.spec.signedBy}"]);
    assert!(by.starts_with("ann (SHA256:"), "{by}");
    signed.refused(&signed.commit(None, "unsigned"), "it is not signed");
    // A signed commit does not make an unsigned parent acceptable.
    signed.refused(&signed.commit(Some("bob"), "on-top"), "(unsigned): it is not signed");
    key(signed.keys.path(), "eve");
    git(&signed.world.work(), &["reset", "--quiet", "--hard", &first]);
    signed.refused(&signed.commit(Some("eve"), "stranger"), "is not an allowed signer");
    git(&signed.world.work(), &["reset", "--quiet", "--hard", &first]);
    let second = signed.commit(Some("bob"), "two");
    signed.runs("two");
    // A signed commit on top of an older one, pushed by force.
    git(&signed.world.work(), &["reset", "--quiet", "--hard", &first]);
    let rewritten = signed.commit(Some("ann"), "rewritten");
    signed.refused(&rewritten, "history was rewritten");
    signed.runs("two");
    git(&signed.world.work(), &["reset", "--quiet", "--hard", &second]);
    signed.commit(Some("ann"), "three");
    signed.runs("three");
}

#[test]
fn required_approval_needs_a_second_signer() {
    let test = "required_approval_needs_a_second_signer";
    if kubectls(test).is_empty() {
        return;
    }
    let signed = Signed::up(", approval: true");
    let alone = signed.commit(Some("ann"), "alone");
    signed.refused(&alone, "requires approval");
    signed.refused(&signed.empty(Some("ann"), "me"), "approved with the same key that signed it");
    signed.runs("b");
    signed.empty(Some("bob"), "Approve");
    signed.runs("alone");
}
