//! The network of the pods in Docker.
//!
//! Only pods with a user namespace or another OCI runtime need it. It uses the bridge that the
//! agent created, so nothing is lost when `docker network prune` removes it. Older agents used it
//! for all pods, and let Docker create the bridge.

use bollard::{
    Docker,
    models::{Ipam, IpamConfig, NetworkCreateRequest, NetworkInspect},
};
use tokio::time::timeout;

use super::client::DockerRuntime;
use crate::{
    network::{DEADLINE, Error, Network},
    runtime::engine::NetworkService,
};

/// Docker's option for the name of the bridge.
const BRIDGE_NAME: &str = "com.docker.network.bridge.name";

/// Docker's option for its own masquerading, which would hide the addresses of pods from other
/// nodes.
const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";

/// Docker's option for the MTU of its containers.
const MTU: &str = "com.docker.network.driver.mtu";

impl NetworkService for DockerRuntime {
    async fn ensure_network(&self, want: &Network, mtu: u32) -> Result<(), Error> {
        match inspect(&self.client, want).await? {
            Some(_) => Ok(()),
            None => create(&self.client, want, mtu).await,
        }
    }

    async fn remove_unused_network(&self, want: &Network) -> Result<Option<String>, Error> {
        let Some(found) = inspect(&self.client, want).await? else { return Ok(None) };
        let containers = found.containers.as_ref().map_or(0, |all| all.len());
        if containers == 0 {
            self.remove_network(&want.bridge).await?;
            return Ok(Some(format!("removed the unused Docker network {}", want.bridge)));
        }
        match subnet(&found).unwrap_or_default() {
            range if range == want.pods.to_string() => Ok(None),
            found => {
                let (bridge, wanted) = (want.bridge.clone(), want.pods);
                Err(Error::InUse { bridge, found, wanted, pods: containers })
            }
        }
    }

    async fn remove_network(&self, name: &str) -> Result<(), Error> {
        let what = format!("cannot remove Docker network {name}");
        match within_deadline(&what, self.client.remove_network(name)).await {
            Err(error) if is_absent(&error) => Ok(()),
            other => other,
        }
    }
}

async fn inspect(docker: &Docker, want: &Network) -> Result<Option<NetworkInspect>, Error> {
    let what = format!("cannot inspect Docker network {}", want.bridge);
    match within_deadline(&what, docker.inspect_network(&want.bridge, None)).await {
        Ok(found) => Ok(Some(found)),
        Err(error) if is_absent(&error) => Ok(None),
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
    let what = format!("cannot create Docker network {} ({})", want.bridge, want.pods);
    within_deadline(&what, docker.create_network(request)).await.map(drop)
}

async fn within_deadline<T>(
    what: &str,
    call: impl Future<Output = Result<T, bollard::errors::Error>>,
) -> Result<T, Error> {
    match timeout(DEADLINE, call).await {
        Ok(answer) => {
            answer.map_err(|cause| Error::Engine { what: what.to_owned(), cause: cause.into() })
        }
        Err(_) => Err(Error::TimedOut { what: what.to_owned() }),
    }
}

fn is_absent(error: &Error) -> bool {
    use bollard::errors::Error::DockerResponseServerError;
    let Error::Engine { cause, .. } = error else { return false };
    matches!(cause.downcast_ref(), Some(DockerResponseServerError { status_code: 404, .. }))
}

fn subnet(found: &NetworkInspect) -> Option<String> {
    found.ipam.as_ref()?.config.as_ref()?.first()?.subnet.clone()
}
