//! Container exits as fields, read from the sentences that events and failed commits store.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Event;
use kinds::{
    CommitStatus, RolloutState,
    container_output::{CRASHED, without_output},
};
use model::{CommitId, Key};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

/// A container that exited with an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Crash {
    /// The name of the container.
    pub container: String,
    /// The exit code.
    pub exit_code: i32,
    /// The last output of the container. In a commit it is present only for users who may read
    /// logs, unless the source publishes it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output: String,
    /// In the evidence of a commit: the pods of one workload that crashed in this way.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<String>,
    /// The namespaces in which these pods may have been.
    #[serde(skip)]
    pub(crate) namespaces: BTreeSet<String>,
}

impl Crash {
    /// Adds the output from the events of the pods, if the user may read logs in their namespace.
    pub fn add_output(&mut self, view: &View, may_read_logs: impl Fn(&str) -> bool) {
        let namespaces = self.namespaces.iter().filter(|namespace| may_read_logs(namespace));
        let events = namespaces.flat_map(|namespace| view.list::<Event>(Some(namespace)));
        let is_of_pods = |event: &&Event| {
            event.reason.as_deref() == Some(CRASHED)
                && event.involved_object.name.as_ref().is_some_and(|pod| self.pods.contains(pod))
        };
        let mut crashes = events
            .map(|(_, event)| event)
            .filter(is_of_pods)
            .filter_map(|event| Self::of_event(event.message.as_deref()?));
        let found = crashes
            .find(|one| (&one.container, one.exit_code) == (&self.container, self.exit_code));
        if let Some(found) = found.filter(|_| self.output.is_empty()) {
            self.output = found.output;
        }
    }

    /// Reads the message of the event `Crashed`: `Container web exited with code 1: output`.
    pub(crate) fn of_event(message: &str) -> Option<Self> {
        let (container, rest) =
            message.strip_prefix("Container ")?.split_once(" exited with code ")?;
        Self::new(container, rest)
    }

    /// Reads a line of evidence: a container's status, or its event.
    fn of_evidence(line: &str) -> Option<Self> {
        let (pod, rest) = line.strip_prefix("pod ")?.split_once(' ')?;
        let crash = match rest.strip_prefix("Crashed: ") {
            Some(message) => Self::of_event(without_count(message))?,
            None => {
                let (container, rest) =
                    rest.strip_prefix("container ")?.split_once(": exit code ")?;
                Self::new(container, rest)?
            }
        };
        Some(Self { pods: vec![pod.trim_end_matches([',', ':']).to_owned()], ..crash })
    }

    /// `rest` starts with the exit code, and has the output after its first colon.
    fn new(container: &str, rest: &str) -> Option<Self> {
        let (start, output) = rest.split_once(": ").unwrap_or((rest, ""));
        let exit_code = start.split([',', ' ']).next()?.parse().ok()?;
        Some(Self {
            container: container.to_owned(),
            exit_code,
            output: output.to_owned(),
            ..Self::default()
        })
    }

    /// Replicas differ in the end of their names, and in the times and addresses that they print.
    fn identity(&self) -> (Option<&str>, &str, i32) {
        let workload = self
            .pods
            .first()
            .map(|pod| pod.rsplit_once('-').map_or(pod.as_str(), |(start, _)| start));
        (workload, &self.container, self.exit_code)
    }
}

fn without_count(message: &str) -> &str {
    let counted = message.strip_suffix(" times)").and_then(|rest| rest.rsplit_once(" ("));
    counted.filter(|(_, count)| count.parse::<u64>().is_ok()).map_or(message, |(text, _)| text)
}

/// The crashes during the rollout of a commit, each once, and the further evidence of its failure.
pub(crate) fn of_commit(
    view: &View,
    source: &str,
    id: &CommitId,
    status: &CommitStatus,
) -> (Vec<Crash>, Vec<String>) {
    if let Some(failure) = &status.failure {
        let keys = failure.objects.iter().filter_map(|path| Key::parse(path).ok());
        let (crashes, others) = split(&failure.evidence);
        return (located(crashes, keys.map(|key| key.namespace.to_string()).collect()), others);
    }
    let state = status.rollout.as_ref().map(|rollout| rollout.state);
    if !matches!(state, Some(RolloutState::Progressing | RolloutState::Failed)) {
        return Default::default();
    }
    let changed = view.origins_in(source).filter(|(_, origin)| origin.rollouts.last() == Some(id));
    let pods = changed
        .filter_map(|(key, _)| view.object(key))
        .flat_map(|workload| health::pods_of(view, workload));
    let (namespaces, uids): (BTreeSet<&str>, BTreeSet<&str>) =
        pods.map(|pod| (pod.key().namespace.as_str(), pod.uid())).unzip();
    let events = namespaces.iter().flat_map(|namespace| view.list::<Event>(Some(namespace)));
    let lines = events.filter_map(|(_, event)| {
        let pod = &event.involved_object;
        uids.get(pod.uid.as_deref()?).filter(|_| event.reason.as_deref() == Some(CRASHED))?;
        let message = without_output(CRASHED, event.message.as_deref()?);
        Some(format!("pod {}: {CRASHED}: {message}", pod.name.as_deref()?))
    });
    let crashes = split(&Vec::from_iter(lines)).0;
    (located(crashes, namespaces.into_iter().map(str::to_owned).collect()), Vec::new())
}

fn located(mut crashes: Vec<Crash>, namespaces: BTreeSet<String>) -> Vec<Crash> {
    crashes.iter_mut().for_each(|crash| crash.namespaces.clone_from(&namespaces));
    crashes
}

fn split(evidence: &[String]) -> (Vec<Crash>, Vec<String>) {
    let (mut crashes, mut others) = (Vec::<Crash>::new(), Vec::new());
    for line in evidence {
        match Crash::of_evidence(line) {
            None if line.contains("Back-off restarting failed") => {}
            None => others.push(line.clone()),
            Some(crash) if crash.exit_code == 0 => {}
            Some(mut crash) => {
                match crashes.iter_mut().find(|known| known.identity() == crash.identity()) {
                    None => crashes.push(crash),
                    Some(known) => {
                        crash.pods.retain(|pod| !known.pods.contains(pod));
                        known.pods.append(&mut crash.pods);
                        if known.output.is_empty() {
                            known.output = crash.output;
                        }
                    }
                }
            }
        }
    }
    (crashes, others)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_with_one_error_are_one_crash() {
        let evidence = [
            "web.yaml:1: Deployment shop/web: 0 of 2 pods are available",
            "pod web-5d-a, container web: exit code 3, restarted 2 times",
            "pod web-5d-a: Crashed: Container web exited with code 3: panic: no key (4 times)",
            "pod web-5d-a: BackOff: Back-off restarting failed container web",
            "pod web-5d-b, container init: exit code 0, restarted 0 times",
            "pod web-5d-b, container web: exit code 3, restarted 1 times: other words",
        ]
        .map(str::to_owned);

        let (crashes, others) = split(&evidence);

        let pods = vec!["web-5d-a".to_owned(), "web-5d-b".to_owned()];
        assert_eq!(
            crashes,
            [Crash {
                container: "web".into(),
                exit_code: 3,
                output: "panic: no key".into(),
                pods,
                ..Crash::default()
            }]
        );
        assert_eq!(others, evidence[..1]);
    }
}
