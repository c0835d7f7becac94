//! Container exits as fields, read from the sentences that events and failed commits store.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Event;
use kinds::{CommitStatus, RolloutState};
use model::CommitId;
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
    /// The last output of the container.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output: String,
    /// In the evidence of a commit: the pods of one workload that crashed in this way.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<String>,
}

impl Crash {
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
            pods: Vec::new(),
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
        return split(&failure.evidence);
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
    let events = namespaces.into_iter().flat_map(|namespace| view.list::<Event>(Some(namespace)));
    let lines = events.filter_map(|(_, event)| {
        let pod = &event.involved_object;
        uids.get(pod.uid.as_deref()?).filter(|_| event.reason.as_deref() == Some("Crashed"))?;
        Some(format!("pod {}: Crashed: {}", pod.name.as_deref()?, event.message.as_deref()?))
    });
    (split(&Vec::from_iter(lines)).0, Vec::new())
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
            [Crash { container: "web".into(), exit_code: 3, output: "panic: no key".into(), pods }]
        );
        assert_eq!(others, evidence[..1]);
    }
}
