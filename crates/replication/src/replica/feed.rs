//! Performs the steps of `replication_core::delivery` for one run of a pod's containers.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use k8s_openapi::api::core::v1::Pod;
use kinds::replication::{Replication, persistent_volumes};
use model::{Object, fnv1a};
use replication_core::{
    command::{Command, Content, ReplicaId, Sequence},
    delivery::{self, Position, Step, next_step},
    journal::{Entry, Snapshot},
    tally::Divergence,
};
use tokio::time::{Instant, sleep};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::state::{History, ReplicaState, Run};
use crate::{
    Group, Phase, PodNetwork,
    application::{Application, Failure},
    group::member::Member,
};

/// The pause before a step is tried again.
const RETRY: Duration = Duration::from_millis(200);

/// The time between two checks of an idle replica.
const TICK: Duration = Duration::from_secs(1);

/// The pause after a snapshot has failed.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(30);

/// How long a divergence must stand before it counts: slower replicas may still settle the vote.
const VERDICT_DELAY: Duration = Duration::from_secs(2);

/// A replica is ready once at most this many requests are left for it.
const READY_LAG_MAX: usize = 64;

/// Why the containers must start again.
pub(super) struct Restart {
    pub(super) why: String,
    /// Whether the state is erased even if the application can report its position.
    pub(super) erases: bool,
}

pub(super) struct Feed<'a> {
    group: &'a Group,
    state: &'a ReplicaState,
    member: Arc<Member>,
    run: Arc<Run>,
    pod: Object,
    id: ReplicaId,
    position: Position,
    /// The last request when the feed began; `None` once the replica has caught up.
    target: Option<Sequence>,
    /// The divergence in the journal, since when, and whether it has been reported.
    divergence: Option<(Divergence, Instant, bool)>,
    upload: Option<AbortOnDropHandle<()>>,
}

impl<'a> Feed<'a> {
    /// Feeds the application until its containers must start again.
    pub(super) async fn run(
        group: &'a Group,
        state: &'a ReplicaState,
        network: &Arc<dyn PodNetwork>,
        port: u16,
        ended: &CancellationToken,
        mut position: Position,
    ) -> Restart {
        let (pod, mut last_group) = (state.pod(), None);
        let id = identify(&pod, group.desired().settings.sequence_path.is_some());
        loop {
            let application = Application::new(network.clone(), port, ended.clone());
            let (member, target) = join(group, state, &application).await;
            // A recovered group may lack requests that the application has.
            if last_group.replace(member.group).is_some_and(|last| last != member.group)
                && matches!(position, Position::At(_))
            {
                position = Position::Unknown;
            }
            let run = Arc::new(Run {
                application,
                group: member.group,
                applied: Default::default(),
                begun: 0.into(),
            });
            state.set_run(Some(run.clone()));
            let (pod, target) = (pod.clone(), Some(target));
            let mut feed = Self {
                group,
                state,
                member,
                run,
                pod,
                id,
                position,
                target,
                divergence: None,
                upload: None,
            };
            if let Err(restart) = feed.follow().await {
                return restart;
            }
            position = feed.position;
        }
    }

    /// Takes steps until the member stops.
    async fn follow(&mut self) -> Result<(), Restart> {
        let (mut journal, mut checked_at) = (self.member.journal.clone(), Instant::now());
        if let Position::At(place) = self.position {
            self.reach(place);
        }
        while !self.member.stopped.is_cancelled() {
            let desired = self.group.desired();
            if checked_at.elapsed() >= TICK / 2 {
                checked_at = Instant::now();
                self.run.application.close_idle();
                self.check_divergence(&desired.settings)?;
            }
            journal.mark_unchanged();
            let step = self.next_step(&desired.settings).await;
            if matches!(step, Step::Idle | Step::Deliver(_)) {
                self.show_progress();
                self.take_snapshot(&desired.settings).await;
            }
            match step {
                Step::Idle => drop(tokio::time::timeout(TICK, journal.changed()).await),
                Step::Deliver(entry) => self.deliver(&entry, &desired.settings).await?,
                step => Box::pin(self.recover(step, &desired.settings)).await?,
            }
        }
        Ok(())
    }

