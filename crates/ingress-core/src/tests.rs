//! Routes for given objects, and properties of all routes.

mod access;
mod gateway;

use std::{collections::BTreeMap, sync::Arc};

use expect_test::{Expect, expect};
use model::{Object, Objects};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{CertificateState, Decision, Request, Route, Routes, host_of, normal_path};

fn objects(values: impl IntoIterator<Item = Value>) -> Objects {
    values.into_iter().map(|value| Object::from_value(&value).unwrap()).collect()
}

/// A Service whose port 80, called `http`, leads to port 8080 of these addresses.
fn service(name: &str, endpoints: &[Value]) -> [Value; 2] {
    let meta = json!({ "name": name, "namespace": "shop" });
    [
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": meta,
            "spec": { "ports": [
                { "name": "metrics", "port": 9090 },
                { "name": "http", "port": 80, "targetPort": 8080 },
            ] },
        }),
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {
                "name": format!("{name}-1"), "namespace": "shop",
                "labels": { "kubernetes.io/service-name": name },
            },
            "ports": [{ "name": "metrics", "port": 9090 }, { "name": "http", "port": 8080 }],
            "endpoints": endpoints,
        }),
    ]
}

fn ready(address: &str) -> Value {
    json!({ "addresses": [address], "conditions": { "ready": true } })
}

fn web() -> [Value; 2] {
    service("web", &[ready("10.244.0.5")])
}

fn path(kind: &str, path: &str, service: &str) -> Value {
    let backend = json!({ "service": { "name": service, "port": { "number": 80 } } });
    json!({ "pathType": kind, "path": path, "backend": backend })
}

fn ingress(name: &str, host: &str, paths: &[Value]) -> Value {
    let meta = json!({ "name": name, "namespace": "shop" });
    let rules = json!([{ "host": host, "http": { "paths": paths } }]);
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": meta,
        "spec": { "rules": rules },
    })
}

fn class(name: &str, controller: &str, is_default: bool) -> Value {
    let annotation = ("ingressclass.kubernetes.io/is-default-class", is_default.to_string());
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": { "name": name, "annotations": BTreeMap::from([annotation]) },
        "spec": { "controller": controller },
    })
}

fn check(values: impl IntoIterator<Item = Value>, expect: Expect) {
    expect.assert_eq(&Routes::of(&objects(values)).to_string());
}

fn found(routes: &Routes, host: &str, path: &str) -> Option<Arc<Route>> {
    routes.hosts.find(host, path, |_| true).map(|found| found.route.clone())
}

/// The Service that a request reaches, or `-`.
fn reached(routes: &Routes, host: &str, path: &str) -> String {
    found(routes, host, path).map_or("-".to_owned(), |route| route.service.clone())
}

