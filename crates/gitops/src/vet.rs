//! Checks files without a cluster: as a commit, against an empty State.

use config::NetworkConfig;
use controllers::preview::vet;
use delivery::{intake, intake::admit};
use git::{Bases, Worktree};
use kinds::GitSourceSpec;
use leader::problems_of;
use model::{CommitId, Object, Problem, RequestId, Timestamp};
use sops::Keyring;
use state::{Command, Entry, Expect, MAIN_SOURCE, Op, Part, State};

use crate::{
    error::Error,
    render::{cache::RenderedCommit, remote_bases::RemoteBases},
    validate::candidate::{CandidateInput, ReadPurpose, candidate},
    verify::Verification,
};

/// The result of checking a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VetResult {
    /// The number of objects in the commit.
    pub objects: usize,
    /// Paths of files and directories (with `/` at the end) that belong to other tools.
    pub left_alone: Vec<String>,
    /// The problems for which the commit would be rejected.
    pub problems: Vec<Problem>,
    /// Warnings for the commit's author; they do not reject the commit.
    pub warnings: Vec<Problem>,
}

/// Validates a commit as would a new cluster that syncs the directory `root` and already has these
/// `namespaces`.
pub fn vet(
    worktree: &Worktree,
    commit: &CommitId,
    root: &str,
    namespaces: &[String],
    now: Timestamp,
) -> anyhow::Result<VetResult> {
    let known = RenderedCommit::read_from(
        &|| worktree.reader(),
        commit,
        root,
        None,
        &Keyring::unasked(),
        RemoteBases::new(Bases::temporary()?),
    )?;
    let mut state = EmptyCluster::new(namespaces, now)?;
    let spec = GitSourceSpec { path: root.to_owned(), ..GitSourceSpec::default() };
    let input = CandidateInput {
        rendered: &known,
        verification: Verification::default(),
        trailers: None,
        seen_at: now,
    };
    let view = state.state.view().clone();
    let found =
        candidate(&worktree.reader()?, &view, MAIN_SOURCE, &spec, input, &ReadPurpose::Plan)?;
    let mut problems = found.problems.clone();
    let clashes = controllers::clashes(&view, &found.wanted, &[]);
    let mut predictions = Vec::new();
    if problems.is_empty() {
        predictions = vet::warnings(&view, &found.wanted, now);
        problems = state.adopt(admit(&view, &found, now)?)?;
    }
    let kinds = intake::kinds(&view, MAIN_SOURCE, known.manifests());
    let manifests = known.manifests().with_custom(&kinds, &mut Default::default());
    let charts = known.charts().map(|folder| format!("{folder}/"));
    let mut left_alone: Vec<String> =
        charts.chain(manifests.foreign().map(str::to_owned)).collect();
    left_alone.sort();
    Ok(VetResult {
        objects: manifests.len(),
        left_alone,
        problems,
        warnings: [found.warnings, clashes, predictions].concat(),
    })
}

/// The State of a cluster without any commit.
struct EmptyCluster {
    state: State,
    now: Timestamp,
    entries: u128,
}

impl EmptyCluster {
    fn new(namespaces: &[String], now: Timestamp) -> anyhow::Result<Self> {
        let config = NetworkConfig::default().cluster("vet").map_err(anyhow::Error::msg)?;
        let mut empty = Self { state: State::default(), now, entries: 0 };
        let namespace = |name: &String| {
            let value = serde_json::json!({
                "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name }
            });
            let object = Object::from_value(&value)?;
            Ok::<_, anyhow::Error>(Op::Put { object, expect: Expect::Any, part: Part::Main })
        };
        let namespaces = namespaces.iter().map(namespace).collect::<Result<Vec<_>, _>>()?;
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
