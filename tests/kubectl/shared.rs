//! One server for the tests that cannot disturb each other.
//!
//! Such a test injects no faults, uses the default configuration, does not push to the repository
//! and changes nothing cluster-wide. The server commits the API writes of other tests at any time,
//! so a test must not depend on the tip of the branch, on metrics or on other namespaces.
//!
//! `everyday` lists whole kinds in the namespace `free` and calls [`World::follow`], which has one
//! output file per server. Other tests use neither, and write only to their own [`namespace`].

use std::sync::{Arc, Mutex, PoisonError, Weak};

use super::world::World;

/// Weak, because a static is never dropped and only dropping the [`World`] stops its server. The
/// server is detached, so it outlives the thread that started it.
static SHARED: Mutex<Weak<World>> = Mutex::new(Weak::new());

/// The shared server. It starts if no test holds it, and stops when the last holder drops it.
pub(super) fn world() -> Arc<World> {
    // A failed start poisons the lock but leaves the value valid: the next test tries again.
    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(world) = shared.upgrade() {
        return world;
    }
    let world = Arc::new(World::up(1));
    *shared = Arc::downgrade(&world);
    world
}

/// Creates a namespace for one test and returns its name, which no other test may use. As in
/// `default`, writes to it become commits; their files are in the directory `name`.
pub(super) fn namespace(world: &World, name: &'static str) -> &'static str {
    world.kubectl(0, "kubectl", &["create", "namespace", name]).unwrap();
    name
}
