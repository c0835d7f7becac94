//! All measurements, in one program so that it is linked once: `cargo bench -- NAME…`. `README.md`
//! describes each measurement.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a measurement prints")]

mod admission;
mod agent;
mod canary;
#[allow(dead_code, reason = "a measurement uses a part of it")]
#[path = "../tests/cluster/canary/app.rs"]
mod canary_app;
#[path = "../tests/cluster/client.rs"]
mod client;
mod common;
mod dns;
mod etcd;
mod folders;
mod growth;
mod helm;
mod idle;
mod ingress;
mod large_chart;
mod list;
mod member;
#[allow(dead_code, reason = "a measurement uses a part of it")]
#[path = "../tests/pods/node.rs"]
mod node;
mod onefile;
mod paths;
mod placing;
mod plain_etcd;
mod pods;
mod propose;
mod push;
mod put;
mod reach;
mod replicated;
mod restart;
mod services;
mod serving;
mod sessions;
#[allow(dead_code, reason = "a measurement uses a part of it")]
#[path = "../tests/cluster/replication/store.rs"]
mod store;
mod units;
mod watchers;
#[allow(dead_code, reason = "a measurement uses a part of it")]
#[path = "../tests/cluster/world.rs"]
mod world;
mod write;

use common::Result;

/// The measured build is the released one.
#[global_allocator]
static ALLOCATOR: allocator::Jemalloc = allocator::Jemalloc;

type Run = fn() -> Result<()>;

/// The measurements by name.
const ALL: [(&str, Run); 30] = [
    ("admission", admission::run),
    ("agent", agent::run),
    ("bump", folders::bumped),
    ("canary", canary::run),
    ("dns", dns::run),
    ("etcd", etcd::run),
    ("folders", folders::run),
    ("growth", growth::run),
    ("helm", helm::run),
    ("large-chart", large_chart::run),
    ("idle", idle::run),
    ("ingress", ingress::run),
    ("list", list::run),
    ("onefile", onefile::run),
    ("pairs", folders::pairs),
    ("paths", paths::run),
    ("placing", placing::run),
    ("pods", pods::run),
    ("propose", propose::run),
    ("push", push::run),
    ("put", put::run),
    ("reach", reach::run),
    ("replicated", replicated::run),
    ("restart", restart::run),
    ("services", services::run),
    ("sessions", sessions::run),
    ("start", pods::start),
    ("units", units::run),
    ("watchers", watchers::run),
    ("write", write::run),
];

fn main() -> Result<()> {
    // A copy of this program runs a part of a measurement.
    match common::part() {
        Some((part, _)) if ["admit", "parse"].contains(&part.as_str()) => return admission::run(),
        Some((part, dir)) => return serving::run(&part, &dir),
        None => {}
    }
    // Cargo adds arguments that begin with a dash.
    let names: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    let wanted = ALL.iter().filter(|(name, _)| names.iter().any(|n| n == name));
    let wanted: Vec<_> = wanted.collect();
    if wanted.is_empty() || wanted.len() < names.len() {
        let known: Vec<&str> = ALL.iter().map(|(name, _)| *name).collect();
        return Err(format!("cargo bench -- NAME…, with names of {}", known.join(", ")).into());
    }
    wanted.into_iter().try_for_each(|(_, run)| run())
}
