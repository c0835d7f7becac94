//! Sets `MAINSTAY_COMMIT` for `mainstay version`. A build from a source archive can set it in the
//! environment; otherwise such a binary names no commit.
#![expect(clippy::disallowed_methods, reason = "a build script reads its environment and runs Git")]

use std::{env, path::Path, process::Command};

fn main() {
    println!("cargo:rerun-if-env-changed=MAINSTAY_COMMIT");
    // Without `.git` here, Git might find the repository of a parent directory.
    if env::var_os("MAINSTAY_COMMIT").is_some() || !Path::new(".git").exists() {
        return;
    }
    let Some(commit) = rev_parse(&["HEAD"]) else { return };
    println!("cargo:rustc-env=MAINSTAY_COMMIT={commit}");
    for name in ["HEAD", "refs/heads", "reftable"] {
        if let Some(path) = rev_parse(&["--git-path", name]).filter(|path| Path::new(path).exists())
        {
            println!("cargo:rerun-if-changed={path}");
        }
    }
}

fn rev_parse(args: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
