//! Access rules fail closed, and one namespace cannot take over the requests of another.

use super::*;

fn open_site() -> Value {
    ingress("open", "a.example", &[path("Prefix", "/", "open")])
}

fn ask(routes: &Routes, url: &str) -> String {
    shown(decide(routes, "GET", url, &[]))
}

fn in_namespace(mut ingress: Value, namespace: &str) -> Value {
    ingress["metadata"]["namespace"] = namespace.into();
    ingress
}

#[test]
fn misconfigured_path_fails_closed_instead_of_falling_through() {
    let admin = |rule: &str, annotations: &[(&str, &str)]| {
        let admin = ingress("admin", "a.example", &[path("ImplementationSpecific", rule, "admin")]);
        let routes = Routes::of(&objects([open_site(), annotated(admin, annotations)]));
        ["/admin/users", "/x"].map(|path| ask(&routes, &format!("http://a.example{path}")))
    };
    assert_eq!(admin("/admin", &[("whitelist-source-range", "192.0.2.0/24,")]), ["503", "open"]);
    assert_eq!(admin("/admin", &[("configuration-snippet", "deny all;")]), ["503", "open"]);
    let regex = [("use-regex", "true")];
    assert_eq!(admin("/ADMIN/(?!public)", &regex), ["503", "open"]);
    assert_eq!(admin("/admins?/(?!public)", &regex), ["503", "open"]);
    assert_eq!(admin("/root(?!x)|/admin", &regex), ["503", "503"]);
}

#[test]
fn the_expressions_of_an_ingress_have_a_budget() {
    let paths: Vec<Value> = (0..257)
        .map(|n| path("ImplementationSpecific", &format!(r"/{n}-\w{{18}}"), "web"))
        .collect();
    let site = annotated(ingress("a", "a.example", &paths), &[("use-regex", "true")]);
    let routes = Routes::of(&objects([site]));
    let last = |n: u32| ask(&routes, &format!("http://a.example/{n}-{}", "x".repeat(18)));
    assert_eq!([last(255), last(256)], ["web", "503"]);
}

#[test]
fn default_cors_allows_any_origin_with_a_literal_wildcard() {
    let site = annotated(open_site(), &[("enable-cors", "true")]);
    let routes = Routes::of(&objects([site]));
    let origin = [("origin", "https://other.example")];
    let answer = shown(decide(&routes, "GET", "http://a.example/", &origin));
    assert!(answer.starts_with("open access-control-allow-origin: * "), "{answer}");
}

#[test]
fn a_canary_stays_in_its_namespace() {
    let canary = ingress("canary", "a.example", &[path("Prefix", "/", "canary")]);
    let canary = annotated(canary, &[("canary", "true"), ("canary-weight", "100")]);
    let routes = Routes::of(&objects([open_site(), in_namespace(canary, "lab")]));
    assert_eq!(ask(&routes, "http://a.example/"), "open");
}

#[test]
fn a_reserved_host_is_served_only_by_its_namespaces() {
    let namespace = json!({
        "apiVersion": "v1", "kind": "Namespace",
        "metadata": { "name": "shop", "annotations": { kinds::RESERVED_HOSTS: "A.example, *.shop.example" } },
    });
    let of_lab =
        |name, host| in_namespace(ingress(name, host, &[path("Prefix", "/in", "lab")]), "lab");
    let mut with_tls = of_lab("tls", "www.shop.example");
    with_tls["spec"]["tls"] = json!([{ "hosts": ["www.shop.example"] }]);
    let lab =
        [of_lab("exact", "a.example"), of_lab("wild", "*.example"), of_lab("any", ""), with_tls];
    let routes = Routes::of(&objects(lab.into_iter().chain([namespace, open_site()])));
    assert_eq!(ask(&routes, "http://a.example/in"), "open");
    assert_eq!(ask(&routes, "http://www.shop.example/in"), "404");
    assert_eq!(ask(&routes, "http://a.b.shop.example/in"), "404");
    assert_eq!(routes.certificate("www.shop.example"), None);
    assert_eq!(ask(&routes, "http://b.example/in"), "lab");
}

