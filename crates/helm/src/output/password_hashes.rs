//! The hashes that `htpasswd` and `bcrypt` in a template make. Their salt is random, so they differ
//! in each run, but each must stay the hash of its password.

use std::{cell::Cell, collections::BTreeSet, sync::LazyLock};

use regex::Regex;

use crate::support::pattern;

/// Maximum number of hashes that are computed for one release; each takes about 60 ms.
const COMPUTATIONS_MAX: usize = 200;

/// The hashes with Helm's cost. A higher one could take minutes.
static HASH: LazyLock<Regex> = LazyLock::new(|| pattern(r"\$2[aby]\$10\$[./A-Za-z0-9]{53}"));

/// The cost in that pattern.
const COST: u32 = 10;

/// A text that a chart may have hashed.
pub(super) struct Password {
    /// The text in the first run.
    pub(super) printed: String,
    /// The text that is deployed, which differs for a generated password that is kept.
    pub(super) deployed: String,
}

/// Finds the passwords of hashes by trying the likely ones.
pub(super) struct Passwords {
    all: Vec<Password>,
    /// The index of the password that was found last. The next one usually follows it.
    position: Cell<usize>,
    computations: Cell<usize>,
}

pub(super) fn has_hash(text: &str) -> bool {
    HASH.is_match(text)
}

impl Passwords {
    pub(super) fn new(mut all: Vec<Password>) -> Self {
        let mut known = BTreeSet::new();
        // bcrypt takes 72 bytes.
        all.retain(|one| {
            (1..=72).contains(&one.printed.len()) && known.insert(one.printed.clone())
        });
        Self { all, position: Cell::new(0), computations: Cell::new(0) }
    }

    /// Whether a hash that has no earlier value can be of a password that is not deployed.
    pub(super) fn has_replaced(&self) -> bool {
        self.all.iter().any(|one| one.printed != one.deployed)
    }

    /// Gives both runs the same hash wherever its password is found: the one in `kept` if that is
    /// still right, and otherwise a new one.
    pub(super) fn settle(&self, runs: &mut [String; 2], kept: &str) {
        let hashes =
            |text: &str| Vec::from_iter(HASH.find_iter(text).map(|one| one.as_str().to_owned()));
        let (printed, mut earlier) = (hashes(&runs[0]), hashes(kept));
        // A hash that the chart has printed again is a literal.
        let literals = BTreeSet::from_iter(&printed);
        earlier.retain(|hash| !literals.contains(hash));
        for (first, second) in printed.iter().cloned().zip(hashes(&runs[1])) {
            let Some(password) = self.find(&first, &second) else { continue };
            let unchanged = earlier
                .iter()
                .take_while(|_| self.may_compute())
                .position(|hash| is_hash_of(&password.deployed, hash));
            if self.is_exhausted() {
                return;
            }
            let hash = match unchanged {
                Some(index) => earlier.remove(index),
                None if password.printed == password.deployed => first.clone(),
                None => hash_of(&password.deployed).unwrap_or_else(|| first.clone()),
            };
            *runs = [runs[0].replace(&first, &hash), runs[1].replace(&second, &hash)];
        }
    }

    /// Whether a search has ended at the limit.
    pub(super) fn is_exhausted(&self) -> bool {
        self.computations.get() > COMPUTATIONS_MAX
    }

    /// Counts one computation; false once the limit is reached.
    fn may_compute(&self) -> bool {
        self.computations.replace(self.computations.get() + 1) < COMPUTATIONS_MAX
    }

    fn find(&self, first: &str, second: &str) -> Option<&Password> {
        (first != second).then_some(())?;
        let all =
            self.all.iter().enumerate().cycle().skip(self.position.get()).take(self.all.len());
        let (position, found) = all
            .take_while(|_| self.may_compute())
            .find(|(_, one)| is_hash_of(&one.printed, first))?;
        self.position.set(position);
        Some(found)
    }
}

fn is_hash_of(password: &str, hash: &str) -> bool {
    bcrypt::verify(password, hash).unwrap_or(false)
}

fn hash_of(password: &str) -> Option<String> {
    let hash = bcrypt::hash_with_salt(password, COST, rand::random()).ok()?;
    Some(hash.format_for_version(bcrypt::Version::TwoA))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_hashes_count_toward_the_limit() {
        let password = Password { printed: "new".to_owned(), deployed: "new".to_owned() };
        let passwords = Passwords::new(vec![password]);
        passwords.computations.set(COMPUTATIONS_MAX - 2);
        let fresh = [(); 2].map(|()| hash_of("new").unwrap());
        let mut runs = fresh.clone();

        passwords.settle(&mut runs, &format!("{}\n", hash_of("old").unwrap()).repeat(3));

        assert!(passwords.is_exhausted());
        assert_eq!(runs, fresh);
    }
}
