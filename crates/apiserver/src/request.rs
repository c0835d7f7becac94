//! The attributes of a request, from its method, path and query, for authorization, audit and
//! metrics (kubernetes.io/docs/reference/access-authn-authz/authorization).

use axum::http::Request;

use crate::query::{Query, percent_decoded};

/// The attributes of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestInfo {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`; the HTTP
    /// method in lower case for a path that is not a resource.
    pub verb: &'static str,
    /// The request path.
    pub path: String,
    /// The resource; `None` for `/version`, `/apis`, `/openapi/v3` and the like.
    pub resource: Option<ResourceInfo>,
}

/// The resource of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceInfo {
    /// `apps`; empty for the core group.
    pub group: String,
    /// `v1`
    pub version: String,
    /// `deployments`
    pub resource: String,
    /// `status`, `log`; empty for the object itself.
    pub subresource: String,
    /// The rest of the path behind the subresource (`pods/x/proxy/metrics/all`).
    pub rest: String,
    /// Empty for cluster-scoped resources, and for lists over all namespaces.
    pub namespace: String,
    /// Empty for collections.
    pub name: String,
}

/// Groups whose resources are not stored; they have routes of their own.
const OF_OTHERS: [&str; 3] = ["authentication.k8s.io", "authorization.k8s.io", "metrics.k8s.io"];

impl ResourceInfo {
    /// Whether the objects of the resource's group are stored.
    pub(crate) fn is_stored(&self) -> bool {
        !OF_OTHERS.contains(&self.group.as_str())
    }
}

/// Subresources of a namespace; any other word at their place is a resource in that namespace.
const OF_NAMESPACE: [&str; 2] = ["status", "finalize"];

/// The path of the web UI's terminal. It requires the same permission as `kubectl exec`, and is
/// audited the same way.
const TERMINAL: &str = "/mainstay/v1/terminal";

impl RequestInfo {
    /// Reads the attributes of an HTTP request.
    pub(super) fn read<B>(request: &Request<B>) -> Self {
        let (method, uri) = (request.method().as_str(), request.uri());
        Self::of(method, uri.path(), uri.query().unwrap_or_default())
    }

    /// Reads a request. `query` is the raw query string; it tells a watch from a list.
    pub fn of(method: &str, path: &str, query: &str) -> Self {
        if path == TERMINAL {
            return Self { verb: "create", path: path.to_owned(), resource: Some(exec(query)) };
        }
        let resource = resource(path);
        let verb = match &resource {
            Some((resource, old_watch)) => verb(method, resource, query, *old_watch),
            None => plain_verb(method),
        };
        Self { verb, path: path.to_owned(), resource: resource.map(|(resource, _)| resource) }
    }
}

/// The resource of a terminal, `pods/{name}/exec`; its pod is in the query.
fn exec(query: &str) -> ResourceInfo {
    let value = |name: &str| {
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        pairs.find(|(key, value)| *key == name && !value.is_empty()).map(|(_, value)| value)
    };
    ResourceInfo {
        version: "v1".to_owned(),
        resource: "pods".to_owned(),
        subresource: "exec".to_owned(),
        namespace: value("namespace").unwrap_or("default").to_owned(),
        name: value("pod").unwrap_or_default().to_owned(),
        ..ResourceInfo::default()
    }
}

/// Removes the last slash of a path: `/version/` equals `/version`. Paths behind a proxy keep it.
pub(super) fn without_last_slash<B>(mut request: Request<B>) -> Request<B> {
    let path = request.uri().path();
    let proxied = resource(path).is_some_and(|(resource, _)| resource.subresource == "proxy");
    let Some(bare) = path.strip_suffix('/').filter(|bare| !bare.is_empty() && !proxied) else {
        return request;
    };
    let bare = match request.uri().query() {
        Some(query) => format!("{bare}?{query}"),
        None => bare.to_owned(),
    };
    if let Ok(uri) = bare.parse() {
        *request.uri_mut() = uri;
    }
    request
}

