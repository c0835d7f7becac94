//! The defaults of a new pod: service account, tolerations, priority.

use k8s_openapi::api::{
    core::v1::{ConfigMap, ServiceAccount},
    scheduling::v1::PriorityClass,
};
use kinds::SYSTEM_PRIORITY_CLASSES;
use serde_json::{Value, json};
use state::View;

use super::{Attempt, Refusal};

/// Seconds that a pod stays on a node that is not ready or not reachable, unless the pod has its
/// own toleration.
const TOLERATION_SECONDS: i64 = 300;

/// The service account of a pod that specifies none. It is created shortly after its namespace; a
/// pod created before that is still accepted (Kubernetes makes it wait).
const DEFAULT_ACCOUNT: &str = "default";

/// The taints that every pod tolerates for a while.
const TOLERATED: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// Sets the service account of the pod (an account in the pod's spec must exist), and adds the
/// volume with the token for the API.
pub(super) fn service_account(attempt: &Attempt<'_>, value: &mut Value) -> Result<(), Refusal> {
    let (namespace, name) = namespace_and_name(value);
    let spec = &mut value["spec"];
    let named = text(spec, "serviceAccountName").or_else(|| text(spec, "serviceAccount"));
    let account = named.clone().unwrap_or_else(|| DEFAULT_ACCOUNT.to_owned());
    let found: Option<&ServiceAccount> = attempt.view.get(&namespace, &account);
    if found.is_none() && account != DEFAULT_ACCOUNT {
        let why = format!(
            "error looking up service account {namespace}/{account}: serviceaccount {account:?} \
             not found"
        );
        return Err(attempt.refused(&name, &why));
    }
    spec["serviceAccountName"] = account.into();
    let own = spec["imagePullSecrets"].as_array().is_some_and(|list| !list.is_empty());
    let secrets = found.and_then(|account| account.image_pull_secrets.as_ref());
    if let Some(secrets) = secrets.filter(|list| !own && !list.is_empty()) {
        spec["imagePullSecrets"] = json!(secrets);
    }
    kinds::give_api_access(value, found);
    Ok(())
}

/// The ConfigMap in `kube-system` with the timing settings from the leader's configuration, which
/// all servers use, and its key for the seconds that pods stay on a lost node. It does not exist
/// while the settings have their defaults.
pub const TIMES: (&str, &str) = ("mainstay-times", "lostNodeSeconds");

/// How long a pod stays on a not-ready or unreachable node by default.
fn lost_node_seconds(view: &View) -> i64 {
    let times: Option<&ConfigMap> = view.get("kube-system", TIMES.0);
    let seconds = times.and_then(|times| times.data.as_ref()?.get(TIMES.1)?.parse().ok());
    seconds.unwrap_or(TOLERATION_SECONDS)
}

/// Adds tolerations that let a pod stay on an unreachable node for a limited time.
pub(super) fn tolerations(view: &View, value: &mut Value) {
    let list = &mut value["spec"]["tolerations"];
    if list.is_null() {
        *list = json!([]);
    }
    let Some(list) = list.as_array_mut() else { return };
    for taint in TOLERATED {
        let tolerates = |toleration: &Value| {
            let effect = toleration["effect"].as_str().unwrap_or_default();
            let key = toleration["key"].as_str().unwrap_or_default();
            matches!(effect, "" | "NoExecute")
                && (key == taint || key.is_empty() && toleration["operator"] == "Exists")
        };
        if !list.iter().any(tolerates) {
            list.push(json!({
                "key": taint, "operator": "Exists", "effect": "NoExecute",
                "tolerationSeconds": lost_node_seconds(view),
            }));
        }
    }
}

/// Sets the priority from the pod's priority class, or from the default class.
pub(super) fn priority(attempt: &Attempt<'_>, value: &mut Value) -> Result<(), Refusal> {
    let (_, name) = namespace_and_name(value);
    let spec = &mut value["spec"];
    let (class, number, policy) = match text(spec, "priorityClassName") {
        Some(class) => {
            let (number, policy) = class_of(attempt, &class).ok_or_else(|| {
                attempt.refused(&name, &format!("no PriorityClass with name {class} was found"))
            })?;
            (Some(class), number, policy)
        }
        None => default_class(attempt),
    };
    if let Some(priority) = spec["priority"].as_i64().filter(|priority| *priority != number) {
        let why = format!(
            "the integer value of priority ({priority}) must not be provided in pod spec; priority \
             admission controller computed {number} from the given PriorityClass name"
        );
        return Err(attempt.refused(&name, &why));
    }
    spec["priority"] = number.into();
    if let Some(class) = class {
        spec["priorityClassName"] = class.into();
    }
    match text(spec, "preemptionPolicy") {
        Some(sent_policy) if sent_policy != policy => {
            let why = format!(
                "the string value of PreemptionPolicy ({sent_policy}) must not be provided in pod spec; \
                 priority admission controller computed {policy} from the given PriorityClass name"
            );
            Err(attempt.refused(&name, &why))
        }
        _ => {
            spec["preemptionPolicy"] = policy.into();
            Ok(())
        }
    }
}

fn class_of(attempt: &Attempt<'_>, name: &str) -> Option<(i64, String)> {
    // These classes exist from the start of the cluster, before State has their objects.
    let system = SYSTEM_PRIORITY_CLASSES.iter().find(|(class, _)| *class == name);
    if let Some((_, number)) = system {
        return Some(((*number).into(), policy(None)));
    }
    let class: &PriorityClass = attempt.view.get("", name)?;
    Some((class.value.unwrap_or_default().into(), policy(class.preemption_policy.as_ref())))
}

/// The default class; when there are several, the one with the lowest priority, as in Kubernetes.
fn default_class(attempt: &Attempt<'_>) -> (Option<String>, i64, String) {
    let classes = attempt.view.list::<PriorityClass>(None);
    let default = classes.filter(|(_, class)| class.global_default == Some(true));
    match default.min_by_key(|(_, class)| class.value) {
        Some((object, class)) => {
            let name = object.key().name.to_string();
            (
                Some(name),
                class.value.unwrap_or_default().into(),
                policy(class.preemption_policy.as_ref()),
            )
        }
        None => (None, 0, policy(None)),
    }
}

fn policy(of: Option<&String>) -> String {
    of.cloned().unwrap_or_else(|| "PreemptLowerPriority".to_owned())
}

/// The text of a field; `None` when it is empty.
pub(super) fn text(spec: &Value, field: &str) -> Option<String> {
    spec[field].as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

/// The namespace and the name of an object.
pub(super) fn namespace_and_name(value: &Value) -> (String, String) {
    let of = |field: &str| value["metadata"][field].as_str().unwrap_or_default().to_owned();
    (of("namespace"), of("name"))
}
