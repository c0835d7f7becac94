//! Authenticates a request by the client's certificate, by a bearer token, or as anonymous, and
//! applies impersonation.

use admission::join_token;
use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, header},
    response::Response,
};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use k8s_openapi::api::core::v1::Secret;
use model::Timestamp;
use state::View;

use super::{
    Api, Failure, Peer, audit, authz,
    tokens::{self, Claims, Holder},
};
use crate::{
    User,
    caller::{ANONYMOUS, Impersonator, UNAUTHENTICATED, unauthorized},
};

/// Maximum size of a bearer token in bytes; a service account token is about 1 KiB.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// Maximum number of groups and extra values that one request can impersonate.
const IMPERSONATED_MAX: usize = 64;

/// The prefix of a subprotocol that carries a token.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

/// The group of users with a bootstrap token.
const BOOTSTRAPPERS: &str = "system:bootstrappers";

/// Authenticates a request and attaches a [`User`] to it. Returns 401 if a credential is invalid,
/// or if a request without credentials is for anything but health and version.
pub(super) async fn identify<F: Future<Output = Response>>(
    api: &Api,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    // These values are read before the first `await`: threads cannot share the body of a request.
    let peer = request.extensions().get::<Peer>().map(User::of);
    let token = bearer(request.headers()).map(str::to_owned);
    let token = token.or(protocol_token(request.headers_mut()));
    let is_open = authz::is_open(request.uri().path());
    let found = match peer {
        Some(user) => Ok(user),
        None => without_certificate(api, token, is_open).await,
    };
    let user = match found {
        Ok(user) => user,
        Err(failure) => return audit::refused(api, request, None, failure).await,
    };
    let user = match seen_as(api, &user, request.headers()) {
        Ok(None) => user,
        Ok(Some(wanted)) => {
            request.extensions_mut().insert(Impersonator(user));
            wanted
        }
        Err(failure) => return audit::refused(api, request, Some(user), failure).await,
    };
    let peer = Peer { user: user.name.clone(), groups: user.groups.clone() };
    if user.name == ANONYMOUS {
        request.extensions_mut().remove::<Peer>();
    } else {
        request.extensions_mut().insert(peer);
    }
    request.extensions_mut().insert(user);
    next(request).await
}

/// The user that a request impersonates, if any and if permitted.
fn seen_as(api: &Api, user: &User, headers: &HeaderMap) -> Result<Option<User>, Failure> {
    let Some(wanted) = impersonated(headers)? else { return Ok(None) };
    authz::may_be(&api.view(), user, &wanted)?;
    Ok(Some(wanted))
}

async fn without_certificate(
    api: &Api,
    token: Option<String>,
    is_open: bool,
) -> Result<User, Failure> {
    match token {
        Some(token) => {
            let holder = of_token(api, &token, &tokens::own()).await;
            holder.map(|holder| holder.user).ok_or_else(unauthorized)
        }
        None if is_open => Ok(User::anonymous()),
        None => Err(unauthorized()),
    }
}

/// The owner of a bearer token that is meant for one of `audiences`; `None` when it is not valid.
pub(super) async fn of_token(api: &Api, token: &str, audiences: &[String]) -> Option<Holder> {
    if token.len() > TOKEN_BYTES_MAX {
        return None;
    }
    let now = api.backend.now();
    let Some(signed) = api.backend.open_token(token) else {
        let known = bootstrapper(&api.view(), token, now);
        let user = match known {
            Some(user) => user,
            None => api.backend.log_in(token).await?.authenticated(),
        };
        // These tokens are only valid for this API: a bootstrap token has no audience, and an ID
        // token's audiences are the provider's names for this cluster.
        let meant = tokens::own().into_iter().filter(|own| audiences.contains(own));
        let audiences: Vec<String> = meant.collect();
        return (!audiences.is_empty()).then_some(Holder { user, audiences });
    };
    let claims: Claims = serde_json::from_slice(&signed).ok()?;
    match tokens::holder(&claims, &api.view(), audiences, now) {
        // The account may be so new that this server's view does not have it yet.
        None if claims.is_current(now) => {
            api.backend.barrier().await.ok()?;
            tokens::holder(&claims, &api.view(), audiences, now)
        }
        found => found,
    }
}