    fn facts(&self) -> delivery::Pod<'_> {
        delivery::Pod { uid: self.pod.uid(), is_persistent: is_persistent(&self.pod) }
    }

    async fn next_step(&self, settings: &Replication) -> Step {
        let is_open = self.member.journal.borrow().is_open();
        let has_unreplicated = if is_open {
            Some(false)
        } else {
            Box::pin(self.group.has_unreplicated(&self.member)).await
        };
        match has_unreplicated {
            Some(any) => {
                next_step(&self.member.journal.borrow(), settings, self.facts(), self.position, any)
            }
            None => Step::Blocked("waiting for the other pods' nodes to respond".to_owned()),
        }
    }

    fn reach(&mut self, place: Sequence) {
        self.position = Position::At(place);
        self.run.begun.fetch_max(place, Ordering::AcqRel);
        self.run.applied.send_replace(place);
    }

    async fn deliver(&mut self, entry: &Entry, settings: &Replication) -> Result<(), Restart> {
        let sequence = entry.sequence;
        self.run.begun.store(sequence, Ordering::Release);
        match self.run.application.deliver(entry).await {
            Ok(response)
                if self.target.is_some() && entry.has_succeeded && !response.is_success() =>
            {
                Box::pin(self.await_approval(sequence, response.status)).await;
            }
            Ok(response) => {
                let digest = response.digest();
                if !self.is_outvoted() {
                    self.member.waiting.answer(entry, digest, response);
                }
                self.member.report(self.id, sequence, digest, settings.awaits_majority);
                self.reach(sequence);
            }
            Err(Failure::NotSent(_)) if self.run.application.is_listening().await => {}
            Err(Failure::NotSent(why)) => {
                self.target = Some(sequence);
                self.wait(Phase::Waiting, &why).await;
            }
            Err(Failure::Interrupted(why)) => {
                // The report must outlive this feed, which ends with the containers.
                let member = self.member.clone();
                if !self.state.pod().is_terminating() {
                    tokio::spawn(
                        async move { member.propose(Command::Interrupted(sequence)).await },
                    );
                }
                return Err(Restart {
                    why: format!("request {sequence} was interrupted: {why}"),
                    erases: false,
                });
            }
        }
        Ok(())
    }

    /// Stops a replica that rejects an acknowledged write: its snapshot would lose that for good.
    async fn await_approval(&mut self, sequence: Sequence, status: u16) {
        let why = format!(
            "the pod returned {status} for request {sequence}, which succeeded earlier: deploy a version that \
             accepts it, or set replication.mainstay.io/discard-state to \"true\" to discard that write"
        );
        while !self.group.desired().settings.discards_state {
            if self.member.stopped.is_cancelled() {
                self.position = Position::Unknown;
                return;
            }
            self.wait(Phase::Blocked, &why).await;
        }
        self.reach(sequence);
    }

    /// The steps of a replica that is not following the log yet.
    async fn recover(&mut self, step: Step, settings: &Replication) -> Result<(), Restart> {
        let [snapshot_path, sequence_path] =
            [&settings.snapshot_path, &settings.sequence_path].map(|p| p.as_deref().unwrap_or("/"));
        match step {
            Step::Idle | Step::Deliver(_) => {}
            Step::Pass(sequence) => self.reach(sequence),
            Step::Restore(snapshot) => self.restore(snapshot_path, &snapshot).await?,
            Step::Ask => match self.run.application.sequence(sequence_path).await {
                Ok(place) => self.reach(place),
                Err(why) => self.wait(Phase::Blocked, &why).await,
            },
            Step::Rebuild(why) => return Err(Restart { why: why.to_owned(), erases: true }),
            Step::Adopt => match self.run.application.snapshot(snapshot_path).await {
                Ok((body, media_type)) => {
                    let mut pods = Vec::from_iter(
                        self.group.desired().topology.pods.iter().map(|pod| pod.uid.clone()),
                    );
                    pods.push(self.pod.uid().to_owned());
                    self.member.upload(&body, Content::FirstSnapshot(media_type, pods)).await;
                    self.position = Position::Unreplicated;
                    sleep(RETRY).await;
                }
                Err(why) => {
                    self.wait(Phase::Blocked, &format!("cannot take the first snapshot: {why}"))
                        .await
                }
            },
            Step::Open if settings.sequence_path.is_some() => {
                drop(self.member.propose(Command::OpenForVolumes).await)
            }
            Step::Open => drop(self.member.propose(Command::Open).await),
            Step::Blocked(why) => self.wait(Phase::Blocked, &why).await,
        }
        Ok(())
    }

    async fn restore(&mut self, path: &str, snapshot: &Snapshot) -> Result<(), Restart> {
        self.state.show(false, Phase::CatchingUp, "restoring the snapshot");
        self.target = self.target.max(Some(snapshot.sequence));
        self.run.begun.store(snapshot.sequence, Ordering::Release);
        let failed =
            |why| Restart { why: format!("cannot restore the snapshot: {why}"), erases: false };
        match self.run.application.restore(path, snapshot).await {
            Ok(()) => {
                self.state
                    .update_history(|_| History::Ordered)
                    .map_err(|error| failed(error.to_string()))?;
                self.reach(snapshot.sequence);
            }
            Err(Failure::NotSent(why)) => self.wait(Phase::Waiting, &why).await,
            // Until a snapshot has been restored once, the pod has the only usable copy.
            Err(Failure::Interrupted(why)) if self.state.is_unreplicated() => {
                self.wait(Phase::Blocked, &failed(why).why).await
            }
            Err(Failure::Interrupted(why)) => return Err(failed(why)),
        }
        Ok(())
    }

    async fn wait(&self, phase: Phase, why: &str) {
        self.state.show(false, phase, why);
        sleep(if phase == Phase::Blocked { TICK } else { RETRY }).await;
    }

    /// Takes a snapshot if one is due. The next requests are delivered while it is stored.
    async fn take_snapshot(&mut self, settings: &Replication) {
        let (Some(path), Position::At(place)) = (&settings.snapshot_path, self.position) else {
            return;
        };
        let is_due = self.target.is_none()
            && self.upload.as_ref().is_none_or(AbortOnDropHandle::is_finished)
            && {
                let journal = self.member.journal.borrow();
                let is_trusted =
                    journal.tally.divergence(self.id).is_none_or(|found| !found.is_outvoted);
                is_trusted && journal.needs_snapshot(self.member.raft.is_leader())
            };
        if !is_due {
            return;
        }
        let (taken, member) =
            (Box::pin(self.run.application.snapshot(path)).await, self.member.clone());
        if let Err(why) = &taken {
            self.group.node.host.warn(
                &self.pod,
                "SnapshotFailed",
                &format!("The log cannot be truncated: {why}"),
            );
        }
        self.upload = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let Ok((body, media_type)) = taken else { return sleep(SNAPSHOT_RETRY).await };
            member.upload(&body, Content::Snapshot(place, media_type)).await;
            sleep(RETRY).await;
        })));
    }

    fn reported(&self) -> Option<Divergence> {
        self.divergence.filter(|(.., is_reported)| *is_reported).map(|(found, ..)| found)
    }

    fn is_outvoted(&self) -> bool {
        self.reported().is_some_and(|found| found.is_outvoted)
    }

    fn check_divergence(&mut self, settings: &Replication) -> Result<(), Restart> {
        let found = self.member.journal.borrow().tally.divergence(self.id);
        let known = self.divergence.filter(|(known, ..)| Some(*known) == found);
        self.divergence = known.or(found.map(|found| (found, Instant::now(), false)));
        if let Some((found, since, is_reported @ false)) = &mut self.divergence
            && since.elapsed() > VERDICT_DELAY
        {
            *is_reported = true;
            self.state.count_divergence();
            self.group.node.host.warn(&self.pod, "ReplicaDiverged", &describe(*found));
        }
        match delivery::rebuild(self.facts(), "the replica has diverged") {
            Step::Rebuild(why) if self.is_outvoted() && settings.rebuilds_diverged => {
                Err(Restart { why: why.to_owned(), erases: true })
            }
            _ => Ok(()),
        }
    }

    fn show_progress(&mut self) {
        let Position::At(place) = self.position else { return };
        if self.target.is_some_and(|target| {
            place >= target && self.member.journal.borrow().count_after(place) <= READY_LAG_MAX
        }) {
            self.target = None;
        }
        match (self.target, self.reported()) {
            (Some(_), _)
                if self.state.status().phase == Phase::Waiting && place < self.run.begun() =>
            {
                false
            }
            (Some(_), _) => self.state.show(false, Phase::CatchingUp, "replaying earlier requests"),
            (None, Some(found)) => self.state.show(true, Phase::Diverged, &describe(found)),
            (None, None) => self.state.show(true, Phase::InSync, ""),
        };
    }
}

