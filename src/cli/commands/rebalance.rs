//! `mainstay rebalance`

use std::{collections::BTreeSet, time::Duration};

use serde_json::{Value, json};

use crate::{
    cli::{Common, Error, client::Client, output, output::text},
    report::{MoveLine, RebalanceReport},
};

/// The maximum time to wait for all pods of a workload to be ready again.
const READY_MAX: Duration = Duration::from_secs(600);

/// The time between two checks of the workloads' pods.
const INTERVAL: Duration = Duration::from_secs(1);

/// Move pods to nodes that joined later
///
/// Pods are evicted as by `kubectl drain`, and their replacements are scheduled on better nodes.
/// PodDisruptionBudgets are respected, and the next pod moves only after every workload has all its
/// pods again.
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Print the pods that would move, without moving them
    #[arg(long)]
    dry_run: bool,
    /// Also move the only pod of a workload, which makes it temporarily unavailable
    #[arg(long)]
    singles: bool,
    /// Number of pods to move concurrently, each from a different workload
    #[arg(long, value_name = "NUMBER", default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..))]
    at_once: u16,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let path = format!("/mainstay/v1/rebalance?singles={}", command.singles);
    let mut report: RebalanceReport = client.get(&path).await?;
    if !command.dry_run {
        report.moves =
            move_pods(&client, &path, report.moves.len(), command.at_once.into()).await?;
    }
    output::print(command.common.output, &report, text::rebalance)
}

/// Moves at most `most` pods and returns those that moved. The server is queried again after each
/// step, because it then knows where the earlier pods were scheduled.
async fn move_pods(
    client: &Client,
    path: &str,
    most: usize,
    at_once: usize,
) -> Result<Vec<MoveLine>, Error> {
    let (mut gone, mut tries) = (Vec::new(), 0);
    let mut touched = BTreeSet::new();
    loop {
        let report = settled(client, path, &touched).await?;
        let next = batch(report.moves, at_once.min(most - tries));
        if next.is_empty() {
            return Ok(gone);
        }
        for line in next {
            tries += 1;
            touched.insert(line.workload.clone());
            match evict(client, &line).await {
                Ok(()) => {
                    output::say(&format!(
                        "evicted {}/{} from {}",
                        line.namespace, line.pod, line.from
                    ));
                    gone.push(line);
                }
                // Another eviction used up the budget, or the pod was deleted. The others may still
                // move.
                Err(error) => {
                    output::say(&format!("cannot evict {}/{}: {error}", line.namespace, line.pod));
                }
            }
        }
    }
}

/// The first pods to move, each from a different workload.
fn batch(moves: Vec<MoveLine>, most: usize) -> Vec<MoveLine> {
    let mut workloads = BTreeSet::new();
    let first = moves.into_iter().filter(|line| workloads.insert(line.workload.clone()));
    first.take(most).collect()
}

/// The report after these workloads have all their pods again.
async fn settled(
    client: &Client,
    path: &str,
    touched: &BTreeSet<String>,
) -> Result<RebalanceReport, Error> {
    let mut lacking = Vec::new();
    let waiting = async {
        loop {
            let report: RebalanceReport = client.get(path).await?;
            lacking = report.unready.iter().filter(|w| touched.contains(*w)).cloned().collect();
            if lacking.is_empty() {
                return Ok(report);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    match tokio::time::timeout(READY_MAX, waiting).await {
        Ok(report) => report,
        Err(_) => {
            let seconds = READY_MAX.as_secs();
            let text =
                format!("pods of {} are still not ready after {seconds} s", lacking.join(", "));
            Err(Error::no(text)
                .hint("no more pods will be moved; run `mainstay why` to find the cause"))
        }
    }
}

async fn evict(client: &Client, line: &MoveLine) -> Result<(), Error> {
    let MoveLine { namespace, pod, uid, .. } = line;
    let body = json!({
        "apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": { "name": pod, "namespace": namespace },
        "deleteOptions": { "preconditions": { "uid": uid } },
    });
    let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}/eviction");
    client.create(&path, &body).await.map(|_: Value| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_moves_at_most_one_pod_per_workload() {
        let line = |pod: &str, workload: &str| MoveLine {
            pod: pod.to_owned(),
            workload: workload.to_owned(),
            ..MoveLine::default()
        };
        let moves = vec![line("a1", "a"), line("a2", "a"), line("b1", "b"), line("c1", "c")];
        let names = |most| {
            let next = batch(moves.clone(), most).into_iter();
            next.map(|line| line.pod).collect::<Vec<_>>()
        };
        assert_eq!(names(2), ["a1", "b1"]);
        assert_eq!(names(9), ["a1", "b1", "c1"]);
        assert_eq!(names(0), Vec::<String>::new());
    }
}
