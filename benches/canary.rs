//! An Ingress during a canary with analysis, beside one without; and the delay of an abort. Needs
//! root and dockerd.

use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use crate::{
    canary_app as app,
    common::{self, Result},
    replicated::load,
    store::Connection,
    world::{self, CALM, NAMESPACE, World},
};

const CLIENTS: usize = 64;
const RUNS: usize = 7;
/// Each run includes a round of the analysis.
const RUN_TIME: Duration = Duration::from_secs(5);
const NODE_PORT: u16 = 30080;

fn address(node: u8, port: u16) -> SocketAddr {
    format!("{}:{port}", World::address(node)).parse().unwrap()
}

pub(crate) fn run() -> Result<()> {
    common::title("canary: 64 clients, 3 nodes on this machine");
    let w = World::up("canary", 3).ok_or("needs root and dockerd")?;
    w.load_program(app::SOURCE, app::IMAGE);
    w.servers(3, CALM);
    w.agents(&[1, 2, 3]);
    let ingress = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a, namespace: shop}, \
        spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}";
    w.commit(
        &[
            ("ns.yaml", NAMESPACE),
            ("ingress.yaml", ingress),
            ("service.json", &world::service("web", NODE_PORT)),
        ],
        "Add the shop",
    );
    let push = |version: &str| {
        // Both versions are equally far from the proxy.
        let mut web = app::deployment("web", version, 0, &[]);
        web["spec"]["template"]["spec"]["nodeSelector"]["kubernetes.io/hostname"] =
            w.host(2).into();
        w.push(
            &[("web.json", &web.to_string())],
            "Change web\n\nDeploy-Canary: 10%:1h\nOn-Failure: ignore\nRetry-Failed: yes",
        )
    };
    let rate =
        || load(&w, address(1, 80), "GET", CLIENTS, RUN_TIME).len() as f64 / RUN_TIME.as_secs_f64();
    let (mut without, mut during, mut delays) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..RUNS {
        w.settled(1, &push("stable"));
        without.push(rate());
        push("canary");
        world::until("the step", || {
            w.status(1).filter(|status| status["canaries"][0]["weight"] == 10)
        });
        during.push(rate());
        delays.push(abort(&w));
    }
    common::compare_rates(
        ("requests a second during a canary", &during),
        ("without", &without),
        0.95,
    );
    let longest = delays.iter().copied().fold(0.0, f64::max);
    eprintln!(
        "last response of the canary after an abort: median {:.0} ms, at most {longest:.0} ms (below 1000)",
        common::median(&delays)
    );
    Ok(())
}

/// The milliseconds from the start of the command to the canary's last response, through the
/// Ingress or the node port of any node.
fn abort(w: &World) -> f64 {
    let start = Instant::now();
    let watch = |node, port| {
        w.enter(None);
        let mut last = 0.0;
        while start.elapsed() < Duration::from_secs(3) {
            let response = Connection::open(address(node, port), common::DEADLINE)
                .and_then(|mut one| one.send("GET /", "", ""));
            if response.unwrap().body == "canary\n" {
                last = common::ms(start.elapsed());
            }
            thread::sleep(Duration::from_millis(2));
        }
        last
    };
    thread::scope(|threads| {
        let all = [1, 2, 3]
            .map(|node| [80, NODE_PORT].map(|port| threads.spawn(move || watch(node, port))));
        w.ok(
            1,
            &["canary", "abort", "web", "-n", "shop", "--dir", w.server_dir(1).to_str().unwrap()],
        );
        all.into_iter().flatten().map(|one| one.join().unwrap()).fold(0.0, f64::max)
    })
}
