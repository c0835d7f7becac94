//! The network of the pods in Docker.
//!
//! Only some pods need it: those whose containers have users of their own or another runtime
//! ([`agent_core::pod::sandbox::NetworkMode::Engine`]). It uses the bridge that the agent made, so
//! nothing is lost when `docker network prune` removes it. Older agents had it for all pods, and
//! Docker made the bridge.

use bollard::{
    Docker,
    models::{Ipam, IpamConfig, NetworkCreateRequest, NetworkInspect},
};
use tokio::time::timeout;

use super::{DEADLINE, Error, Network};

/// Docker's option for the name of the bridge.
const BRIDGE_NAME: &str = "com.docker.network.bridge.name";

/// Docker's option for its own masquerading, which would hide the addresses of pods from other
/// nodes.
const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";

/// Docker's option for the largest packet of its containers.
const MTU: &str = "com.docker.network.driver.mtu";

/// Creates the network in Docker unless it exists.
pub(crate) async fn ensure(docker: &Docker, want: &Network, mtu: u32) -> Result<(), Error> {
    match inspect(docker, want).await? {
        Some(_) => Ok(()),
        None => create(docker, want, mtu).await,
    }
}

/// Removes the network if no container uses it; returns whether a network was removed. An error if
/// containers use a network with another range.
pub(super) async fn remove_unused(docker: &Docker, want: &Network) -> Result<bool, Error> {
    let Some(found) = inspect(docker, want).await? else { return Ok(false) };
    let containers = found.containers.as_ref().map_or(0, |all| all.len());
    if containers == 0 {
        return remove(docker, &want.bridge).await.map(|()| true);
    }
    match subnet(&found).unwrap_or_default() {
        range if range == want.pods.to_string() => Ok(false),
        found => {
            let (bridge, wanted) = (want.bridge.clone(), want.pods);
            Err(Error::InUse { bridge, found, wanted, pods: containers })
        }
    }
}

/// Removes the network, if it exists.
pub(super) async fn remove(docker: &Docker, name: &str) -> Result<(), Error> {
    let what = format!("remove the Docker network {name}");
    match within_deadline(&what, docker.remove_network(name)).await {
        Err(Error::Docker { cause, .. }) if is_absent(&cause) => Ok(()),
        other => other,
    }
}

async fn inspect(docker: &Docker, want: &Network) -> Result<Option<NetworkInspect>, Error> {
    let what = format!("look at the Docker network {}", want.bridge);
    match within_deadline(&what, docker.inspect_network(&want.bridge, None)).await {
        Ok(found) => Ok(Some(found)),
        Err(Error::Docker { cause, .. }) if is_absent(&cause) => Ok(None),
        Err(other) => Err(other),
    }
}

async fn create(docker: &Docker, want: &Network, mtu: u32) -> Result<(), Error> {
    let mtu = mtu.to_string();
    let options = [(BRIDGE_NAME, want.bridge.as_str()), (MASQUERADE, "false"), (MTU, &mtu)];
    let range = IpamConfig {
        subnet: Some(want.pods.to_string()),
        gateway: Some(want.pods.gateway().to_string()),
        ..IpamConfig::default()
    };
    let request = NetworkCreateRequest {
        name: want.bridge.clone(),
        driver: Some("bridge".into()),
        ipam: Some(Ipam { config: Some(vec![range]), ..Ipam::default() }),
        options: Some(options.map(|(k, v)| (k.to_owned(), v.to_owned())).into_iter().collect()),
        ..NetworkCreateRequest::default()
    };
    let what = format!("make the Docker network {} ({})", want.bridge, want.pods);
    within_deadline(&what, docker.create_network(request)).await.map(drop)
}

async fn within_deadline<T>(
    what: &str,
    call: impl Future<Output = Result<T, bollard::errors::Error>>,
) -> Result<T, Error> {
    match timeout(DEADLINE, call).await {
        Ok(answer) => answer.map_err(|cause| Error::Docker { what: what.to_owned(), cause }),
        Err(_) => Err(Error::TimedOut { what: what.to_owned() }),
    }
}

fn is_absent(cause: &bollard::errors::Error) -> bool {
    use bollard::errors::Error::DockerResponseServerError;
    matches!(cause, DockerResponseServerError { status_code: 404, .. })
}

fn subnet(found: &NetworkInspect) -> Option<String> {
    found.ipam.as_ref()?.config.as_ref()?.first()?.subnet.clone()
}