#[test]
fn an_auth_url_on_the_same_host_is_served_by_its_open_path() {
    let annotations = [
        ("auth-url", "https://$host/oauth2/auth?group=staff"),
        ("auth-signin", "https://$host/oauth2/start"),
        ("auth-snippet", "proxy_set_header X-Forwarded-Host $http_host;\n"),
    ];
    let site = annotated(open_site(), &annotations);
    let alone = Routes::of(&objects([site.clone()]));
    assert_eq!(ask(&alone, "http://a.example/x"), "500");
    let login = ingress("login", "a.example", &[path("Prefix", "/oauth2", "login")]);
    let routes = Routes::of(&objects([site, login]));
    let Decision::Forward(forward) = decide(&routes, "POST", "https://a.example/x?y=1", &[]) else {
        panic!("not forwarded");
    };
    let auth = forward.auth.unwrap();
    assert_eq!(shown(Decision::Forward(auth.forward)), "login /oauth2/auth?group=staff");
    let headers = auth.headers.iter().map(|(name, value)| format!("{name}: {value}\n"));
    expect![[r#"
        x-original-url: https://a.example/x?y=1
        x-original-method: POST
        x-sent-from: nginx-ingress-controller
        x-auth-request-redirect: /x?y=1
        x-forwarded-host: a.example
        https://a.example/oauth2/start?rd=https://a.example%2Fx%3Fy%3D1"#]]
    .assert_eq(&headers.chain(auth.sign_in).collect::<String>());
}

#[test]
fn denials_have_the_cors_headers() {
    let password = [("auth-type", "basic"), ("auth-secret", "users")];
    for (rule, status) in [(&password[..], 401), (&[("denylist-source-range", "0.0.0.0/0")], 403)] {
        let site = annotated(open_site(), &[rule, &[("enable-cors", "true")]].concat());
        let decision = decide(&Routes::of(&objects([site])), "GET", "http://a.example/", &[]);
        let Decision::Answer(answer) = decision else { panic!("{decision:?}") };
        assert_eq!(answer.status, status);
        assert!(answer.headers.contains(&("access-control-allow-origin", "*".to_owned())));
    }
}

#[test]
fn a_client_certificate_is_required_for_the_whole_host() {
    let secure = ingress("secure", "a.example", &[path("Prefix", "/secure", "secure")]);
    let secure = annotated(secure, &[("auth-tls-secret", "shop/ca")]);
    let routes = Routes::of(&objects([open_site(), secure]));
    assert!(
        routes.client_rules("a.example").len() == 1 && routes.client_rules("b.example").is_empty()
    );
    assert_eq!(ask(&routes, "https://a.example/secure"), "400");
    assert_eq!(ask(&routes, "http://a.example/"), "400");
}

#[test]
fn a_broken_rule_for_the_host_closes_all_its_ingresses_in_the_namespace() {
    let lab = in_namespace(ingress("lab", "a.example", &[path("Prefix", "/lab", "lab")]), "lab");
    for (rule, expected) in [
        (("auth-tls-secret", "other/ca"), "503"),
        (("server-snippet", "deny all;"), "503"),
        (("configuration-snippet", "deny all;"), "open"),
    ] {
        let broken = ingress("secure", "a.example", &[path("Prefix", "/secure", "secure")]);
        let routes = Routes::of(&objects([open_site(), annotated(broken, &[rule]), lab.clone()]));
        assert_eq!(ask(&routes, "http://a.example/"), expected, "{rule:?}");
        assert_eq!(ask(&routes, "http://a.example/lab"), "lab");
    }
}

#[test]
fn the_rules_of_a_canary_are_never_dropped() {
    let answer = |rule: (&str, &str)| {
        let canary = ingress("canary", "a.example", &[path("Prefix", "/", "canary")]);
        let canary = annotated(canary, &[("canary", "true"), ("canary-weight", "100"), rule]);
        ask(&Routes::of(&objects([open_site(), canary])), "http://a.example/")
    };
    assert_eq!(answer(("allowlist-source-range", "192.0.2.0/24")), "canary");
    assert_eq!(answer(("allowlist-source-range", "10.0.0.0/8")), "403");
    assert_eq!(answer(("auth-url", "https://login.example/check")), "503");
}

#[test]
fn an_external_name_reaches_another_namespace_only_with_its_grant() {
    let route = |host: &str, more: &[Value]| {
        let alias = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": "alias", "namespace": "lab" },
            "spec": { "type": "ExternalName", "externalName": host },
        });
        let site = in_namespace(ingress("a", "a.example", &[path("Prefix", "/", "alias")]), "lab");
        let all = web().into_iter().chain([alias, site]).chain(more.iter().cloned());
        found(&Routes::of(&objects(all)), "a.example", "/").unwrap().clone()
    };
    let grant = |namespace: &str| {
        json!({
            "apiVersion": "gateway.networking.k8s.io/v1", "kind": "ReferenceGrant",
            "metadata": { "name": "lab", "namespace": namespace },
            "spec": {
                "from": [{ "group": "", "kind": "Service", "namespace": "lab" }],
                "to": [{ "group": "", "kind": "Service" }],
            },
        })
    };
    let host = "web.shop.svc.cluster.local";
    assert_eq!(route(host, &[grant("lab")]).endpoints.len(), 0);
    assert_eq!(route(host, &[grant("shop")]).endpoints.len(), 1);
    let node = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1" },
        "spec": { "podCIDR": "10.244.0.0/24" },
    });
    let outside = route("10.244.0.5", &[node]).external.clone().unwrap();
    assert!(!outside.is_outside([10, 244, 0, 5].into()));
    assert!(outside.is_outside([192, 0, 2, 9].into()));
}
