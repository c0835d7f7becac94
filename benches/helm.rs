//! A repository with 200 Helm releases: a commit that changes one, a commit that changes none, and
//! the idle server. Needs `helm` on `PATH`.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use mainstay::{kinds::helm::ReleaseIndex, report::releases, server::Server};

use crate::{
    common::{self, Result},
    folders::started,
};

const RELEASES: usize = 200;
const PUSHES: usize = 20;
/// Two polls of the repository fall into this time.
const IDLE: Duration = Duration::from_secs(65);

pub(crate) fn run() -> Result<()> {
    common::title("helm: one of 200 releases, to admitted");
    let helm = common::program("helm").ok_or("needs helm on PATH")?;
    tokio::runtime::Runtime::new()?.block_on(measure(&helm))
}

fn release(i: usize, tag: usize) -> (String, String) {
    let text = format!(
        "helmGlobals: {{chartHome: ../../charts}}\nhelmCharts:\n- name: web\n  releaseName: app-{i}\n  \
         valuesInline: {{replicaCount: 0, image: {{tag: v{tag}}}}}\n"
    );
    (format!("apps/app-{i}/kustomization.yaml"), text)
}

fn plain(round: usize) -> (String, String) {
    let text = format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: a}}, data: {{a: v{round}}}}}"
    );
    ("plain.yaml".to_owned(), text)
}

/// The files of the chart that `helm create` makes.
fn chart(helm: &Path, dir: &Path) -> Result<Vec<(String, String)>> {
    Command::new(helm).args(["create", "web"]).current_dir(dir).output()?;
    let mut files = Vec::new();
    for entry in fs::read_dir(dir.join("web"))?.chain(fs::read_dir(dir.join("web/templates"))?) {
        let path = entry?.path();
        if path.is_file() {
            files.push((
                format!("charts/{}", path.strip_prefix(dir)?.display()),
                fs::read_to_string(&path)?,
            ));
        }
    }
    Ok(files)
}

/// The page faults of finished child processes, which show whether one has run.
fn child_faults() -> Result<String> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    Ok(stat.rsplit(") ").next().and_then(|s| s.split(' ').nth(8)).unwrap_or_default().to_owned())
}

/// The CPU time of this process, including the threads that have ended.
fn process_cpu_ms() -> Result<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let ticks = stat.rsplit(") ").next().unwrap_or_default().split(' ').skip(11).take(2);
    Ok(ticks.filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() * 10.0)
}

fn revisions(server: &Server) -> usize {
    let view = server.store().view();
    releases::records(&view).filter_map(ReleaseIndex::of).map(|index| index.revisions.len()).sum()
}

async fn measure(helm: &Path) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let repository = dir.path().join("repo.git");
    let files = chart(helm, dir.path())?.into_iter().chain((0..RELEASES).map(|i| release(i, 0)));
    let mut head = common::repository_of(&repository, files)?;
    let server = started(dir.path(), &repository).await?;
    let first = common::until(&server, |view| common::runs(view, &head)).await?;
    eprintln!("first commit: {:.0} ms", common::ms(first));
    let mut push = async |file: (String, String)| -> Result<(f64, bool)> {
        common::settle(&server).await?;
        head = common::prepare(&repository, &head, std::iter::once(file))?;
        let (start, faults) = (Instant::now(), child_faults()?);
        common::move_branch(&repository, &head)?;
        common::until(&server, |view| common::runs(view, &head)).await?;
        Ok((common::ms(start.elapsed()), child_faults()? != faults))
    };
    let (mut ours, mut allowed, mut plain_times, mut with_process) = (vec![], vec![], vec![], 0);
    for round in 1..=PUSHES {
        ours.push(push(release(round, round)).await?.0);
        let (plain_ms, has_process) = push(plain(round)).await?;
        let start = Instant::now();
        for _ in 0..2 {
            Command::new(helm).args(["template", "app", "web"]).current_dir(&dir).output()?;
        }
        allowed.push(plain_ms + 1.5 * common::ms(start.elapsed()));
        plain_times.push(plain_ms);
        with_process += usize::from(has_process);
    }
    common::compare(
        ("one release", &ours),
        ("plain commit + 1.5 × two `helm template`", &allowed),
        1.0,
    );
    eprintln!("new revisions after {PUSHES} changes: {}", revisions(&server) - RELEASES);
    eprintln!(
        "plain commits: {:.1} ms, {with_process} started a process",
        common::median(&plain_times)
    );
    common::settle(&server).await?;
    let before = process_cpu_ms()?;
    tokio::time::sleep(IDLE).await;
    eprintln!(
        "idle: {:.2}% of a core (below 1)",
        (process_cpu_ms()? - before) / common::ms(IDLE) * 100.0
    );
    server.stop().await;
    Ok(())
}
