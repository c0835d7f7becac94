//! Tracks the size limits of volumes, so that each is set once and a failed one is tried again.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// Sizes in bytes, by the id of the volume.
type Sizes = BTreeMap<String, u64>;

/// The limits that are set or being set.
#[derive(Clone, Debug, Default)]
pub(crate) struct VolumeLimits(Arc<Mutex<Sizes>>);

/// Limits that have to be set.
pub(crate) struct LimitChange {
    limits: VolumeLimits,
    sizes: Sizes,
}

impl VolumeLimits {
    /// The work that sets these limits; `None` when all of them are set or being set.
    pub(crate) fn change_to(&self, wanted: Sizes) -> Option<LimitChange> {
        let before = std::mem::replace(&mut *self.lock(), wanted.clone());
        let mut sizes = wanted;
        sizes.retain(|id, bytes| before.get(id) != Some(bytes));
        (!sizes.is_empty()).then(|| LimitChange { limits: self.clone(), sizes })
    }

    fn lock(&self) -> MutexGuard<'_, Sizes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LimitChange {
    /// Sets each limit. One that fails is part of the next change again.
    pub(crate) fn apply(self, set_limit: impl Fn(&str, u64) -> io::Result<()>) {
        for (id, bytes) in self.sizes {
            if let Err(error) = set_limit(&id, bytes) {
                tracing::warn!(
                    event = "volume not limited", volume = id, bytes, %error,
                    "cannot enforce the size limit of a volume; will retry"
                );
                self.limits.lock().remove(&id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_limit_is_tried_again_and_a_set_one_is_not() {
        let limits = VolumeLimits::default();
        let wanted = Sizes::from([("a".to_owned(), 1), ("b".to_owned(), 2)]);
        let change = limits.change_to(wanted.clone()).unwrap();
        assert!(limits.change_to(wanted.clone()).is_none(), "they are being set");
        change.apply(|id, _| if id == "a" { Err(io::Error::other("busy")) } else { Ok(()) });
        let again = limits.change_to(wanted.clone()).unwrap();
        assert_eq!(again.sizes, Sizes::from([("a".to_owned(), 1)]));
        again.apply(|_, _| Ok(()));
        assert!(limits.change_to(wanted).is_none());
    }
}