#[test]
fn named_and_numbered_ports_resolve_to_ready_endpoints() {
    let by_name = json!({
        "pathType": "Prefix", "path": "/metrics",
        "backend": { "service": { "name": "web", "port": { "name": "metrics" } } },
    });
    let none = json!({
        "pathType": "Prefix", "path": "/none",
        "backend": { "service": { "name": "web", "port": { "number": 81 } } },
    });
    let waiting = json!({ "addresses": ["10.244.0.6"], "conditions": { "ready": false } });
    let web = service("web", &[ready("10.244.0.7"), waiting, ready("10.244.0.5")]);
    let paths = [path("Prefix", "/", "web"), by_name, none, path("Exact", "/x", "absent")];
    check(
        web.into_iter().chain([ingress("a", "Shop.example", &paths)]),
        expect![[r#"
            shop.example =/x → shop/absent Http
            shop.example /metrics/ → shop/web Http 10.244.0.5:9090 10.244.0.7:9090
            shop.example /none/ → shop/web Http
            shop.example / → shop/web Http 10.244.0.5:8080 10.244.0.7:8080
        "#]],
    );
}

#[test]
fn terminating_endpoints_are_used_only_when_none_is_ready() {
    let ending = json!({
        "addresses": ["10.244.0.6"],
        "conditions": { "ready": false, "serving": true, "terminating": true },
    });
    let over = json!({
        "addresses": ["10.244.0.9"],
        "conditions": { "ready": false, "serving": false, "terminating": true },
    });
    let all = |endpoints: &[Value]| {
        let ingress = ingress("a", "a.example", &[path("Prefix", "/", "web")]);
        service("web", endpoints).into_iter().chain([ingress])
    };
    check(
        all(&[ending.clone(), over.clone()]),
        expect![[r#"
            a.example / → shop/web Http 10.244.0.6:8080
        "#]],
    );
    check(
        all(&[ending, over, ready("10.244.0.5")]),
        expect![[r#"
            a.example / → shop/web Http 10.244.0.5:8080
        "#]],
    );
}

/// The table of kubernetes.io/docs/concepts/services-networking/ingress/#examples.
#[test]
fn path_matching_follows_the_kubernetes_documentation() {
    let rows = [
        ("Prefix", "/", "/anything", true),
        ("Exact", "/foo", "/foo", true),
        ("Exact", "/foo", "/bar", false),
        ("Exact", "/foo", "/foo/", false),
        ("Exact", "/foo/", "/foo", false),
        ("Prefix", "/foo", "/foo", true),
        ("Prefix", "/foo", "/foo/", true),
        ("Prefix", "/foo/", "/foo", true),
        ("Prefix", "/foo/", "/foo/", true),
        ("Prefix", "/aaa/bb", "/aaa/bbb", false),
        ("Prefix", "/aaa/bbb", "/aaa/bbb", true),
        ("Prefix", "/aaa/bbb/", "/aaa/bbb", true),
        ("Prefix", "/aaa/bbb", "/aaa/bbb/", true),
        ("Prefix", "/aaa/bbb", "/aaa/bbb/ccc", true),
        ("Prefix", "/aaa/bbb", "/aaa/bbbxyz", false),
        ("ImplementationSpecific", "/foo", "/foo/bar", true),
    ];
    for (kind, rule, target, fits) in rows {
        let rules = [ingress("a", "a.example", &[path(kind, rule, "web")])];
        let routes = Routes::of(&objects(rules));
        assert_eq!(found(&routes, "a.example", target).is_some(), fits, "{kind} {rule}: {target}");
    }
}

#[test]
fn longest_path_of_the_most_specific_host_wins() {
    let mut rest = ingress("z", "", &[path("Prefix", "/any", "any")]);
    rest["spec"]["defaultBackend"] = path("", "", "rest")["backend"].clone();
    let routes = Routes::of(&objects([
        ingress("a", "a.example", &[path("Prefix", "/", "root"), path("Prefix", "/b/c", "long")]),
        ingress("b", "a.example", &[path("Exact", "/b/c", "exact"), path("Prefix", "/b", "b")]),
        ingress("c", "*.example", &[path("Prefix", "/", "wild")]),
        ingress("d", "b.example", &[path("Prefix", "/only", "only")]),
        rest,
    ]));
    for (host, path, service) in [
        ("a.example", "/", "root"),
        ("a.example", "/b", "b"),
        ("a.example", "/b/c", "exact"),
        ("a.example", "/b/c/d", "long"),
        ("b.example", "/only/this", "only"),
        ("b.example", "/other", "wild"),
        ("c.example", "/", "wild"),
        // A wildcard matches one label.
        ("d.c.example", "/", "rest"),
        ("example", "/any/x", "any"),
        ("", "/", "rest"),
    ] {
        assert_eq!(reached(&routes, host, path), service, "{host}{path}");
    }
}

#[test]
fn the_older_ingress_wins() {
    let born = |name: &str, year: u32, service: &str| {
        let mut ingress = ingress(name, "a.example", &[path("Prefix", "/", service)]);
        ingress["metadata"]["creationTimestamp"] = format!("{year}-01-01T00:00:00Z").into();
        ingress
    };
    let all = [born("a", 2026, "new"), born("c", 2025, "second"), born("b", 2025, "first")];
    let routes = Routes::of(&objects(all));
    assert_eq!(reached(&routes, "a.example", "/"), "first");
}

/// What must not happen: two proxies that answer for the same Ingress, or none.
#[test]
fn ingress_of_another_class_is_ignored() {
    let of_class = |class: &str| {
        let mut ingress = ingress("a", "a.example", &[path("Prefix", "/", "web")]);
        if !class.is_empty() {
            ingress["spec"]["ingressClassName"] = class.into();
        }
        ingress
    };
    let annotated = |class: &str| {
        let mut ingress = of_class("");
        ingress["metadata"]["annotations"] = json!({ "kubernetes.io/ingress.class": class });
        ingress
    };
    let ours = class("mainstay", "mainstay.io/ingress", true);
    let other = class("other", "example.com/other", false);
    let default = class("other", "example.com/other", true);
    for (ingress, classes, is_own) in [
        (of_class(""), vec![], true),
        (of_class(""), vec![ours.clone(), other.clone()], true),
        (of_class(""), vec![default.clone()], false),
        (of_class("mainstay"), vec![ours.clone(), default], true),
        (of_class("nginx"), vec![ours.clone(), other.clone()], true),
        (of_class("other"), vec![ours.clone(), other.clone()], false),
        (annotated("other"), vec![ours, other], false),
    ] {
        let text = format!("{ingress} {classes:?}");
        let routes = Routes::of(&objects(classes.into_iter().chain([ingress])));
        assert_eq!(found(&routes, "a.example", "/").is_some(), is_own, "{text}");
    }
}

#[test]
fn backend_protocol_comes_from_app_protocol_or_annotation() {
    let with = |port: Option<&str>, annotations: Option<&str>| {
        let [mut service, slice] = web();
        if let Some(port) = port {
            service["spec"]["ports"][1]["appProtocol"] = port.into();
        }
        let mut ingress = ingress("a", "a.example", &[path("Prefix", "/", "web")]);
        if let Some(annotations) = annotations {
            let key = "nginx.ingress.kubernetes.io/backend-protocol";
            ingress["metadata"]["annotations"] = json!({ key: annotations });
        }
        let routes = Routes::of(&objects([service, slice, ingress]));
        format!("{:?}", found(&routes, "a.example", "/").unwrap().protocol)
    };
    assert_eq!(with(None, None), "Http");
    assert_eq!(with(Some("kubernetes.io/h2c"), None), "Http2");
    assert_eq!(with(Some("kubernetes.io/h2c"), Some("HTTPS")), "Https");
    assert_eq!(with(None, Some("GRPC")), "Http2");
    assert_eq!(with(None, Some("FCGI")), "Http");
}

#[test]
fn hosts_and_paths_are_normalized() {
    for (authority, host) in [
        ("Shop.Example:8080", "shop.example"),
        ("shop.example.", "shop.example"),
        ("[::1]:80", "[::1]"),
        ("", ""),
    ] {
        assert_eq!(host_of(authority), host);
    }
    for (path, normal) in [
        ("/a/b", Some("/a/b")),
        ("/a//b/", Some("/a/b/")),
        ("/open/%2e%2e/admin", Some("/admin")),
        ("/%61dmin/./x/..", Some("/admin/")),
        ("/a/..", Some("/")),
        ("/100%", Some("/100%")),
        ("/.well-known/x", Some("/.well-known/x")),
        ("/caf%C3%A9", Some("/café")),
        ("/../etc", None),
        ("/%ff", Some("/\u{fffd}")),
        ("/%e9/../admin", Some("/admin")),
        ("/%00", None),
    ] {
        assert_eq!(normal_path(path).as_deref(), normal, "{path}");
    }
}

fn any_path() -> impl Strategy<Value = String> {
    prop::collection::vec("[ab]{1,2}", 0..4).prop_map(|parts| format!("/{}", parts.join("/")))
}

proptest! {
    /// A request reaches the longest rule that matches it.
    #[test]
    fn longest_matching_path_always_wins(
        rules in prop::collection::vec((any_path(), any::<bool>()), 1..12),
        target in any_path(),
    ) {
        let paths: Vec<Value> = rules
            .iter()
            .map(|(rule, exact)| path(if *exact { "Exact" } else { "Prefix" }, rule, &format!("s{}", rule.len())))
            .collect();
        let routes = Routes::of(&objects([ingress("a", "a.example", &paths)]));
        let below = |rule: &str| rule == "/" || format!("{target}/").starts_with(&format!("{rule}/"));
        let fitting = rules.iter().filter(|(rule, exact)| if *exact { *rule == target } else { below(rule) });
        let longest = fitting.map(|(rule, _)| rule.len()).max();
        let found = found(&routes, "a.example", &target).map(|route| route.service.clone());
        prop_assert_eq!(found, longest.map(|length| format!("s{length}")));
    }

    /// A normal path has no `..` left that would lead to another directory.
    #[test]
    fn normalized_path_has_no_dot_dot_segments(path in "/[a./%2e]{0,12}") {
        if let Some(normal) = normal_path(&path) {
            prop_assert!(normal.starts_with('/') && !normal.contains("//"));
            prop_assert!(!normal.split('/').any(|element| element == ".."));
        }
    }
}

/// The decision for a request without TLS, from 192.0.2.7, with these headers.
fn decide(routes: &Routes, method: &str, url: &str, headers: &[(&str, &str)]) -> Decision {
    let (scheme, rest) = url.split_once("://").unwrap();
    let (host, target) = rest.split_at(rest.find('/').unwrap());
    let path = target.split('?').next().unwrap();
    routes.decide(&Request {
        host,
        authority: host,
        certificate: &|_| CertificateState::Absent,
        is_password_checked: false,
        path: &normal_path(path).unwrap(),
        target,
        method,
        client: "192.0.2.7".parse().unwrap(),
        is_tls: scheme == "https",
        https_port: 443,
        destination: host.parse().unwrap_or_else(|_| [192, 0, 2, 1].into()),
        port: if scheme == "https" { 443 } else { 80 },
        listener: if scheme == "https" { 443 } else { 80 },
        header: &|name| headers.iter().find(|(n, _)| *n == name).map(|(_, value)| *value),
        random: 30,
    })
}

/// The decision for a request, in one line.
fn shown(decision: Decision) -> String {
    let headers = |all: &[(&str, String)]| -> String {
        all.iter().map(|(name, value)| format!(" {name}: {value}")).collect()
    };
    match decision {
        Decision::Answer(answer) => format!("{}{}", answer.status, headers(&answer.headers)),
        Decision::Forward(forward) => {
            let target = forward.target.map_or(String::new(), |target| format!(" {target}"));
            format!("{}{target}{}", forward.route.service, headers(&forward.headers))
        }
        Decision::Proof(text) => text,
        Decision::Check(_) => "check".to_owned(),
    }
}

fn annotated(mut ingress: Value, annotations: &[(&str, &str)]) -> Value {
    let name = |name: &str| format!("nginx.ingress.kubernetes.io/{name}");
    let annotations: BTreeMap<String, &str> =
        annotations.iter().map(|(n, v)| (name(n), *v)).collect();
    ingress["metadata"]["annotations"] = json!(annotations);
    ingress
}

/// The decisions for requests to a site with these annotations.
fn site(rule: &str, annotations: &[(&str, &str)], requests: &[(&str, &str)]) -> Vec<String> {
    let site = ingress("a", "a.example", &[path("ImplementationSpecific", rule, "web")]);
    let routes = Routes::of(&objects(web().into_iter().chain([annotated(site, annotations)])));
    let ask = |(method, target): &(&str, &str)| {
        shown(decide(&routes, method, &format!("http://a.example{target}"), &[]))
    };
    requests.iter().map(ask).collect()
}

#[test]
fn rewrite_target_substitutes_capture_groups() {
    let below = site(
        "/api(/|$)(.*)",
        &[("rewrite-target", "/$2")],
        &[("GET", "/api/users/7?all=1"), ("GET", "/API"), ("GET", "/apis"), ("GET", "/api/a%20b")],
    );
    assert_eq!(below, ["web /users/7?all=1", "web /", "404", "web /a%20b"]);
    let all =
        site("/app", &[("rewrite-target", "/")], &[("GET", "/app/x?y"), ("GET", "/application")]);
    assert_eq!(all, ["web /?y", "web /"]);
    let plain = site("/v[0-9]+/", &[("use-regex", "true")], &[("GET", "/v2/x"), ("GET", "/vx/")]);
    assert_eq!(plain, ["web", "404"]);
    let broken = site("/(?=x)", &[("use-regex", "true")], &[("GET", "/x")]);
    assert_eq!(broken, ["503"]);
}

/// The rewritten targets are those of nginx 1.22 with the same `rewrite` directives.
#[test]
fn rewrites_work_as_in_nginx() {
    let rewritten = |rule, template, target| {
        site(rule, &[("rewrite-target", template)], &[("GET", target)]).remove(0)
    };
    assert_eq!(rewritten("/", "/", "/static/app.js"), "web", "the target equals the path");
    let below = |target| rewritten("/app(/|$)(.*)", "/$2", target);
    assert_eq!(below("/app/login?next=https://x.test/"), "web /login?next=https://x.test/");
    assert_eq!(below("/app/https://x.test"), "web /https:/x.test");
    assert_eq!(below("/app/a%3Fadmin=1"), "web /a%3Fadmin=1", "a path never becomes a query");
    assert_eq!(below("/app/caf%C3%A9%25"), "web /caf%C3%A9%25");
    assert_eq!(rewritten("/(.*)", "/find?q=$1", "/a%26b%20c?x"), "web /find?q=a%26b%20c&x");
    assert_eq!(rewritten("/(.*)", "/$1x?", "/a?dropped"), "web /ax");
    let moved = rewritten("/(.*)", "$scheme://new.$host/$1", "/a?b");
    assert_eq!(moved, "302 location: http://new.a.example/a?b");
    let long = format!("/{}", "a".repeat(9000));
    assert_eq!(rewritten("/(.*)", "/$1$1$1$1", &long), "414");
}

#[test]
fn longer_path_wins_over_a_shorter_regex_path() {
    let root = ingress("a", "a.example", &[path("Prefix", "/", "root")]);
    let api = ingress("b", "a.example", &[path("Prefix", "/api", "api")]);
    let routes = Routes::of(&objects([annotated(root, &[("use-regex", "true")]), api]));
    assert_eq!(reached(&routes, "a.example", "/api/x"), "api");
    assert_eq!(reached(&routes, "a.example", "/x"), "root");
}

#[test]
fn external_name_resolves_to_a_cluster_service_or_an_external_host() {
    let destination = |name: &str| {
        let alias = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": "alias", "namespace": "shop" },
            "spec": { "type": "ExternalName", "externalName": name },
        });
        let site = ingress("a", "a.example", &[path("Prefix", "/", "alias")]);
        let routes = Routes::of(&objects(web().into_iter().chain([alias, site])));
        let route = found(&routes, "a.example", "/").unwrap();
        let external = route.external.iter().map(|host| format!("{}:{}", host.name, host.port));
        route.endpoints.iter().map(ToString::to_string).chain(external).collect::<String>()
    };
    assert_eq!(destination("web.shop.svc.cluster.local."), "10.244.0.5:8080");
    assert_eq!(destination("web.shop"), "10.244.0.5:8080");
    assert_eq!(destination("other.shop.svc.cluster.local"), "");
    assert_eq!(destination("example.org"), "example.org:80");
}

#[test]
fn redirect_annotations_return_redirects() {
    let kept = [("temporal-redirect", "https://b.example$request_uri")];
    assert_eq!(site("/", &kept, &[("GET", "/x?y")]), ["302 location: https://b.example/x?y"]);
    let root = site("/", &[("app-root", "/home")], &[("GET", "/"), ("GET", "/x")]);
    assert_eq!(root, ["302 location: /home", "web"]);
    let gone = site("/", &[("permanent-redirect", "https://b.example")], &[("GET", "/x")]);
    assert_eq!(gone, ["301 location: https://b.example"]);
    let forced = site("/", &[("force-ssl-redirect", "true")], &[("GET", "/x?y")]);
    assert_eq!(forced, ["308 location: https://a.example/x?y"]);
}

/// What must not happen: a site that is sent to HTTPS never gets its first certificate.
#[test]
fn acme_challenge_is_served_before_redirects_and_auth() {
    let site = ingress("a", "a.example", &[path("Prefix", "/", "web")]);
    let site = annotated(site, &[("force-ssl-redirect", "true"), ("auth-type", "basic")]);
    let metadata = json!({ "name": "mainstay-acme-answers", "namespace": "kube-system" });
    let data = json!({ "token": "dG9rZW4ua2V5" });
    let answers =
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data });
    let routes = Routes::of(&objects(web().into_iter().chain([site, answers])));
    let ask = |path: &str| {
        let url = format!("http://a.example/.well-known/acme-challenge/{path}");
        shown(decide(&routes, "GET", &url, &[]))
    };
    assert_eq!(ask("token"), "token.key");
    assert!(ask("other").starts_with("308"), "{}", ask("other"));
}

#[test]
fn source_range_allowlist_and_denylist_are_enforced() {
    let outcome =
        |annotation, ranges| site("/", &[(annotation, ranges)], &[("GET", "/")]).remove(0);
    assert_eq!(outcome("whitelist-source-range", "10.0.0.0/8,192.0.2.0/24"), "web");
    assert_eq!(outcome("whitelist-source-range", "10.0.0.0/8"), "403");
    assert_eq!(outcome("denylist-source-range", "192.0.2.7"), "403");
}

#[test]
fn cors_headers_are_sent_only_to_allowed_origins() {
    let annotations = [
        ("enable-cors", "true"),
        ("cors-allow-origin", "https://*.b.example"),
        ("cors-allow-methods", "GET"),
        ("cors-allow-headers", "X-Own"),
    ];
    let site = annotated(ingress("a", "a.example", &[path("Prefix", "/", "web")]), &annotations);
    let routes = Routes::of(&objects(web().into_iter().chain([site])));
    let ask =
        |method, origin| shown(decide(&routes, method, "http://a.example/", &[("origin", origin)]));
    let allowed = "access-control-allow-origin: https://www.b.example \
                   access-control-allow-methods: GET access-control-allow-headers: X-Own \
                   access-control-max-age: 1728000 vary: Origin \
                   access-control-allow-credentials: true";
    assert_eq!(ask("OPTIONS", "https://www.b.example"), format!("204 {allowed}"));
    assert_eq!(ask("GET", "https://www.b.example"), format!("web {allowed}"));
    assert_eq!(ask("GET", "https://evil.example"), "web");
    assert_eq!(ask("GET", "https://x.www.b.example"), "web");
}

/// What must not happen: a site with a password that also answers requests without it.
#[test]
fn basic_auth_requires_valid_credentials() {
    let annotations = [("auth-type", "basic"), ("auth-secret", "users"), ("auth-realm", "staff")];
    let site = annotated(ingress("a", "a.example", &[path("Prefix", "/", "web")]), &annotations);
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "users", "namespace": "shop" },
        // me:$apr1$r31.....$HqJZimcKQFAMYayBlzkrA/
        "data": { "auth": "bWU6JGFwcjEkcjMxLi4uLi4kSHFKWmltY0tRRkFNWWF5Qmx6a3JBLwo=" },
    });
    let with = web().into_iter().chain([site.clone(), secret]);
    let with = Routes::of(&objects(with));
    let without = Routes::of(&objects(web().into_iter().chain([site])));
    let ask = |routes, credentials| {
        shown(decide(routes, "GET", "http://a.example/", &[("authorization", credentials)]))
    };
    let refused = "401 www-authenticate: Basic realm=\"staff\"";
    // me:myPassword
    assert_eq!(ask(&with, "Basic bWU6bXlQYXNzd29yZA=="), "web");
    assert_eq!(ask(&without, "Basic bWU6bXlQYXNzd29yZA=="), refused);
    // me:other, you:myPassword
    for wrong in ["", "Basic", "Basic bWU6b3RoZXI=", "Basic eW91Om15UGFzc3dvcmQ=", "Bearer x"] {
        assert_eq!(ask(&with, wrong), refused, "{wrong}");
    }
}

