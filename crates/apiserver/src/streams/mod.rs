//! Pod streams through a server: logs, exec, attach, port-forward and proxies.
//!
//! In: requests for subresources of pods, services and nodes. Out: the responses of the agent on
//! the pod's node. This module finds the pod, container and node in the view. The exec, attach and
//! port-forward protocols terminate at the agent, so the server only relays bytes. The proxies
//! speak HTTP to a pod over a plain connection that the agent opens, because a server may not be
//! able to reach the pod network.
//!
//! | path below `/api/v1/namespaces/{namespace}` | response |
//! |---|---|
//! | `pods/{name}/log` | a container's log, over a WebSocket if the client requests one |
//! | `pods/{name}/exec` `/attach` `/portforward` | upgraded to SPDY/3.1 or a WebSocket |
//! | `pods/{[scheme:]name[:port]}/proxy/…` | HTTP to a port of the pod |
//! | `services/{[scheme:]name[:port]}/proxy/…` | HTTP to one of the service's ready pods |
//! | `/api/v1/nodes/{name}/proxy/…` | HTTP to the node's agent |

mod find;
mod links;
pub(super) mod log;
mod proxy;
mod relay;
mod upgrade;
mod websocket;

use axum::{
    extract::{Query, Request},
    http::{Method, Uri},
    response::Response,
};
use hyper::upgrade::Upgraded;
use k8s_openapi::api::core::v1::Pod;
use model::Key;
use serde_json::{Value, json};

use super::{
    Api, Failure, ResourceInfo, User,
    admission::{self, Attempt},
};
pub(super) use proxy::strip_hop_by_hop;
pub use proxy::{connect_to_pod, connect_to_service};
pub(super) use relay::{IDLE_MAX, join};

/// Whether requests for a resource are served by a pod or a node.
pub(super) fn is_stream(resource: &ResourceInfo) -> bool {
    let of = (resource.resource.as_str(), resource.subresource.as_str());
    let ours = matches!(
        of,
        ("pods", "log" | "exec" | "attach" | "portforward")
            | ("pods" | "services" | "nodes", "proxy")
    );
    let scoped = resource.namespace.is_empty() == (resource.resource == "nodes");
    ours && scoped && (resource.group.as_str(), resource.version.as_str()) == ("", "v1")
}

/// Handles an already authorized request for such a resource.
pub(super) async fn serve(
    api: &Api,
    resource: &ResourceInfo,
    request: Request,
) -> Result<Response, Failure> {
    let of = (resource.resource.as_str(), resource.subresource.as_str());
    let method = request.method();
    let allowed = match of.1 {
        "log" => *method == Method::GET,
        "proxy" => *method != Method::CONNECT,
        _ => [Method::GET, Method::POST].contains(method),
    };
    if !allowed {
        return Err(Failure::no_method());
    }
    catch_up(api, resource).await?;
    if of.1 != "log" {
        let user = request.extensions().get::<User>().cloned();
        let uri = request.uri().clone();
        call_webhooks(api, resource, user, &uri).await?;
    }
    match of {
        ("pods", "log") => log::of_pod(api, resource, request).await,
        ("pods", "exec" | "attach") => upgrade::command(api, resource, request).await,
        ("pods", "portforward") => upgrade::port_forward(api, resource, request).await,
        ("pods", _) => proxy::to_pod(api, resource, request).await,
        ("services", _) => proxy::to_service(api, resource, request).await,
        _ => proxy::to_node(api, resource, request).await,
    }
}

/// Starts a command in a container for the server itself, on behalf of an already authorized user.
/// `options` is the query of an exec.
pub(super) async fn exec(
    api: &Api,
    resource: &ResourceInfo,
    user: Option<User>,
    options: &str,
) -> Result<Upgraded, Failure> {
    catch_up(api, resource).await?;
    let uri = proxy::uri(&format!("/exec?{options}"))?;
    call_webhooks(api, resource, user, &uri).await?;
    upgrade::start(api, resource, &uri).await
}

/// Waits for the newest view when this server's view does not have a node for the pod, because
/// another server may already have it. Otherwise the present view is sufficient, so that a running
/// pod can be reached without any other server.
async fn catch_up(api: &Api, resource: &ResourceInfo) -> Result<(), Failure> {
    let placed = |pod: &Pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
    let view = api.view();
    let pod = view.get::<Pod>(&resource.namespace, &resource.name);
    match resource.resource == "pods" && !pod.is_some_and(placed) {
        true => api.backend.barrier().await,
        false => Ok(()),
    }
}

/// Calls the admission webhooks to check whether a connection can be opened.
async fn call_webhooks(
    api: &Api,
    resource: &ResourceInfo,
    user: Option<User>,
    uri: &Uri,
) -> Result<(), Failure> {
    let view = api.view();
    let Some(info) = kinds::lookup_resource("", &resource.resource) else { return Ok(()) };
    let Some(user) = user.as_ref().filter(|_| ::admission::webhooks::concerns(&view, info)) else {
        return Ok(());
    };
    // `services/{[scheme:]name[:port]}/proxy`
    let name = resource.name.split(':').nth(usize::from(resource.name.matches(':').count() > 1));
    let key = Key::new(info.group_kind(), &resource.namespace, name.unwrap_or_default());
    let attempt = Attempt {
        user,
        view: &view,
        info,
        api_version: "v1",
        subresource: &resource.subresource,
        live: view.object(&key),
    };
    let options = connection_options(resource, uri)?;
    admission::call_without_object(api, &attempt, Some(&options), false).await.map(drop)
}

/// The options of a connection, in the form in which webhooks get them (`PodExecOptions`).
fn connection_options(resource: &ResourceInfo, uri: &Uri) -> Result<Value, Failure> {
    let of = match resource.resource.as_str() {
        "pods" => "Pod",
        "services" => "Service",
        _ => "Node",
    };
    let what = match resource.subresource.as_str() {
        "exec" => "Exec",
        "attach" => "Attach",
        "portforward" => "PortForward",
        _ => "Proxy",
    };
    let mut options = json!({ "kind": format!("{of}{what}Options"), "apiVersion": "v1" });
    if what == "Proxy" {
        options["path"] = uri.path().split("/proxy").nth(1).unwrap_or_default().into();
        return Ok(options);
    }
    for (name, text) in parameters(uri)? {
        match name.as_str() {
            "stdin" | "stdout" | "stderr" | "tty" => {
                options[name] = matches!(text.as_str(), "true" | "1").into();
            }
            "container" => options[name] = text.into(),
            "command" => match options["command"].as_array_mut() {
                Some(words) => words.push(text.into()),
                None => options["command"] = json!([text]),
            },
            _ => {}
        }
    }
    Ok(options)
}

/// The parameters of a query, in their order.
pub(super) fn parameters(uri: &Uri) -> Result<Vec<(String, String)>, Failure> {
    let Query(pairs) = Query::try_from_uri(uri)
        .map_err(|e| Failure::bad_request(format!("invalid query: {e}")))?;
    Ok(pairs)
}

#[cfg(test)]
mod tests;
