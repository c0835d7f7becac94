//! The audit event of a request: an `Event` of `audit.k8s.io/v1`, as a value. Pure
//! (kubernetes.io/docs/reference/config-api/apiserver-audit.v1).

use std::net::{IpAddr, SocketAddr};

use axum::{
    body::Bytes,
    extract::{ConnectInfo, Request},
    http::header,
    response::Response,
};
use model::Timestamp;
use serde_json::{Map, Value, json};

use crate::{
    RequestInfo, ResourceInfo, User, audit::id::AuditId, authz::Decision, caller::Impersonator,
    codec, failure::FailureReason, fairness, request::decoded,
};

/// Maximum size of a logged body in bytes; larger bodies are omitted, and an annotation records
/// that.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Maximum size of the path and query in an event, in bytes.
const URI_BYTES_MAX: usize = 8 << 10;

/// Maximum size of the `User-Agent` header in an event, in bytes, as in Kubernetes.
const AGENT_BYTES_MAX: usize = 1024;

/// The text that replaces a secret value.
const REDACTED: &str = "REDACTED";

/// Words in the names of query parameters whose values are secret.
const SECRET_WORDS: [&str; 6] = ["token", "password", "passwd", "secret", "signature", "apikey"];

/// Kinds whose objects carry credentials.
const SECRET_KINDS: [&str; 4] = ["Secret", "ConfigMap", "TokenRequest", "TokenReview"];

/// How much of a request is logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuditLevel {
    /// The user, the request, the time and the result.
    #[default]
    Metadata,
    /// The request's body too, unless it carries credentials.
    Request,
}

/// The stage of a request at which an event is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The request has arrived, and its handler has not started.
    RequestReceived,
    /// The headers of a long-running response were sent; the body follows.
    ResponseStarted,
    /// The response is complete.
    ResponseComplete,
    /// The handler panicked.
    Panic,
}

/// The details of a request on arrival.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct RequestFacts {
    /// The `Audit-Id` of the response.
    pub(super) id: String,
    pub(super) info: RequestInfo,
    /// Path and query.
    pub(super) uri: String,
    /// The user; absent when a credential was invalid.
    pub(super) user: Option<User>,
    /// The user that the request impersonates.
    pub(super) seen_as: Option<User>,
    pub(super) source: Option<IpAddr>,
    pub(super) agent: String,
    pub(super) at: Timestamp,
}

/// The body of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RequestBody {
    pub(super) media: String,
    pub(super) bytes: Bytes,
}

/// An effect of a request that its path and body do not show, such as which node joined. Stored in
/// the response extensions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditAction(pub String);

/// The details of the response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ResponseDetails {
    pub(super) code: u16,
    /// The reason why the request failed.
    pub(super) failure: Option<FailureReason>,
    /// The authorization decision.
    pub(super) decision: Option<Decision>,
    pub(super) deed: Option<AuditAction>,
}

impl RequestFacts {
    /// Reads a request that [`identify`](crate::authn::identify) has seen.
    pub(super) fn of(request: &Request, at: Timestamp) -> Self {
        let extensions = request.extensions();
        let seen = extensions.get::<User>().cloned();
        let (user, seen_as) = match extensions.get::<Impersonator>() {
            Some(Impersonator(user)) => (Some(user.clone()), seen),
            None => (seen, None),
        };
        let agent = request.headers().get(header::USER_AGENT);
        let id = extensions.get::<AuditId>().and_then(|id| id.0.to_str().ok());
        let source = extensions.get::<ConnectInfo<SocketAddr>>();
        Self {
            id: id.unwrap_or_default().to_owned(),
            info: RequestInfo::read(request),
            // With HTTP/2 the URI has a scheme and a host too; Kubernetes writes neither.
            uri: request.uri().path_and_query().map(ToString::to_string).unwrap_or_default(),
            user,
            seen_as,
            source: source.map(|ConnectInfo(address)| address.ip().to_canonical()),
            agent: agent.and_then(|agent| agent.to_str().ok()).unwrap_or_default().to_owned(),
            at,
        }
    }

