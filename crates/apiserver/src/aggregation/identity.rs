//! The headers that identify the user to an extension server.

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, Method, header},
};

use crate::{
    Failure, User, audit::id::AuditId, authz::MASTERS, headers::AUDIT_ID, streams::strip_hop_by_hop,
};

/// The user of the servers' own requests, as in Kubernetes.
const AGGREGATOR: &str = "system:kube-aggregator";

/// A request from the server itself to an extension server, accepting JSON.
pub fn as_aggregator(method: Method, target: &str) -> Result<Request, Failure> {
    let request = Request::builder().method(method).uri(target);
    let request = request.header(header::ACCEPT, "application/json").body(Body::empty());
    let request = request.map_err(|e| Failure::bad_request(format!("{target:?}: {e}")))?;
    on_behalf_of(&User::named(AGGREGATOR, vec![MASTERS.to_owned()]).authenticated(), request)
}

/// The request for an extension server: with `user` in place of the client's credentials.
pub(super) fn on_behalf_of(user: &User, request: Request) -> Result<Request, Failure> {
    let (mut parts, body) = request.into_parts();
    let upgrade = parts.headers.get(header::UPGRADE).cloned();
    strip_hop_by_hop(&mut parts.headers);
    let harmless = parts.headers.iter().filter(|(name, _)| !is_credential(name));
    let mut headers: HeaderMap =
        harmless.map(|(name, value)| (name.clone(), value.clone())).collect();
    if let Some(upgrade) = upgrade {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, upgrade);
    }
    if let Some(AuditId(id)) = parts.extensions.get() {
        headers.insert(AUDIT_ID, id.clone());
    }
    name_user(user, &mut headers)?;
    let mut forwarded = Request::new(body);
    *forwarded.method_mut() = parts.method;
    // The URI of an HTTP/2 request also has this server's scheme and host.
    *forwarded.uri_mut() = parts.uri.path_and_query().cloned().map(Into::into).unwrap_or_default();
    *forwarded.headers_mut() = headers;
    Ok(forwarded)
}

/// Whether a header identifies the caller. Some servers treat `_` in a name as `-`.
fn is_credential(name: &HeaderName) -> bool {
    let name = name.as_str().replace('_', "-");
    name == "authorization" || name.starts_with("x-remote-") || name.starts_with("impersonate-")
}

fn name_user(user: &User, headers: &mut HeaderMap) -> Result<(), Failure> {
    let mut add = |name: &str, text: &str| {
        // The receiver trims a value, and would then see another user or group.
        let value = HeaderValue::from_bytes(text.as_bytes()).ok().filter(|_| text == text.trim());
        let header = HeaderName::try_from(name).ok().zip(value);
        let added = header.and_then(|(name, value)| headers.try_append(name, value).ok());
        added.map(drop).ok_or_else(|| {
            Failure::forbidden(format!("{text:?} cannot be sent to an extension server as {name}"))
        })
    };
    add("x-remote-user", &user.name)?;
    if !user.uid.is_empty() {
        add("x-remote-uid", &user.uid)?;
    }
    user.groups.iter().try_for_each(|group| add("x-remote-group", group))?;
    user.extra.iter().try_for_each(|(key, values)| {
        let name = format!("x-remote-extra-{}", escaped(key));
        values.iter().try_for_each(|value| add(&name, value))
    })
}

/// Percent-encodes characters that a header name cannot carry, including uppercase letters.
fn escaped(key: &str) -> String {
    let one = |byte: u8| match byte {
        b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' => char::from(byte).to_string(),
        _ => format!("%{byte:02x}"),
    };
    key.bytes().map(one).collect()
}
