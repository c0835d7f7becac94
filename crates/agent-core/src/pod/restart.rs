//! Whether an exited container is restarted, alone or with all containers of its pod: the pod's
//! policy, the container's own, and the container's exit code rules.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{self as core, ContainerRestartRule, PodSpec};

use model::Timestamp;

use super::{
    assignment::{Assignment, Role},
    state::{Container, Exit, Sandbox},
};

/// `restartPolicy`, of a pod or of one container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartPolicy {
    /// Restart after any exit code.
    Always,
    /// Restart when the exit code is not 0.
    OnFailure,
    /// Never restart.
    Never,
}

impl RestartPolicy {
    /// Reads the value of Kubernetes' field; `Always` when it is missing.
    pub fn of(word: Option<&str>) -> Self {
        match word {
            Some("Never") => Self::Never,
            Some("OnFailure") => Self::OnFailure,
            _ => Self::Always,
        }
    }
}

/// The rules for restarting one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restart {
    /// The policy when no rule matches.
    policy: RestartPolicy,
    /// The container restarts when one of these rules matches.
    rules: Vec<Rule>,
}

/// The exit codes after which a container restarts, with any policy.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    values: Vec<i32>,
    /// Whether the rule is for all exit codes except `values`.
    others: bool,
    /// Whether all containers of the pod restart.
    whole_pod: bool,
}

impl Rule {
    fn matches(&self, exit: &Exit) -> bool {
        self.values.contains(&exit.code) != self.others
    }
}

impl Restart {
    /// Reads the policies and rules of a container.
    pub fn of(c: &core::Container, spec: &PodSpec) -> Self {
        let own = c.restart_policy.as_deref();
        Self {
            policy: RestartPolicy::of(own.or(spec.restart_policy.as_deref())),
            rules: c.restart_policy_rules.iter().flatten().filter_map(rule).collect(),
        }
    }

    /// Whether a container with this role starts again after this exit. An init container that has
    /// succeeded does not.
    pub fn follows(&self, role: Role, exit: &Exit) -> bool {
        match role {
            Role::Ephemeral => false,
            Role::Sidecar => true,
            Role::Init if exit.code == 0 && exit.error.is_empty() => false,
            Role::App | Role::Init if self.rules.iter().any(|rule| rule.matches(exit)) => true,
            Role::App if self.policy == RestartPolicy::Always => true,
            _ if self.policy == RestartPolicy::Never => false,
            _ => exit.code != 0 || !exit.error.is_empty(),
        }
    }
}

/// The time from which all containers of the pod are recreated, because one of them exited with a
/// code for which its rules require that. The first matching rule applies. An init container that
/// has succeeded restarts nothing.
pub(crate) fn whole_pod_since(
    want: &Assignment,
    sandbox: &Sandbox,
    containers: &BTreeMap<String, Vec<Container>>,
) -> Option<Timestamp> {
    let ends = want.init.iter().chain(&want.app).flat_map(|spec| {
        let all = containers.get(&spec.name).into_iter().flatten();
        let exits = all.filter(|c| c.sandbox == sandbox.id).filter_map(|c| c.state.exit());
        exits.filter(|exit| {
            let is_done = spec.role == Role::Init && exit.code == 0;
            let rule = spec.restart.rules.iter().find(|rule| rule.matches(exit));
            !is_done && exit.error.is_empty() && rule.is_some_and(|rule| rule.whole_pod)
        })
    });
    ends.map(|exit| exit.finished).max()
}

fn rule(rule: &ContainerRestartRule) -> Option<Rule> {
    let codes = rule.exit_codes.as_ref()?;
    let values = codes.values.clone().unwrap_or_default();
    let whole_pod = rule.action == "RestartAllContainers";
    Some(Rule { values, others: codes.operator == "NotIn", whole_pod })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn restarts(pod: &str, own: Value, codes: &[i32]) -> Vec<bool> {
        let mut container = own;
        container["name"] = "c".into();
        let spec = json!({"restartPolicy": pod, "containers": [container]});
        let spec: PodSpec = serde_json::from_value(spec).unwrap();
        let restart = Restart::of(&spec.containers[0], &spec);
        let exit = |code: &i32| Exit { code: *code, ..Exit::default() };
        codes.iter().map(|code| restart.follows(Role::App, &exit(code))).collect()
    }

    #[test]
    fn container_restart_policy_overrides_the_pod_policy() {
        assert_eq!(restarts("Never", json!({}), &[0, 1]), [false, false]);
        assert_eq!(
            restarts("Never", json!({"restartPolicy": "OnFailure"}), &[0, 1]),
            [false, true]
        );
        assert_eq!(restarts("Always", json!({"restartPolicy": "Never"}), &[0, 1]), [false, false]);
    }

    #[test]
    fn restart_policy_rules_override_the_restart_policy() {
        let with = |operator: &str| {
            let rule = json!({"action": "Restart",
                "exitCodes": {"operator": operator, "values": [42]}});
            json!({"restartPolicy": "Never", "restartPolicyRules": [rule]})
        };
        assert_eq!(restarts("Never", with("In"), &[0, 1, 42]), [false, false, true]);
        assert_eq!(restarts("Always", with("NotIn"), &[0, 1, 42]), [true, true, false]);
    }
}
