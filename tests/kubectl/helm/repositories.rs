//! Charts from an HTTP repository and from an OCI registry.

use std::{
    net::TcpStream,
    process::{Child, Stdio},
};

use axum::http::{HeaderMap, StatusCode, Uri};
use serde_json::json;

use super::*;

/// `ada:hunter2`, for HTTP and for htpasswd.
const BASIC: &str = "Basic YWRhOmh1bnRlcjI=";
const HTPASSWD: &str = "ada:$2b$04$gmKp/qqnKOKZo6WAmAM1oOnyhyghIIcRaW9fJBOmnO6q7vN.If66u\n";

/// Serves the directory `public` to ada, until the runtime is dropped.
fn serve(cluster: &Cluster) -> (tokio::runtime::Runtime, String) {
    let (runtime, root) = (tokio::runtime::Runtime::new().unwrap(), cluster.dir().join("public"));
    let address = format!("127.0.0.1:{}", testutil::reserve_port());
    let listener = runtime.block_on(tokio::net::TcpListener::bind(&address)).unwrap();
    let file = move |uri: Uri, headers: HeaderMap| {
        std::future::ready(match headers.get("authorization").is_some_and(|value| value == BASIC) {
            true => fs::read(root.join(&uri.path()[1..])).map_err(|_| StatusCode::NOT_FOUND),
            false => Err(StatusCode::UNAUTHORIZED),
        })
    };
    runtime.spawn(axum::serve(listener, axum::Router::new().fallback(file)).into_future());
    (runtime, format!("http://{address}"))
}

impl Cluster {
    /// Packs a version of the chart into `public`.
    fn publish(&self, version: &str) {
        let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: chart}, data: {version: {{ .Chart.Version }} }}";
        write(&self.dir(), &[&SHOP[..3], &[(EXTRA, map)]].concat());
        self.helm(&format!("package charts/shop --version {version} --destination public"));
        self.helm("repo index public");
    }

    fn credentials(&self, url: &str, more: &str) -> String {
        self.seal(&format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: charts, namespace: free}}\n\
             type: mainstay.io/helm-repository\nstringData:\n  url: {url}\n  username: ada\n  \
             password: hunter2\n{more}"
        ))
    }

    fn version(&self) -> String {
        self.get("cm chart", ".data.version")
    }
}

fn release(url: &str, range: &str) -> String {
    format!(
        "helmCharts: [{{name: shop, releaseName: shop, repo: '{url}', version: '{range}', valuesFile: values.yaml}}]\n"
    )
}

#[test]
fn range_is_resolved_once_and_a_failover_needs_no_repository() {
    let Some(mut cluster) = Cluster::up(3) else { return };
    let (server, url) = serve(&cluster);
    let schema = format!(r#"{{"$ref": "{url}/schema.json"}}"#);
    let strings = r#"{"properties": {"greeting": {"type": "string"}}}"#;
    write(
        &cluster.dir(),
        &[("charts/shop/values.schema.json", &schema), ("public/schema.json", strings)],
    );
    ["1.0.0", "1.1.0", "2.0.0"].iter().for_each(|version| cluster.publish(version));
    let kustomization = release(&url, "1.x");
    let denied = cluster.push(&[SHOP[5], ("app/kustomization.yaml", &kustomization)]).unwrap_err();
    assert_has(&denied, "401 Unauthorized: commit a sealed Secret");
    let with_secret = format!("{kustomization}resources: [secret.yaml]\n");
    cluster
        .push(&[
            ("app/kustomization.yaml", &with_secret),
            ("app/secret.yaml", &cluster.credentials(&url, "")),
        ])
        .unwrap();
    cluster.publish("1.2.0");
    cluster.set_values("greeting: second\n").unwrap();
    assert_eq!(cluster.version(), "1.1.0");

    let rebuilt = cluster.rebuild(&cluster.key());
    rebuilt.set_values("greeting: rebuilt\n").unwrap();
    assert_eq!(rebuilt.version(), "1.1.0");
    rebuilt.add_team("path: team, helm: {releaseName: a, namespace: free}");
    let chart =
        format!("{CHART}dependencies: [{{name: shop, version: 1.1.0, repository: '{url}'}}]\n");
    rebuilt.push(&[("team/Chart.yaml", &chart)]).unwrap();
    rebuilt.until_team_reports("401 Unauthorized");

    cluster.world.until("every server has the archive and the schema", || {
        let copies = |at| fs::read_dir(cluster.dir().join(format!("s{at}/mirror.git.charts")));
        (0..3).all(|at| copies(at).is_ok_and(|files| files.count() == 2))
    });
    drop(server);
    cluster.fail_over();
    cluster.set_values("greeting: offline\n").unwrap();
    assert_eq!([cluster.greeting(), cluster.version()], ["offline", "1.1.0"]);
    assert_has(&cluster.set_values("greeting: [a]\n").unwrap_err(), "app/values.yaml:1: greeting");
}

#[test]
fn dependencies_come_from_the_lock_file_and_from_other_directories() {
    let Some(cluster) = Cluster::up(1) else { return };
    let (_server, url) = serve(&cluster);
    ["1.0.0", "1.1.0"].iter().for_each(|version| cluster.publish(version));
    let remote = |version: &str| {
        format!("dependencies:\n- {{name: shop, version: {version}, repository: '{url}'}}\n")
    };
    let local = "- {name: lib, version: 1.0.0, repository: 'file://../../../lib'}\n";
    let map =
        |name: &str| format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}}}");
    let files = [
        ("app/kustomization.yaml", "helmCharts: [{name: all, releaseName: shop}]\n"),
        ("app/charts/all/Chart.yaml", &(CHART.replace("shop", "all") + &remote("1.x") + local)),
        ("app/charts/all/Chart.lock", &remote("1.0.0")),
        ("lib/Chart.yaml", &CHART.replace("shop", "lib")),
        ("lib/templates/a.yaml", &map("first")),
        ("secret.yaml", &cluster.credentials(&url, "")),
    ];
    cluster.push(&files).unwrap();
    assert_eq!(cluster.version(), "1.0.0");
    cluster.push(&[("lib/templates/b.yaml", &map("second"))]).unwrap();
    cluster.kubectl("get cm first second").unwrap();
    cluster.kubectl("scale deploy/shop --replicas=2").unwrap();
    assert_has(&cluster.world.git(&["show", "main:app/kustomization.yaml"]), "replicaCount: 2");
}

