//! Checks files without a cluster: as a commit, against an empty State.

use std::sync::Arc;

use config::NetworkConfig;
use controllers::preview::vet;
use delivery::{admit, admit::admit};
use git::{Bases, Worktree};
use helm::{Charts, Helm, Network, Store};
use kinds::{GitSourceSpec, helm::HelmSpec};
use leader::problems_of;
use model::{CommitId, Object, Problem, RequestId, Timestamp};
use sops::Keyring;
use state::{Command, Entry, Expect, MAIN_SOURCE, Op, Part, State, View};

use crate::{
    error::Error,
    render::{cache::RenderedCommit, context::RenderContext, remote_bases::RemoteBases},
    validate::candidate::{CandidateInput, ReadPurpose, compare},
    verify::Verification,
};

/// The result of checking a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VetResult {
    /// The number of objects in the commit.
    pub objects: usize,
    /// Paths of files and directories (with `/` at the end) that belong to other tools.
    pub left_alone: Vec<String>,
    /// The number of charts, bases and objects that were not checked.
    pub unchecked: usize,
    /// The problems for which the commit would be rejected.
    pub problems: Vec<Problem>,
    /// Warnings for the commit's author; they do not reject the commit.
    pub warnings: Vec<Problem>,
}

/// The cluster and the source that a commit is checked for.
#[derive(Clone, Debug, Default)]
pub struct VetOptions {
    /// The namespaces that the cluster already has.
    pub namespaces: Vec<String>,
    /// The range of node ports, unless it is the default.
    pub node_ports: Option<(u16, u16)>,
    /// The settings of a source that is one chart.
    pub helm: Option<HelmSpec>,
    /// Whether what needs a download is skipped with a warning.
    pub is_offline: bool,
}

/// Validates a commit as would a new cluster that syncs the directory `root`.
pub fn vet(
    worktree: &Worktree,
    commit: &CommitId,
    root: &str,
    options: &VetOptions,
    now: Timestamp,
) -> anyhow::Result<VetResult> {
    let mut state = EmptyCluster::new(options, now)?;
    let spec = GitSourceSpec {
        path: root.to_owned(),
        helm: options.helm.clone(),
        ..GitSourceSpec::default()
    };
    let known = render(worktree, commit, state.state.view(), &spec, options.is_offline)?;
    let input = CandidateInput {
        rendered: &known,
        verification: Verification::default(),
        trailers: None,
        seen_at: now,
    };
    let view = state.state.view().clone();
    let found = compare(&worktree.reader()?, &view, MAIN_SOURCE, &spec, input, &ReadPurpose::Plan)?;
    let mut problems = found.problems.clone();
    let clashes = controllers::clashes(&view, &found.wanted, &[]);
    let mut predictions = Vec::new();
    if problems.is_empty() {
        predictions = vet::warnings(&view, &found.wanted, now);
        problems = state.adopt(admit(&view, &found, now)?)?;
    }
    let kinds = admit::kinds(&view, MAIN_SOURCE, known.manifests());
    let manifests = known.manifests().with_custom(&kinds, &mut Default::default());
    let charts = known.charts().map(|folder| format!("{folder}/"));
    let mut left_alone: Vec<String> =
        charts.chain(manifests.foreign().map(str::to_owned)).collect();
    left_alone.sort();
    Ok(VetResult {
        objects: manifests.len(),
        left_alone,
        unchecked: known.charts().count() + manifests.unread().count(),
        problems,
        warnings: [found.warnings, clashes, predictions].concat(),
    })
}

/// Renders a commit without keys, and with temporary directories for its downloads.
fn render(
    worktree: &Worktree,
    commit: &CommitId,
    view: &View,
    spec: &GitSourceSpec,
    is_offline: bool,
) -> anyhow::Result<RenderedCommit> {
    let (downloads, mut bases) = (tempfile::tempdir()?, RemoteBases::new(Bases::temporary()?));
    bases.is_offline = is_offline;
    let network = if is_offline { Network::Offline } else { Network::Any };
    let charts = Arc::new(
        Charts::new(Helm::default(), Store(downloads.path().into()), network).with_host_logins(),
    );
    let keyring = Arc::new(Keyring::unasked());
    let context = RenderContext::new(view, MAIN_SOURCE, spec.clone(), keyring, bases, charts);
    Ok(RenderedCommit::read_from(&|| worktree.reader(), commit, None, &context.for_preview())?)
}

/// The State of a cluster without any commit.
struct EmptyCluster {
    state: State,
    now: Timestamp,
    entries: u128,
}

impl EmptyCluster {
    fn new(options: &VetOptions, now: Timestamp) -> anyhow::Result<Self> {
        let mut network = NetworkConfig::default();
        network.node_ports = options.node_ports.unwrap_or(network.node_ports);
        let config = network.cluster("vet").map_err(anyhow::Error::msg)?;
        let mut empty = Self { state: State::trial(&View::default()), now, entries: 0 };
        let namespace = |name: &String| {
            let value = serde_json::json!({
                "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name }
            });
            let object = Object::from_value(&value)?;
            Ok::<_, anyhow::Error>(Op::Put { object, expect: Expect::Any, part: Part::Main })
        };
        let namespaces = options.namespaces.iter().map(namespace).collect::<Result<Vec<_>, _>>()?;
        empty.adopt(vec![Command::Configure(config)])?;
        if !namespaces.is_empty() {
            empty.adopt(vec![Command::Write(namespaces)])?;
        }
        Ok(empty)
    }

    /// Applies the commands of a commit; returns the problems when it is rejected.
    fn adopt(&mut self, commands: Vec<Command>) -> Result<Vec<Problem>, Error> {
        for command in commands {
            self.entries += 1;
            let entry = Entry::new(RequestId(self.entries), self.now, vec![command]);
            let problems = problems_of(self.state.apply(entry)).map_err(Error::Refused)?;
            if !problems.is_empty() {
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }
}
