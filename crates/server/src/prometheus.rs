//! A client of the Prometheus that the configuration names.

use std::{collections::BTreeMap, time::Duration};

use axum::body::Bytes;
use controllers::autoscaler::{self, Series};
use hyper::{Request, Uri, header};
use model::Quantity;
use pki::RequestLimits;
use serde::Deserialize;

use crate::Error;

/// The limits for one Prometheus response: the metrics of a thousand pods take about 100 KiB.
const LIMITS: RequestLimits = RequestLimits {
    connect: Duration::from_secs(2),
    answer: Duration::from_secs(5),
    bytes: 4 << 20,
};

/// The Prometheus with the metrics that the cluster does not measure itself.
#[derive(Clone, Debug)]
pub(crate) struct Prometheus {
    /// `10.0.0.5:9090`
    address: String,
    /// The part of the URL's path before `/api/v1/query`.
    path: String,
}

impl Prometheus {
    /// Reads the URL of a Prometheus, without connecting to it.
    pub(crate) fn new(url: &str) -> Result<Self, Error> {
        let wrong = |why: &str| Error::Config(format!("autoscaling.prometheus: {url:?}: {why}"));
        let uri: Uri = url.parse().map_err(|_| wrong("invalid URL"))?;
        let host = uri.host().filter(|host| !host.is_empty());
        match (uri.scheme_str(), host) {
            (Some("http"), Some(host)) => Ok(Self {
                address: format!("{host}:{}", uri.port_u16().unwrap_or(80)),
                path: uri.path().trim_end_matches('/').to_owned(),
            }),
            _ => Err(wrong("must have the form http://host:port")),
        }
    }

    /// The result of one query, or why it failed.
    pub(crate) async fn ask(&self, query: &str) -> Result<Vec<Series>, String> {
        let text = autoscaler::escaped(query);
        let (status, body) = self.get(&format!("/api/v1/query?query={text}")).await?;
        read(&body).map_err(|why| format!("Prometheus at {} ({status}): {why}", self.address))
    }

    /// The response to a request for a path of the API.
    pub(crate) async fn get(&self, path: &str) -> Result<(hyper::StatusCode, Bytes), String> {
        let request = Request::get(format!("{}{path}", self.path))
            .header(header::HOST, &self.address)
            .body(Bytes::new())
            .map_err(|e| e.to_string())?;
        let answer = pki::request(None, &self.address, request, LIMITS).await;
        let answer = answer.map_err(|e| format!("Prometheus at {}: {e}", self.address))?;
        let status = answer.status;
        let body = answer.body().map_err(|e| format!("Prometheus at {}: {e}", self.address))?;
        Ok((status, body.into()))
    }
}

/// A response from Prometheus' HTTP API.
#[derive(Deserialize)]
struct QueryResponse {
    #[serde(default)]
    error: String,
    data: Option<Data>,
}

#[derive(Deserialize)]
struct Data {
    #[serde(default)]
    result: Vec<Line>,
}

#[derive(Deserialize)]
struct Line {
    #[serde(default)]
    metric: BTreeMap<String, String>,
    /// The time, and the value as a text.
    value: (f64, String),
}

fn read(body: &[u8]) -> Result<Vec<Series>, String> {
    let parsed: QueryResponse =
        serde_json::from_slice(body).map_err(|e| format!("cannot parse the response: {e}"))?;
    let data = parsed.data.filter(|_| parsed.error.is_empty()).ok_or(parsed.error)?;
    let series = |mut line: Line| {
        // `NaN` and `+Inf` cannot be used to compute a replica count.
        let value = line.value.1.parse::<f64>().ok().filter(|value| value.is_finite())?;
        let milli = Quantity::parse(&format!("{:.3}", value.max(0.0))).ok()?.as_milli();
        Some(Series { pod: line.metric.remove("pod").unwrap_or_default(), milli })
    };
    Ok(data.result.into_iter().filter_map(series).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_query_responses_are_parsed() {
        let text = r#"{"status":"success","data":{"resultType":"vector","result":[
            {"metric":{"pod":"web-1"},"value":[1700000000.1,"1.2346"]},
            {"metric":{"pod":"web-2"},"value":[1700000000.1,"NaN"]},
            {"metric":{},"value":[1700000000.1,"2e3"]}]}}"#;
        let series = |pod: &str, milli| Series { pod: pod.to_owned(), milli };
        assert_eq!(read(text.as_bytes()), Ok(vec![series("web-1", 1235), series("", 2_000_000)]));
        let text = r#"{"status":"error","errorType":"bad_data","error":"parse error"}"#;
        assert_eq!(read(text.as_bytes()), Err("parse error".to_owned()));
        assert!(read(b"<html>").is_err());
        assert_eq!(autoscaler::escaped("sum({a=\"b c\"})"), "sum%28%7Ba%3D%22b%20c%22%7D%29");
    }

    /// A process that is stopped at the end of the test.
    struct Running(std::process::Child);

    impl Drop for Running {
        fn drop(&mut self) {
            if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
                eprintln!("prometheus: {error}");
            }
        }
    }

    /// A real Prometheus that scrapes its own metrics under the name of a pod.
    #[tokio::test]
    async fn pod_metrics_are_queried_from_a_real_prometheus() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("prometheus.yml");
        let text = format!(
            "global: {{scrape_interval: 1s}}\nscrape_configs:\n- job_name: own\n  \
             static_configs: [{{targets: ['{free}'], labels: {{namespace: shop, pod: web-1}}}}]\n"
        );
        std::fs::write(&config, text).unwrap();
        let started = std::process::Command::new("prometheus")
            .arg(format!("--config.file={}", config.display()))
            .arg(format!("--storage.tsdb.path={}", dir.path().join("data").display()))
            .arg(format!("--web.listen-address={free}"))
            .stderr(std::process::Stdio::null())
            .spawn();
        let Ok(child) = started else {
            testutil::skip(&testutil::test_name(), testutil::Missing::Setup, "needs prometheus");
            return;
        };
        let _running = Running(child);
        let prometheus = Prometheus::new(&format!("http://{free}")).unwrap();
        let of_pods = r#"sum by (pod) ({__name__="up",namespace="shop"})"#;
        let expected = Ok(vec![Series { pod: "web-1".to_owned(), milli: 1000 }]);
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        loop {
            let found = prometheus.ask(of_pods).await;
            if found == expected {
                break;
            }
            assert!(tokio::time::Instant::now() < deadline, "{found:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(prometheus.ask(r#"sum({__name__="nobody-tells"})"#).await, Ok(vec![]));
        let wrong = prometheus.ask("sum(").await.unwrap_err();
        assert!(wrong.contains("400") && wrong.contains("parse error"), "{wrong}");
    }

    #[test]
    fn unsupported_prometheus_url_is_rejected() {
        let found = Prometheus::new("http://10.0.0.5:9090/prom/").unwrap();
        assert_eq!((found.address.as_str(), found.path.as_str()), ("10.0.0.5:9090", "/prom"));
        for wrong in ["https://10.0.0.5", "10.0.0.5:9090", "http://", ""] {
            assert!(Prometheus::new(wrong).is_err(), "{wrong}");
        }
    }
}
