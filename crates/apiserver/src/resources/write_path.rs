//! Decides where a write goes: to the Raft log or to Git.
//!
//! Git stores manifests; the Raft log stores the bookkeeping fields that clients keep in an object
//! (docs/guides/kubectl-writes.md). So a write that changes an object's manifest becomes a commit,
//! as does a new object, unless its namespace specifies otherwise: `mainstay.io/writes: refuse`
//! rejects the write with the location to edit, and `direct` writes objects that are not in Git
//! straight to the Raft log. In every namespace, the Raft log takes changes outside the manifest
//! ([`kinds::as_manifest()`]) and objects that belong to something else: Pods, objects with an
//! owner, and objects that a client uses internally. Autoscalers can only change replica counts
//! that Git leaves unset (docs/adr/0034-autoscalers.md). An object that Git only creates can be
//! written by any user afterward. PVCs and volumes that are not in Git stay in the cluster, as does
//! the binding of those that are. What a controller creates stays in the cluster too, and
//! [`super::runtime_write`] divides its writes to objects from Git.

use k8s_openapi::{
    Resource as _,
    api::{
        batch::v1::{CronJob, Job},
        core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim, Pod},
    },
    kube_aggregator::pkg::apis::apiregistration::v1::APIService,
};
use kinds::{Apply, ExtensionServer, GitSource, KindInfo, ownership};
use model::{Key, Object, Seal};
use state::{MAIN_SOURCE, View};

use crate::Failure;

/// The namespace annotation or label that sets its write mode.
const MARK: &str = ownership::WRITES;

/// The default path of writes, for namespaces without [`MARK`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Writes {
    /// Writes become commits.
    #[default]
    Commit,
    /// Writes are rejected with a hint to commit instead.
    Refuse,
    /// Writes go to the Raft log, unless Git owns the object: then they become commits.
    Direct,
}

/// The path of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WritePath {
    /// Directly to the Raft log.
    Log,
    /// Through the repository.
    Git,
}

/// The change of a write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change<'a> {
    pub(super) info: &'a KindInfo,
    pub(super) key: &'a Key,
    /// `status`, `scale`; empty for the object itself.
    pub(super) subresource: &'a str,
    /// The object as it is stored.
    pub(super) live: Option<&'a Object>,
    /// The desired object; for a namespace, its own write mode applies.
    pub(super) wanted: Option<&'a Object>,
    /// The writer.
    pub(super) user: &'a str,
    /// Whether the writer is a [controller](super::caller).
    pub(super) is_controller: bool,
}

/// Decides the path of a write; an error tells the client what to do instead.
pub(super) fn judge(
    view: &View,
    writes: Writes,
    change: &Change<'_>,
) -> Result<WritePath, Failure> {
    let refused = |why: String| Err(Failure::refused(change.info, &change.key.name, &why));
    if change.info.group == kinds::GROUP && !is_other_source(change.key) {
        return refused("only the cluster writes objects of this kind".to_owned());
    }
    if let Some(why) = unit(view, change) {
        return refused(why);
    }
    if is_local_api(change) {
        return refused(
            "built-in and CustomResourceDefinition groups are registered automatically; only an APIService for \
             another group, with spec.service set, can be written"
                .to_owned(),
        );
    }
    if let Some(why) = forged(change) {
        return refused(why);
    }
    if is_of_life(change) || is_cluster_storage(view, change) {
        return Ok(WritePath::Log);
    }
    let origin = view.origin(change.key);
    if let Some(origin) = origin.filter(|_| is_autoscaler(change)) {
        return match origin.open {
            true => Ok(WritePath::Log),
            false => refused(format!(
                "its replica count is set at {}; remove `replicas` there to let an autoscaler manage it",
                origin.location()
            )),
        };
    }
    if is_create_only(view, change) || is_started_by_hand(view, change) {
        return Ok(WritePath::Log);
    }
    let writes = match namespace_of(view, change).and_then(mark) {
        None => writes,
        Some("commit") => Writes::Commit,
        Some("refuse") => Writes::Refuse,
        Some("direct") => Writes::Direct,
        Some(other) => {
            return refused(format!(
                "its namespace has an invalid {MARK}: {other}; must be commit, direct or refuse"
            ));
        }
    };
    let what = &change.info.singular;
    match (writes, origin) {
        (Writes::Refuse, Some(origin)) => refused(format!(
            "it is managed in Git; edit {}:{} and commit, or remove it from Git first",
            origin.file, origin.line
        )),
        (Writes::Refuse, None) if is_owned(change) && may_own(change) => Ok(WritePath::Log),
        (Writes::Refuse, None) => refused(format!(
            "the cluster is managed through Git; commit a manifest for this {what}, or mark the namespace with \
             {MARK}: direct"
        )),
        (Writes::Direct, None) => Ok(WritePath::Log),
        (Writes::Commit, None) if stays_out_of_git(change) => Ok(WritePath::Log),
        (Writes::Commit | Writes::Direct, _) => Ok(WritePath::Git),
    }
}

