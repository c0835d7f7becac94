//! The official Python client, in a virtual environment beside the build.

use std::{path::Path, process::Command};

use super::{
    environment::{SOURCE, environment},
    servers::World,
};

/// Runs a script against a new server that accepts every write; returns the script's output.
fn run(programs: &Path, script: &str, more: &[&str]) -> String {
    let world = World::up_with(1, "writes: direct\n");
    let output = Command::new(programs.join("python"))
        .arg(Path::new(SOURCE).join(script))
        .arg(world.servers[0].kubeconfig())
        .arg("free")
        .args(more)
        .output()
        .unwrap();
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{out}{error}");
    out
}

#[test]
fn python_client_typed_calls_work() {
    let Some(programs) = environment("python_client_typed_calls_work") else {
        return;
    };
    let output = run(&programs, "typed.py", &[]);
    assert!(output.ends_with("fine\n"), "{output}");
}

/// Least number of schemathesis' requests, by default. Each operation gets one at least; together
/// they take more than a minute.
const REQUESTS: &str = "1000";

/// `MAINSTAY_SCHEMATHESIS_REQUESTS=20000` sends more requests.
#[test]
fn responses_conform_to_the_openapi_schemas() {
    let Some(programs) = environment("responses_conform_to_the_openapi_schemas") else {
        return;
    };
    let requests = std::env::var("MAINSTAY_SCHEMATHESIS_REQUESTS");
    let requests = requests.unwrap_or_else(|_| REQUESTS.to_owned());
    let output = run(&programs, "contract.py", &[&requests]);
    let made = output.lines().find(|line| line.contains(" generated, ")).unwrap_or(&output);
    eprintln!("{}", made.trim());
}
