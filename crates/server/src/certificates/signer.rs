//! Signs the approved certificate requests of the API.
//!
//! Every server has the key of the CA, and the leader signs. `controllers::cluster::signing`
//! decides which requests are signed.

use std::{sync::Arc, time::Duration};

use controllers::cluster::{
    signing,
    signing::{Grant, Order},
};
use pki::{Ca, Terms, Usage};
use state::{Command, View};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::keys::Keys;
use crate::{Store, clock};

/// Seconds until a certificate that could not be stored is tried again.
const RETRY_SECONDS: u64 = 2;

/// Signs pending requests while this server is the leader, until `stop`.
pub(crate) async fn run(store: Store, keys: watch::Receiver<Arc<Keys>>, stop: CancellationToken) {
    let (mut views, mut roles) = (store.views(), store.roles());
    loop {
        let view = views.borrow_and_update().clone();
        let leads = roles.borrow_and_update().is_leader;
        let ca = keys.borrow().ca.clone();
        let written = !leads || process_pending(&store, &ca, &view).await;
        drop(view);
        let retry = tokio::time::sleep(Duration::from_secs(RETRY_SECONDS));
        tokio::select! {
            () = stop.cancelled() => return,
            changed = views.changed() => if changed.is_err() { return },
            changed = roles.changed() => if changed.is_err() { return },
            () = retry, if !written => {}
        }
    }
}

/// Processes all pending requests; false if one must be retried.
async fn process_pending(store: &Store, ca: &Ca, view: &View) -> bool {
    let mut written = true;
    for order in &signing::due(view) {
        written &= write(store, ca, order).await;
    }
    written
}

/// Processes one request; false if it must be retried.
async fn write(store: &Store, ca: &Ca, order: &Order<'_>) -> bool {
    let name = &order.object.key().name;
    let done = store.propose(answer(ca, order)).await;
    match &done {
        Ok(_) => tracing::info!(
            event = "certificate request answered", %name,
            "processed a certificate signing request"
        ),
        Err(error) => tracing::warn!(
            event = "certificate request not answered", %name, %error,
            "cannot store the result of a certificate signing request; will retry"
        ),
    }
    done.is_ok()
}

/// The commands that record the result of one request.
fn answer(ca: &Ca, order: &Order<'_>) -> Vec<Command> {
    let now = clock::now();
    let signed = match &order.answer {
        Ok(grant) => sign(ca, grant).map_err(|error| error.to_string()),
        Err(why) => Err(why.clone()),
    };
    match signed {
        Ok(certificate) => signing::signed(order, &certificate),
        Err(why) => signing::failed(order, &why, now),
    }
}

fn sign(ca: &Ca, grant: &Grant) -> Result<String, pki::Error> {
    let terms = Terms {
        common_name: grant.common_name.clone(),
        organizations: grant.organizations.clone(),
        names: grant.names.clone(),
        usages: grant.usages.iter().filter_map(|usage| Usage::named(usage)).collect(),
        seconds: grant.seconds,
    };
    ca.certify(&grant.request, &terms, clock::now())
}