/// The token of `Authorization: Bearer …`.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let text = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = text.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// The token in the WebSocket subprotocols, the only place where a browser can put one:
/// `base64url.bearer.authorization.k8s.io.<token>`. It is removed, because the other subprotocols
/// are forwarded to the agent.
fn protocol_token(headers: &mut HeaderMap) -> Option<String> {
    let lines = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    let offered = lines.filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(','));
    let (tokens, others): (Vec<&str>, Vec<&str>) =
        offered.map(str::trim).partition(|name| name.starts_with(TOKEN_PROTOCOL));
    let encoded = tokens.first()?.strip_prefix(TOKEN_PROTOCOL)?.trim_end_matches('=');
    let token = BASE64_URL_SAFE_NO_PAD.decode(encoded).ok();
    let others = HeaderValue::from_str(&others.join(", ")).ok().filter(|others| !others.is_empty());
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    headers.extend(others.map(|others| (header::SEC_WEBSOCKET_PROTOCOL, others)));
    // A malformed token must not be treated as no token.
    Some(token.and_then(|token| String::from_utf8(token).ok()).unwrap_or_default())
}

/// The owner of a bootstrap token `id.secret`
/// (kubernetes.io/docs/reference/access-authn-authz/bootstrap-tokens).
fn bootstrapper(view: &View, token: &str, now: Timestamp) -> Option<User> {
    let (id, _) = token.split_once('.')?;
    let stored: &Secret = view.get("kube-system", &format!("bootstrap-token-{id}"))?;
    if stored.type_.as_deref() != Some(join_token::TYPE)
        || stored.metadata.deletion_timestamp.is_some()
    {
        return None;
    }
    let field = |name: &str| {
        let bytes = stored.data.as_ref().and_then(|data| data.get(name));
        bytes.and_then(|bytes| std::str::from_utf8(&bytes.0).ok()).unwrap_or_default()
    };
    let good = field("token-id") == id
        && join_token::is_stored(stored, token)
        && field("usage-bootstrap-authentication") == "true"
        && lasts(field("expiration"), now);
    let extra = field("auth-extra-groups").split(',').map(str::trim);
    let extra = extra.filter(|group| group.starts_with("system:bootstrappers:"));
    let groups = std::iter::once(BOOTSTRAPPERS).chain(extra).map(str::to_owned).collect();
    good.then(|| User::named(&format!("system:bootstrap:{id}"), groups).authenticated())
}

/// Whether a token that expires at `expiration` is still valid; one without a time never expires.
fn lasts(expiration: &str, now: Timestamp) -> bool {
    let at = expiration.parse::<k8s_openapi::jiff::Timestamp>();
    expiration.is_empty() || at.is_ok_and(|at| at.as_millisecond() > now.0)
}

/// The user that a request asks to impersonate: `Impersonate-User`, `-Group`, `-Uid`, `-Extra-…`.
fn impersonated(headers: &HeaderMap) -> Result<Option<User>, Failure> {
    let bad = |text: &str| Failure::bad_request(text);
    let mut user = User::default();
    let (mut named, mut more, mut count) = (false, false, 0);
    for (name, value) in headers {
        let Some(what) = name.as_str().strip_prefix("impersonate-") else { continue };
        let value = value.to_str().map_err(|_| bad("an Impersonate header is not ASCII"))?;
        count += 1;
        match what {
            "user" if !value.is_empty() => (named, user.name) = (true, value.to_owned()),
            "user" => {}
            "group" => user.groups.push(value.to_owned()),
            "uid" => user.uid = value.to_owned(),
            _ => {
                let Some(key) = what.strip_prefix("extra-") else { continue };
                user.extra.entry(unescaped(key)).or_default().push(value.to_owned());
            }
        }
        more |= what != "user";
    }
    if count > IMPERSONATED_MAX {
        return Err(bad("too many Impersonate headers: at most 64"));
    }
    match (named, more) {
        (false, false) => Ok(None),
        (false, true) => Err(Failure::internal(
            "requested groups, uid or extra without impersonating a user: send Impersonate-User",
        )),
        (true, _) => Ok(Some(completed(user))),
    }
}

/// Adds the groups implied by the name of an impersonated user.
fn completed(mut user: User) -> User {
    let account = user.service_account().map(|(namespace, _)| namespace.to_owned());
    if let Some(namespace) = account.filter(|_| user.groups.is_empty()) {
        user.groups.push("system:serviceaccounts".to_owned());
        user.groups.push(format!("system:serviceaccounts:{namespace}"));
    }
    match user.name.as_str() {
        ANONYMOUS if user.is_in(UNAUTHENTICATED) => user,
        ANONYMOUS => {
            user.groups.push(UNAUTHENTICATED.to_owned());
            user
        }
        _ => user.authenticated(),
    }
}