/// The resource that a path names, and whether the path has the old form `/api/v1/watch/…`.
fn resource(path: &str) -> Option<(ResourceInfo, bool)> {
    let mut words = path.trim_matches('/').split('/').peekable();
    let group = match words.next()? {
        "api" => "",
        "apis" => words.next()?,
        _ => return None,
    };
    let version = words.next()?;
    let old_watch = words.next_if_eq(&"watch").is_some();
    let mut rest: Vec<&str> = words.collect();
    let mut namespace = "";
    // `/namespaces/x` and its subresources are the Namespace; longer paths are inside it.
    if rest.first() == Some(&"namespaces") && rest.len() > 2 && !OF_NAMESPACE.contains(&rest[2]) {
        namespace = rest[1];
        rest.drain(..2);
    } else if rest.first() == Some(&"namespaces") && rest.len() >= 2 {
        namespace = rest[1];
    }
    let resource = rest.first().filter(|word| !word.is_empty())?;
    let at = |n: usize| rest.get(n).copied().unwrap_or_default().to_owned();
    let info = ResourceInfo {
        group: group.to_owned(),
        version: version.to_owned(),
        resource: (*resource).to_owned(),
        subresource: at(2),
        rest: rest.get(3..).unwrap_or_default().join("/"),
        namespace: namespace.to_owned(),
        name: at(1),
    };
    Some((info, old_watch))
}

fn verb(method: &str, resource: &ResourceInfo, query: &str, old_watch: bool) -> &'static str {
    let collection = resource.name.is_empty();
    match method {
        "POST" => "create",
        "PUT" => "update",
        "PATCH" => "patch",
        "DELETE" if collection => "deletecollection",
        "DELETE" => "delete",
        "GET" | "HEAD" if old_watch || (collection && is_watch_query(query)) => "watch",
        "GET" | "HEAD" if collection => "list",
        "GET" | "HEAD" => "get",
        _ => plain_verb(method),
    }
}

fn is_watch_query(query: &str) -> bool {
    Query::parse(query).flag("watch").unwrap_or_default()
}

fn plain_verb(method: &str) -> &'static str {
    match method {
        "GET" => "get",
        "HEAD" => "head",
        "POST" => "post",
        "PUT" => "put",
        "PATCH" => "patch",
        "DELETE" => "delete",
        "OPTIONS" => "options",
        _ => "other",
    }
}

/// A part of a path, percent-decoded; `None` when it is not UTF-8.
pub(crate) fn decoded(part: &str) -> Option<String> {
    String::from_utf8(percent_decoded(part)).ok()
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn check(method: &str, target: &str, expected: Expect) {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let info = RequestInfo::of(method, path, query);
        let text = match &info.resource {
            None => format!("{} {}", info.verb, info.path),
            Some(r) => format!(
                "{} {}/{} {} sub={} rest={} ns={} name={}",
                info.verb,
                r.group,
                r.version,
                r.resource,
                r.subresource,
                r.rest,
                r.namespace,
                r.name
            ),
        };
        expected.assert_eq(&text);
    }

    #[test]
    fn request_info_is_parsed_from_method_and_path() {
        check("GET", "/version", expect!["get /version"]);
        check("GET", "/apis/apps/v1", expect!["get /apis/apps/v1"]);
        check("GET", "/api/v1/pods?watch=1", expect!["watch /v1 pods sub= rest= ns= name="]);
        check(
            "GET",
            "/api/v1/namespaces/a/pods/p/log?follow=true",
            expect!["get /v1 pods sub=log rest= ns=a name=p"],
        );
        check(
            "POST",
            "/api/v1/namespaces/a/services/http:s:80/proxy/b/c",
            expect!["create /v1 services sub=proxy rest=b/c ns=a name=http:s:80"],
        );
        check(
            "PUT",
            "/api/v1/namespaces/a/finalize",
            expect!["update /v1 namespaces sub=finalize rest= ns=a name=a"],
        );
        check(
            "DELETE",
            "/apis/apps/v1/namespaces/a/deployments",
            expect!["deletecollection apps/v1 deployments sub= rest= ns=a name="],
        );
        check(
            "GET",
            "/api/v1/watch/namespaces/a/pods",
            expect!["watch /v1 pods sub= rest= ns=a name="],
        );
        check("GET", "/api/v1/namespaces", expect!["list /v1 namespaces sub= rest= ns= name="]);
        check(
            "GET",
            "/mainstay/v1/terminal?columns=80&pod=web&namespace=shop",
            expect!["create /v1 pods sub=exec rest= ns=shop name=web"],
        );
    }
}
