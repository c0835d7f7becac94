//! The annotations of a replicated Service, and what they require of its pods
//! (docs/adr/0083-replicated-services.md).

use k8s_openapi::{
    api::core::v1::{PodSpec, Service, Volume},
    apimachinery::pkg::util::intstr::IntOrString,
};
use model::Labels;

use crate::meta::field::Check;

/// The annotation that, with the value `true`, replicates a Service.
pub const REPLICATED: &str = "mainstay.io/replicated";

/// The prefix of the annotations with the other settings.
pub const PREFIX: &str = "replication.mainstay.io/";

/// The readiness gate that the agent adds to the pods of a replicated Service.
pub const POD_CONDITION: &str = "mainstay.io/Replicated";

/// The condition with which a Node lists the logs on its disk.
pub const NODE_CONDITION: &str = "ReplicationLogs";

/// The port inside each pod at which the agent receives the pod's requests.
pub const PROXY_PORT: u16 = 15_101;

/// What to do about pods that have run without replication.
pub const APPROVAL_ADVICE: &str = "set the annotation replication.mainstay.io/discard-state to \"true\" on the \
     Service to restart them and discard their current state";

const SETTINGS: &str = "discard-state, on-divergence, read-paths, reads, response, sequence-path, snapshot-path, write-paths";

/// How a Service is replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replication {
    /// Whether a client gets the response that a majority agrees on, and not the first.
    pub awaits_majority: bool,
    /// Whether reads skip the wait that makes them linearizable.
    pub reads_locally: bool,
    /// The paths that only read, with any method.
    pub read_paths: Vec<String>,
    /// The paths that write, with any method.
    pub write_paths: Vec<String>,
    /// Where the application's state is read with GET and replaced with PUT.
    pub snapshot_path: Option<String>,
    /// Where the application reports the last sequence number that it has applied.
    pub sequence_path: Option<String>,
    /// Whether a replica that the others outvote is rebuilt.
    pub rebuilds_diverged: bool,
    /// Whether a person has approved the loss of state that was written without replication.
    pub discards_state: bool,
}

impl Replication {
    /// The settings of a Service; `None` unless it is replicated.
    pub fn of(service: &Service) -> Option<Self> {
        let annotations = service.metadata.annotations.as_ref()?;
        (annotations.get(REPLICATED)? == "true")
            .then(|| Self::read(annotations, &mut Check::default()))
    }

    fn read(annotations: &Labels, check: &mut Check) -> Self {
        let mut all = Self::default();
        for (key, value) in annotations {
            let Some(name) = key.strip_prefix(PREFIX) else { continue };
            let field = format!("metadata.annotations[{key}]");
            let mut is_second = |choices: [&str; 2]| {
                check.one_of(&field, value, &choices);
                value == choices[1]
            };
            match name {
                "response" => all.awaits_majority = is_second(["first", "majority"]),
                "reads" => all.reads_locally = is_second(["linearizable", "local"]),
                "on-divergence" => all.rebuilds_diverged = is_second(["report", "rebuild"]),
                "discard-state" => all.discards_state = is_second(["false", "true"]),
                "read-paths" => {
                    all.read_paths = value.split(',').map(|p| path(&field, p, check)).collect()
                }
                "write-paths" => {
                    all.write_paths = value.split(',').map(|p| path(&field, p, check)).collect()
                }
                "snapshot-path" if value.trim() == "/" => check.invalid(
                    &field,
                    value,
                    "must not be /, because the path is blocked for clients",
                ),
                "snapshot-path" => all.snapshot_path = Some(path(&field, value, check)),
                "sequence-path" => all.sequence_path = Some(path(&field, value, check)),
                _ => check.forbidden(&field, &format!("unknown setting: use one of {SETTINGS}")),
            }
        }
        all
    }

