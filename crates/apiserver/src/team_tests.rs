//! The CLI subcommands, for a user with permissions in one namespace.

use axum::{body::to_bytes, extract::Request};
use serde_json::{Value, json};
use testutil::Cluster;

use crate::{Peer, routers, tests::Fake};

/// The response for jane, who can read workloads in `shop`. Both `shop` and `bank` have a Service
/// without endpoints.
async fn get(path: &str) -> (u16, Value) {
    let mut cluster = Cluster::web();
    let (rbac, meta) = ("rbac.authorization.k8s.io", json!({ "name": "a", "namespace": "shop" }));
    let resources = ["pods", "events", "deployments", "services", "networkpolicies"];
    cluster.put(&json!({
        "apiVersion": format!("{rbac}/v1"), "kind": "Role", "metadata": meta,
        "rules": [{ "apiGroups": ["*"], "resources": resources, "verbs": ["get", "list"] }],
    }));
    cluster.put(&json!({
        "apiVersion": format!("{rbac}/v1"), "kind": "RoleBinding", "metadata": meta,
        "roleRef": { "apiGroup": rbac, "kind": "Role", "name": "a" },
        "subjects": [{ "kind": "User", "name": "jane" }],
    }));
    for namespace in ["shop", "bank"] {
        cluster.put(&json!({
            "apiVersion": "v1", "kind": "Service", "metadata": { "name": "idle", "namespace": namespace },
            "spec": { "selector": { "a": "b" }, "ports": [{ "port": 80 }] },
        }));
    }
    let jane = Peer { user: "jane".into(), groups: Vec::new() };
    let request = Request::get(format!("/mainstay/v1/{path}")).extension(jane);
    let answer = routers(Fake::new(&cluster)).tls.answer(request.body(().into()).unwrap()).await;
    let code = answer.status().as_u16();
    let body = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
    (code, serde_json::from_slice(&body).unwrap_or_default())
}

#[tokio::test]
async fn team_can_use_cli_routes_only_in_its_own_namespace() {
    for (path, expected) in [
        ("recipients", 200),
        ("status?namespace=shop", 200),
        ("status", 403),
        ("status?namespace=bank", 403),
        ("status?namespace=shop&namespace=bank", 400),
        ("overview?namespace=shop", 200),
        ("graphs?namespace=shop", 200),
        ("graphs?namespace=shop&seconds=1", 400),
        ("graphs?namespace=kube-system", 403),
        ("graphs", 403),
        ("tree?namespace=shop", 200),
        ("events?namespace=shop", 200),
        ("events?namespace=", 403),
        ("objects?namespace=bank", 403),
        ("commits?namespace=shop", 200),
        ("commits?namespace=shop&%73ource=bank", 403),
        ("commits?namespace=shop&source=&source=bank", 400),
        ("plan?namespace=shop&revision=main", 403),
        ("rollback?namespace=shop", 403),
        ("branches?namespace=shop", 403),
        ("volumes?namespace=shop", 403),
        ("logs?namespace=shop&object=web-1-0", 403),
        ("why?namespace=shop&object=deploy/web", 200),
        ("why?namespace=shop&object=deploy/web&to=deploy/web", 200),
        ("why?namespace=shop&object=deploy/absent", 404),
        ("why?namespace=shop&object=secret/absent", 403),
        ("why?namespace=shop&object=node/n1", 403),
        ("why?namespace=bank&object=svc/idle", 403),
        ("why?namespace=shop&object=deploy/web&to=svc/idle&toNamespace=bank", 403),
    ] {
        let (code, body) = get(path).await;
        assert_eq!(code, expected, "{path}: {body}");
    }
}

#[tokio::test]
async fn the_status_of_a_namespace_shows_nothing_of_others() {
    let (_, status) = get("status?namespace=shop").await;
    assert_eq!(status["unhealthy"][0]["name"], "idle");
    for hidden in ["bank", "n1", r#""term":3"#] {
        assert!(!status.to_string().contains(hidden), "{hidden}: {status}");
    }
    for route in ["overview", "graphs", "tree", "events", "objects", "commits"] {
        let (_, report) = get(&format!("{route}?namespace=shop")).await;
        assert!(!report.to_string().contains("bank"), "{route}: {report}");
    }
}
