//! The start of a server that keeps 100,000 objects, and its memory then, beside an etcd that keeps
//! the same JSON. Run with `cargo bench -- restart`.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use mainstay::model::Key;
use serde_json::Value;

use crate::{
    common::{self, DEADLINE, Result, part::Serving},
    plain_etcd::{self, Etcd},
    serving::{self, NAMESPACE},
};

const OBJECTS: usize = 100_000;
const STARTS: usize = 7;
/// Time until a snapshot that is due is written, and memory that only the start needed is given
/// back.
const REST: Duration = Duration::from_secs(5);

pub(crate) fn run() -> Result<()> {
    let Some(etcd) = common::program("etcd") else {
        eprintln!("needs etcd in PATH (Debian package etcd-server)");
        return Ok(());
    };
    common::title(&format!("restart: one server with {OBJECTS} objects"));
    let dir = tempfile::tempdir()?;
    common::keys(dir.path())?;
    let mut first = Serving::start("kept", dir.path())?;
    first.ask("fill")?;
    std::thread::sleep(REST);
    drop(first);
    tokio::runtime::Runtime::new()?.block_on(async {
        let mut etcd = Etcd::start(&etcd, dir.path(), 1)?;
        fill(&etcd).await?;
        let (mut ours, mut theirs) = (vec![], vec![]);
        for _ in 0..STARTS {
            let begun = Instant::now();
            let server = Serving::start("kept", dir.path())?;
            ours.push(common::ms(begun.elapsed()));
            etcd.stop(0)?;
            let begun = Instant::now();
            etcd.begin(0)?;
            answer(&etcd).await?;
            theirs.push(common::ms(begun.elapsed()));
            tokio::time::sleep(REST).await;
            let (ours, theirs) = (server.memory_mib("VmRSS"), etcd.memory_mib(0));
            let program = server.memory_mib("RssFile");
            eprintln!(
                "memory: {ours:.0} MiB, {program:.0} of them the program; etcd {theirs:.0} MiB"
            );
        }
        common::compare(("until the server has its objects", &ours), ("etcd", &theirs), 0.5);
        Ok(())
    })
}

fn name(number: usize) -> String {
    format!("map-{number:06}")
}

fn map(number: usize) -> Value {
    let mut map = serving::map(0);
    map["metadata"]["name"] = name(number).into();
    map
}

/// A server that keeps its directory. It serves once its objects are loaded, and accepts the
/// command `fill`.
pub(crate) async fn part(dir: &Path) -> Result<()> {
    let repository = dir.join("repo.git");
    let is_new = !repository.exists();
    if is_new {
        mainstay::git::embedded::init(&repository)?;
    }
    let server = common::server(dir, &repository).await?;
    let last = Key::parse(&format!("ConfigMap/{NAMESPACE}/{}", name(OBJECTS - 1)))?;
    if !is_new {
        common::until(&server, |view| view.object(&last).is_some()).await?;
    }
    let server = &server;
    common::part::serve(server.api, async |_| {
        serving::put(server, vec![serving::namespace()]).await?;
        let all: Vec<usize> = (0..OBJECTS).collect();
        for numbers in all.chunks(1000) {
            serving::put(server, numbers.iter().map(|number| map(*number)).collect()).await?;
        }
        Ok("done".to_owned())
    })
    .await
}

fn key(number: usize) -> Vec<u8> {
    format!("/registry/configmaps/{NAMESPACE}/{}", name(number)).into_bytes()
}

async fn fill(etcd: &Etcd) -> Result<()> {
    answer(etcd).await?;
    let mut clients = tokio::task::JoinSet::new();
    for first in 0..64 {
        let mut client = plain_etcd::connect(etcd.addresses[0]).await?;
        clients.spawn(async move {
            for number in (first..OBJECTS).step_by(64) {
                let value = map(number).to_string();
                let put = plain_etcd::put(&mut client, &key(number), value.as_bytes()).await;
                put.map_err(|error| error.to_string())?;
            }
            Ok::<_, String>(())
        });
    }
    while let Some(ended) = clients.join_next().await {
        ended??;
    }
    Ok(())
}

/// Waits until etcd answers a read.
async fn answer(etcd: &Etcd) -> Result<()> {
    let begun = Instant::now();
    while begun.elapsed() < DEADLINE {
        let client = plain_etcd::connect(etcd.addresses[0]).await;
        if let Ok(mut client) = client
            && plain_etcd::get(&mut client, &key(OBJECTS - 1)).await.is_ok()
        {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Err("etcd does not answer".into())
}
