//! The times that an ACME server requests: `Retry-After`, and renewal information (RFC 9773).

use std::time::Duration;

use anyhow::{Context, ensure};
use axum::body::Bytes;
use hyper::{Request, header};
use k8s_openapi::jiff;
use model::Timestamp;
use pki::{ExternalClient, RequestLimits};
use serde_json::Value;

/// The limits of one request; the documents have a few hundred bytes.
const LIMITS: RequestLimits = RequestLimits {
    connect: Duration::from_secs(10),
    answer: Duration::from_secs(30),
    bytes: 64 << 10,
};

/// The time in a `Retry-After` header, which has seconds or an HTTP date.
pub(crate) fn retry_after(value: &str, now: Timestamp) -> Option<Timestamp> {
    if let Ok(seconds) = value.parse::<u32>() {
        return Some(now.plus_seconds(seconds.into()));
    }
    let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(value).ok()?;
    Some(Timestamp(date.as_millisecond()))
}

/// The base URL of an ACME server's renewal information; `None` if it offers none.
pub(crate) async fn renewal_endpoint(
    client: &ExternalClient,
    directory: &str,
) -> anyhow::Result<Option<String>> {
    let directory = get(client, directory).await?;
    Ok(directory["renewalInfo"].as_str().map(|url| url.trim_end_matches('/').to_owned()))
}

/// The middle of the window in which the ACME server wants a certificate to be renewed.
pub(crate) async fn renewal_time(
    client: &ExternalClient,
    endpoint: &str,
    id: &str,
) -> anyhow::Result<Timestamp> {
    let information = get(client, &format!("{endpoint}/{id}")).await?;
    let time = |name: &str| {
        let text = information["suggestedWindow"][name].as_str();
        let text = text.with_context(|| format!("suggestedWindow.{name} is missing"))?;
        anyhow::Ok(text.parse::<jiff::Timestamp>().map_err(anyhow::Error::msg)?.as_millisecond())
    };
    let (start, end) = (time("start")?, time("end")?);
    ensure!(start < end, "suggestedWindow must end after it starts");
    Ok(Timestamp(start.midpoint(end)))
}

async fn get(client: &ExternalClient, url: &str) -> anyhow::Result<Value> {
    let request = Request::get(url)
        .header(header::USER_AGENT, concat!("mainstay/", env!("CARGO_PKG_VERSION")))
        .body(Bytes::new())?;
    let answer = client.ask(request, LIMITS).await?;
    ensure!(answer.status.is_success(), "{url} returned {}", answer.status);
    Ok(serde_json::from_slice(&answer.body()?)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::mock_host::{MockHost, response};

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let at = |value| retry_after(value, Timestamp(1000));
        assert_eq!(at("120"), Some(Timestamp(121_000)));
        assert_eq!(at("Thu, 01 Jan 1970 00:01:00 GMT"), Some(Timestamp(60_000)));
        assert_eq!((at("-1"), at("soon")), (None, None));
    }

    #[tokio::test]
    async fn the_renewal_time_is_in_the_suggested_window() {
        let host = MockHost::https(|request| {
            let window = |start, end| json!({ "suggestedWindow": { "start": start, "end": end } });
            let body = match request.split(' ').nth(1).unwrap() {
                "/directory" => json!({ "renewalInfo": "https://ca.test/ari/" }),
                "/a.1" => window("1970-01-01T00:01:00Z", "1970-01-01T00:03:00Z"),
                "/a.2" => window("1970-01-01T00:03:00Z", "1970-01-01T00:01:00Z"),
                _ => json!({}),
            };
            response("200 OK", "", &body.to_string())
        })
        .await;
        let (client, url) = (ExternalClient::new(Some(host.anchors.client().unwrap())), &host.url);
        let endpoint = renewal_endpoint(&client, &format!("{url}/directory")).await.unwrap();
        assert_eq!(endpoint.as_deref(), Some("https://ca.test/ari"));
        assert_eq!(renewal_endpoint(&client, &format!("{url}/other")).await.unwrap(), None);
        assert_eq!(renewal_time(&client, url, "a.1").await.unwrap(), Timestamp(120_000));
        assert!(renewal_time(&client, url, "a.2").await.is_err());
        assert!(renewal_time(&client, url, "a.3").await.is_err());
    }
}
