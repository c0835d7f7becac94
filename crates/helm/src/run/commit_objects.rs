//! The objects that a commit adds or changes beside a release, so that `lookup` does not depend on
//! whether they came in an earlier commit.

use std::collections::BTreeMap;

use kinds::helm::release_of;
use model::{Key, fnv1a_from};
use render::{Manifests, RenderedObject};
use state::View;

/// The commit as one of its releases sees it.
#[derive(Clone, Copy)]
pub(crate) struct CommitObjects<'a> {
    pub(crate) view: &'a View,
    /// `None` until the other objects of the commit are rendered.
    pub(crate) manifests: Option<&'a Manifests>,
    pub(crate) release: &'a str,
}

impl CommitObjects<'_> {
    /// The new or changed object with a key; all of a kind in a namespace for a key without a name.
    pub(super) fn changed(&self, key: &Key) -> Vec<RenderedObject> {
        let Some(manifests) = self.manifests else { return Vec::new() };
        let mut all = match key.name.is_empty() {
            true => Vec::from_iter(manifests.of_kind(key.kind.clone())),
            false => Vec::from_iter(manifests.object(key)),
        };
        all.retain(|found| {
            let own = found.object.key();
            let file = manifests.file(found.made_by.as_ref().unwrap_or(&found.file));
            (key.namespace.is_empty() || key.namespace == own.namespace)
                && release_of(&found.object) != Some(self.release)
                && self
                    .view
                    .origin(own)
                    .is_none_or(|origin| origin.manifest_hash != found.manifest_hash)
                && file.is_some_and(|file| !file.has_broken_seal)
        });
        all
    }

    /// A digest of the [changed](Self::changed) objects.
    pub(super) fn digest(&self, key: &Key) -> u64 {
        self.changed(key).iter().fold(0, |sum, found| fnv1a_from(sum, &found.digest.to_le_bytes()))
    }

    /// Whether a chart would find the same changes as before, as far as they are known.
    pub(crate) fn agree_with(&self, lookups: &BTreeMap<Key, u64>) -> bool {
        self.manifests.is_none() || lookups.iter().all(|(key, digest)| self.digest(key) == *digest)
    }
}
