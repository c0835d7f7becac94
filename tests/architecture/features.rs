//! Every cargo command shares the artifacts of `cargo test --workspace`.

use std::{collections::BTreeSet, process::Command};

use serde_json::Value;

use super::{crates::packages, nothing, top};

/// The libraries that a cargo command compiles, each with its features and with whether it runs
/// during the build. `--unit-graph` is unstable, and compiles nothing.
fn libraries(args: &[&str]) -> BTreeSet<(String, bool, String)> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(args).args(["--locked", "--offline", "-Zunstable-options", "--unit-graph"]);
    let output = cargo.env("RUSTC_BOOTSTRAP", "1").current_dir(top()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let graph: Value = serde_json::from_slice(&output.stdout).unwrap();
    let index = |value: &Value| usize::try_from(value.as_u64().unwrap()).unwrap();
    let roots = graph["roots"].as_array().unwrap().iter();
    let mut waiting: Vec<(usize, bool)> = roots.map(|root| (index(root), false)).collect();
    let (mut seen, mut libraries) = (BTreeSet::new(), BTreeSet::new());
    while let Some((at, is_for_build)) = waiting.pop() {
        let unit = &graph["units"][at];
        let kind = unit["target"]["kind"][0].as_str().unwrap();
        let is_for_build = is_for_build || matches!(kind, "proc-macro" | "custom-build");
        if seen.insert((at, is_for_build)) {
            let package = unit["pkg_id"].as_str().unwrap().rsplit('#').next().unwrap();
            libraries.insert((package.to_owned(), is_for_build, unit["features"].to_string()));
            let dependencies = unit["dependencies"].as_array().unwrap().iter();
            waiting.extend(dependencies.map(|one| (index(&one["index"]), is_for_build)));
        }
    }
    libraries
}

#[test]
fn no_command_compiles_a_package_with_other_features() {
    let shared = libraries(&["test", "--workspace"]);
    let wanted = |package: &str, is_for_build: bool| {
        let found = shared.iter().find(|one| one.0 == package && one.1 == is_for_build);
        found.map_or("", |(.., features)| features)
    };
    let mut violations = BTreeSet::new();
    for name in packages().into_iter().filter(|name| name != "workspace-hack") {
        let own = libraries(&["test", "-p", &format!("mainstay-{name}")]);
        for (package, is_for_build, _) in own.difference(&shared) {
            let table = if *is_for_build { "build-dependencies" } else { "dependencies" };
            violations.insert(format!(
                "crates/workspace-hack/Cargo.toml: [{table}] needs {package} with the features {}",
                wanted(package, *is_for_build)
            ));
        }
    }
    for (package, is_for_build, _) in libraries(&["build"]).difference(&shared) {
        violations.insert(format!(
            "Cargo.toml: only tests enable some of the features {} of {package}: enable them for \
             the program too, or for neither",
            wanted(package, *is_for_build)
        ));
    }
    nothing(&Vec::from_iter(violations));
}
