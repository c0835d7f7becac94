#![expect(clippy::disallowed_methods, reason = "I/O: reads and writes files")]
//! One file per subcommand.
//!
//! Parses the command line, writes data to stdout and messages to stderr, and returns an exit code:
//! 0 done, 1 negative result, 2 invalid usage or configuration, 3 internal or network failure.
//! `main.rs` calls [`main`]. Logic that needs tests belongs elsewhere; the text that a subcommand
//! prints comes from a pure function in [`output::text`].

mod client;
pub(crate) mod commands;
pub(crate) mod daemon;
mod directories;
mod error;
mod help;
mod output;

use std::process::ExitCode;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};

pub use error::{Error, Kind};
pub use output::Format;

/// Run a cluster from a Git repository and keep it in sync with the main branch
#[derive(Parser, Debug)]
#[command(name = "mainstay", version)]
struct Cli {
    #[command(subcommand)]
    subcommand: Command,
}

/// The subcommands; `help` groups them by task.
#[derive(Subcommand, Debug)]
enum Command {
    Dev(commands::dev::Command),
    Init(commands::init::Init),
    Bootstrap(commands::bootstrap::Command),
    Server(commands::server::Command),
    Agent(commands::agent::Command),
    Token(commands::token::Command),
    Keys(commands::keys::Command),
    Kubeconfig(commands::kubeconfig::Command),
    Backup(commands::backup::Command),
    Restore(commands::backup::Restore),
    Status(commands::status::Command),
    Plan(commands::plan::Command),
    Diff(commands::diff::Command),
    Adopt(commands::adopt::Command),
    Disown(commands::disown::Command),
    History(commands::history::Command),
    Why(commands::why::Command),
    Tree(commands::tree::Command),
    Wait(commands::wait::Command),
    Promote(commands::promote::Command),
    Sync(commands::sync::Command),
    Rollback(commands::rollback::Command),
    Approve(commands::approve::Command),
    Freeze(commands::freeze::Command),
    Thaw(commands::freeze::Thaw),
    Seal(commands::seal::Command),
    Logs(commands::logs::Command),
    Volume(commands::volume::Command),
    Replication(commands::replication::Command),
    Monitoring(commands::monitoring::Command),
    Canary(commands::canary::Command),
    Rebalance(commands::rebalance::Command),
    Events(commands::events::Command),
    Top(commands::top::Command),
    Ui(commands::ui::Command),
    Vet(commands::vet::Command),
    Check(commands::check::Command),
    Receive(commands::receive::Command),
    Version(commands::version::Command),
    Completion(commands::completion::Command),
    Generate(commands::generate::Command),
    Sim(commands::sim::Command),
}

/// The options of all subcommands that query a cluster.
#[derive(Args, Clone, Debug)]
pub(crate) struct Common {
    #[command(flatten)]
    access: client::access::Access,
    /// Output format
    #[arg(short, long, value_enum, default_value = "text")]
    output: Format,
}

/// Parses the command line and runs the subcommand.
pub fn main() -> ExitCode {
    let cli = match help::grouped(Cli::command())
        .try_get_matches()
        .and_then(|m| Cli::from_arg_matches(&m))
    {
        Ok(cli) => cli,
        Err(error) => {
            let help = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
            // clap could not print the message, for example to a closed pipe: another message would
            // fail too.
            return match error.print() {
                Ok(()) if help => ExitCode::SUCCESS,
                _ => ExitCode::from(Kind::Usage.code()),
            };
        }
    };
    match run(cli.subcommand) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            error.print();
            ExitCode::from(error.kind.code())
        }
    }
}

fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Dev(command) => commands::dev::run(&command),
        Command::Init(command) => commands::init::init(&command),
        Command::Bootstrap(command) => commands::bootstrap::run(&command),
        Command::Server(command) => commands::server::run(&command),
        Command::Agent(command) => commands::agent::run(&command),
        Command::Kubeconfig(command) => commands::kubeconfig::run(&command),
        Command::Restore(command) => commands::backup::restore(&command),
        Command::Vet(command) => commands::vet::run(&command),
        Command::Generate(command) => commands::generate::run(&command, &Cli::command()),
        Command::Completion(command) => commands::completion::run(&command, Cli::command()),
        Command::Sim(command) => commands::sim::run(&command),
        client_command => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(|e| Error::ours(format!("cannot start the async runtime: {e}")))?;
            runtime.block_on(run_client_command(client_command))
        }
    }
}

/// Runs a subcommand that queries a cluster.
async fn run_client_command(command: Command) -> Result<(), Error> {
    match command {
        Command::Status(command) => commands::status::run(&command).await,
        Command::Plan(command) => commands::plan::run(&command).await,
        Command::Diff(command) => commands::diff::run(&command).await,
        Command::Disown(command) => commands::disown::run(&command).await,
        Command::Adopt(command) => commands::adopt::run(&command).await,
        Command::History(command) => commands::history::run(&command).await,
        Command::Why(command) => commands::why::run(&command).await,
        Command::Wait(command) => commands::wait::run(&command).await,
        Command::Rollback(command) => commands::rollback::run(&command).await,
        Command::Approve(command) => commands::approve::run(&command).await,
        Command::Sync(command) => commands::sync::run(&command).await,
        Command::Promote(command) => commands::promote::run(&command).await,
        Command::Tree(command) => commands::tree::run(&command).await,
        Command::Freeze(command) => commands::freeze::run(&command).await,
        Command::Thaw(command) => commands::freeze::thaw(&command).await,
        Command::Seal(command) => commands::seal::run(&command).await,
        Command::Logs(command) => commands::logs::run(&command).await,
        Command::Volume(command) => commands::volume::run(&command).await,
        Command::Replication(command) => commands::replication::run(&command).await,
        Command::Monitoring(command) => commands::monitoring::run(&command).await,
        Command::Canary(command) => commands::canary::run(&command).await,
        Command::Rebalance(command) => commands::rebalance::run(&command).await,
        Command::Events(command) => commands::events::run(&command).await,
        Command::Top(command) => commands::top::run(&command).await,
        Command::Ui(command) => commands::ui::run(&command).await,
        Command::Check(command) => commands::check::run(&command).await,
        Command::Receive(command) => commands::receive::run(&command).await,
        Command::Token(command) => commands::token::run(&command).await,
        Command::Version(command) => commands::version::run(&command).await,
        Command::Keys(command) => commands::keys::run(&command).await,
        Command::Backup(command) => commands::backup::run(&command).await,
        Command::Dev(_)
        | Command::Init(_)
        | Command::Bootstrap(_)
        | Command::Server(_)
        | Command::Agent(_)
        | Command::Kubeconfig(_)
        | Command::Restore(_)
        | Command::Vet(_)
        | Command::Completion(_)
        | Command::Generate(_)
        | Command::Sim(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests;