/// The name of an extra value. Header names have no upper case and no slashes, so clients send them
/// percent-encoded.
fn unescaped(key: &str) -> String {
    crate::request::decoded(key).unwrap_or_else(|| key.to_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use k8s_openapi::{ByteString, apimachinery::pkg::apis::meta::v1::ObjectMeta};
    use model::{Object, RequestId};
    use state::{Command, Entry, Expect, Op, Part, State};

    use super::*;
    use crate::authz::questions;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);

    fn with_token(fields: &[(&str, &str)]) -> State {
        let field =
            |(name, text): &(&str, &str)| ((*name).to_owned(), ByteString(text.as_bytes().into()));
        let secret = Secret {
            metadata: ObjectMeta {
                name: Some("bootstrap-token-abcdef".into()),
                namespace: Some("kube-system".into()),
                ..ObjectMeta::default()
            },
            type_: Some("bootstrap.kubernetes.io/token".into()),
            data: Some(fields.iter().map(field).collect::<BTreeMap<_, _>>()),
            ..Secret::default()
        };
        let object = Object::of(&secret).unwrap();
        let put = Op::Put { object, expect: Expect::Absent, part: Part::Main };
        let mut state = State::default();
        state.apply(Entry::new(RequestId(1), NOW, vec![Command::Write(vec![put])]));
        state
    }

    #[test]
    fn bootstrap_token_is_checked_for_secret_expiry_and_usage() {
        let expires = NOW.plus_seconds(60).to_string();
        let good = [
            ("token-id", "abcdef"),
            ("token-secret", "0123456789abcdef"),
            ("usage-bootstrap-authentication", "true"),
            ("expiration", expires.as_str()),
            ("auth-extra-groups", "system:bootstrappers:blue,system:masters"),
        ];
        let state = with_token(&good);
        let user = bootstrapper(state.view(), "abcdef.0123456789abcdef", NOW).unwrap();
        assert_eq!(user.name, "system:bootstrap:abcdef");
        assert!(user.is_in("system:bootstrappers:blue") && user.is_in("system:authenticated"));
        assert!(!user.is_in("system:masters"), "a token gave itself a group");
        for bad in ["abcdef.0123456789abcdee", "abcdeg.0123456789abcdef", "abcdef", "", "a.b.c"] {
            assert_eq!(bootstrapper(state.view(), bad, NOW), None, "{bad}");
        }
        let late = NOW.plus_seconds(61);
        assert_eq!(bootstrapper(state.view(), "abcdef.0123456789abcdef", late), None, "expired");
        let other = with_token(&good[..2]);
        assert_eq!(bootstrapper(other.view(), "abcdef.0123456789abcdef", NOW), None, "another use");
    }

    #[test]
    fn bearer_token_is_extracted_from_websocket_subprotocols() {
        let take = |offered: &'static str| {
            let name = header::SEC_WEBSOCKET_PROTOCOL;
            let mut headers = HeaderMap::from_iter([(name, HeaderValue::from_static(offered))]);
            let token = protocol_token(&mut headers);
            let others = headers.values().next().map(|left| left.to_str().unwrap().to_owned());
            (token, others)
        };
        let some = |text: &str| Some(text.to_owned());
        let token = "base64url.bearer.authorization.k8s.io.YWJjLmRlZj8_, v4.channel.k8s.io";
        assert_eq!(take(token), (some("abc.def??"), some("v4.channel.k8s.io")));
        assert_eq!(take("a, b"), (None, some("a, b")));
        let bad = take("base64url.bearer.authorization.k8s.io.!");
        assert_eq!(bad, (some(""), None), "a wrong token is not a request without one");
    }

    fn seen_as(headers: &[(&'static str, &'static str)]) -> Result<Option<User>, Failure> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, value.parse().unwrap());
        }
        impersonated(&map)
    }

    #[test]
    fn impersonation_headers_are_parsed() {
        assert_eq!(seen_as(&[]), Ok(None));
        let jane = seen_as(&[
            ("impersonate-user", "jane"),
            ("impersonate-group", "dev"),
            ("impersonate-extra-acme.com%2fproject", "x"),
        ]);
        let jane = jane.unwrap().unwrap();
        assert_eq!(jane.groups, ["dev", "system:authenticated"]);
        assert_eq!(jane.extra["acme.com/project"], ["x"]);
        let actions: Vec<String> = questions(&jane)
            .iter()
            .map(|q| format!("{}/{}/{} {}", q.group, q.resource, q.subresource, q.name))
            .collect();
        let expected =
            ["/users/ jane", "/groups/ dev", "authentication.k8s.io/userextras/acme.com/project x"];
        assert_eq!(actions, expected);
        assert!(seen_as(&[("impersonate-group", "system:masters")]).is_err(), "groups alone");
    }
}
