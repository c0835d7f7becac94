//! The schedule of a container's probes, and the evaluation of their outcomes.

use std::time::Duration;

use k8s_openapi::{
    api::core::v1::{Container, HTTPGetAction, Probe, TCPSocketAction},
    apimachinery::pkg::util::intstr::IntOrString,
};
use model::Timestamp;

/// The purpose of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// The other kinds wait for the first success of this probe; a failure kills the container.
    Startup,
    /// A failure of this probe kills the container.
    Liveness,
    /// This probe decides whether the container gets traffic.
    Readiness,
}

impl Kind {
    /// The name of the kind in events, like `Liveness`.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Startup => "Startup",
            Kind::Liveness => "Liveness",
            Kind::Readiness => "Readiness",
        }
    }

    /// All kinds.
    pub const ALL: [Kind; 3] = [Kind::Startup, Kind::Liveness, Kind::Readiness];
}

/// One probe with its defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeSpec {
    /// The action of the probe.
    pub action: Action,
    /// The time from the container's start to the first probe.
    pub initial_delay: Duration,
    /// The time from one probe to the next.
    pub period: Duration,
    /// The longest time that one probe may take.
    pub timeout: Duration,
    /// The number of successes in a row after which the probe counts as successful.
    pub success_threshold: u32,
    /// The number of failures in a row after which the probe counts as failed.
    pub failure_threshold: u32,
    /// The grace period of a container that the probe kills; `None` for the pod's grace period.
    pub grace: Option<Duration>,
}

/// The action of a probe or a lifecycle hook. Names of ports are resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Runs a command in the container: exit code 0 is success.
    Exec(Vec<String>),
    /// `GET`: a status from 200 to 399 is success.
    Http {
        /// Whether to use TLS; the certificate is not checked.
        tls: bool,
        /// The host; `None` for the pod's address.
        host: Option<String>,
        /// The port.
        port: u16,
        /// The path and the query.
        path: String,
        /// Additional headers, in order.
        headers: Vec<(String, String)>,
    },
    /// Opens a connection.
    Tcp {
        /// The host; `None` for the pod's address.
        host: Option<String>,
        /// The port.
        port: u16,
    },
    /// Calls the gRPC health service at the pod's address.
    Grpc {
        /// The port.
        port: u16,
        /// The service to check; empty for the server itself.
        service: String,
    },
    /// Waits (lifecycle hooks only).
    Sleep(Duration),
    /// An action that this version does not support, with the reason; it counts as a failure.
    Unsupported(String),
}

/// The outcome of one probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The container responded as expected.
    Success,
    /// A success that may not be meant as one: a redirect that was not followed.
    Warning(String),
    /// The reason why the container did not respond as expected.
    Failure(String),
    /// The probe could not run, so it does not count.
    Unknown,
}

/// The state of one probe of one running container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The number of equal outcomes in a row.
    pub run: u32,
    /// Whether the last probe succeeded; `None` before the first probe.
    pub last: Option<bool>,
    /// The effective result: the last one that reached its threshold.
    pub result: Option<bool>,
    /// The time at which the last probe began.
    pub begun: Option<Timestamp>,
    /// Whether a probe is running.
    pub busy: bool,
}

impl ProbeSpec {
    /// The probe of this kind that a container has.
    pub fn of(container: &Container, kind: Kind) -> Option<Self> {
        let probe = match kind {
            Kind::Startup => &container.startup_probe,
            Kind::Liveness => &container.liveness_probe,
            Kind::Readiness => &container.readiness_probe,
        };
        probe.as_ref().map(|p| Self::new(p, container))
    }

    fn new(probe: &Probe, container: &Container) -> Self {
        let seconds = |value: Option<i32>, default: u64| {
            let positive = value.and_then(|v| u64::try_from(v).ok()).filter(|v| *v > 0);
            Duration::from_secs(positive.unwrap_or(default))
        };
        let count = |value: Option<i32>, default: u32| {
            value.and_then(|v| u32::try_from(v).ok()).filter(|v| *v > 0).unwrap_or(default)
        };
        Self {
            action: action(probe, container),
            initial_delay: seconds(probe.initial_delay_seconds, 0),
            period: seconds(probe.period_seconds, 10),
            timeout: seconds(probe.timeout_seconds, 1),
            success_threshold: count(probe.success_threshold, 1),
            failure_threshold: count(probe.failure_threshold, 3),
            grace: probe
                .termination_grace_period_seconds
                .and_then(|s| u64::try_from(s).ok())
                .map(Duration::from_secs),
        }
    }

    /// The time at which the next probe is due for a container that has run since `started`.
    pub fn due(&self, state: &State, started: Timestamp) -> Timestamp {
        match state.begun {
            Some(begun) => begun + self.period,
            None => started + self.initial_delay,
        }
    }

    /// Adds one outcome. Below the thresholds, the result does not change.
    pub fn record(&self, state: &State, outcome: &Outcome) -> State {
        let ok = match outcome {
            Outcome::Success | Outcome::Warning(_) => true,
            Outcome::Failure(_) => false,
            Outcome::Unknown => return State { busy: false, ..state.clone() },
        };
        let run = if state.last == Some(ok) { state.run.saturating_add(1) } else { 1 };
        let threshold = if ok { self.success_threshold } else { self.failure_threshold };
        let result = if run >= threshold { Some(ok) } else { state.result };
        State { run, last: Some(ok), result, busy: false, ..state.clone() }
    }
}

