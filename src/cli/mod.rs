#![expect(clippy::disallowed_methods, reason = "shell: reads and writes files")]
//! One file per verb.
//!
//! In: the command line. Out: data on stdout, messages on stderr, and an exit code: 0 done, 1
//! negative result, 2 wrong use or configuration, 3 internal or network failure. `main.rs` calls
//! [`main`]. Never here: logic that needs a test; the text that a verb prints is a pure function in
//! [`output::text`].

mod client;
pub(crate) mod commands;
pub(crate) mod daemon;
mod error;
mod output;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, CommandFactory, Parser, Subcommand, error::ErrorKind};

pub use error::{Error, Kind};
pub use output::Format;

/// Run a cluster of machines from a Git repository: the cluster stays what main says
#[derive(Parser, Debug)]
#[command(name = "mainstay", version)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

/// The verbs. Those that run a cluster (dev, server, agent, init, join) come first.
#[derive(Subcommand, Debug)]
enum Verb {
    Dev(commands::dev::Verb),
    Init(commands::init::Init),
    Bootstrap(commands::bootstrap::Verb),
    Server(commands::server::Verb),
    Agent(commands::agent::Verb),
    Token(commands::token::Verb),
    Keys(commands::keys::Verb),
    Kubeconfig(commands::kubeconfig::Verb),
    Backup(commands::backup::Verb),
    Restore(commands::backup::Restore),
    Status(commands::status::Verb),
    Plan(commands::plan::Verb),
    Diff(commands::diff::Verb),
    Adopt(commands::adopt::Verb),
    History(commands::history::Verb),
    Why(commands::why::Verb),
    Tree(commands::tree::Verb),
    Wait(commands::wait::Verb),
    Promote(commands::promote::Verb),
    Rollback(commands::rollback::Verb),
    Approve(commands::approve::Verb),
    Freeze(commands::freeze::Verb),
    Thaw(commands::freeze::Thaw),
    Seal(commands::seal::Verb),
    Logs(commands::logs::Verb),
    Volume(commands::volume::Verb),
    Rebalance(commands::rebalance::Verb),
    Events(commands::events::Verb),
    Top(commands::top::Verb),
    Ui(commands::ui::Verb),
    Vet(commands::vet::Verb),
    Check(commands::check::Verb),
    Receive(commands::receive::Verb),
    Generate(commands::generate::Verb),
    Sim(commands::sim::Verb),
}

/// The options of all verbs that ask a cluster.
#[derive(Args, Clone, Debug)]
pub(crate) struct Common {
    /// Folder of the cluster (endpoints.json and pki); ~/.mainstay when absent
    #[arg(long, env = "MAINSTAY_DIR", global = true)]
    dir: Option<PathBuf>,
    /// Format of the output
    #[arg(short, long, value_enum, default_value = "text")]
    output: Format,
}

/// Parses the command line and runs the verb.
pub fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            let help = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
            // clap could not print the message, for example to a closed pipe: another message would
            // fail too.
            return match error.print() {
                Ok(()) if help => ExitCode::SUCCESS,
                _ => ExitCode::from(Kind::You.code()),
            };
        }
    };
    match run(cli.verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            error.tell();
            ExitCode::from(error.kind.code())
        }
    }
}

fn run(verb: Verb) -> Result<(), Error> {
    match verb {
        Verb::Dev(verb) => commands::dev::run(&verb),
        Verb::Init(verb) => commands::init::init(&verb),
        Verb::Bootstrap(verb) => commands::bootstrap::run(&verb),
        Verb::Server(verb) => commands::server::run(&verb),
        Verb::Agent(verb) => commands::agent::run(&verb),
        Verb::Kubeconfig(verb) => commands::kubeconfig::run(&verb),
        Verb::Restore(verb) => commands::backup::restore(&verb),
        Verb::Vet(verb) => commands::vet::run(&verb),
        Verb::Generate(verb) => commands::generate::run(&verb, &Cli::command()),
        Verb::Sim(verb) => commands::sim::run(&verb),
        asking => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(|e| Error::ours(format!("no runtime: {e}")))?;
            runtime.block_on(ask(asking))
        }
    }
}

/// Runs a verb that asks a cluster.
async fn ask(verb: Verb) -> Result<(), Error> {
    match verb {
        Verb::Status(verb) => commands::status::run(&verb).await,
        Verb::Plan(verb) => commands::plan::run(&verb).await,
        Verb::Diff(verb) => commands::diff::run(&verb).await,
        Verb::Adopt(verb) => commands::adopt::run(&verb).await,
        Verb::History(verb) => commands::history::run(&verb).await,
        Verb::Why(verb) => commands::why::run(&verb).await,
        Verb::Wait(verb) => commands::wait::run(&verb).await,
        Verb::Rollback(verb) => commands::rollback::run(&verb).await,
        Verb::Approve(verb) => commands::approve::run(&verb).await,
        Verb::Promote(verb) => commands::promote::run(&verb).await,
        Verb::Tree(verb) => commands::tree::run(&verb).await,
        Verb::Freeze(verb) => commands::freeze::run(&verb).await,
        Verb::Thaw(verb) => commands::freeze::thaw(&verb).await,
        Verb::Seal(verb) => commands::seal::run(&verb).await,
        Verb::Logs(verb) => commands::logs::run(&verb).await,
        Verb::Volume(verb) => commands::volume::run(&verb).await,
        Verb::Rebalance(verb) => commands::rebalance::run(&verb).await,
        Verb::Events(verb) => commands::events::run(&verb).await,
        Verb::Top(verb) => commands::top::run(&verb).await,
        Verb::Ui(verb) => commands::ui::run(&verb).await,
        Verb::Check(verb) => commands::check::run(&verb).await,
        Verb::Receive(verb) => commands::receive::run(&verb).await,
        Verb::Token(verb) => commands::token::run(&verb).await,
        Verb::Keys(verb) => commands::keys::run(&verb).await,
        Verb::Backup(verb) => commands::backup::run(&verb).await,
        Verb::Dev(_)
        | Verb::Init(_)
        | Verb::Bootstrap(_)
        | Verb::Server(_)
        | Verb::Agent(_)
        | Verb::Kubeconfig(_)
        | Verb::Restore(_)
        | Verb::Vet(_)
        | Verb::Generate(_)
        | Verb::Sim(_) => Ok(()),
    }
}

/// The folder of the cluster that a verb is about, as an absolute path.
fn cluster_dir(dir: Option<&Path>) -> Result<PathBuf, Error> {
    let dir = match dir {
        Some(dir) => dir.to_owned(),
        None => std::env::home_dir()
            .map(|home| home.join(".mainstay"))
            .ok_or_else(|| Error::yours("there is no home folder; name one with --dir"))?,
    };
    std::path::absolute(&dir).map_err(|e| Error::yours(format!("{}: {e}", dir.display())))
}

#[cfg(test)]
mod tests;