    /// The port of a pod that the Service replicates, or why the pod cannot be a replica.
    /// `is_own_claim` says whether a PVC belongs to this pod alone.
    pub fn check_pod(
        &self,
        service: &Service,
        pod: &PodSpec,
        is_own_claim: impl Fn(&str) -> bool,
    ) -> Result<u16, String> {
        if pod.host_network == Some(true) {
            return Err("pods on the host network cannot be replicated: remove hostNetwork".into());
        }
        if target_port(service, pod) == Some(PROXY_PORT) {
            return Err(format!(
                "port {PROXY_PORT} is reserved for the agent: use a different port"
            ));
        }
        for volume in persistent_volumes(pod) {
            let (name, claim) = (&volume.name, volume.persistent_volume_claim.as_ref());
            if volume.ephemeral.is_none() && !claim.is_some_and(|c| is_own_claim(&c.claim_name)) {
                return Err(format!(
                    "replicas would share volume {name}: use volumeClaimTemplates of a StatefulSet, or mount it read-only"
                ));
            }
            if self.sequence_path.is_none() {
                return Err(format!(
                    "volume {name} is persistent, so the application must report its last applied request: set the annotation \
                     {PREFIX}sequence-path on the Service, or use an emptyDir"
                ));
            }
        }
        target_port(service, pod)
            .ok_or_else(|| "no container has the Service's targetPort".to_owned())
    }
}

fn path(field: &str, text: &str, check: &mut Check) -> String {
    let text = text.trim();
    if !text.starts_with('/')
        || !text.bytes().all(|b| b.is_ascii_alphanumeric() || b"/-_.~:".contains(&b))
    {
        check.invalid(
            field,
            text,
            "must be a path without a query or wildcards, such as /admin/state",
        );
    }
    text.to_owned()
}

/// The port of a pod that the only port of a Service leads to.
pub fn target_port(service: &Service, pod: &PodSpec) -> Option<u16> {
    let port = service.spec.as_ref()?.ports.as_ref()?.first()?;
    let number = match &port.target_port {
        Some(IntOrString::String(name)) => {
            let containers = pod.containers.iter().chain(pod.init_containers.iter().flatten());
            let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
            ports.find(|port| port.name.as_ref() == Some(name))?.container_port
        }
        Some(IntOrString::Int(number)) => *number,
        None => port.port,
    };
    number.try_into().ok()
}

/// Whether a Service selects the pods of its namespace that have these labels.
pub fn selects(service: &Service, labels: Option<&Labels>) -> bool {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.zip(labels).is_some_and(|(selector, labels)| {
        !selector.is_empty() && selector.iter().all(|(key, value)| labels.get(key) == Some(value))
    })
}

/// The volumes that a pod writes to and that the agent never erases.
pub fn persistent_volumes(pod: &PodSpec) -> impl Iterator<Item = &Volume> {
    pod.volumes.iter().flatten().filter(|volume| {
        let containers = pod.containers.iter().chain(pod.init_containers.iter().flatten());
        let mut mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
        let persists =
            volume.persistent_volume_claim.as_ref().is_some_and(|c| c.read_only != Some(true))
                || volume.nfs.as_ref().is_some_and(|nfs| nfs.read_only != Some(true))
                || volume.host_path.is_some()
                || volume.ephemeral.is_some();
        persists && mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true))
    })
}

/// Checks the annotations of a Service.
pub(crate) fn validate(service: &Service, check: &mut Check) {
    let Some((annotations, spec)) =
        service.metadata.annotations.as_ref().zip(service.spec.as_ref())
    else {
        return;
    };
    let (field, value) =
        (format!("metadata.annotations[{REPLICATED}]"), annotations.get(REPLICATED));
    value.iter().for_each(|value| check.one_of(&field, value, &["false", "true"]));
    let settings = Replication::read(annotations, check);
    if value.is_none_or(|value| value != "true") {
        if settings != Replication::default() {
            check.warn(
                field,
                format!("is not \"true\", so the {PREFIX} annotations have no effect"),
            );
        }
        return;
    }
    if spec.selector.as_ref().is_none_or(Labels::is_empty) || spec.external_name.is_some() {
        check.required("spec.selector", "a replicated Service must select pods");
    }
    if !matches!(spec.ports.as_deref(), Some([port]) if port.protocol.as_deref().is_none_or(|p| p == "TCP"))
    {
        check.forbidden(
            "spec.ports",
            "a replicated Service must have exactly one TCP port: move the others to a second Service",
        );
    }
}
