//! Keeps the node from running out of memory, disk space and process ids: measures what is
//! available, and executes the decisions of `agent_core::node_status::pressure`,
//! `agent_core::node_status::eviction` and `agent_core::node_status::image_gc`.
//!
//! In: the node's pods and the host's counters. Out: evictions for the pod worker loop, removals of
//! images and of deleted volumes, and the node's conditions ([`EvictionManager::conditions`]).
//! Checks never overlap: each starts [`CHECK_EVERY`] after the previous one finished.

mod images;
mod measure;
mod trash;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use agent_core::{
    node_status::{
        eviction,
        eviction::{Eviction, PodUse},
        image_gc::{ImageRules, ImageUses},
        pressure::{Condition, EvictionRules, HARD_GRACE, Pressure, Shortage, Signal, Supply},
    },
    storage::trash::Retention,
};
use k8s_openapi::api::core::v1::Pod;
use model::Timestamp;
use supervisor::CriticalTasks;
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

use self::{images::Images, measure::Gauge, trash::Eraser};
use super::{
    clock,
    pod_workers::PodsHandle,
    runtime::engine::ContainerEngine,
    stats::usage::{Running, measure_all},
    storage::claim_directories::{ClaimDirectories, VOLUMES},
};

/// The time between two checks (the kubelet's own period).
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// The time between two checks of the images while the disk has enough space (the kubelet's own
/// period).
const SWEEP_EVERY: Duration = Duration::from_secs(5 * 60);

/// The rules for evictions and for the removal of images.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The thresholds at which pods are evicted.
    pub eviction: EvictionRules,
    /// The thresholds at which images are removed.
    pub images: ImageRules,
    /// Whether images that the agent did not pull are removed, too.
    pub every_image: bool,
    /// How long the data of deleted PVCs stays in the trash.
    pub trash: Retention,
}

/// The node conditions that are true.
pub type Conditions = BTreeSet<Condition>;

/// The loop that checks the node's free memory, disk space and process ids.
pub struct EvictionManager<E> {
    rules: Rules,
    gauge: Gauge<E>,
    images: Images<E>,
    uses: ImageUses,
    eraser: Eraser,
    volumes_changed: Arc<Notify>,
    pods: PodsHandle<E>,
    pressure: Pressure,
    swept: Option<Timestamp>,
    conditions: watch::Sender<Conditions>,
    supplies: watch::Sender<BTreeMap<Signal, Supply>>,
}

impl<E: ContainerEngine> EvictionManager<E> {
    /// A loop for the node whose agent has its files in `dir`.
    pub fn new(rules: Rules, dir: PathBuf, pods: PodsHandle<E>) -> Self {
        let runtime = pods.runtime().clone();
        Self {
            images: Images::new(runtime.clone(), rules.every_image),
            eraser: Eraser::new(ClaimDirectories::new(dir.join(VOLUMES)), rules.trash),
            volumes_changed: Arc::default(),
            gauge: Gauge::new(dir, runtime),
            uses: ImageUses::default(),
            pods,
            pressure: Pressure::default(),
            swept: None,
            conditions: watch::Sender::default(),
            supplies: watch::Sender::default(),
            rules,
        }
    }

    /// The node's conditions, now and whenever they change.
    pub fn conditions(&self) -> watch::Receiver<Conditions> {
        self.conditions.subscribe()
    }

    /// Notified after each check, which may have erased directories from the trash.
    pub fn volumes_changed(&self) -> Arc<Notify> {
        self.volumes_changed.clone()
    }

    /// The free amounts at the last check; empty before the first one.
    pub fn supplies(&self) -> watch::Receiver<BTreeMap<Signal, Supply>> {
        self.supplies.subscribe()
    }

    /// Runs the loop in a task of `tasks`.
    pub fn start(mut self, tasks: &mut CriticalTasks, stop: tokio_util::sync::CancellationToken) {
        tasks.spawn(async move {
            let run = async {
                loop {
                    sleep(CHECK_EVERY).await;
                    self.synchronize().await;
                }
            };
            tokio::select! {
                () = stop.cancelled() => {}
                () = run => {}
            }
        });
    }

    /// Makes the next check include the images, even if they are not due yet.
    pub fn sweep_again(&mut self) {
        self.swept = None;
    }

    /// Checks the node once; removes images, empties the trash and evicts pods if necessary.
    pub async fn synchronize(&mut self) {
        let Ok(described) = self.pods.described().await else { return };
        let pods = described.iter().filter_map(|pod| model::read(pod).ok());
        let pods: Vec<Pod> = pods.filter(is_active).collect();
        let (supplies, mut shortage) = self.measure().await;
        let disk = supplies.get(&Signal::ImageDisk).copied().unwrap_or_default();
        if self.sweep(&pods, disk, shortage.as_ref()).await {
            shortage = self.measure().await.1;
        }
        self.eraser.erase_expired();
        while self.is_of_trash_disk(shortage.as_ref()) && self.eraser.free_space().await {
            shortage = self.measure().await.1;
        }
        self.volumes_changed.notify_one();
        self.enforce_storage_limits(&pods).await;
        if let Some(shortage) = shortage {
            self.evict_one(&pods, &shortage).await;
        }
    }

    /// Whether a shortage affects the disk that contains the trash.
    fn is_of_trash_disk(&self, shortage: Option<&Shortage>) -> bool {
        let disk = shortage.and_then(|shortage| self.gauge.disk_of(shortage.of));
        disk.is_some_and(|disk| self.eraser.shares_disk_with(disk))
    }