fn action(probe: &Probe, container: &Container) -> Action {
    if let Some(exec) = &probe.exec {
        // As in the kubelet, `$(NAME)` stands for the literal `value` of a variable.
        let variables = container.env.iter().flatten();
        let variables = variables
            .map(|one| (one.name.clone(), one.value.clone().unwrap_or_default()))
            .collect();
        let expand = |word: &String| super::env::replace(word, &variables).0;
        return Action::Exec(exec.command.iter().flatten().map(expand).collect());
    }
    if let Some(get) = &probe.http_get {
        return http(get, container);
    }
    if let Some(tcp) = &probe.tcp_socket {
        return self::tcp(tcp, container);
    }
    if let Some(grpc) = &probe.grpc {
        let service = grpc.service.clone().unwrap_or_default();
        return match u16::try_from(grpc.port) {
            Ok(port) => Action::Grpc { port, service },
            Err(_) => Action::Unsupported(format!("{} is not a valid port", grpc.port)),
        };
    }
    Action::Unsupported("this probe type is not supported".to_owned())
}

pub(crate) fn tcp(socket: &TCPSocketAction, container: &Container) -> Action {
    match port(&socket.port, container) {
        Ok(port) => Action::Tcp { host: non_empty(&socket.host), port },
        Err(why) => Action::Unsupported(why),
    }
}

pub(crate) fn http(get: &HTTPGetAction, container: &Container) -> Action {
    let path = get.path.as_deref().unwrap_or_default();
    let headers = get.http_headers.iter().flatten();
    match port(&get.port, container) {
        Ok(port) => Action::Http {
            tls: get.scheme.as_deref() == Some("HTTPS"),
            host: non_empty(&get.host),
            port,
            path: if path.starts_with('/') { path.to_owned() } else { format!("/{path}") },
            headers: headers.map(|h| (h.name.clone(), h.value.clone())).collect(),
        },
        Err(why) => Action::Unsupported(why),
    }
}

fn non_empty(host: &Option<String>) -> Option<String> {
    host.clone().filter(|h| !h.is_empty())
}

fn port(port: &IntOrString, container: &Container) -> Result<u16, String> {
    let number = match port {
        IntOrString::Int(number) => *number,
        IntOrString::String(name) => match name.parse() {
            Ok(number) => number,
            Err(_) => container
                .ports
                .iter()
                .flatten()
                .find(|p| p.name.as_ref() == Some(name))
                .map(|p| p.container_port)
                .ok_or_else(|| format!("container has no port named {name}"))?,
        },
    };
    u16::try_from(number).ok().filter(|p| *p > 0).ok_or(format!("invalid port number: {number}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(probe: serde_json::Value) -> ProbeSpec {
        let container = json!({"name": "c", "readinessProbe": probe,
            "ports": [{"name": "web", "containerPort": 8080}]});
        let container = serde_json::from_value(container).unwrap();
        ProbeSpec::of(&container, Kind::Readiness).unwrap()
    }

    #[test]
    fn defaults_and_named_ports() {
        let probe = spec(json!({"httpGet": {"port": "web", "path": "ready"}}));
        let seconds = [probe.initial_delay, probe.period, probe.timeout].map(|d| d.as_secs());
        assert_eq!(seconds, [0, 10, 1]);
        assert_eq!((probe.success_threshold, probe.failure_threshold), (1, 3));
        let Action::Http { port, path, host, .. } = probe.action else { panic!("not http") };
        assert_eq!((port, path.as_str(), host), (8080, "/ready", None));
        let unknown = spec(json!({"tcpSocket": {"port": "nope"}}));
        assert_eq!(
            unknown.action,
            Action::Unsupported("container has no port named nope".to_owned())
        );
    }

    #[test]
    fn probe_is_due_after_the_initial_delay_and_then_every_period() {
        let probe = spec(json!({"tcpSocket": {"port": 1}, "initialDelaySeconds": 5,
            "periodSeconds": 2}));
        let state = State::default();
        assert_eq!(probe.due(&state, Timestamp(1000)), Timestamp(6000));
        let state = State { begun: Some(Timestamp(6500)), ..state };
        assert_eq!(probe.due(&state, Timestamp(1000)), Timestamp(8500));
    }

    #[test]
    fn result_changes_only_at_the_success_or_failure_threshold() {
        let probe = spec(json!({"tcpSocket": {"port": 1}, "successThreshold": 2,
            "failureThreshold": 3}));
        let mut state = State::default();
        let mut results = vec![];
        for ok in [true, true, false, false, true, false, false, false, true, true] {
            let outcome =
                if ok { Outcome::Success } else { Outcome::Failure("refused".to_owned()) };
            state = probe.record(&state, &outcome);
            results.push(state.result);
        }
        let (y, n) = (Some(true), Some(false));
        assert_eq!(results, [None, y, y, y, y, y, y, n, n, y]);
    }

    #[test]
    fn exec_probe_expands_the_literal_variables() {
        let container = serde_json::from_value(json!({
            "name": "db", "env": [{"name": "USER", "value": "shop"}],
            "readinessProbe": {"exec": {"command": ["check", "-U", "$(USER)", "$(hostname)", "$$(USER)"]}},
        }));
        let spec = ProbeSpec::of(&container.unwrap(), Kind::Readiness).unwrap();
        let words = ["check", "-U", "shop", "$(hostname)", "$(USER)"];
        assert_eq!(spec.action, Action::Exec(words.map(str::to_owned).into()));
    }
}