#[test]
fn canary_routes_by_weight_header_or_cookie() {
    let canary = |annotations: &[(&str, &str)], headers: &[(&str, &str)]| {
        let annotations: Vec<_> = annotations.iter().copied().chain([("canary", "true")]).collect();
        let new = annotated(ingress("b", "a.example", &[path("Prefix", "/", "new")]), &annotations);
        let alone =
            annotated(ingress("c", "b.example", &[path("Prefix", "/", "new")]), &annotations);
        let old = ingress("a", "a.example", &[path("Prefix", "/", "old")]);
        let routes = Routes::of(&objects([new, old, alone]));
        assert_eq!(shown(decide(&routes, "GET", "http://b.example/", headers)), "404");
        shown(decide(&routes, "GET", "http://a.example/", headers))
    };
    // The canary's random number for this request is 30.
    assert_eq!(canary(&[("canary-weight", "31")], &[]), "new");
    assert_eq!(canary(&[("canary-weight", "30")], &[]), "old");
    let by_header = [("canary-by-header", "X-New"), ("canary-weight", "100")];
    assert_eq!(canary(&by_header, &[("x-new", "never")]), "old");
    assert_eq!(canary(&by_header[..1], &[("x-new", "always")]), "new");
    let by_value = [("canary-by-header", "X-New"), ("canary-by-header-value", "yes")];
    assert_eq!(canary(&by_value, &[("x-new", "yes")]), "new");
    assert_eq!(canary(&by_value, &[("x-new", "always")]), "old");
    let by_cookie = [("canary-by-cookie", "new")];
    assert_eq!(canary(&by_cookie, &[("cookie", "a=b; new=always")]), "new");
    assert_eq!(canary(&by_cookie, &[]), "old");
}

