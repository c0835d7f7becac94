//! Runs the probes that need no container engine.

use std::{net::IpAddr, time::Duration};

use agent_core::pod::probe::{Action, Outcome};

use super::{Purpose, grpc, http_get, http_get::connect};

/// Runs an HTTP or TCP action against a pod's address, or a sleep, within `timeout`.
pub async fn act(
    purpose: Purpose,
    action: &Action,
    ip: Option<IpAddr>,
    timeout: Duration,
) -> Outcome {
    let result = match action {
        Action::Sleep(span) => {
            tokio::time::sleep((*span).min(timeout)).await;
            return Outcome::Success;
        }
        Action::Unsupported(why) => return Outcome::Failure(why.clone()),
        Action::Exec(_) => {
            return Outcome::Failure("an exec action requires a container".to_owned());
        }
        Action::Tcp { host, port } => tokio::time::timeout(timeout, tcp(host, ip, *port)).await,
        Action::Grpc { port, service } => {
            tokio::time::timeout(timeout, grpc_check(ip, *port, service)).await
        }
        Action::Http { tls, host, port, path, headers } => {
            let get = async {
                let url = http_get::url(*tls, &target(host, ip)?, *port, path)?;
                http_get::run(purpose, url, headers).await
            };
            match tokio::time::timeout(timeout, get).await {
                Ok(Ok(Some(warning))) => return Outcome::Warning(warning),
                other => other.map(|result| result.map(drop)),
            }
        }
    };
    match result {
        Ok(Ok(())) => Outcome::Success,
        Ok(Err(message)) => Outcome::Failure(message),
        Err(_) => Outcome::Failure(format!("timed out after {}s", timeout.as_secs())),
    }
}

fn target(host: &Option<String>, ip: Option<IpAddr>) -> Result<String, String> {
    match (host, ip) {
        (Some(host), _) => Ok(host.clone()),
        (None, Some(ip)) => Ok(ip.to_string()),
        (None, None) => Err("the pod has no IP address".to_owned()),
    }
}

async fn tcp(host: &Option<String>, ip: Option<IpAddr>, port: u16) -> Result<(), String> {
    connect(&target(host, ip)?, port).await.map(drop)
}

async fn grpc_check(ip: Option<IpAddr>, port: u16, service: &str) -> Result<(), String> {
    grpc::check(connect(&target(&None, ip)?, port).await?, service).await
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A server that reads a request and responds with `answer`; it never responds when `answer` is
    /// empty.
    async fn server(answer: &'static str) -> u16 {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut kept = vec![];
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut buffer = [0; 1024];
                let _read = stream.read(&mut buffer).await;
                if !answer.is_empty() {
                    let _written = stream.write_all(answer.as_bytes()).await;
                }
                kept.push(stream);
            }
        });
        port
    }

    fn get(port: u16) -> Action {
        let (path, headers) = ("/ready".to_owned(), vec![]);
        Action::Http { tls: false, host: None, port, path, headers }
    }

    async fn check(action: Action, timeout_ms: u64) -> Result<(), String> {
        let ip = Some("127.0.0.1".parse().unwrap());
        match act(Purpose::Probe, &action, ip, Duration::from_millis(timeout_ms)).await {
            Outcome::Success | Outcome::Warning(_) => Ok(()),
            Outcome::Failure(why) => Err(why),
            Outcome::Unknown => Err("unknown".to_owned()),
        }
    }

    #[tokio::test]
    async fn http_probe_result_follows_the_status_code() {
        let ok = server("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
        assert_eq!(check(get(ok), 60_000).await, Ok(()));
        let busy = server("HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n").await;
        let failed = "HTTP probe failed with statuscode: 503".to_owned();
        assert_eq!(check(get(busy), 60_000).await, Err(failed));
    }

    #[tokio::test]
    async fn http_probe_times_out_and_tcp_probe_needs_no_response() {
        let silent = server("").await;
        assert_eq!(check(get(silent), 50).await, Err("timed out after 0s".to_owned()));
        assert_eq!(check(Action::Tcp { host: None, port: silent }, 60_000).await, Ok(()));
    }

    #[tokio::test]
    async fn probe_fails_on_a_closed_port_or_missing_pod_ip() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        drop(listener);
        let why = check(Action::Tcp { host: None, port }, 60_000).await.unwrap_err();
        assert!(why.starts_with(&format!("dial tcp 127.0.0.1:{port}: ")), "{why}");
        let none = act(Purpose::Probe, &get(port), None, Duration::from_secs(60)).await;
        assert_eq!(none, Outcome::Failure("the pod has no IP address".to_owned()));
    }

    #[tokio::test]
    async fn redirect_that_is_not_followed_is_a_warning() {
        let port = server("HTTP/1.1 302 Found\r\ncontent-length: 5\r\n\r\nlogin").await;
        let outcome =
            act(Purpose::Probe, &get(port), Some([127, 0, 0, 1].into()), Duration::from_secs(30))
                .await;
        assert_eq!(
            outcome,
            Outcome::Warning("Probe terminated redirects, Response body: login".into())
        );
    }
}
