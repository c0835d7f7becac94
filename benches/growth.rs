//! What a year of 200 commits a day leaves on disks, from some commits that each roll a Deployment
//! out. Run as root with `cargo bench -- growth`.

use std::fs;

use crate::{
    common::{self, Result},
    world::{CALM, NAMESPACE, World, deployment, run as output, until},
};

const COMMITS: u32 = 40;
const COMMITS_A_YEAR: f64 = 200.0 * 365.0;

const PARTS: [&str; 5] =
    ["main", "status branch", "notes", "server's messages", "agent's messages"];

pub(crate) fn run() -> Result<()> {
    common::title(&format!("growth: {COMMITS} rollouts of two pods"));
    let Some(w) = World::up("growth", 1) else { return Ok(()) };
    w.servers(1, CALM);
    w.agents(&[1]);
    let roll_out = |version: u32| {
        let web = deployment("web", 2, &version.to_string());
        let commit = w.push(&[("ns.yaml", NAMESPACE), ("web.yaml", &web)], "Another version");
        until("the note", || w.note(&commit).filter(|note| note.starts_with("Healthy")));
    };
    roll_out(0);
    let before = sizes(&w)?;
    (1..=COMMITS).for_each(roll_out);
    for ((part, before), after) in PARTS.into_iter().zip(before).zip(sizes(&w)?) {
        let each = (after - before) / f64::from(COMMITS);
        eprintln!(
            "{part:20} {each:6.0} bytes a commit, {:4.0} MB a year",
            each * COMMITS_A_YEAR / 1e6
        );
    }
    Ok(())
}

/// The bytes of each of [`PARTS`]; those of Git as a pack.
fn sizes(w: &World) -> Result<[f64; 5]> {
    let size = |path| Result::Ok(fs::metadata(path)?.len() as f64);
    let packed = |reference: &str| {
        let mut git = w.git(&["--git-dir=../repo.git", "bundle", "create", "-q"]);
        output(git.arg(w.path("bundle")).arg(reference));
        size(w.path("bundle"))
    };
    Ok([
        packed("main")?,
        packed("mainstay/status")?,
        packed("refs/notes/mainstay")?,
        size(w.server_dir(1).join("server.log"))?,
        size(w.agent_dir(1).join("agent.log"))?,
    ])
}
