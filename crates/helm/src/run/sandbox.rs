//! Limits the files and ports that Helm can use, as far as the kernel supports Landlock. Unlike
//! namespaces, this needs no privileges.

use std::{io, path::Path, sync::Once, thread};

use landlock::{
    ABI, Access, AccessFs, AccessNet, NetPort, Ruleset, RulesetAttr, RulesetCreatedAttr,
    RulesetError, RulesetStatus, path_beneath_rules,
};

/// What a dynamically linked Helm needs in order to start.
const SYSTEM_PATHS: [&str; 6] =
    ["/bin", "/lib", "/lib64", "/usr/bin", "/usr/lib", "/etc/ld.so.cache"];

/// What a process may use besides the system's libraries.
#[derive(Default)]
pub(crate) struct Sandbox<'a> {
    pub(crate) readable: Vec<&'a Path>,
    pub(crate) writable: Vec<&'a Path>,
    /// The TCP ports that it may connect to; `None` for all.
    pub(crate) ports: Option<Vec<u16>>,
}

impl Sandbox<'_> {
    /// Starts `program` with `start` on a thread that is in the sandbox, which its children
    /// inherit.
    pub(super) fn start<T: Send>(
        &self,
        program: &Path,
        start: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        thread::scope(|scope| {
            let confined = thread::Builder::new().spawn_scoped(scope, || {
                self.enter(program).map_err(io::Error::other)?;
                start()
            })?;
            confined.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    fn enter(&self, program: &Path) -> Result<(), RulesetError> {
        let readable =
            self.readable.iter().copied().chain(SYSTEM_PATHS.map(Path::new)).chain([program]);
        let mut ruleset = Ruleset::default().handle_access(AccessFs::from_all(ABI::V4))?;
        if self.ports.is_some() {
            ruleset = ruleset.handle_access(AccessNet::from_all(ABI::V4))?;
        }
        let ports = self
            .ports
            .iter()
            .flatten()
            .map(|port| Ok::<_, RulesetError>(NetPort::new(*port, AccessNet::ConnectTcp)));
        let status = ruleset
            .create()?
            .add_rules(path_beneath_rules(readable, AccessFs::from_read(ABI::V4)))?
            .add_rules(path_beneath_rules(&self.writable, AccessFs::from_all(ABI::V4)))?
            .add_rules(ports)?
            .restrict_self()?;
        static WARNED: Once = Once::new();
        if status.ruleset != RulesetStatus::FullyEnforced {
            WARNED.call_once(|| tracing::warn!(event = "Helm sandbox incomplete", status = ?status.ruleset, "it needs Linux 6.7 with Landlock"));
        }
        Ok(())
    }
}
