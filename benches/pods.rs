//! Pods on one agent, with the image present: twenty of them against the Docker API making the same
//! forty containers, all pods at once; and one against `docker run`. Runs in a node of its own:
//! needs root and dockerd. Run with `cargo bench -- pods` and `cargo bench -- start`.

use std::{process::Command, time::Instant};

use crate::{
    common::{self, Result},
    node,
};
use bollard::{
    Docker,
    models::{ContainerCreateBody, HostConfig},
    query_parameters::RemoveContainerOptionsBuilder,
};
use mainstay::{
    agent::{
        pod_workers,
        pod_workers::Observation,
        runtime::{PodRuntime, docker::DockerRuntime, pause_image},
        storage::{claim_directories::ClaimDirectories, disk::Disk},
    },
    agent_core::{NodeFacts, network::ipam::PodRange, pod::files::PodDns, pod_manager::Settings},
    model::{NodeName, Object, Objects},
};
use serde_json::json;

/// Pods that start together.
const PODS: usize = 20;

/// Pairs of the two sides; each side takes some ten seconds of two busy CPUs.
const PAIRS: usize = 3;

/// Pairs of the two sides of `start`, each of which takes less than a second.
const STARTS: usize = 15;

const RANGE: &str = "10.244.1.0/24";

/// The network of `docker run`.
const BRIDGE: &str = "mainstay-bench";

pub(crate) fn run() -> Result<()> {
    node::inside("pods", async { with_agent(Measurement::Pods).await.unwrap() });
    Ok(())
}

pub(crate) fn start() -> Result<()> {
    node::inside("start", async { with_agent(Measurement::Start).await.unwrap() });
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Measurement {
    Pods,
    Start,
}

async fn with_agent(measurement: Measurement) -> Result<()> {
    common::title(match measurement {
        Measurement::Pods => "pods: 20 pods on one agent, image present",
        Measurement::Start => "start: one pod on an agent, image present",
    });
    node::prepare(BRIDGE, "10.246.1.0/24").await;
    let dir = tempfile::tempdir()?;
    let at = |name: &str| dir.path().join(name);
    let disk = Disk::new(at("disk"), at("memory"), ClaimDirectories::new(at("volumes")));
    let machine = PodRuntime::new(node::runtime().await, disk);
    machine.join_pods_to(node::network(RANGE)).await?;
    let docker = node::engine().negotiate_version().await?;
    let facts = NodeFacts {
        name: NodeName::new("n1"),
        ip: "172.31.77.1".into(),
        second_ip: None,
        cpu_milli: 2000,
        memory_bytes: 4 << 30,
    };
    let dns = PodDns {
        nameserver: Some("10.96.0.10".parse()?),
        domain: "cluster.local".into(),
        host: String::new(),
    };
    let settings =
        Settings { awaits_policies: false, node: facts, dns, range: PodRange::parse(RANGE) };
    let (handle, mut seen, task) = pod_workers::start(machine, settings);
    handle.desired(Objects::default()).await?;
    // The first pod loads the sandbox image.
    agent(&handle, &mut seen, 1).await?;
    let (mut ours, mut theirs) = (vec![], vec![]);
    if measurement == Measurement::Start {
        for _ in 0..STARTS {
            theirs.push(docker_run()?);
            ours.push(agent(&handle, &mut seen, 1).await?);
        }
        let docker = ("docker run -d, on a bridge", &theirs[..]);
        common::compare(("one pod running, by the agent", &ours), docker, 0.75);
    } else {
        for _ in 0..PAIRS {
            theirs.push(raw(&docker).await?);
            ours.push(agent(&handle, &mut seen, PODS).await?);
        }
        let api = ("by the Docker API", &theirs[..]);
        common::compare(("20 pods running, by the agent", &ours), api, 1.1);
    }
    drop(handle);
    task.await?;
    Ok(())
}

fn pod(n: usize) -> Result<Object> {
    Ok(Object::from_value(&json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("web-{n}"), "namespace": "shop", "uid": uid(n)},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{
            "name": "web", "image": node::IMAGE, "imagePullPolicy": "IfNotPresent",
            "args": ["serve", "8080"]}]},
    }))?)
}

