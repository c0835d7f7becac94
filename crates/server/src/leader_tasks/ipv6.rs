//! Adds the IPv6 ranges from this server's configuration to a running cluster. The other ranges
//! never change.

use std::time::Duration;

use state::{ClusterConfig, Command, Ipv6Ranges, View};
use tokio_util::sync::CancellationToken;

use crate::Store;

/// The retry interval: the cluster may have no leader yet, or one whose release predates these
/// ranges.
const RETRY: Duration = Duration::from_secs(10);

/// Proposes the ranges until the cluster has some.
pub(crate) async fn run(store: Store, wanted: Ipv6Ranges, stop: CancellationToken) {
    while store.view().config().is_none_or(|config| config.ipv6.is_none()) {
        if let Some(command) = due(&store.view(), wanted)
            && let Err(error) = store.forward(vec![command]).await
        {
            tracing::warn!(
                event = "the cluster has no ranges of IPv6 yet", %error,
                "cannot store the IPv6 address ranges of the cluster; will retry"
            );
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(RETRY) => {}
        }
    }
}

/// The command that adds the ranges; none before the cluster is set up.
fn due(view: &View, wanted: Ipv6Ranges) -> Option<Command> {
    let config = view.config().filter(|config| config.ipv6.is_none())?;
    Some(Command::Configure(ClusterConfig { ipv6: Some(wanted), ..config.clone() }))
}