#[test]
fn cookie_affinity_keeps_a_client_on_its_endpoint() {
    let annotations =
        [("affinity", "cookie"), ("session-cookie-name", "at"), ("session-cookie-max-age", "60")];
    let site = || annotated(ingress("a", "a.example", &[path("Prefix", "/", "web")]), &annotations);
    let routes = |pods: &[&str]| {
        let pods: Vec<Value> = pods.iter().map(|ip| ready(ip)).collect();
        Routes::of(&objects(service("web", &pods).into_iter().chain([site()])))
    };
    let ask = |routes: &Routes, cookie: &str| match decide(
        routes,
        "GET",
        "http://a.example/",
        &[("cookie", cookie)],
    ) {
        Decision::Forward(forward) => {
            let endpoint = forward.route.endpoints[forward.endpoint.unwrap()];
            (endpoint.ip().to_string(), forward.headers.into_iter().next())
        }
        other => panic!("{other:?}"),
    };
    let (first, cookie) = ask(&routes(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]), "");
    let (name, cookie) = cookie.unwrap();
    assert_eq!(
        (name, cookie.split_once("; ").unwrap().1),
        ("set-cookie", "Path=/; HttpOnly; Max-Age=60")
    );
    let cookie = cookie.split(';').next().unwrap();
    // Other endpoints were added and removed; the cookie stays valid.
    let more = routes(&["10.0.0.0", &first, "10.0.0.9", "10.0.0.4"]);
    assert_eq!(ask(&more, &format!("x=y; {cookie}")), (first.clone(), None));
    let (other, cookie) = ask(&routes(&["10.0.0.9"]), cookie);
    assert!(other != first && cookie.is_some());
}

