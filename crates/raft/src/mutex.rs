//! Locks a mutex, ignoring poisoning.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // If another holder panicked, the plain value keeps its last content.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