/// Waits until the application listens, and the node is a voter that has all committed requests.
async fn join(
    group: &Group,
    state: &ReplicaState,
    application: &Application,
) -> (Arc<Member>, Sequence) {
    loop {
        let problem = group.problem.borrow().clone();
        state.show(
            false,
            Phase::Waiting,
            problem.as_deref().unwrap_or("waiting for the application to listen"),
        );
        if let Some(member) = group.member().filter(|_| problem.is_none())
            && application.is_listening().await
            && member.raft.read_barrier().await.is_ok()
        {
            let last = member.journal.borrow().last();
            return (member, last);
        }
        sleep(RETRY).await;
    }
}

fn is_persistent(pod: &Object) -> bool {
    pod.view::<Pod>().and_then(|pod| persistent_volumes(pod.spec.as_ref()?).next()).is_some()
}

/// A volume keeps its divergence when the containers restart.
fn identify(pod: &Object, is_reported: bool) -> ReplicaId {
    let labels = pod.meta().labels.clone().unwrap_or_default();
    let template =
        ["pod-template-hash", "controller-revision-hash"].map(|name| labels.get(name).cloned());
    let containers =
        pod.view::<Pod>().into_iter().flat_map(|pod| &pod.spec).flat_map(|spec| &spec.containers);
    let version = Vec::from_iter(
        template.into_iter().chain(containers.map(|one| one.image.clone())).flatten(),
    );
    let run = if is_reported && is_persistent(pod) { 0 } else { rand::random() };
    ReplicaId {
        pod: fnv1a(pod.uid().as_bytes()),
        run,
        version: fnv1a(version.join(" ").as_bytes()),
    }
}

fn describe(Divergence { sequence, is_outvoted }: Divergence) -> String {
    let others = if is_outvoted {
        "the majority of the replicas"
    } else {
        "another replica, and there is no majority"
    };
    format!(
        "the pod's response to request {sequence} differs from that of {others}: the application is not deterministic"
    )
}