    /// Whether an event is written before the handler starts: a command in a container could stop
    /// the server before it writes the event.
    pub(super) fn is_logged_early(&self) -> bool {
        let acts = ["exec", "attach", "portforward", "proxy"];
        let of = |resource: &ResourceInfo| acts.contains(&resource.subresource.as_str());
        self.info.resource.as_ref().is_some_and(of)
    }
}

impl ResponseDetails {
    /// Reads a response.
    pub(super) fn of(response: &Response) -> Self {
        let extensions = response.extensions();
        Self {
            code: response.status().as_u16(),
            failure: extensions.get::<FailureReason>().cloned(),
            decision: extensions.get::<Decision>().cloned(),
            deed: extensions.get::<AuditAction>().cloned(),
        }
    }
}

/// The event of a request at a stage; `None` for frequent requests that change nothing: health,
/// version, and events, as in Kubernetes' own policy.
pub(super) fn event(
    request: &RequestFacts,
    sent: Option<&RequestBody>,
    answer: Option<&ResponseDetails>,
    level: AuditLevel,
    stage: Stage,
    at: Timestamp,
) -> Option<Value> {
    if fairness::is_health(&request.info) || is_event(&request.info) {
        return None;
    }
    let body = sent.filter(|sent| !sent.bytes.is_empty()).map(|sent| (sent, read(sent)));
    let secret = is_secret(&request.info)
        || body.as_ref().is_some_and(|(_, body)| body.as_ref().is_none_or(holds_secret));
    let mut event = Map::new();
    let mut put = |name: &str, value: Value| {
        event.insert(name.to_owned(), value);
    };
    put("kind", "Event".into());
    put("apiVersion", "audit.k8s.io/v1".into());
    put("auditID", request.id.as_str().into());
    put("stage", format!("{stage:?}").into());
    put("requestURI", cut(&redacted(&request.uri), URI_BYTES_MAX).into());
    put("verb", request.info.verb.into());
    put("user", user(request.user.as_ref().unwrap_or(&User::default())));
    if let Some(seen_as) = &request.seen_as {
        put("impersonatedUser", user(seen_as));
    }
    if let Some(source) = request.source {
        put("sourceIPs", json!([source]));
    }
    if !request.agent.is_empty() {
        put("userAgent", cut(&request.agent, AGENT_BYTES_MAX).into());
    }
    let value = body.as_ref().and_then(|(_, body)| body.as_ref());
    if let Some(resource) = &request.info.resource {
        put("objectRef", reference(resource, request.info.verb, value));
    }
    if let Some(answer) = answer {
        put("responseStatus", status(answer, secret));
    }
    put("requestReceivedTimestamp", json!(request.at.to_micro_time()));
    put("stageTimestamp", json!(at.to_micro_time()));
    let mut notes = Map::new();
    let mut written = AuditLevel::Metadata;
    if let (AuditLevel::Request, false, Some((sent, Some(body)))) = (level, secret, &body) {
        if sent.bytes.len() > BODY_BYTES_MAX {
            notes.insert("audit.k8s.io/truncated".to_owned(), "true".into());
        } else {
            written = AuditLevel::Request;
            put("requestObject", body.clone());
        }
    }
    put("level", format!("{written:?}").into());
    if let Some(decision) = answer.and_then(|answer| answer.decision.as_ref()) {
        let word = if decision.allowed { "allow" } else { "forbid" };
        notes.insert("authorization.k8s.io/decision".to_owned(), word.into());
        notes.insert("authorization.k8s.io/reason".to_owned(), decision.reason.as_str().into());
    }
    if let Some(AuditAction(deed)) = answer.and_then(|answer| answer.deed.as_ref()) {
        notes.insert("mainstay.io/deed".to_owned(), deed.as_str().into());
    }
    if !notes.is_empty() {
        put("annotations", notes.into());
    }
    Some(event.into())
}

fn is_event(info: &RequestInfo) -> bool {
    info.resource.as_ref().is_some_and(|resource| resource.resource == "events")
}