/// Requests to a host with a certificate are redirected to HTTPS; a host with a broken Secret is
/// served without TLS.
#[test]
fn hosts_with_a_valid_certificate_redirect_to_https() {
    let mut site = ingress("a", "a.example", &[path("Prefix", "/", "web")]);
    site["spec"]["rules"].as_array_mut().unwrap().extend([
        ingress("", "b.example", &[path("Prefix", "/", "web")])["spec"]["rules"][0].clone(),
        ingress("", "c.d.example", &[path("Prefix", "/", "web")])["spec"]["rules"][0].clone(),
    ]);
    site["spec"]["tls"] = json!([
        { "hosts": ["a.example"] },
        { "hosts": ["b.example"], "secretName": "absent" },
        { "hosts": ["*.d.example"] },
    ]);
    let routes = Routes::of(&objects(web().into_iter().chain([site.clone()])));
    let ask = |url| shown(decide(&routes, "GET", url, &[]));
    assert_eq!(ask("http://a.example/x"), "308 location: https://a.example/x");
    assert_eq!(ask("https://a.example/x"), "web");
    assert_eq!(ask("http://b.example/x"), "web");
    assert_eq!(ask("http://c.d.example/"), "308 location: https://c.d.example/");
    let open = annotated(site, &[("ssl-redirect", "false")]);
    let routes = Routes::of(&objects(web().into_iter().chain([open])));
    assert_eq!(shown(decide(&routes, "GET", "http://a.example/x", &[])), "web");
}
