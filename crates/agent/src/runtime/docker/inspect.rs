//! Converts Docker's description of a container.

use agent_core::pod::state::{Exit, State};
use bollard::models::{ContainerInspectResponse, ContainerStateStatusEnum};
use model::Timestamp;

use super::bodies::limits_of;
use crate::runtime::engine::ContainerInfo;

pub(super) fn container_info(container: ContainerInspectResponse) -> ContainerInfo {
    let state = state(&container);
    let config = container.config.unwrap_or_default();
    let host = container.host_config.as_ref();
    ContainerInfo {
        id: container.id.unwrap_or_default(),
        labels: config.labels.into_iter().flatten().collect(),
        state,
        created: time(container.created.as_deref()),
        image: config.image.unwrap_or_default(),
        image_id: container.image.unwrap_or_default(),
        limits: host.map(limits_of),
        pid: container.state.and_then(|state| state.pid).unwrap_or_default(),
        starts_on_host_network: host.and_then(|host| host.network_mode.as_deref()) == Some("host"),
    }
}

fn time(text: Option<&str>) -> Timestamp {
    let parsed: Option<jiff::Timestamp> = text.and_then(|t| t.parse().ok());
    // Docker writes year 1 for "never".
    Timestamp(parsed.map_or(0, |t| t.as_millisecond()).max(0))
}

fn state(container: &ContainerInspectResponse) -> State {
    let Some(s) = &container.state else { return State::Created };
    let created = time(container.created.as_deref());
    let started = time(s.started_at.as_deref());
    let started = if started == Timestamp(0) { created } else { started };
    let error = s.error.clone().unwrap_or_default();
    let code = s.exit_code.unwrap_or_default();
    let exit = |error: String| {
        let finished = time(s.finished_at.as_deref()).max(started);
        let code = i32::try_from(code).unwrap_or(-1);
        let oom = s.oom_killed == Some(true);
        State::Exited(Exit { code, started, finished, oom, error, ..Exit::default() })
    };
    use ContainerStateStatusEnum as S;
    match s.status {
        Some(S::RUNNING | S::PAUSED | S::RESTARTING | S::STOPPING) => State::Running(started),
        Some(S::CREATED) if code == 0 && error.is_empty() => State::Created,
        // The start of the container failed.
        Some(S::CREATED) => exit(error),
        Some(S::EMPTY) | None if s.running == Some(true) => State::Running(started),
        // For a container that did run, the daemon's error (an unclean shutdown) is not a failed
        // start.
        _ => exit(if s.started_at.as_deref().is_some_and(|t| time(Some(t)).0 > 0) {
            String::new()
        } else {
            error
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_start_has_ended_and_a_fresh_container_has_not() {
        let seen = |status, exit_code, error: &str, started: &str| {
            state(&ContainerInspectResponse {
                created: Some("2026-01-02T03:04:05.5Z".into()),
                state: Some(bollard::models::ContainerState {
                    status: Some(status),
                    exit_code: Some(exit_code),
                    error: Some(error.to_owned()),
                    started_at: Some(started.to_owned()),
                    finished_at: Some("0001-01-01T00:00:00Z".into()),
                    ..Default::default()
                }),
                ..Default::default()
            })
        };
        use ContainerStateStatusEnum as S;
        let never = "0001-01-01T00:00:00Z";
        let created = Timestamp(1_767_323_045_500);
        assert_eq!(seen(S::CREATED, 0, "", never), State::Created);
        let State::Exited(exit) = seen(S::CREATED, 127, "no such file", never) else {
            panic!("a failed start must have ended")
        };
        assert_eq!((exit.code, exit.error.as_str()), (127, "no such file"));
        assert_eq!((exit.started, exit.finished), (created, created));
        let ran = "2026-01-02T03:04:06Z";
        assert_eq!(seen(S::RUNNING, 0, "", ran), State::Running(Timestamp(1_767_323_046_000)));
    }
}