struct Registry(Child);

impl Drop for Registry {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn chart_comes_from_a_registry_with_a_private_ca() {
    let Some((cluster, program)) = Cluster::up(1).zip(tool("usr/bin", "docker-registry")) else {
        return;
    };
    let address = format!("127.0.0.1:{}", testutil::reserve_port());
    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let config = json!({
        "version": 0.1, "storage": { "inmemory": {} },
        "http": { "addr": address, "secret": "s", "tls": { "certificate": "tls.crt", "key": "tls.key" } },
        "auth": { "htpasswd": { "realm": "test", "path": "users" } },
    });
    let (certificate, key) = (pair.cert.pem(), pair.signing_key.serialize_pem());
    write(
        &cluster.dir(),
        &[
            ("registry.yml", &config.to_string()),
            ("users", HTPASSWD),
            ("tls.crt", &certificate),
            ("tls.key", &key),
        ],
    );
    let mut command = Command::new(program);
    command.args(["serve", "registry.yml"]).current_dir(cluster.dir());
    let _registry = Registry(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    cluster.world.until("the registry listens", || TcpStream::connect(&address).is_ok());
    let url = format!("oci://{address}/charts");
    for version in ["1.0.0", "1.1.0+build", "2.0.0"] {
        cluster.publish(version);
        cluster.helm(&format!("push public/shop-{version}.tgz {url} --ca-file tls.crt --username ada --password hunter2"));
    }
    let select =
        |range| cluster.push(&[SHOP[5], ("app/kustomization.yaml", &release(&url, range))]);
    assert_has(&select("^1.0").unwrap_err(), "ca.crt");
    cluster
        .push(&[(
            "secret.yaml",
            &cluster.credentials(&url, &format!("  ca.crt: {certificate:?}\n")),
        )])
        .unwrap();
    assert_eq!(cluster.version(), "1.1.0+build");
    assert_has(&select("3.x").unwrap_err(), "check the repository, the name and the version");
    select("2.0.0").unwrap();
    assert_eq!(cluster.version(), "2.0.0");

    // An index may name the chart in that registry.
    let (_server, index_url) = serve(&cluster);
    let entry =
        format!("{{apiVersion: v2, name: shop, version: 1.0.0, urls: ['{url}/shop:1.0.0']}}");
    write(
        &cluster.dir(),
        &[("public/index.yaml", &format!("apiVersion: v1\nentries:\n  shop: [{entry}]\n"))],
    );
    let of_index = cluster.seal(&format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{name: index, namespace: free}}\ntype: mainstay.io/helm-repository\n\
         stringData:\n  url: {index_url}\n  username: ada\n  password: hunter2\n"
    ));
    cluster
        .push(&[("index.yaml", &of_index), ("app/kustomization.yaml", &release(&index_url, "1.x"))])
        .unwrap();
    assert_eq!(cluster.version(), "1.0.0");

    // Without the Secret, `vet` asks the credential helper of its host.
    let helper = r#"#!/bin/sh
echo '{"Username": "ada", "Secret": "hunter2"}'"#;
    let config = json!({ "credHelpers": { &address: "test" } }).to_string();
    let files = [
        ("helper", helper),
        ("config.json", &config),
        ("site/values.yaml", "{}"),
        ("site/kustomization.yaml", &release(&url, "2.0.0")),
    ];
    write(&cluster.dir(), &files);
    let vet = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mainstay"));
        let path = std::env::join_paths([&cluster.dir(), cluster.helm.parent().unwrap()]).unwrap();
        command.args(["vet", "site"]).current_dir(cluster.dir()).env("PATH", path);
        text(
            &command
                .env("DOCKER_CONFIG", cluster.dir())
                .env("SSL_CERT_FILE", cluster.dir().join("tls.crt"))
                .output()
                .unwrap(),
        )
    };
    assert_has(&vet(), "cannot run docker-credential-test");
    // A file that this process wrote may still be open in the child of another test.
    let installed = Command::new("install")
        .args(["helper", "docker-credential-test"])
        .current_dir(cluster.dir())
        .status();
    assert!(installed.unwrap().success());
    assert_has(&vet(), "2 objects, no problems");
}