    /// Measures the free amounts, and publishes the conditions that follow from them.
    async fn measure(&mut self) -> (BTreeMap<Signal, Supply>, Option<Shortage>) {
        let (supplies, now) = (self.gauge.supplies().await, clock::now());
        let shortage = self.pressure.look(&supplies, &self.rules.eviction, now);
        let holds = |c: &Condition| self.pressure.holds(*c, &self.rules.eviction, now);
        let conditions: Conditions = Condition::ALL.into_iter().filter(holds).collect();
        let is_full = conditions.contains(&Condition::Disk);
        self.conditions.send_if_modified(|before| {
            let changed = *before != conditions;
            *before = conditions;
            changed
        });
        if self.pods.disk_is_full(is_full).await.is_err() {
            tracing::error!(
                event = "the driver of pods has ended",
                "the pod worker loop has exited; restart the agent unless it is stopping"
            );
        }
        self.supplies.send_replace(supplies.clone());
        (supplies, shortage)
    }

    /// Removes unused images when it is time or the disk is nearly full; returns whether an image
    /// was removed.
    async fn sweep(&mut self, pods: &[Pod], disk: Supply, shortage: Option<&Shortage>) -> bool {
        let now = clock::now();
        let is_short = shortage.is_some_and(|short| short.of.condition() == Condition::Disk);
        let is_due = self.swept.is_none_or(|swept| swept + SWEEP_EVERY <= now);
        if !is_due && !is_short {
            return false;
        }
        self.swept = Some(now);
        let images = match self.images.list().await {
            Ok(images) => images,
            Err(error) => {
                tracing::warn!(
                    event = "images not listed", %error,
                    "cannot list images; skipping this round of image garbage collection"
                );
                return false;
            }
        };
        self.uses.note(&images, &pods.iter().flat_map(images_of).collect(), now);
        let mut removed = false;
        for image in self.uses.to_remove(&images, disk, &self.rules.images, is_short, now) {
            match self.images.remove(&image.reference).await {
                Ok(()) => {
                    let (image, bytes) = (&image.reference, image.bytes);
                    tracing::info!(event = "image removed", image, bytes);
                    removed = true;
                }
                // Another container uses the image.
                Err(error) => {
                    tracing::info!(
                        event = "image stays", image = image.reference, %error,
                        "image garbage collection could not remove an image; it may be in use"
                    );
                }
            }
        }
        removed
    }

    /// Evicts pods that use more disk space than their limits allow.
    async fn enforce_storage_limits(&self, pods: &[Pod]) {
        for pod in pods.iter().filter(|pod| eviction::has_storage_limits(pod)) {
            let used = self.gauge.storage(pod).await;
            if let Some(message) = eviction::storage_excess(pod, &used) {
                self.evict(pod, Eviction::new(message, HARD_GRACE)).await;
            }
        }
    }

    /// Evicts the pod that is first in the order of eviction.
    async fn evict_one(&self, pods: &[Pod], shortage: &Shortage) {
        let mut uses: Vec<(&Pod, PodUse)> = Vec::new();
        let memory = match shortage.of {
            Signal::Memory => {
                let running: Vec<Running> = pods.iter().flat_map(running).collect();
                measure_all(self.pods.runtime().engine(), &running).await
            }
            _ => Vec::new(),
        };
        for pod in pods {
            let used = match shortage.of {
                Signal::Memory => measure::memory(pod, &memory),
                _ => self.gauge.storage(pod).await,
            };
            uses.push((pod, used));
        }
        let all = uses.iter().map(|(pod, used)| (*pod, used));
        let Some(first) = eviction::first_to_leave(all, shortage.of) else {
            let of = shortage.of.name();
            return tracing::warn!(
                event = "no pod may leave, though the node runs out",
                of,
                "the node is under resource pressure but no pod can be evicted; free resources"
            );
        };
        if let Some((pod, used)) = uses.iter().find(|(pod, _)| std::ptr::eq(*pod, first)) {
            self.evict(pod, eviction::eviction(pod, used, shortage)).await;
        }
    }

    async fn evict(&self, pod: &Pod, eviction: Eviction) {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        if self.pods.evict(uid, eviction).await.is_err() {
            tracing::error!(
                event = "the driver of pods has ended",
                "the pod worker loop has exited; restart the agent unless it is stopping"
            );
        }
    }
}

/// Whether a pod has not terminated yet.
fn is_active(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    !matches!(phase, Some("Succeeded" | "Failed"))
}

/// The running containers of a pod.
fn running(pod: &Pod) -> Vec<Running> {
    let meta = &pod.metadata;
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let (namespace, name, uid) = (text(&meta.namespace), text(&meta.name), text(&meta.uid));
    let status = pod.status.iter();
    status.flat_map(|status| Running::of(&namespace, &name, &uid, status)).collect()
}

/// The images that a pod references.
fn images_of(pod: &Pod) -> Vec<String> {
    let spec = pod.spec.iter();
    let containers = spec.clone().flat_map(|spec| {
        let inits = spec.init_containers.iter().flatten();
        spec.containers.iter().chain(inits).filter_map(|c| c.image.clone())
    });
    let debugging = spec.clone().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    let volumes = spec.flat_map(|spec| spec.volumes.iter().flatten());
    let volumes = volumes.filter_map(|volume| volume.image.as_ref()?.reference.clone());
    containers.chain(debugging.filter_map(|c| c.image.clone())).chain(volumes).collect()
}