fn uid(n: usize) -> String {
    format!("00000000-0000-4000-8000-{n:012}")
}

/// The milliseconds from the desired set to all pods running; removes the pods afterwards.
async fn agent(
    handle: &pod_workers::PodsHandle<DockerRuntime>,
    seen: &mut tokio::sync::mpsc::Receiver<Observation>,
    count: usize,
) -> Result<f64> {
    let objects: Objects = (0..count).map(pod).collect::<Result<_>>()?;
    let begun = Instant::now();
    handle.desired(objects).await?;
    let mut running = std::collections::BTreeSet::new();
    let wait = async {
        while running.len() < count {
            if let Some(Observation::Pod(pod)) = seen.recv().await
                && pod.status.phase.as_deref() == Some("Running")
            {
                running.insert(pod.uid);
            }
        }
    };
    tokio::time::timeout(common::DEADLINE, wait).await?;
    let took = common::ms(begun.elapsed());
    handle.desired(Objects::default()).await?;
    let gone = async {
        while !node::leftovers().await.is_empty() {
            // The agent reports each pod that is gone.
            let _told =
                tokio::time::timeout(std::time::Duration::from_millis(200), seen.recv()).await;
        }
    };
    tokio::time::timeout(common::DEADLINE, gone).await?;
    Ok(took)
}

/// The milliseconds of `docker run -d` for the container of a pod; removes the container
/// afterwards.
fn docker_run() -> Result<f64> {
    let docker = |args: &[&str]| -> Result<String> {
        let host = format!("unix://{}", node::socket());
        let output = Command::new("docker").env("DOCKER_HOST", host).args(args).output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        if output.status.success() {
            Ok(String::from_utf8(output.stdout)?)
        } else {
            Err(stderr.into())
        }
    };
    let begun = Instant::now();
    let id = docker(&["run", "-d", "--network", BRIDGE, node::IMAGE, "serve", "8080"])?;
    let took = common::ms(begun.elapsed());
    docker(&["rm", "-f", id.trim()])?;
    Ok(took)
}

/// The milliseconds for the same containers by the Docker API alone, all pods at once.
async fn raw(docker: &Docker) -> Result<f64> {
    let begun = Instant::now();
    let mut pods = tokio::task::JoinSet::new();
    for _ in 0..PODS {
        let docker = docker.clone();
        pods.spawn(async move { raw_pod(&docker).await.map_err(|e| e.to_string()) });
    }
    let mut made = Vec::new();
    while let Some(pod) = pods.join_next().await {
        made.extend(pod??);
    }
    let took = common::ms(begun.elapsed());
    let force = RemoveContainerOptionsBuilder::new().force(true).build();
    let mut removed = tokio::task::JoinSet::new();
    for id in made {
        let (docker, force) = (docker.clone(), force.clone());
        removed.spawn(async move { docker.remove_container(&id, Some(force)).await });
    }
    while let Some(done) = removed.join_next().await {
        done??;
    }
    Ok(took)
}

/// Creates a sandbox and a container in it, as the agent does.
async fn raw_pod(docker: &Docker) -> Result<[String; 2]> {
    let words = |words: &[&str]| Some(words.iter().map(|word| (*word).to_owned()).collect());
    let sandbox = ContainerCreateBody {
        image: Some(pause_image::SANDBOX.to_owned()),
        cmd: words(&[pause_image::OWN_NETWORK]),
        host_config: Some(HostConfig {
            network_mode: Some("host".to_owned()),
            ipc_mode: Some("shareable".to_owned()),
            cap_add: words(&["SYS_ADMIN"]),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    };
    let sandbox = docker.create_container(None, sandbox).await?.id;
    docker.start_container(&sandbox, None).await?;
    let join = Some(format!("container:{sandbox}"));
    let web = ContainerCreateBody {
        image: Some(node::IMAGE.to_owned()),
        cmd: Some(vec!["serve".to_owned(), "8080".to_owned()]),
        host_config: Some(HostConfig {
            network_mode: join.clone(),
            ipc_mode: join,
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    };
    let web = docker.create_container(None, web).await?.id;
    docker.start_container(&web, None).await?;
    Ok([sandbox, web])
}