/// Whether the request is about a credential, or about an object that may hold one.
fn is_secret(info: &RequestInfo) -> bool {
    info.resource.as_ref().is_some_and(|resource| {
        matches!(resource.resource.as_str(), "secrets" | "configmaps" | "tokenreviews")
            || resource.subresource == "token"
    })
}

/// Whether a body contains, at any depth, an object that is or may contain a credential.
fn holds_secret(value: &Value) -> bool {
    match value {
        Value::Object(map) => {
            let kind = map.get("kind").and_then(Value::as_str).unwrap_or_default();
            SECRET_KINDS.contains(&kind) || map.values().any(holds_secret)
        }
        Value::Array(list) => list.iter().any(holds_secret),
        _ => false,
    }
}

/// The body as a value; `None` when it cannot be read. Patches are written in JSON or YAML too.
fn read(sent: &RequestBody) -> Option<Value> {
    let media = match sent.media.as_str() {
        media if media.contains("json") => "application/json",
        media if media.contains("yaml") => "application/yaml",
        media => media,
    };
    codec::decode(&sent.bytes, media).ok().map(|decoded| decoded.value)
}

fn user(user: &User) -> Value {
    let mut value = json!({ "username": user.name, "groups": user.groups });
    if !user.uid.is_empty() {
        value["uid"] = user.uid.as_str().into();
    }
    if !user.extra.is_empty() {
        value["extra"] = json!(user.extra);
    }
    value
}

/// The object of the request. For a new object, the name and UID come from the body, since the path
/// has neither.
fn reference(resource: &ResourceInfo, verb: &str, body: Option<&Value>) -> Value {
    let body = body.filter(|_| matches!(verb, "create" | "update"));
    let meta = |name: &str| {
        let text = body.and_then(|body| body.get("metadata")?.get(name)?.as_str());
        text.unwrap_or_default().to_owned()
    };
    let path = |part: &str| decoded(part).unwrap_or_else(|| part.to_owned());
    let name = match path(&resource.name) {
        name if name.is_empty() => meta("name"),
        name => name,
    };
    let fields = [
        ("resource", resource.resource.clone()),
        ("namespace", path(&resource.namespace)),
        ("name", name),
        ("uid", meta("uid")),
        ("apiGroup", resource.group.clone()),
        ("apiVersion", resource.version.clone()),
        ("resourceVersion", meta("resourceVersion")),
        ("subresource", resource.subresource.clone()),
    ];
    let fields = fields.into_iter().filter(|(_, text)| !text.is_empty());
    fields.map(|(name, text)| (name.to_owned(), text.into())).collect::<Map<_, _>>().into()
}

/// The result of the request, without the message when that may quote a secret body.
fn status(answer: &ResponseDetails, secret: bool) -> Value {
    let mut status = json!({ "metadata": {}, "code": answer.code });
    if let Some(failure) = &answer.failure {
        status["status"] = "Failure".into();
        status["reason"] = failure.reason.into();
        if !secret && answer.code != 400 {
            status["message"] = failure.message.as_str().into();
        }
    }
    status
}

/// A path and query without the values of parameters with secret names.
fn redacted(uri: &str) -> String {
    let Some((path, query)) = uri.split_once('?') else { return uri.to_owned() };
    let hidden = |pair: &str| {
        let (name, _) = pair.split_once('=')?;
        let plain = decoded(name).unwrap_or_else(|| name.to_owned()).to_lowercase();
        let secret = SECRET_WORDS.iter().any(|word| plain.replace(['-', '_'], "").contains(word));
        secret.then(|| format!("{name}={REDACTED}"))
    };
    let pairs: Vec<String> =
        query.split('&').map(|pair| hidden(pair).unwrap_or_else(|| pair.to_owned())).collect();
    format!("{path}?{}", pairs.join("&"))
}

/// Truncates a text, and marks it if truncated.
fn cut(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let mark = "...TRUNCATED";
    let mut end = bytes_max - mark.len();
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{mark}", &text[..end])
}
