//! Finds the Helm executable.

use std::{
    env, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use super::Sandbox;

/// The first version with `--take-ownership`.
const VERSION_MIN: (u64, u64) = (3, 17);

/// Where the package and the image have Helm, from the directory above mainstay's executable.
const BUNDLED: &str = "lib/mainstay/helm";

const INSTALL: &str = "install it with `GOBIN=/usr/local/bin go install helm.sh/helm/v4/cmd/helm@v4.2.0` \
                       or from https://helm.sh, or set source.helmBinary on the servers";

/// The Helm of this host. It is looked for when a chart needs it, so installing it needs no
/// restart.
#[derive(Clone, Debug, Default)]
pub struct Helm {
    configured: Option<PathBuf>,
    found: OnceLock<Program>,
}

#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(super) path: PathBuf,
    pub(super) is_version_3: bool,
}

impl Helm {
    /// The configured executable, or else the bundled one, or else the one on `PATH`.
    pub fn new(configured: Option<PathBuf>) -> Self {
        Self { configured, found: OnceLock::new() }
    }

    pub(crate) fn locate(&self) -> Result<&Program, String> {
        if let Some(found) = self.found.get() {
            return Ok(found);
        }
        let path = self.configured.clone().or_else(installed);
        let path =
            path.ok_or_else(|| format!("charts need Helm, which was not found: {INSTALL}"))?;
        let program = Program::inspect(&path)
            .map_err(|why| format!("cannot use {} as Helm: {why}: {INSTALL}", path.display()))?;
        Ok(self.found.get_or_init(|| program))
    }
}

fn installed() -> Option<PathBuf> {
    let bundled =
        env::current_exe().ok().and_then(|exe| Some(exe.parent()?.parent()?.join(BUNDLED)));
    let path = env::var_os("PATH").unwrap_or_default();
    let on_path = env::split_paths(&path).map(|directory| directory.join("helm"));
    bundled.into_iter().chain(on_path).find(|path| path.is_absolute() && path.is_file())
}

impl Program {
    /// A launcher, such as that of snap or mise, needs the name of its link, so none is resolved.
    fn inspect(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let ask = |command: &mut Command| {
            // The sandbox has no /dev/null.
            let output = command
                .args(["version", "--template={{.Version}}"])
                .stdin(Stdio::piped())
                .output()?;
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        };
        let text = Sandbox::default().start(&path, || ask(&mut command(&path))).unwrap_or_default();
        match version(&text) {
            Some(version) if version >= VERSION_MIN => {
                Ok(Self { path, is_version_3: version.0 == 3 })
            }
            None if version(&ask(&mut Command::new(&path))?).is_some() => Err(io::Error::other(
                "it is a launcher or a script, which cannot start Helm in the sandbox; use the executable that it starts",
            )),
            _ => Err(io::Error::other(format!(
                "its version is {text:?}, and 3.17 or later is required"
            ))),
        }
    }
}

fn version(text: &str) -> Option<(u64, u64)> {
    let mut numbers = text.trim_start_matches('v').split(['.', '+']).map_while(|n| n.parse().ok());
    numbers.next().zip(numbers.next())
}

/// A command without the environment, and with a home that has no plugins and takes no caches.
pub(super) fn command(path: &Path) -> Command {
    let mut command = Command::new(path);
    command.env_clear().envs([
        ("HOME", "/nonexistent"),
        ("HELM_NO_PLUGINS", "1"),
        ("GOMAXPROCS", "2"),
    ]);
    command
}
