//! Requests that come through Gateways, with the specification's own examples where it has some.

use expect_test::{Expect, expect};
use serde_json::{Value, json};

use super::{Decision, Routes, check, decide, ingress, objects, path, ready, service, shown, web};

fn gateway(listeners: Value) -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway",
        "metadata": { "name": "edge", "namespace": "shop" },
        "spec": { "gatewayClassName": "mainstay", "listeners": listeners },
    })
}

/// A Gateway that accepts HTTP for every host.
fn open() -> Value {
    gateway(json!([{ "name": "http", "port": 80, "protocol": "HTTP" }]))
}

fn route(name: &str, hosts: &[&str], rules: Value) -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute",
        "metadata": { "name": name, "namespace": "shop" },
        "spec": { "parentRefs": [{ "name": "edge" }], "hostnames": hosts, "rules": rules },
    })
}

fn to(service: &str) -> Value {
    json!([{ "name": service, "port": 80 }])
}

/// Services with these names, each with one pod.
fn services(names: &[&str]) -> Vec<Value> {
    names.iter().flat_map(|name| service(name, &[ready("10.244.0.5")])).collect()
}

/// Method, target and headers of a request.
type Sample<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)]);

/// The decisions about requests for `http://a.example`, each with its headers.
fn outcomes(rules: Value, requests: &[Sample<'_>]) -> Vec<String> {
    let site = [open(), route("web", &["a.example"], rules)];
    let routes = Routes::of(&objects(services(&["a", "b", "c", "d", "e"]).into_iter().chain(site)));
    let one = |(method, target, headers): &(&str, &str, &[(&str, &str)])| {
        shown(decide(&routes, method, &format!("http://a.example{target}"), headers))
    };
    requests.iter().map(one).collect()
}

#[test]
fn most_specific_http_route_rule_wins() {
    let version = json!([{ "name": "Version", "value": "two" }]);
    let rules = json!([
        { "backendRefs": to("a") },
        { "matches": [{ "path": { "type": "PathPrefix", "value": "/v" } }], "backendRefs": to("b") },
        {
            "matches": [{ "path": { "value": "/v" }, "headers": version }],
            "backendRefs": to("c"),
        },
        { "matches": [{ "path": { "value": "/v" }, "method": "POST" }], "backendRefs": to("d") },
        {
            "matches": [{
                "path": { "type": "Exact", "value": "/v" },
                "queryParams": [{ "name": "x", "type": "RegularExpression", "value": "[0-9 ]+" }],
            }],
            "backendRefs": to("e"),
        },
    ]);
    let two: &[(&str, &str)] = &[("version", "two")];
    let requests: [Sample<'_>; 8] = [
        ("GET", "/x", &[]),
        ("GET", "/v/x", &[]),
        ("GET", "/vx", &[]),
        ("GET", "/v/", two),
        ("POST", "/v", two),
        ("POST", "/v?x=4+2", two),
        ("GET", "/v?y=1&x=a", &[]),
        ("GET", "/v/x?x=1", &[]),
    ];
    assert_eq!(outcomes(rules, &requests), ["a", "b", "a", "c", "d", "e", "b", "b"]);
}

#[test]
fn redirect_and_url_rewrite_filters_apply() {
    let rule = |path: &str, filter: Value| {
        let matches = json!([{ "path": { "type": "PathPrefix", "value": path } }]);
        json!({ "matches": matches, "filters": [filter], "backendRefs": to("a") })
    };
    let redirect = |value: Value| json!({ "type": "RequestRedirect", "requestRedirect": value });
    let rewrite = |value: Value| json!({ "type": "URLRewrite", "urlRewrite": { "path": value } });
    let prefix = |to: &str| json!({ "type": "ReplacePrefixMatch", "replacePrefixMatch": to });
    let rules = json!([
        rule("/tls", redirect(json!({ "scheme": "https", "statusCode": 301 }))),
        rule("/host", redirect(json!({ "hostname": "b.example", "port": 8080 }))),
        rule("/old", redirect(json!({ "path": prefix("/new") }))),
        rule("/foo", rewrite(prefix("/xyz"))),
        rule("/bar/", rewrite(prefix("/"))),
        rule("/all", rewrite(json!({ "type": "ReplaceFullPath", "replaceFullPath": "/one" }))),
    ]);
    let targets =
        ["/tls/x?y", "/host", "/old/x?y", "/foo/bar", "/foo", "/foo/", "/bar", "/all/x?y"];
    let requests = targets.map(|target| ("GET", target, &[][..]));
    assert_eq!(
        outcomes(rules, &requests),
        [
            "301 location: https://a.example/tls/x?y",
            "302 location: http://b.example:8080/host",
            "302 location: http://a.example/new/x?y",
            "a /xyz/bar",
            "a /xyz",
            "a /xyz/",
            "a /",
            "a /one?y",
        ]
    );
}

/// Guards against requests for a Service that the route must not name, and for a Service whose
/// share of the requests is 0.
/// The filter may be a login, so its requests must not go to a more general route.
#[test]
fn a_route_with_an_unknown_filter_denies_its_requests() {
    let login = json!({ "group": "traefik.io", "kind": "Middleware", "name": "login" });
    let rules = json!([{
        "matches": [{ "path": { "value": "/admin" } }],
        "filters": [{ "type": "ExtensionRef", "extensionRef": login }],
        "backendRefs": to("a"),
    }]);
    let rest = route("rest", &["a.example"], json!([{ "backendRefs": to("b") }]));
    let site = [open(), route("admin", &["a.example"], rules), rest];
    let routes = Routes::of(&objects(services(&["a", "b"]).into_iter().chain(site)));
    let ask = |url| shown(decide(&routes, "GET", url, &[]));
    assert_eq!([ask("http://a.example/admin/x"), ask("http://a.example/x")], ["500", "b"]);
}

#[test]
fn cors_wildcard_with_credentials_echoes_the_requested_values() {
    let cors = json!({
        "allowOrigins": ["https://*.b.example"], "allowMethods": ["*"], "allowHeaders": ["*"],
        "allowCredentials": true,
    });
    let rules = json!([{ "filters": [{ "type": "CORS", "cors": cors }], "backendRefs": to("a") }]);
    let preflight = [
        ("origin", "https://x.www.b.example"),
        ("access-control-request-method", "PUT"),
        ("access-control-request-headers", "x-own"),
    ];
    expect!["204 access-control-allow-origin: https://x.www.b.example access-control-allow-methods: PUT access-control-allow-headers: x-own access-control-max-age: 5 vary: Origin access-control-allow-credentials: true"].assert_eq(&outcomes(rules, &[("OPTIONS", "/", &preflight)])[0]);
}

#[test]
fn requests_are_split_by_backend_weight() {
    let site = |backends: Value| {
        let site = [open(), route("web", &[], json!([{ "backendRefs": backends }]))];
        let routes = Routes::of(&objects(services(&["a", "b"]).into_iter().chain(site)));
        shown(decide(&routes, "GET", "http://a.example/", &[]))
    };
    let part = |name: &str, weight: u32| json!({ "name": name, "port": 80, "weight": weight });
    // The number of each request is 30 here.
    assert_eq!(site(json!([part("a", 30), part("b", 70)])), "b");
    assert_eq!(site(json!([part("a", 31), part("b", 69)])), "a");
    assert_eq!(site(json!([part("a", 0), part("b", 1)])), "b");
    for nobody in [json!([]), json!([part("a", 0)]), json!([part("none", 1)])] {
        assert_eq!(site(nobody.clone()), "500", "{nobody}");
    }
    let elsewhere = json!([{ "name": "a", "port": 80, "namespace": "bank" }]);
    assert_eq!(site(elsewhere), "500");
}

fn sites(values: impl IntoIterator<Item = Value>, expect: Expect) {
    check(services(&["a", "b"]).into_iter().chain(values), expect);
}

/// Guards against a request for one listener's host that reaches routes of another listener.
#[test]
fn request_matches_only_the_routes_of_its_most_specific_listener() {
    let listeners = json!([
        { "name": "all", "port": 80, "protocol": "HTTP" },
        { "name": "shop", "port": 80, "protocol": "HTTP", "hostname": "*.shop.example" },
    ]);
    let named = |name: &str, section: &str, service: &str| {
        let mut route = route(name, &[], json!([{ "backendRefs": to(service) }]));
        route["spec"]["parentRefs"][0]["sectionName"] = section.into();
        route
    };
    let mut shop = named("shop", "shop", "b");
    shop["spec"]["rules"][0]["matches"] = json!([{ "path": { "value": "/shop" } }]);
    let all = [gateway(listeners), named("all", "all", "a"), shop];
    let routes = Routes::of(&objects(services(&["a", "b"]).into_iter().chain(all)));
    let outcome = |url: &str| shown(decide(&routes, "GET", url, &[]));
    assert_eq!(outcome("http://a.b.shop.example/shop"), "b");
    assert_eq!(outcome("http://a.shop.example/"), "404");
    assert_eq!(outcome("http://shop.example/shop"), "a");
}

#[test]
fn ingress_and_http_route_precedence_follows_host_specificity() {
    let site = |hosts: &[&str]| {
        let own = ingress("web", "a.example", &[path("Prefix", "/", "web")]);
        let route = route("route", hosts, json!([{ "backendRefs": to("a") }]));
        let all = services(&["a"]).into_iter().chain(web()).chain([own, open(), route]);
        let routes = Routes::of(&objects(all));
        shown(decide(&routes, "GET", "http://a.example/", &[]))
    };
    assert_eq!(site(&[]), "web");
    assert_eq!(site(&["*.example"]), "web");
    assert_eq!(site(&["a.example"]), "a");
}

#[test]
fn grpc_route_methods_become_path_matches() {
    let matches = json!([
        { "method": { "service": "shop.Cart", "method": "Add" } },
        { "method": { "service": "shop.Cart" } },
        { "method": { "method": "Get" } },
    ]);
    let mut calls = route(
        "calls",
        &[],
        json!([
            { "matches": matches, "backendRefs": to("a") },
            { "backendRefs": to("b") },
        ]),
    );
    calls["kind"] = "GRPCRoute".into();
    sites(
        [open(), calls],
        expect![[r#"
            80 any =/shop.Cart/Add → 1× shop/a Http2 10.244.0.5:8080
            80 any /shop.Cart/ → 1× shop/a Http2 10.244.0.5:8080
            80 any ~^(?:/[^/]+/Get)$ → 1× shop/a Http2 10.244.0.5:8080
            80 any / → 1× shop/b Http2 10.244.0.5:8080
        "#]],
    );
}

#[test]
fn header_mirror_and_timeout_settings_are_attached_to_the_request() {
    let set = json!({ "set": [{ "name": "X-Shop", "value": "1" }], "remove": ["cookie"] });
    let filters = json!([
        { "type": "RequestHeaderModifier", "requestHeaderModifier": set },
        { "type": "RequestMirror", "requestMirror": { "backendRef": { "name": "b", "port": 80 } } },
    ]);
    let rule = json!({
        "filters": filters, "backendRefs": to("a"),
        "timeouts": { "request": "90s", "backendRequest": "500ms" },
    });
    let site = [open(), route("web", &[], json!([rule]))];
    let routes = Routes::of(&objects(services(&["a", "b"]).into_iter().chain(site)));
    let Decision::Forward(forward) = decide(&routes, "GET", "http://a.example/", &[]) else {
        panic!("the proxy answers itself");
    };
    let changes = forward.changes.unwrap();
    assert_eq!(changes.request_headers[0].set[0].value, "1");
    assert_eq!(changes.request_headers[0].remove, ["cookie"]);
    assert_eq!(changes.duration_max.unwrap().as_millis(), 500);
    assert_eq!(changes.mirrors[0].route.service, "b");
    assert!(changes.mirrors[0].takes(99));
}

#[test]
fn backend_ref_can_have_a_redirect_filter() {
    let filter = json!({ "type": "RequestRedirect", "requestRedirect": { "scheme": "https" } });
    let rules = json!([{ "backendRefs": [{ "name": "a", "port": 80, "filters": [filter] }] }]);
    assert_eq!(outcomes(rules, &[("GET", "/x", &[])]), ["302 location: https://a.example/x"]);
}

#[test]
fn a_dedicated_address_serves_only_its_gateway() {
    let site = |name: &str, address: &str| {
        let (mut gateway, mut route) = (open(), route(name, &[], json!([{}])));
        gateway["metadata"]["name"] = name.into();
        gateway["status"] = json!({
            "addresses": [{ "value": address }],
            "conditions": [{ "type": kinds::networking::gateway::DEDICATED_ADDRESS, "status": "True" }],
        });
        route["spec"]["parentRefs"][0]["name"] = name.into();
        let matches = json!([{ "path": { "type": "PathPrefix", "value": format!("/{name}") } }]);
        route["spec"]["rules"] = json!([{ "matches": matches, "backendRefs": to(name) }]);
        [gateway, route]
    };
    let (a, mut b) = (site("a", "192.0.2.10"), site("b", "192.0.2.11"));
    b[0]["spec"]["addresses"] = json!([{ "value": "192.0.2.11" }]);
    let other = ingress("c", "", &[path("Prefix", "/c", "c")]);
    let all = services(&["a", "b", "c"]).into_iter().chain(a).chain(b).chain([other]);
    let routes = Routes::of(&objects(all));
    let answers = |address: &str| {
        ["a", "b", "c"]
            .map(|p| shown(decide(&routes, "GET", &format!("http://{address}/{p}"), &[])))
    };
    assert_eq!(answers("192.0.2.10"), ["a", "404", "404"]);
    assert_eq!(answers("192.0.2.11"), ["404", "b", "404"]);
    // Only the Gateway that asks for its address is absent from the addresses of nodes.
    assert_eq!(answers("192.0.2.1"), ["a", "404", "c"]);
}
