//! The reason why a container is not running, as a message that is stable as long as the cause is.
//!
//! A container that crashes repeatedly alternates between waiting, running and terminated, and its
//! messages contain changing durations. The status of a commit and the status branch need one
//! message for all these states.

use k8s_openapi::api::core::v1::ContainerStatus;

/// Minimum number of restarts after which a container that does not become ready is considered to
/// be in a restart loop; a single restart may be incidental.
const LOOP_RESTARTS_MIN: i32 = 2;

/// The reason why a container is not working.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerProblem {
    /// Kubernetes' reason (`CrashLoopBackOff`, `ImagePullBackOff`), or `Restarting`.
    pub reason: String,
    /// The explanation of the reason; may be empty.
    pub message: String,
}

/// The reason why a container is not running; `None` if it is running, has completed or is still
/// starting.
pub fn ailment(container: &ContainerStatus) -> Option<ContainerProblem> {
    let state = container.state.clone().unwrap_or_default();
    let last = container.last_state.as_ref().and_then(|s| s.terminated.as_ref());
    if let Some(waiting) = state.waiting {
        let reason = waiting.reason.unwrap_or_default();
        let message = waiting.message.unwrap_or_default();
        return match reason.as_str() {
            "" | "ContainerCreating" | "PodInitializing" => {
                last.map(|t| crashed(container, t.exit_code))
            }
            "CrashLoopBackOff" => Some(match last {
                Some(ended) => crashed(container, ended.exit_code),
                None => ContainerProblem { reason, message: steady(&message) },
            }),
            "ErrImagePull" | "ImagePullBackOff" => Some(ContainerProblem {
                reason: "ImagePullBackOff".to_owned(),
                message: steady(cause_of_pull(&message)),
            }),
            _ => Some(ContainerProblem { reason, message: steady(&message) }),
        };
    }
    if let Some(ended) = state.terminated {
        if ended.exit_code == 0 {
            return None;
        }
        let detail = Some(super::output::runtime_message(&ended)).filter(|text| !text.is_empty());
        let detail = detail.map(|text| format!(": {}", steady(text)));
        let mut found = crashed(container, ended.exit_code);
        found.message += &detail.unwrap_or_default();
        return Some(found);
    }
    let unready = state.running.is_some() && !container.ready;
    last.filter(|ended| unready && ended.exit_code != 0).map(|t| crashed(container, t.exit_code))
}

fn crashed(container: &ContainerStatus, exit_code: i32) -> ContainerProblem {
    let reason = match container.restart_count {
        count if count >= LOOP_RESTARTS_MIN => "CrashLoopBackOff",
        _ => "Restarting",
    };
    ContainerProblem { reason: reason.to_owned(), message: format!("exit code {exit_code}") }
}

/// The registry's message, without the back-off prefix.
fn cause_of_pull(message: &str) -> &str {
    message.split_once(": ErrImagePull: ").map_or(message, |(_, cause)| cause)
}

/// A text without the random source port of a connection (`read udp 127.0.0.1:53071->127.0.0.1:53`
/// becomes `read udp 127.0.0.1:53`).
pub fn steady(text: &str) -> String {
    let word = |word: &str| match word.split_once("->") {
        Some((from, to)) if from.rsplit_once(':').is_some_and(|(_, port)| is_port(port)) => {
            to.to_owned()
        }
        _ => word.to_owned(),
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

fn is_port(text: &str) -> bool {
    text.parse::<u16>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(status: serde_json::Value) -> Option<(String, String)> {
        let mut whole = serde_json::json!({
            "name": "web", "image": "", "imageID": "", "ready": false, "restartCount": 0,
        });
        let (whole_map, more) = (whole.as_object_mut().unwrap(), status.as_object().unwrap());
        whole_map.extend(more.clone());
        let found = ailment(&serde_json::from_value(whole).unwrap());
        found.map(|a| (a.reason, a.message))
    }

    fn expected(reason: &str, message: &str) -> Option<(String, String)> {
        Some((reason.to_owned(), message.to_owned()))
    }

    #[test]
    fn crash_loop_reason_is_stable_across_container_states() {
        let ended = serde_json::json!({"terminated": {"exitCode": 101, "reason": "Error"}});
        let running = serde_json::json!({"running": {}});
        let wait = |seconds: u64| {
            let message = format!("back-off {seconds}s restarting failed container=web");
            serde_json::json!({"waiting": {"reason": "CrashLoopBackOff", "message": message}})
        };
        let looping = expected("CrashLoopBackOff", "exit code 101");
        for state in [wait(20), wait(40), running.clone(), ended.clone()] {
            let status = serde_json::json!({"state": state, "lastState": ended, "restartCount": 3});
            assert_eq!(of(status), looping);
        }
        let first = serde_json::json!({"state": ended});
        assert_eq!(of(first), expected("Restarting", "exit code 101"));
        let well = serde_json::json!({"state": running, "lastState": ended, "ready": true});
        assert_eq!(of(well), None);
        assert_eq!(of(serde_json::json!({"state": running})), None);
    }

    #[test]
    fn image_pull_error_message_is_stable_across_retries() {
        let pull = |reason: &str, message: &str| {
            let waiting = serde_json::json!({"reason": reason, "message": message});
            of(serde_json::json!({"state": {"waiting": waiting}}))
        };
        let first = pull("ErrImagePull", "Get x: dial: read udp 127.0.0.1:55407->127.0.0.1:53: no");
        let later = pull(
            "ImagePullBackOff",
            "Back-off pulling image \"a\": ErrImagePull: Get x: dial: read udp 127.0.0.1:7->127.0.0.1:53: no",
        );
        assert_eq!(first, expected("ImagePullBackOff", "Get x: dial: read udp 127.0.0.1:53: no"));
        assert_eq!(first, later);
        assert_eq!(steady("a->b x:y->z [::1]:80->c"), "a->b x:y->z c");
    }
}
