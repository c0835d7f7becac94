//! `mainstay dev url <service>`

use serde_json::Value;

use crate::cli::{
    Error,
    client::{Client, quoted},
    output,
};

pub(super) async fn print(client: &Client, namespace: &str, name: &str) -> Result<(), Error> {
    let name = name.rsplit('/').next().unwrap_or(name);
    let path = format!("/api/v1/namespaces/{}/services/{}", quoted(namespace), quoted(name));
    let urls = urls(&client.get(&path).await?);
    if urls.is_empty() {
        let text = format!("Service {namespace}/{name} has no cluster IP or no TCP port");
        return Err(Error::no(text).hint("reach one of its pods with `kubectl port-forward`"));
    }
    output::write(urls.concat().as_bytes())
}

/// A line for each TCP port of a Service. This host is a node, so it reaches cluster IPs.
fn urls(service: &Value) -> Vec<String> {
    let balancer = service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str();
    let address = balancer.or(service["spec"]["clusterIP"].as_str());
    let Some(address) = address.and_then(|ip| ip.parse::<std::net::IpAddr>().ok()) else {
        return Vec::new();
    };
    let url = |port: &Value| {
        let number = u16::try_from(port["port"].as_u64()?).ok()?;
        let is_tls = number == 443 || port["name"] == "https" || port["appProtocol"] == "https";
        let scheme = if is_tls { "https" } else { "http" };
        Some(format!("{scheme}://{}\n", std::net::SocketAddr::new(address, number)))
    };
    let ports = service["spec"]["ports"].as_array().into_iter().flatten();
    ports.filter(|port| port["protocol"] == "TCP").filter_map(url).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_tcp_port_of_a_service_with_an_address_has_a_url() {
        let ports = [(80, "TCP"), (443, "TCP"), (53, "UDP")]
            .map(|(port, protocol)| json!({ "port": port, "protocol": protocol }));
        let of = |ip: &str| urls(&json!({ "spec": { "clusterIP": ip, "ports": ports } })).concat();
        assert_eq!(of("10.96.0.7"), "http://10.96.0.7:80\nhttps://10.96.0.7:443\n");
        assert_eq!(of("fd00::7"), "http://[fd00::7]:80\nhttps://[fd00::7]:443\n");
        assert_eq!(of("None"), "");
    }
}
