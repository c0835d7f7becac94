//! A source with 300 units, of which ten are stuck: a change to one, and the idle server. Run with
//! `cargo bench -- units`.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use mainstay::{
    kinds::GitSource,
    model::CommitId,
    report::{ApplicationState, source_state},
    server::Server,
    state::View,
};

use crate::{
    common::{self, Result},
    folders,
};

const UNITS: usize = 300;
/// The last units wait for an input or are rejected.
const STUCK: usize = 10;
/// Pushes that are measured on each side, after a first push that is not measured.
const PUSHES: usize = 20;
/// The time between two pushes.
const PAUSE: Duration = Duration::from_millis(1500);
/// The time until the retries of the stuck units have reached their longest delay.
const BACKOFF: Duration = Duration::from_secs(30);
/// How long the idle server is measured.
const WATCHED: Duration = Duration::from_secs(30);

/// A server with one source of units.
struct Cluster {
    server: Server,
    repository: PathBuf,
    tip: CommitId,
    _dir: tempfile::TempDir,
}

#[tokio::main]
pub(crate) async fn run() -> Result<()> {
    common::title("units: a change to one of 300 units, ten of them stuck");
    let mut many = Cluster::start(UNITS, STUCK).await?;
    let mut alone = Cluster::start(1, 0).await?;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for round in 0..=PUSHES {
        ours.push(many.change(round).await?);
        theirs.push(alone.change(round).await?);
    }
    common::compare(("among 300", &ours[1..]), ("alone", &theirs[1..]), 2.0);
    alone.server.stop().await;

    tokio::time::sleep(BACKOFF).await;
    let before = process_cpu_ms()?;
    tokio::time::sleep(WATCHED).await;
    let share = (process_cpu_ms()? - before) / 10.0 / WATCHED.as_secs_f64();
    let result = if share < 1.0 { "reached" } else { "NOT reached" };
    eprintln!("idle: {share:.2} % of a core (below 1: {result})");
    many.server.stop().await;
    Ok(())
}

impl Cluster {
    async fn start(units: usize, stuck: usize) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let (main, repository) = (dir.path().join("main.git"), dir.path().join("units.git"));
        let stuck_files = (units - stuck..units).map(|unit| stuck_file(unit, dir.path()));
        let files = (0..units - stuck).map(|unit| map(unit, 0)).chain(stuck_files);
        let tip = common::repository_of(&repository, files)?;
        let source = format!(
            "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {{name: apps}}\n\
             spec: {{url: 'file://{}', atomic: unit}}\n",
            repository.display()
        );
        common::repository_of(&main, std::iter::once(("source.yaml".to_owned(), source)))?;
        let server = folders::started(dir.path(), &main).await?;
        let is_settled = |view: &View| {
            let count = |states: &[ApplicationState]| {
                let all = view.list::<GitSource>(None).filter(|(_, one)| one.parent().is_some());
                all.filter(|(unit, _)| states.contains(&source_state(view, &unit.key().name).state))
                    .count()
            };
            count(&[ApplicationState::Healthy]) == units - stuck
                && count(&[ApplicationState::Waiting, ApplicationState::Rejected]) == stuck
        };
        common::until(&server, is_settled).await?;
        Ok(Self { server, repository, tip, _dir: dir })
    }

    /// The milliseconds from the moved branch until the first unit has applied its change.
    async fn change(&mut self, round: usize) -> Result<f64> {
        // The stuck units keep retrying, so the server never comes to rest.
        tokio::time::sleep(PAUSE).await;
        self.tip =
            common::prepare(&self.repository, &self.tip, std::iter::once(map(0, round + 1)))?;
        let begun = Instant::now();
        common::move_branch(&self.repository, &self.tip)?;
        let is_applied =
            |view: &View| view.head_of("apps-app-000").is_some_and(|head| head.commit == self.tip);
        common::until(&self.server, is_applied).await?;
        Ok(common::ms(begun.elapsed()))
    }
}

fn map(unit: usize, version: usize) -> (String, String) {
    let text = format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: app-{unit:03}}}\ndata: {{version: v{version}}}\n"
    );
    (format!("app-{unit:03}/map.yaml"), text)
}

/// A file that needs a missing CRD, has an unusable base, or is invalid.
fn stuck_file(unit: usize, dir: &Path) -> (String, String) {
    let (file, text) = match unit % 3 {
        0 => (
            "widget.yaml",
            format!("apiVersion: example.org/v1\nkind: Widget\nmetadata: {{name: app-{unit}}}\n"),
        ),
        1 => (
            "kustomization.yaml",
            format!("resources: ['file://{}/missing//base?ref=v1']\n", dir.display()),
        ),
        _ => ("invalid.yaml", "kind: Nonsense\n".to_owned()),
    };
    (format!("app-{unit:03}/{file}"), text)
}

/// The CPU time of this process, including threads that have ended, in steps of 10 ms.
fn process_cpu_ms() -> Result<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let after_name = stat.rsplit(") ").next().unwrap_or_default();
    let user_and_system = after_name.split(' ').skip(11).take(2);
    Ok(user_and_system.map(str::parse::<f64>).sum::<std::result::Result<f64, _>>()? * 10.0)
}
