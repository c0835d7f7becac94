//! The memory of an agent that runs a few pods and a Service, and what it is made of. Run as root
//! with `cargo bench -- agent`.

use std::{fs, thread, time::Duration};

use crate::{
    common::{self, Result},
    world::{self, CALM, World},
};

const PODS: u32 = 3;

/// Time until memory that only the start needed is given back.
const REST: Duration = Duration::from_secs(10);

const SHOP: &str = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n";

pub(crate) fn run() -> Result<()> {
    common::title(&format!("agent: {PODS} pods and a Service"));
    let Some(w) = World::up("agent", 1) else { return Ok(()) };
    w.servers(1, CALM);
    w.agents(&[1]);
    let (web, service) = (world::deployment("web", PODS, "1"), world::service("web", 30080));
    let files = [("shop.yaml", SHOP), ("web.yaml", &web), ("service.yaml", &service)];
    w.healthy(1, &w.push(&files, "A shop"));
    thread::sleep(REST);
    let pid = fs::read_to_string(w.agent_dir(1).join("agent.pid"))?;
    let status = world::run(w.inside(1, &["cat", &format!("/proc/{}/status", pid.trim())]));
    let mib = |field: &str| {
        let kib = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
        Result::Ok(kib.ok_or(field)?.trim().parse::<f64>()? / 1024.0)
    };
    let (resident, own, files) = (mib("VmRSS:")?, mib("RssAnon:")?, mib("RssFile:")?);
    eprintln!("resident {resident:.0} MiB");
    eprintln!("its own {own:.0} MiB, pages of the program and its libraries {files:.0} MiB");
    Ok(())
}
