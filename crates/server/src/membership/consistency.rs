//! Compares State across servers: a server whose State diverges must stop serving.

use std::time::Duration;

use raft::{Divergence, Member, RaftNode};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::state_machine::StateMachine;

/// Time between two comparisons, each of which is a few small messages.
const EVERY: Duration = Duration::from_secs(30);

/// Compares this server's State with the States of the others, until `stop` or until this server
/// must stop serving; sends the reason in that case.
pub(crate) async fn run(
    node: RaftNode<StateMachine>,
    tell: watch::Sender<Option<String>>,
    stop: CancellationToken,
) {
    let ask = || {
        let node = node.clone();
        async move { node.compare_each().await }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        why = until_wrong(ask, || node.has_older_member(), EVERY) => {
            tracing::error!(
                event = "state differs", why,
                "cluster state differs between servers; a server that diverged may exit"
            );
            tell.send_replace(Some(why));
            // The sender must exist until the process has received the message.
            stop.cancelled().await;
        }
    }
}

type Comparison = Vec<(Member, Option<Divergence>)>;

/// Compares repeatedly until this server must stop. During an upgrade (`is_mixed`), servers on an
/// older release may differ through no fault of this one: that is logged, and no server stops.
async fn until_wrong<F: Future<Output = Comparison>>(
    ask: impl Fn() -> F,
    is_mixed: impl Fn() -> bool,
    every: Duration,
) -> String {
    loop {
        tokio::time::sleep(every).await;
        let compared = ask().await;
        for (peer, found) in &compared {
            if let Some(found) = found {
                tracing::error!(
                    event = "state differs", peer = peer.address, %found,
                    "cluster state differs between servers; a server that diverged may exit"
                );
            }
        }
        if let Some(why) = reason_to_stop(&compared).filter(|_| !is_mixed()) {
            return why;
        }
    }
}

/// The reason why this server's State must not be served: it differs from more than half of the
/// compared servers, this one included. When two servers differ from each other, neither is known
/// to be right, so both stop.
fn reason_to_stop(compared: &Comparison) -> Option<String> {
    let differ: Vec<&Divergence> =
        compared.iter().filter_map(|(_, found)| found.as_ref()).collect();
    let same = compared.len() - differ.len() + 1;
    let first = differ.first()?;
    if same > differ.len() {
        return None;
    }
    Some(format!(
        "{first}; {} of {} compared servers differ from this one. This server is stopping to avoid serving \
         incorrect state. Restart it to replay its Raft log. If it stops again, remove its data directory and \
         rejoin it at the same address, using the output of `mainstay token create --for server` on another server",
        differ.len(),
        compared.len() + 1
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use raft::Digest;

    use super::*;

    fn peer(id: u64, digest: u64) -> (Member, Option<Divergence>) {
        let peer = Member { id, address: format!("10.0.0.{id}:6443"), voter: true };
        let [ours, theirs] = [7, digest].map(|digest| Digest { index: 16, digest });
        let found = (digest != 7).then(|| Divergence { peer: peer.clone(), ours, theirs });
        (peer, found)
    }

    #[test]
    fn server_stops_only_when_no_majority_shares_its_state() {
        assert_eq!(reason_to_stop(&vec![]), None);
        assert_eq!(reason_to_stop(&vec![peer(2, 7), peer(3, 7)]), None);
        assert_eq!(reason_to_stop(&vec![peer(2, 7), peer(3, 9)]), None, "the other one is wrong");
        let why = reason_to_stop(&vec![peer(2, 9), peer(3, 9)]).unwrap();
        assert!(why.contains("10.0.0.2:6443 after entry 16"), "{why}");
        assert!(why.contains("2 of 3 compared servers"), "{why}");
        assert!(reason_to_stop(&vec![peer(2, 9)]).is_some(), "of two that differ, both stop");
    }

    #[tokio::test]
    async fn consistency_check_repeats_until_the_state_diverges() {
        let rounds = AtomicU32::new(0);
        let ask = || {
            std::future::ready(match rounds.fetch_add(1, Ordering::SeqCst) {
                0 => vec![],
                1 => vec![peer(2, 7), peer(3, 9)],
                _ => vec![peer(2, 9), peer(3, 9)],
            })
        };
        // In the third round, an older server is still among the members.
        let is_mixed = || rounds.load(Ordering::SeqCst) == 3;
        let why = until_wrong(ask, is_mixed, Duration::ZERO).await;
        assert_eq!(rounds.load(Ordering::SeqCst), 4);
        assert!(why.contains("is stopping to avoid serving"), "{why}");
    }
}
