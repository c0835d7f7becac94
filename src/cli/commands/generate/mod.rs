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

/// Generate reference pages, schemas, man pages and other files
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// What to generate
    what: What,
    /// Output directory for files such as schemas. Reference pages are written to stdout
    #[arg(long)]
    to: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum What {
    /// JSON Schemas for the kinds, the configuration and status files, and the output of -o json
    Schemas,
    /// Metrics reference
    Metrics,
    /// Command-line reference
    Cli,
    /// Table of supported kinds
    Supported,
    /// Reference of kinds and ignored fields
    Kinds,
    /// Configuration file reference
    Configuration,
    /// server.yaml and agent.yaml with every field commented out
    ConfigurationFiles,
    /// Man pages for mainstay and each subcommand
    Man,
    /// Completions for bash, zsh and fish
    Completions,
    /// CustomResourceDefinitions for the built-in Gateway API, for tools that expect them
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

/// Writes files, by name, to the `--to` directory, or to `usual` by default.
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

/// The shell completion scripts, by the file names that the shells expect.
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

/// All schemas by file name: the kinds, the files of the status branch, subcommand output, and the
/// configuration files.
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
        ("sync", schema::<crate::apiserver::applications::SyncReport>()),
        ("application", schema::<report::applications::ApplicationReport>()),
        ("volumes", schema::<Vec<report::ClaimLine>>()),
        ("rebalance", schema::<report::RebalanceReport>()),
        ("tree", schema::<report::TreeReport>()),
        ("disown", schema::<crate::apiserver::DisownReport>()),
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
            (true, _) => "API only, controller not implemented yet",
            (false, true) => "the cluster",
            (false, false) => "Git",
        };
        table += &format!("| {} | {} | {from} |\n", info.kind, info.api_version);
    }
    table
}
