//! The `Available` condition of APIServices with a Service, with Kubernetes' reasons.
//!
//! `server::leader_tasks::aggregation` requests an extension server's discovery document when State
//! shows no [`obstacle`], and proposes the [`commands`] for the result.

use controller_core::batch::Batch;
use k8s_openapi::{
    api::{core::v1::Service, discovery::v1::EndpointSlice},
    kube_aggregator::pkg::apis::apiregistration::v1::{APIService, APIServiceCondition},
};
use kinds::{API_AVAILABLE, ExtensionServer};
use model::{Key, Timestamp};
use state::{Command, View};

/// The label of an EndpointSlice that names its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// The reason why an extension server is not available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The reason in one word.
    pub reason: &'static str,
    /// The reason in one sentence.
    pub message: String,
}

impl Outage {
    /// The outage of a server that did not return a discovery document.
    pub fn of_discovery(server: &ExtensionServer, cause: &str) -> Self {
        let url = format!("https://{}:{}{}", server.host(), server.port, server.path());
        let message = format!("failing or missing response from {url}: {cause}");
        Self { reason: "FailedDiscoveryCheck", message }
    }
}

/// The reason why a server is unavailable, as far as State shows it.
pub fn obstacle(view: &View, server: &ExtensionServer) -> Option<Outage> {
    let outage = |reason, message| Some(Outage { reason, message });
    if server.is_shadowed(view.kinds()) {
        let ExtensionServer { group, version, .. } = server;
        let text = format!(
            "{group}/{version} is also served by a CustomResourceDefinition; remove it or this APIService"
        );
        return outage("DefinitionConflict", text);
    }
    let name = format!("service/{} in {:?}", server.service, server.namespace);
    let Some(service) = view.get::<Service>(&server.namespace, &server.service) else {
        return outage("ServiceNotFound", format!("{name} is not present"));
    };
    let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let Some(port) = ports.find(|port| port.port == server.port) else {
        let text = format!("{name} is not listening on port {}", server.port);
        return outage("ServicePortError", text);
    };
    let slices = view.list::<EndpointSlice>(Some(&server.namespace)).map(|(_, slice)| slice);
    let mut slices = slices.filter(|slice| service_of(slice) == Some(&server.service)).peekable();
    if slices.peek().is_none() {
        return outage("EndpointsNotFound", format!("cannot find endpointslices for {name}"));
    }
    let port = port.name.as_deref().unwrap_or_default();
    if slices.any(|slice| is_ready(slice, port)) {
        return None;
    }
    let text = format!("endpointslices for {name} have no addresses with port name {port:?}");
    outage("MissingEndpoints", text)
}

fn service_of(slice: &EndpointSlice) -> Option<&String> {
    slice.metadata.labels.as_ref()?.get(SERVICE_NAME)
}

fn is_ready(slice: &EndpointSlice, port: &str) -> bool {
    let (mut ports, mut endpoints) =
        (slice.ports.iter().flatten(), slice.endpoints.iter().flatten());
    ports.any(|found| found.name.as_deref().unwrap_or_default() == port)
        && endpoints.any(|found| found.conditions.as_ref().and_then(|c| c.ready) != Some(false))
}

/// The commands that record the result of a check; none when the condition already reports it, or
/// when the APIService now refers to another server. Conditions from other writers are kept.
pub fn commands(
    view: &View,
    server: &ExtensionServer,
    outage: Option<&Outage>,
    now: Timestamp,
) -> Vec<Command> {
    let key = Key::of::<APIService>("", &format!("{}.{}", server.version, server.group));
    let live = view.object(&key).and_then(|object| Some((object, object.view::<APIService>()?)));
    let live = live.filter(|(_, found)| ExtensionServer::of(found).as_ref() == Some(server));
    let Some((object, registration)) = live else { return Vec::new() };
    let (status, reason, message) = match outage {
        None => ("True", "Passed", "all checks passed"),
        Some(outage) => ("False", outage.reason, outage.message.as_str()),
    };
    let before = kinds::api_availability(registration);
    let since = before.filter(|c| c.status == status).and_then(|c| c.last_transition_time.clone());
    let condition = APIServiceCondition {
        type_: API_AVAILABLE.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: since.or_else(|| Some(now.to_time())),
    };
    if before == Some(&condition) {
        return Vec::new();
    }
    let mut next = registration.status.clone().unwrap_or_default();
    let conditions = next.conditions.get_or_insert_default();
    conditions.retain(|found| found.type_ != API_AVAILABLE);
    conditions.insert(0, condition);
    let mut batch = Batch::default();
    batch.status(object, &next);
    batch.into_commands()
}
