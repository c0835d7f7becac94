//! `mainstay generate <what>`

mod manual;
pub(crate) mod reference;
mod settings;

use std::{collections::BTreeMap, path::PathBuf};

use clap_complete::aot::{self, Generator, Shell};
use serde_json::Value;

use super::dev::Endpoints;
use crate::{
    apiserver::cli_routes::{CheckLine, RollbackReport},
    cli::{Error, output},
    config::{AgentConfig, ServerConfig},
    kinds, report,
    report::{
        ClusterStatus, CommitFile, CommitLine, EventLine, LogFacts, Member, NodeFile, ObjectFile,
        PlanReport, WaitReport, WhyStep,
    },
};

/// Write reference pages, schemas, man pages and more from the program itself
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Pages or files to write
    what: What,
    /// Folder for files, such as schemas; pages go to stdout
    #[arg(long)]
    to: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum What {
    /// JSON Schemas of the kinds, of configuration and status files, and of the output of -o json
    Schemas,
    /// The reference of metrics
    Metrics,
    /// The reference of the command line
    Cli,
    /// The table of supported kinds
    Supported,
    /// The reference of kinds, and of fields without effect
    Kinds,
    /// The reference of configuration files
    Configuration,
    /// server.yaml and agent.yaml with each field as a comment
    ConfigurationFiles,
    /// Man pages of the program and of each verb
    Man,
    /// Completions for bash, zsh and fish
    Completions,
    /// The CustomResourceDefinitions of the built-in Gateway API, for tools that look for them
    GatewayCrds,
}

pub(crate) fn run(command: &Command, cli: &clap::Command) -> Result<(), Error> {
    match command.what {
        What::Schemas => {
            let schemas = schemas().into_iter().map(|(name, schema)| (name, pretty(&schema)));
            write(command, "schemas", schemas)
        }
        What::ConfigurationFiles => write(command, "configuration", settings::files()),
        What::Man => {
            write(command, "man", manual::pages(cli).map_err(|e| Error::ours(e.to_string()))?)
        }
        What::Completions => write(command, "completions", completions(cli)),
        What::GatewayCrds => output::write(gateway_crds()?.as_bytes()),
        What::Metrics => output::write(report::metrics::reference().as_bytes()),
        What::Cli => output::write(reference::command_line(cli).as_bytes()),
        What::Supported => output::write(supported().as_bytes()),
        What::Kinds => output::write(reference::kinds().as_bytes()),
        What::Configuration => output::write(reference::configuration().as_bytes()),
    }
}

fn gateway_crds() -> Result<String, Error> {
    let document = |crd: Value| serde_yaml::to_string(&crd).map(|text| format!("---\n{text}"));
    let documents = kinds::networking::gateway::built_in_definitions().map(document);
    documents.collect::<Result<_, _>>().map_err(|e| Error::ours(e.to_string()))
}

/// Writes files, by name, into the folder of `--to` or else into `usual`.
fn write(
    command: &Command,
    usual: &str,
    files: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<[u8]>)>,
) -> Result<(), Error> {
    let dir = command.to.clone().unwrap_or_else(|| PathBuf::from(usual));
    let wrong = |e: std::io::Error| Error::yours(format!("{}: {e}", dir.display()));
    std::fs::create_dir_all(&dir).map_err(wrong)?;
    for (name, content) in files {
        std::fs::write(dir.join(name.as_ref()), content).map_err(wrong)?;
    }
    Ok(())
}

/// The scripts by which shells complete subcommands and options, by the names that the shells look
/// for.
fn completions(cli: &clap::Command) -> impl Iterator<Item = (String, Vec<u8>)> {
    [Shell::Bash, Shell::Zsh, Shell::Fish].into_iter().map(|shell| {
        let (mut cli, mut script) = (cli.clone(), Vec::new());
        aot::generate(shell, &mut cli, "mainstay", &mut script);
        (shell.file_name("mainstay"), script)
    })
}

/// The text of a schema's file.
pub(crate) fn pretty(schema: &Value) -> String {
    format!("{schema:#}\n")
}

/// All schemas by file name: the kinds, the files of the status branch, the answers of subcommands,
/// and the configuration files.
pub(crate) fn schemas() -> BTreeMap<String, Value> {
    let mut all = kinds::schemas();
    let own = [
        ("status", schema::<ClusterStatus>()),
        ("status_object", schema::<ObjectFile>()),
        ("status_node", schema::<NodeFile>()),
        ("status_commit", schema::<CommitFile>()),
        ("plan", schema::<PlanReport>()),
        ("history", schema::<Vec<CommitLine>>()),
        ("why", schema::<Vec<WhyStep>>()),
        ("wait", schema::<WaitReport>()),
        ("events", schema::<Vec<EventLine>>()),
        ("check", schema::<Vec<CheckLine>>()),
        ("security", schema::<Vec<report::SecurityLine>>()),
        ("servers", schema::<LogFacts>()),
        ("server", schema::<Member>()),
        ("keys", schema::<report::KeysReport>()),
        ("rollback", schema::<RollbackReport>()),
        ("volumes", schema::<Vec<report::ClaimLine>>()),
        ("rebalance", schema::<report::RebalanceReport>()),
        ("tree", schema::<report::TreeReport>()),
        ("adopt", schema::<crate::apiserver::AdoptReport>()),
        ("freeze", schema::<crate::apiserver::FreezeReport>()),
        ("vet", schema::<super::vet::VetReport>()),
        ("server_config", schema::<ServerConfig>()),
        ("agent_config", schema::<AgentConfig>()),
        ("endpoints", schema::<Endpoints>()),
    ];
    all.extend(own.map(|(name, schema)| (format!("mainstay_{name}.json"), schema)));
    all
}

fn schema<T: schemars::JsonSchema>() -> Value {
    schemars::schema_for!(T).to_value()
}

/// A table of all kinds, with the origin of their objects.
pub(crate) fn supported() -> String {
    let mut table = String::from("| Kind | API | Comes from |\n|---|---|---|\n");
    for info in kinds::registry() {
        let from = match (info.inert, info.runtime) {
            (true, _) => "API only, its controller is not there yet",
            (false, true) => "the cluster",
            (false, false) => "Git",
        };
        table += &format!("| {} | {} | {from} |\n", info.kind, info.api_version);
    }
    table
}
