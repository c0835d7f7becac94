//! The progress of a pod: whether it is initialized, started or ended.

use super::{
    assignment::{Assignment, ContainerSpec, Role},
    probe,
    state::{Container, Exit, PodState},
};

/// Whether the pod has terminated on its own: all containers have exited and none may be restarted,
/// or an init container has failed permanently.
pub(crate) fn is_over(want: &Assignment, seen: &PodState) -> bool {
    let ended = |c: &ContainerSpec| {
        let exit = seen.newest(&c.name).and_then(|c| c.state.exit());
        exit.is_some_and(|e| !restarts(c, e))
    };
    let init_failed = |c: &ContainerSpec| {
        let exit = seen.newest(&c.name).and_then(|c| c.state.exit());
        c.role == Role::Init && exit.is_some_and(|e| e.code != 0 && !restarts(c, e))
    };
    let init_failed = !initialized(want, seen) && want.init.iter().any(init_failed);
    init_failed || (!want.app.is_empty() && want.app.iter().all(ended))
}

/// Whether the init containers have done their work for this sandbox.
pub(crate) fn initialized(want: &Assignment, seen: &PodState) -> bool {
    let begun = want.app.iter().any(|c| seen.current(&c.name).is_some());
    begun || (seen.sandbox.is_some() && want.init.iter().all(|c| init_done(c, seen)))
}

pub(crate) fn init_done(c: &ContainerSpec, seen: &PodState) -> bool {
    let Some(current) = seen.current(&c.name) else { return false };
    match c.role {
        Role::Sidecar => is_started(c, current, seen),
        _ => current.state.exit().is_some_and(|e| e.code == 0),
    }
}

/// Whether a container runs and its startup probe, if it has one, has succeeded.
pub(crate) fn is_started(c: &ContainerSpec, current: &Container, seen: &PodState) -> bool {
    let probed = !c.probes.contains_key(&probe::Kind::Startup)
        || seen.probe_result(&current.id, probe::Kind::Startup) == Some(true);
    current.state.is_running() && probed
}

/// Whether a container is started again after this exit.
pub(crate) fn restarts(c: &ContainerSpec, exit: &Exit) -> bool {
    c.restart.follows(c.role, exit)
}
