//! The time until a write through the API to an object that Git owns is admitted, against a `git
//! push` of the same change. Also the CPU time for committing a large CustomResourceDefinition. Run
//! with `cargo bench -- write`.

use std::{path::Path, process::Command, time::Instant};

use serde_json::{Map, Value, json};

use crate::common::{self, Result, http::Client};

/// Pairs of a write and a push, after a first pair that is not measured.
const PAIRS: usize = 30;

/// Definitions of 300 KB that are committed.
const DEFINITIONS: usize = 5;

pub(crate) fn run() -> Result<()> {
    common::title("write: a change through the API to what Git owns, to admitted");
    let dir = tempfile::tempdir()?;
    common::keys(dir.path())?;
    tokio::runtime::Runtime::new()?.block_on(measure(dir.path()))
}

fn manifest(word: &str) -> String {
    format!(
        "# What the shop reads.\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: settings, \
         namespace: default}}\ndata:\n  word: {word}   # changes\n"
    )
}

/// A CustomResourceDefinition of 300 KB.
fn definition(number: usize) -> Value {
    let object =
        |properties: Map<String, Value>| json!({ "type": "object", "properties": properties });
    let text = json!({ "type": "string", "description": "Describes a field. ".repeat(8) });
    let group = object((0..40).map(|i| (format!("field{i}"), text.clone())).collect());
    let spec = object((0..38).map(|i| (format!("group{i}"), group.clone())).collect());
    let schema = json!({ "openAPIV3Schema": { "type": "object", "properties": { "spec": spec } } });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("things.g{number}.example.org") },
        "spec": {
            "group": format!("g{number}.example.org"), "scope": "Namespaced",
            "names": { "kind": "Thing", "plural": "things" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
        },
    })
}

async fn measure(dir: &Path) -> Result<()> {
    let repository = dir.join("repo.git");
    let files = [("apps/settings.yaml".to_owned(), manifest("first"))];
    let first = common::repository_of(&repository, files.into_iter())?;
    let server = common::server(dir, &repository).await?;
    common::until(&server, |view| common::runs(view, &first)).await?;
    // The repository for `git push`, which no cluster follows.
    common::git(dir, &["clone", "-q", "--bare", "repo.git", "peer.git"])?;
    common::git(dir, &["clone", "-q", "peer.git", "desk"])?;
    let desk = dir.join("desk");
    for (key, value) in [("user.name", "Ann"), ("user.email", "ann@example.org")] {
        common::git(&desk, &["config", key, value])?;
    }
    let mut connection = Client::new(dir, server.api)?.connect().await?;
    let path = "/api/v1/namespaces/default/configmaps/settings";
    let (mut ours, mut theirs) = (vec![], vec![]);
    for round in 0..=PAIRS {
        let word = format!("round-{round}");
        let body = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": { "word": word },
            "metadata": { "name": "settings", "namespace": "default" },
        });
        let body = serde_json::to_vec(&body)?;
        let begun = Instant::now();
        connection.put(path, &body).await?;
        let took = common::ms(begun.elapsed());
        std::fs::write(desk.join("apps/settings.yaml"), manifest(&word))?;
        common::git(&desk, &["commit", "-q", "-a", "-m", "Change settings"])?;
        let begun = Instant::now();
        let push = Command::new("git")
            .args(["push", "-q", "origin", "main"])
            .current_dir(&desk)
            .status()?;
        if !push.success() {
            return Err("git push failed".into());
        }
        if round > 0 {
            ours.push(took);
            theirs.push(common::ms(begun.elapsed()));
        }
    }
    let file_text = common::git(&repository, &["show", "main:apps/settings.yaml"])?;
    assert_eq!(file_text, manifest(&format!("round-{PAIRS}")).trim_end());
    common::compare(("write through the API", &ours), ("git push", &theirs), 3.0);
    let mut times = Vec::new();
    for number in 0..DEFINITIONS {
        let body = serde_json::to_vec(&definition(number))?;
        common::settle(&server).await?;
        let before = common::cpu_ms();
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        connection.send_json("POST", path, &body).await?;
        times.push(common::cpu_ms() - before);
    }
    let ms = common::median(&times);
    let result = if ms < 500.0 { "reached" } else { "NOT reached" };
    eprintln!("a definition of 300 KB: {ms:.0} ms of processor time (under 500: {result})");
    server.stop().await;
    Ok(())
}
