//! Docker's client library is an implementation detail of one module.

use super::{
    code::{lines_with, only_code},
    files, nothing,
};

/// The directory that implements the container engine traits for Docker.
const DOCKER_RUNTIME: &str = "crates/agent/src/runtime/docker/";

/// Covers the product and its unit tests. End-to-end tests and benchmarks may call Docker directly.
#[test]
fn only_the_docker_runtime_names_bollard() {
    let (mut wrong, mut allowed) = (Vec::new(), 0);
    let sources = files("src").into_iter().chain(files("crates"));
    for file in sources.filter(|file| file.path.ends_with(".rs")) {
        let lines = lines_with(&only_code(file.text()), "bollard");
        if file.path.starts_with(DOCKER_RUNTIME) {
            allowed += lines.len();
        } else {
            wrong.extend(lines.iter().map(|line| {
                format!("{}:{line}: use the traits of agent::runtime::engine", file.path)
            }));
        }
    }
    assert!(allowed > 0, "{DOCKER_RUNTIME} does not name bollard; has it moved?");
    nothing(&wrong);
}