/// Whether a write creates or changes an APIService without a Service, other than to replace the
/// built-in metrics.
fn is_local_api(change: &Change<'_>) -> bool {
    let is_local = |object: &Object| {
        object.view::<APIService>().is_some_and(|found| ExtensionServer::of(found).is_none())
    };
    let replaces_metrics = change.key.name == kinds::METRICS_API_SERVICE && change.wanted.is_some();
    change.key.is::<APIService>()
        && (change.wanted.is_some_and(is_local)
            || change.live.is_some_and(is_local) && !replaces_metrics)
}

/// Whether a write changes only what is never in Git: objects created at run time, a status, a
/// deletion, or bookkeeping fields.
fn is_of_life(change: &Change<'_>) -> bool {
    let Some(live) = change.live else { return change.info.runtime };
    let says = |object: &Object| kinds::as_manifest(object.value());
    change.info.runtime
        || matches!(change.subresource, "status" | "finalize")
        || change.key.is::<Pod>()
        || live.is_terminating()
        || change.wanted.is_some_and(|wanted| says(wanted) == says(live))
}

/// Whether a write changes a PVC or volume that is not in Git, such as those that StatefulSets and
/// provisioners create, or only the binding of a volume. A binding in Git would prevent a new
/// cluster from finding the data.
fn is_cluster_storage(view: &View, change: &Change<'_>) -> bool {
    let is_storage =
        change.key.is::<PersistentVolumeClaim>() || change.key.is::<PersistentVolume>();
    let Some(live) = change.live.filter(|_| is_storage) else { return false };
    view.origin(change.key).is_none()
        || change.wanted.is_some_and(|wanted| kinds::changes_only_binding(live, wanted))
}

/// Whether a write to an object that is not in Git leaves it out of Git. A deletion always does.
fn stays_out_of_git(change: &Change<'_>) -> bool {
    change.is_controller
        || change.wanted.is_none()
        || change.live.or(change.wanted).is_some_and(is_cluster_only)
}

/// Whether an object belongs only in the cluster: it is a pod, has an owner, was created by a
/// controller, is used internally by a client or the cluster, or would be left out of a commit.
pub(super) fn is_cluster_only(object: &Object) -> bool {
    object.key().is::<Pod>()
        || !object.owners().is_empty()
        || ownership::creator(object).is_some()
        || kinds::serves_program(object)
        || kinds::helm::is_record(object)
        || canary::is_record(object.key())
        || canary::history::is_record(object.key())
        || *object.key() == ownership::committing_accounts::key()
        || kinds::order(object).apply == Apply::Never
}

/// Whether an object has an owner, with which it is deleted.
fn is_owned(change: &Change<'_>) -> bool {
    change.live.or(change.wanted).is_some_and(|object| !object.owners().is_empty())
}

