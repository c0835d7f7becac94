//! Runs the loops that depend on cluster-wide settings, and restarts one when its settings change.

use std::{net::SocketAddr, num::NonZero, sync::Arc, time::Duration};

use config::Section;
use delivery::notices::NotificationReceiver;
use futures_util::future::{OptionFuture, join_all};
use gitops::StatusWriter;
use supervisor::CriticalTasks;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{ActiveSettings, check, error_chain, sync};
use crate::{
    Error,
    backend::Backend,
    configuration::{
        controllers::{pool, timing},
        source::publish_policy,
    },
    leader_tasks::{acme::Acme, autoscale, controller_manager},
};

/// Delay before restarting a loop whose files could not be read.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Spawns the exchange of settings and the loops that depend on them. `address` is where other
/// servers reach this one.
pub(crate) fn spawn(
    loops: &mut CriticalTasks,
    server: &Arc<Backend>,
    reports: controller_manager::SharedAgents,
    address: SocketAddr,
    stop: &CancellationToken,
) {
    let (sender, synced) = watch::channel(false);
    let exchanging = sync::run(server.settings.clone(), server.store.clone(), sender);
    let exchanging = stop.clone().run_until_cancelled_owned(supervisor::critical(exchanging));
    loops.spawn(async { exchanging.await.unwrap_or_default() });

    let restarter = Restarter { server: server.clone(), synced, stop: stop.clone() };
    let sections = &[Section::LoadBalancer, Section::Quota, Section::Timing];
    loops.spawn(restarter.clone().run(sections, move |server, active, stop| {
        let config = leader::DriverConfig {
            timing: timing(&active.config.timing),
            pool: pool(&active.config.load_balancer)?,
            quota: active.quota,
            ..leader::DriverConfig::default()
        };
        let (store, stats, keys) =
            (server.store.clone(), server.drives.clone(), server.keys.clone());
        Ok(controller_manager::run(store, reports.clone(), config, address, stats, keys, stop))
    }));
    loops.spawn(restarter.clone().run(&[Section::Autoscaling], |server, active, stop| {
        let prometheus = check::prometheus(&active.config)?;
        Ok(autoscale::run(server.store.clone(), server.clone(), prometheus, stop))
    }));
    loops.spawn(restarter.clone().run(&[Section::Acme], |server, active, stop| {
        let (store, agents) = (server.store.clone(), server.agents.clone());
        let ordering = Acme::new(&active.config.acme)?.map(|acme| acme.run(store, agents, stop));
        Ok(OptionFuture::from(ordering))
    }));
    loops.spawn(restarter.clone().run(&[Section::Notify], |server, active, stop| {
        let receivers = check::receivers(&active.config.notify)?.into_iter();
        let (store, stats) = (&server.store, &server.notices);
        Ok(join_all(receivers.map(|one| one.run(store.clone(), stats.clone(), stop.clone()))))
    }));
    loops.spawn(
        restarter
            .clone()
            .run(&[], |server, _, stop| Ok(server.main_source.clone().push_recovery_records(stop))),
    );
    loops.spawn(restarter.run(&[Section::Notify], |server, active, stop| {
        let notify = active.config.notify.iter();
        let hearers = notify
            .map(|to| NotificationReceiver {
                name: to.name.clone(),
                kind: to.kind,
                sources: to.sources.clone(),
            })
            .collect();
        let source = &active.config.source;
        let (store, mirror) = (server.store.shared(), server.mirror.clone());
        let policy = publish_policy(source, mirror.remote());
        let commits_max = source.status_commits_max.and_then(NonZero::new);
        let stats = server.status_writes.clone();
        Ok(StatusWriter::new(store, mirror, stats, hearers, policy, commits_max).run(stop))
    }));
}

#[derive(Clone)]
struct Restarter {
    server: Arc<Backend>,
    /// Whether this server has requested the others' settings. A server that was down must not lead
    /// with outdated ones.
    synced: watch::Receiver<bool>,
    stop: CancellationToken,
}

impl Restarter {
    /// Runs the loop that `start` creates, until `stop`. When one of `sections` changes, the loop
    /// is canceled through its token, and restarted once it has exited.
    async fn run<F: Future<Output: Send>>(
        mut self,
        sections: &'static [Section],
        start: impl Fn(&Arc<Backend>, &ActiveSettings, CancellationToken) -> Result<F, Error>,
    ) {
        if self.synced.wait_for(|synced| *synced).await.is_err() {
            return;
        }
        let values = |active: &ActiveSettings| -> Vec<_> {
            sections.iter().map(|section| section.value(&active.config)).collect()
        };
        let mut settings = self.server.settings.subscribe();
        while !self.stop.is_cancelled() {
            let active = settings.borrow_and_update().clone();
            let (before, token) = (values(&active), self.stop.child_token());
            let task = match start(&self.server, &active, token.clone()) {
                Ok(task) => supervisor::critical(task),
                Err(error) => {
                    tracing::error!(
                        event = "loop not started",
                        error = error_chain(error),
                        "cannot start a background task with the current cluster settings; will retry"
                    );
                    self.stop.run_until_cancelled(tokio::time::sleep(RETRY_AFTER)).await;
                    continue;
                }
            };
            let changed = async { settings.wait_for(|now| values(now) != before).await.is_ok() };
            let cancel_on_change = async {
                token.run_until_cancelled(changed).await;
                token.cancel();
            };
            tokio::join!(task, cancel_on_change);
        }
    }
}
