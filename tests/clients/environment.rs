//! A virtual environment with the Python packages of these tests.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// The directory of the scripts.
pub(crate) const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/python");

/// Creates a Python environment with the packages of `requirements.txt`; returns the directory of
/// its programs, or `None`, with a printed reason, if that fails.
pub(crate) fn environment(test: &str) -> Option<PathBuf> {
    let to = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("clients-python");
    // Several test programs run at the same time, and share the directory.
    let lock = std::fs::File::create(to.with_extension("lock")).unwrap();
    lock.lock().unwrap();
    let requirements = Path::new(SOURCE).join("requirements.txt");
    let (wanted, made) = (std::fs::read(&requirements).unwrap(), to.join("requirements.txt"));
    if std::fs::read(&made).is_ok_and(|text| text == wanted) {
        return Some(to.join("bin"));
    }
    let begun = succeeds("python3", &["-m", "venv", "--clear", to.to_str().unwrap()]);
    let pip = to.join("bin/pip");
    let pip = pip.to_str().unwrap();
    // Python compiles the few modules that are used when it first imports them.
    let install = ["install", "--quiet", "--no-compile", "-r", requirements.to_str().unwrap()];
    match begun.and_then(|()| succeeds(pip, &install)) {
        Ok(()) => std::fs::write(made, wanted).unwrap(),
        Err(why) => {
            testutil::skip(
                test,
                testutil::Missing::Setup,
                format!("needs Python with venv, and its packages: {why}"),
            );
            return None;
        }
    }
    Some(to.join("bin"))
}

/// Runs a program; returns its error output when it fails.
fn succeeds(program: &str, args: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(args).output().map_err(|e| e.to_string())?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).trim().replace('\n', " ")),
    }
}
