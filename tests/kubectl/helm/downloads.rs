//! What `vet` downloads, from repositories that are not well kept.

use std::sync::{Arc, Mutex};

use axum::{
    http::{StatusCode, Uri},
    response::IntoResponse,
};

use super::*;

/// A directory with charts, which is served over HTTP, and a site that uses them.
struct Repository {
    dir: tempfile::TempDir,
    helm: PathBuf,
    address: String,
    /// The path of each request.
    requests: Arc<Mutex<Vec<String>>>,
    _runtime: tokio::runtime::Runtime,
}

impl Repository {
    fn serve() -> Option<Self> {
        let (helm, dir) = (tool("helm/bin", "helm")?, tempfile::tempdir().unwrap());
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let (address, requests) =
            (listener.local_addr().unwrap().to_string(), Arc::<Mutex<Vec<_>>>::default());
        let (root, seen) = (dir.path().join("public"), requests.clone());
        let file = move |uri: Uri| {
            seen.lock().unwrap().push(uri.path().to_owned());
            std::future::ready(match fs::read(root.join(&uri.path()[1..])) {
                Ok(bytes) => bytes.into_response(),
                Err(_) => StatusCode::NOT_FOUND.into_response(),
            })
        };
        runtime.spawn(axum::serve(listener, axum::Router::new().fallback(file)).into_future());
        Some(Self { dir, helm, address, requests, _runtime: runtime })
    }

    /// Publishes charts, and changes the text of the index.
    fn publish(&self, charts: &[(&str, &str)], change: impl Fn(&str) -> String) {
        let helm = |line: &str| {
            let mut command = Command::new(&self.helm);
            let output = command
                .args(line.split(' '))
                .current_dir(&self.dir)
                .env("HOME", self.dir.path())
                .output()
                .unwrap();
            assert!(output.status.success(), "{}", text(&output));
        };
        for (name, version) in charts {
            let metadata = format!("{{apiVersion: v2, name: {name}, version: '{version}'}}");
            let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: {{ .Chart.Name }} }}";
            write(
                self.dir.path(),
                &[("chart/Chart.yaml", &metadata), ("chart/templates/a.yaml", map)],
            );
            helm("package chart --destination public");
        }
        helm("repo index public");
        let index = self.dir.path().join("public/index.yaml");
        fs::write(&index, change(&fs::read_to_string(&index).unwrap())).unwrap();
    }

    fn vet(&self, repository: &str, charts: &[(&str, &str)]) -> String {
        let release = |(name, version): &(&str, &str)| {
            format!(
                "- {{name: {name}, releaseName: {name}, repo: '{repository}', version: '{version}'}}\n"
            )
        };
        let releases = String::from_iter(charts.iter().map(release));
        write(self.dir.path(), &[("site/kustomization.yaml", &format!("helmCharts:\n{releases}"))]);
        let mut command = Command::new(env!("CARGO_BIN_EXE_mainstay"));
        command.args(["vet", "site"]).current_dir(&self.dir).env("DOCKER_CONFIG", self.dir.path());
        text(&command.env("PATH", self.helm.parent().unwrap()).output().unwrap())
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

#[test]
fn ten_charts_download_their_index_once() {
    let Some(repository) = Repository::serve() else { return };
    let charts = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"].map(|name| (name, "1.0.0"));
    repository.publish(&charts, str::to_owned);

    assert_has(&repository.vet(&repository.url(), &charts), "10 objects, no problems");

    let requests = repository.requests.lock().unwrap();
    assert_eq!(requests.iter().filter(|path| *path == "/index.yaml").count(), 1);
}

#[test]
fn whatever_helm_accepts_is_downloaded() {
    let Some(repository) = Repository::serve() else { return };
    let untidy = |index: &str| {
        let other =
            "entries:\n  other:\n  - {apiVersion: v2, name: other, version: 1.0.0, urls: null}\n";
        let stale = |line: &str| match line.split_once("digest: ") {
            Some((indent, _)) => format!("{indent}digest: {}\n", "ab".repeat(32)),
            None => format!("{line}\n"),
        };
        index.lines().map(stale).collect::<String>().replace("entries:\n", other)
    };
    repository.publish(&[("a", "1.2.0-rc.1"), ("b", "1.0.0")], untidy);

    let checked = repository
        .vet(&format!("{}?signature=1", repository.url()), &[("a", "1.x.x-0"), ("b", ">=1.0-0")]);

    assert_has(&checked, "2 objects, no problems");
}

#[test]
fn errors_say_what_to_check() {
    let Some(repository) = Repository::serve() else { return };
    repository.publish(&[("a", "1.0.0")], str::to_owned);
    write(repository.dir.path(), &[("public/page/index.yaml", "<html>confidential: {</html>")]);
    let url = repository.url();

    assert_has(
        &repository.vet(&url, &[("a", "2.x")]),
        "check the repository, the name and the version",
    );
    assert_has(&repository.vet(&url, &[("a", "latest")]), "use a version such as 1.2.3");
    let page = repository.vet(&format!("{url}/page"), &[("a", "1.0.0")]);
    assert!(
        page.contains("is not the index of a chart repository") && !page.contains("confidential"),
        "{page}"
    );
    assert_has(&repository.vet(&url.replace("http", "oci"), &[("a", "1.0.0")]), "plainHTTP");
}
