//! The annotations and paths of an Ingress, and the decision about a request for it.
//!
//! An input has one line `name: value` for each annotation. The names `path` and `target` are a
//! path of the Ingress and the target of the request; `>name` is a header of the request.

use ingress_core::{CertificateState, Decision, Request, Routes, host_of, normal_path};
use model::{Object, Objects};
use serde_json::{Map, Value, json};

use crate::engine::{Caps, feed_text, texts};

const CORPUS: [&str; 10] = [
    "path: /api(/|$)(.*)\nuse-regex: true\nrewrite-target: /v1/$2?from=${host}&u=$uri\n\
     target: /api/a%20b/../c%C3%A9?x=1\n",
    "path: /(a+)/([0-9]{1,3})\nrewrite-target: https://$http_host/$1$is_args$args?\n\
     target: /aa/12?q\n",
    "path: /\npermanent-redirect: https://b.example$request_uri\npermanent-redirect-code: 308\n\
     app-root: /app\ntarget: /x?y\n",
    "path: /\ntemporal-redirect: $scheme://b.example/$http_x_site\nforce-ssl-redirect: true\n\
     target: /\n>x-forwarded-proto: https\n>x-site: a\n",
    "path: /\nenable-cors: true\ncors-allow-origin: https://*.example, http://b.example:80\n\
     cors-allow-methods: GET, PUT\ncors-max-age: 60\ncors-allow-credentials: false\n\
     target: /\n>origin: https://c.example\n",
    "path: /\nauth-type: basic\nauth-secret: users\nauth-secret-type: auth-file\nauth-realm: shop\n\
     target: /\n>authorization: Basic YW5uOnNlY3JldA==\n",
    "path: /\nauth-url: http://web.shop.svc.cluster.local:80/check?u=$escaped_request_uri\n\
     auth-signin: https://$host/start?rd=$uri\nauth-response-headers: X-User, X-Mail\n\
     auth-method: GET\nauth-request-redirect: /back\ntarget: /a?b\n",
    "path: /\nauth-tls-secret: shop/users\nauth-tls-verify-client: optional\n\
     auth-tls-verify-depth: 2\nauth-tls-match-cn: CN=(a|b)\nauth-tls-error-page: /e?$args\n\
     whitelist-source-range: 192.0.2.0/24, 2001:db8::/32\ndenylist-source-range: 192.0.2.9\n\
     target: /\n",
    "path: /shop\naffinity: cookie\nsession-cookie-name: route\nsession-cookie-max-age: 3600\n\
     session-cookie-samesite: Lax\nproxy-body-size: 8m\nproxy-read-timeout: 60\n\
     backend-protocol: GRPC\nupstream-vhost: $host:80\ntarget: /shop//a\n>cookie: a=b; route=1\n",
    "path: /\ncanary: true\ncanary-weight: 30\ncanary-weight-total: 100\ncanary-by-header: x-new\n\
     canary-by-header-value: yes\ncanary-by-cookie: new\ntarget: /\n>x-new: no\n>cookie: new=1\n",
];

fn object(api_version: &str, kind: &str, name: &str, mut fields: Value) -> Object {
    fields["apiVersion"] = api_version.into();
    fields["kind"] = kind.into();
    fields["metadata"]["name"] = name.into();
    fields["metadata"]["namespace"] = "shop".into();
    Object::from_value(&fields).unwrap()
}

fn ingress(name: &str, paths: &[&str], annotations: &Map<String, Value>) -> Object {
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let path =
        |path| json!({ "pathType": "ImplementationSpecific", "path": path, "backend": backend });
    let paths: Vec<Value> = paths.iter().map(path).collect();
    let spec = json!({ "rules": [{ "host": "a.example", "http": { "paths": paths } }] });
    let fields = json!({ "metadata": { "annotations": annotations }, "spec": spec });
    object("networking.k8s.io/v1", "Ingress", name, fields)
}

/// A Service with one pod, a Secret with one user, and an Ingress that a canary can join.
fn site() -> Objects {
    let slice = json!({
        "metadata": { "labels": { "kubernetes.io/service-name": "web" } }, "addressType": "IPv4",
        "ports": [{ "port": 8080 }], "endpoints": [{ "addresses": ["10.244.0.5"] }],
    });
    // `ann:{PLAIN}secret`
    let users = json!({ "data": { "auth": "YW5uOntQTEFJTn1zZWNyZXQ=" } });
    Objects::from_iter([
        object("v1", "Service", "web", json!({ "spec": { "ports": [{ "port": 80 }] } })),
        object("discovery.k8s.io/v1", "EndpointSlice", "web", slice),
        object("v1", "Secret", "users", users),
        ingress("stable", &["/"], &Map::new()),
    ])
}

#[test]
fn ingress_annotations_and_requests() {
    let site = site();
    feed_text("ingresses", Caps::EXPANDER, &texts(&CORPUS), |input| {
        let text = String::from_utf8_lossy(input);
        let lines: Vec<_> = text.lines().filter_map(|line| line.split_once(": ")).collect();
        let values = |wanted: &str| -> Vec<&str> {
            lines.iter().filter(|(name, _)| *name == wanted).map(|(_, value)| *value).collect()
        };
        let annotations = lines
            .iter()
            .filter(|(name, _)| !["path", "target"].contains(name) && !name.starts_with('>'))
            .map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value)));
        let mut objects = site.clone();
        objects.insert(ingress("fuzzed", &values("path"), &annotations.collect()));
        let routes = Routes::of(&objects);
        let Some(target) = values("target").pop() else { return false };
        let Some(path) = normal_path(target.split('?').next().unwrap()) else { return false };
        let authority = values(">host").pop().unwrap_or("a.example:80");
        let decision = routes.decide(&Request {
            host: &host_of(authority),
            authority,
            path: &path,
            target,
            method: "GET",
            client: [192, 0, 2, 7].into(),
            is_tls: false,
            https_port: 443,
            destination: [192, 0, 2, 1].into(),
            port: 80,
            listener: 80,
            header: &|name| values(&format!(">{name}")).pop(),
            certificate: &|_| CertificateState::Valid,
            is_password_checked: false,
            random: 7,
        });
        match decision {
            Decision::Forward(forward) => {
                assert!(!forward.settings.access.is_closed, "a closed Ingress serves a request");
                assert!(forward.target.is_none_or(|target| target.starts_with('/')));
                forward.route.ingress.name == "fuzzed"
            }
            Decision::Answer(answer) => answer.status < 404,
            Decision::Check(_) | Decision::Proof(_) => true,
        }
    });
}
