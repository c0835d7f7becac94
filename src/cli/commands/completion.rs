//! `mainstay completion <shell>`

use clap_complete::aot::{self, Shell};

use crate::cli::{Error, output};

/// Print the completion script for a shell
///
/// For example, add `source <(mainstay completion bash)` to ~/.bashrc.
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Shell to print the script for
    shell: Shell,
}

pub(crate) fn run(command: &Command, mut cli: clap::Command) -> Result<(), Error> {
    let mut script = Vec::new();
    aot::generate(command.shell, &mut cli, "mainstay", &mut script);
    output::write(&script)
}