/// Whether Git only creates the object and leaves later changes to others: a commit would change
/// only the object's file.
fn is_create_only(view: &View, change: &Change<'_>) -> bool {
    let is_left = |live: &Object| kinds::order(live).apply != Apply::Always;
    view.origin(change.key).is_some() && change.live.is_some_and(is_left)
}

/// Whether the object is a run of a CronJob that a user starts by hand (`kubectl create job
/// --from`): its content comes from the CronJob.
fn is_started_by_hand(view: &View, change: &Change<'_>) -> bool {
    let Some(wanted) = change.wanted.filter(|_| change.live.is_none()) else { return false };
    let controller = wanted.meta().owner_references.iter().flatten();
    let mut controller = controller.filter(|owner| owner.controller == Some(true));
    let named = controller.next().filter(|owner| owner.kind == CronJob::KIND);
    let cron = named.and_then(|owner| {
        let cron = view.object(&Key::of::<CronJob>(&change.key.namespace, &owner.name))?;
        (cron.uid() == owner.uid).then(|| cron.view::<CronJob>()).flatten()
    });
    let (Some(job), Some(cron)) = (wanted.view::<Job>(), cron) else { return false };
    kinds::is_run_of(job, cron)
}

/// Whether an automated client scales the object. Autoscalers do so every few seconds, so such a
/// write never becomes a commit.
fn is_autoscaler(change: &Change<'_>) -> bool {
    change.subresource == "scale" && is_program(change.user)
}

/// Whether a write creates or changes an owned object that people cannot write: automated clients
/// can create it, and anyone can change an existing one.
fn may_own(change: &Change<'_>) -> bool {
    change.live.is_some() || is_program(change.user)
}

fn is_program(user: &str) -> bool {
    user.starts_with("system:serviceaccount:")
}

/// Whether the object is a source that Git may define: any source but the main one.
fn is_other_source(key: &Key) -> bool {
    key.is::<GitSource>() && key.name != MAIN_SOURCE
}

/// Why a unit of a source cannot be written: its directory and its source define it.
fn unit(view: &View, change: &Change<'_>) -> Option<String> {
    let source = |object: &'_ Object| object.view::<GitSource>().cloned();
    let live = change.live.and_then(source);
    if let Some((unit, parent)) = live.as_ref().and_then(|unit| Some((unit, unit.parent()?))) {
        let location =
            view.origin(&Key::of::<GitSource>("", parent)).map(|o| o.location().to_string());
        let location = location.map(|location| format!(" ({location})")).unwrap_or_default();
        return Some(format!(
            "it is a unit of source {parent}, generated from directory {}; change or remove that directory, or \
             change source {parent}{location}",
            unit.spec.path
        ));
    }
    let wanted = change.wanted.and_then(source)?;
    wanted.parent().is_some().then(|| {
        "units of a source can only be generated from its directories; remove the ownerReferences".to_owned()
    })
}

/// Why a write is rejected because of its seal: a client-supplied seal could decrypt values that
/// were sealed for other objects. A client that changes a sealed object gets the object without its
/// seal.
fn forged(change: &Change<'_>) -> Option<String> {
    let seal = |object: &Object| object.annotation(Seal::NAME).map(str::to_owned);
    let brought = change.wanted.and_then(seal)?;
    (change.live.and_then(seal) != Some(brought)).then(|| {
        format!(
            "{} can only be set from a sealed file; seal the manifest with `mainstay seal` and commit it",
            Seal::NAME
        )
    })
}

/// The namespace whose write mode applies: the object's namespace, or the object itself.
fn namespace_of<'a>(view: &'a View, change: &Change<'a>) -> Option<&'a Object> {
    if change.key.is::<Namespace>() {
        return change.live.or(change.wanted);
    }
    view.object(&Key::of::<Namespace>("", &change.key.namespace))
}

fn mark(namespace: &Object) -> Option<&str> {
    let label = || namespace.meta().labels.as_ref()?.get(MARK).map(String::as_str);
    namespace.annotation(MARK).or_else(label)
}
