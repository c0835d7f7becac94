//! Decides the path of a write: into the log, or into Git.
//!
//! Git holds manifests; the log holds the fields that programs keep in an object
//! (docs/guides/kubectl-writes.md). So a write that changes the manifest of an object becomes a
//! commit, and so does a new object, unless its namespace says otherwise: `mainstay.io/writes:
//! refuse` answers with the place to edit, `direct` writes objects that Git does not hold straight
//! into the log. In every namespace the log takes changes outside the manifest
//! ([`kinds::as_manifest()`]) and objects that belong to others: Pods, objects with an owner,
//! objects that serve a program. Autoscalers change only counts that Git leaves open
//! (docs/adr/0034-autoscalers.md). An object that Git creates and then leaves alone may be written
//! by every user afterwards. Claims and volumes that no file holds stay in the cluster, and so does
//! the binding of those that a file holds.

use k8s_openapi::{
    Resource as _,
    api::{
        batch::v1::{CronJob, Job},
        core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim, Pod},
    },
    kube_aggregator::pkg::apis::apiregistration::v1::APIService,
};
use kinds::{Apply, ExtensionServer, GitSource, KindInfo};
use model::{Key, Object, Seal};
use state::{MAIN_SOURCE, View};

use crate::Failure;

/// The annotation or label of a namespace that decides on writes in the namespace.
const MARK: &str = "mainstay.io/writes";

/// The default path of writes, for namespaces without [`MARK`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Writes {
    /// Writes become commits.
    #[default]
    Commit,
    /// Writes are refused with the advice to commit.
    Refuse,
    /// Writes go into the log, unless Git owns the object: then they become commits.
    Direct,
}

/// The path of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WritePath {
    /// Straight into the log.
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
    /// The wanted object; a namespace decides by its own mark.
    pub(super) wanted: Option<&'a Object>,
    /// The writer.
    pub(super) user: &'a str,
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
            "the cluster registers its own groups and those of CustomResourceDefinitions; only an \
             APIService of another group, with spec.service, can be written"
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
                "{} says how many replicas it has: take `replicas` out of there to leave that to \
                 an autoscaler",
                origin.location()
            )),
        };
    }
    if is_made_once(view, change) || is_started_by_hand(view, change) {
        return Ok(WritePath::Log);
    }
    if let Some(origin) = origin.filter(|origin| origin.source != MAIN_SOURCE) {
        return refused(format!(
            "it comes from the source {}: change {}:{} in its repository",
            origin.source, origin.file, origin.line
        ));
    }
    let writes = match namespace_of(view, change).and_then(mark) {
        None => writes,
        Some("commit") => Writes::Commit,
        Some("refuse") => Writes::Refuse,
        Some("direct") => Writes::Direct,
        Some(other) => {
            return refused(format!(
                "its namespace says {MARK}: {other}, which is neither commit nor direct nor refuse"
            ));
        }
    };
    let what = &change.info.singular;
    match (writes, origin) {
        (Writes::Refuse, Some(origin)) => refused(format!(
            "it comes from Git: edit {}:{} and commit, or take it out of there first",
            origin.file, origin.line
        )),
        (Writes::Refuse, None) if is_owned(change) && may_own(change) => Ok(WritePath::Log),
        (Writes::Refuse, None) => refused(format!(
            "the cluster takes what it runs from Git: commit a manifest of this {what}, or mark \
             the namespace with {MARK}: direct"
        )),
        (Writes::Direct, None) => Ok(WritePath::Log),
        (Writes::Commit, None) if is_beside(change) => Ok(WritePath::Log),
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

/// Whether a write changes only what no file holds: objects that are made at run time, a status, a
/// deletion, or the fields that programs keep in an object.
fn is_of_life(change: &Change<'_>) -> bool {
    let Some(live) = change.live else { return change.info.runtime };
    let says = |object: &Object| kinds::as_manifest(object.value());
    change.info.runtime
        || matches!(change.subresource, "status" | "finalize")
        || change.key.is::<Pod>()
        || live.is_terminating()
        || change.wanted.is_some_and(|wanted| says(wanted) == says(live))
}

/// Whether a write changes a claim or volume that no file holds, such as those that StatefulSets
/// and provisioners create, or only the binding of a volume. A file with a binding would keep the
/// next cluster from finding the data.
fn is_cluster_storage(view: &View, change: &Change<'_>) -> bool {
    let is_storage =
        change.key.is::<PersistentVolumeClaim>() || change.key.is::<PersistentVolume>();
    let Some(live) = change.live.filter(|_| is_storage) else { return false };
    view.origin(change.key).is_none()
        || change.wanted.is_some_and(|wanted| kinds::changes_only_binding(live, wanted))
}

/// Whether an object that no file holds exists only in the cluster: it is a pod, it has an owner,
/// it serves a program, or a commit would leave it out. A deletion of such an object needs no
/// commit either.
fn is_beside(change: &Change<'_>) -> bool {
    let Some(object) = change.live.or(change.wanted) else { return false };
    change.wanted.is_none()
        || change.key.is::<Pod>()
        || is_owned(change)
        || kinds::serves_program(object)
        || kinds::order(object).apply == Apply::Never
}

/// Whether an object has an owner, with which it is deleted.
fn is_owned(change: &Change<'_>) -> bool {
    change.live.or(change.wanted).is_some_and(|object| !object.owners().is_empty())
}

/// Whether Git only creates the object and leaves later changes to others: a commit would change
/// only the object's file.
fn is_made_once(view: &View, change: &Change<'_>) -> bool {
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

/// Whether a program scales the object. Autoscalers do so every few seconds, so such a write never
/// becomes a commit.
fn is_autoscaler(change: &Change<'_>) -> bool {
    change.subresource == "scale" && is_program(change.user)
}

/// Whether a write creates or changes an owned object that people may not write: programs may
/// create it, and everybody may change an existing one.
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

/// The reason why a unit of a source cannot be written: its folder and its source define it.
fn unit(view: &View, change: &Change<'_>) -> Option<String> {
    let source = |object: &'_ Object| object.view::<GitSource>().cloned();
    let live = change.live.and_then(source);
    if let Some((unit, parent)) = live.as_ref().and_then(|unit| Some((unit, unit.parent()?))) {
        let location =
            view.origin(&Key::of::<GitSource>("", parent)).map(|o| o.location().to_string());
        let location = location.map(|location| format!(" ({location})")).unwrap_or_default();
        return Some(format!(
            "it is the unit of the source {parent} that the folder {} makes: change or remove that \
             folder, or change the source {parent}{location}",
            unit.spec.path
        ));
    }
    let wanted = change.wanted.and_then(source)?;
    wanted.parent().is_some().then(|| {
        "units of a source are made of its folders alone: take its ownerReferences away".to_owned()
    })
}

/// The reason why a write is refused for its seal: a seal from a client could open values that were
/// sealed for other objects. A client that changes a sealed object gets the object without its
/// seal.
fn forged(change: &Change<'_>) -> Option<String> {
    let seal = |object: &Object| object.annotation(Seal::NAME).map(str::to_owned);
    let brought = change.wanted.and_then(seal)?;
    (change.live.and_then(seal) != Some(brought)).then(|| {
        format!(
            "{} is written out of sealed files alone: seal the manifest with `mainstay seal` and \
             commit it",
            Seal::NAME
        )
    })
}

/// The namespace whose mark decides: the namespace of the object, or the object itself.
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
