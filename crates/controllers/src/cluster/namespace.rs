//! Namespaces: the built-in ones, the objects in each of them, and their deletion.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::{
    api::core::v1::{
        ConfigMap, Namespace, NamespaceCondition, NamespaceStatus, Pod, ServiceAccount,
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{GroupKind, Key, Object, Timestamp};
use state::{Change, View};

/// Namespaces that exist in every cluster.
const BUILT_IN: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];
/// Maximum objects of a namespace that one step deletes; the next step continues. This limits the
/// size of one log entry.
const BATCH_MAX: usize = 500;
/// The ConfigMap with which pods verify the cluster's API, and its only key.
const ROOT_CA: (&str, &str) = ("kube-root-ca.crt", "ca.crt");
/// The annotation that explains the ConfigMap.
const DESCRIPTION: (&str, &str) =
    ("kubernetes.io/description", "Contains the CA bundle that pods use to verify the API server.");
/// The finalizer that a namespace keeps while objects are in it.
const CONTENT: &str = "kubernetes";

/// Maintains namespaces, and deletes the objects of those that are being deleted.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "namespace-controller", affected, all, reconcile };

fn key(name: &str) -> Key {
    Key::of::<Namespace>("", name)
}

fn all(view: &View) -> BTreeSet<Key> {
    let stored = view.of_kind(&GroupKind::of::<Namespace>(), None).map(|o| o.key().clone());
    stored.chain(BUILT_IN.into_iter().map(key)).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<Namespace>() {
        return [change.key.clone()].into();
    }
    let namespace = key(&change.key.namespace);
    let account = change.key.is::<ServiceAccount>() && change.new.is_none();
    let root_ca = change.key.is::<ConfigMap>() && change.key.name == ROOT_CA.0;
    let closing = view.object(&namespace).is_some_and(Object::is_terminating);
    if account || root_ca || closing { [namespace].into() } else { BTreeSet::new() }
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    match view.object(key) {
        None if BUILT_IN.contains(&key.name.as_str()) => batch.create(&built_in(&key.name)),
        None => {}
        Some(object) if object.is_terminating() => empty(view, object, inputs.now, &mut batch),
        Some(_) => {
            let account = Key::of::<ServiceAccount>(&key.name, "default");
            if view.object(&account).is_none() {
                batch.create(&default_account(&key.name));
            }
            keep_root_ca(view, &key.name, inputs.root_ca, &mut batch);
        }
    }
    batch.into_result(None)
}

fn built_in(name: &str) -> Namespace {
    let label = ("kubernetes.io/metadata.name".to_owned(), name.to_owned());
    Namespace {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some([label].into()),
            ..ObjectMeta::default()
        },
        ..Namespace::default()
    }
}

fn default_account(namespace: &str) -> ServiceAccount {
    ServiceAccount {
        metadata: ObjectMeta {
            name: Some("default".to_owned()),
            namespace: Some(namespace.to_owned()),
            ..ObjectMeta::default()
        },
        ..ServiceAccount::default()
    }
}

/// Maintains the ConfigMap with the certificates for verifying the API, and reverts changes to it.
fn keep_root_ca(view: &View, namespace: &str, root_ca: &str, batch: &mut Batch) {
    if root_ca.is_empty() {
        return;
    }
    let data: BTreeMap<String, String> = [(ROOT_CA.1.to_owned(), root_ca.to_owned())].into();
    let live = view.object(&Key::of::<ConfigMap>(namespace, ROOT_CA.0));
    let Some((object, stored)) = live.and_then(|o| Some((o, o.view::<ConfigMap>()?))) else {
        return batch.create(&ConfigMap {
            metadata: ObjectMeta {
                name: Some(ROOT_CA.0.to_owned()),
                namespace: Some(namespace.to_owned()),
                annotations: Some([(DESCRIPTION.0.to_owned(), DESCRIPTION.1.to_owned())].into()),
                ..ObjectMeta::default()
            },
            data: Some(data),
            ..ConfigMap::default()
        });
    };
    let same = stored.data.as_ref() == Some(&data) && stored.binary_data.is_none();
    if same || object.is_terminating() {
        return;
    }
    if stored.immutable == Some(true) {
        // An immutable ConfigMap can only be deleted and created again.
        return batch.delete(object);
    }
    let mut stored = stored.clone();
    (stored.data, stored.binary_data) = (Some(data), None);
    batch.update(object, &stored);
}

/// Deletes the objects of a namespace, pods first so that no pod outlives an object that it depends
/// on, and then removes the finalizer. The namespace's conditions list the objects that remain.
fn empty(view: &View, namespace: &Object, now: Timestamp, batch: &mut Batch) {
    let Some(typed) = namespace.view::<Namespace>() else { return };
    let finalizers = typed.spec.as_ref().and_then(|s| s.finalizers.as_ref());
    if !finalizers.is_some_and(|all| all.iter().any(|f| f == CONTENT)) {
        return;
    }
    let name = namespace.key().name.as_str();
    let pods = GroupKind::of::<Pod>();
    let has_pods = view.of_kind(&pods, Some(name)).next().is_some();
    let kinds: Vec<GroupKind> = if has_pods { vec![pods] } else { view.stored_kinds().collect() };
    let left = || kinds.iter().flat_map(|kind| view.of_kind(kind, Some(name)));
    let doomed: Vec<&Object> = left().filter(|o| !o.is_terminating()).take(BATCH_MAX).collect();
    doomed.iter().for_each(|o| batch.delete(o));
    if !doomed.is_empty() {
        return;
    }
    let remains = Remains::of(view, name);
    let mut left = typed.clone();
    let others = left.spec.get_or_insert_default().finalizers.get_or_insert_default();
    others.retain(|f| f != CONTENT);
    let held = !others.is_empty() || namespace.meta().finalizers.iter().flatten().count() > 0;
    if held || !remains.objects.is_empty() {
        remains.set_conditions(left.status.get_or_insert_default(), now);
    }
    if left.status != typed.status {
        batch.status(namespace, &left.status);
    } else if remains.objects.is_empty() {
        batch.update(namespace, &left);
    }
}

/// The remaining objects of a namespace that is being deleted.
struct Remains {
    /// The number of objects, by `pods.` or `deployments.apps`.
    objects: BTreeMap<String, usize>,
    /// The number of objects that each finalizer blocks.
    finalizers: BTreeMap<String, usize>,
}

impl Remains {
    fn of(view: &View, namespace: &str) -> Self {
        let mut remains = Self { objects: BTreeMap::new(), finalizers: BTreeMap::new() };
        for kind in view.stored_kinds() {
            let resource = resource(view, &kind);
            for object in view.of_kind(&kind, Some(namespace)) {
                *remains.objects.entry(resource.clone()).or_default() += 1;
                for finalizer in object.meta().finalizers.iter().flatten() {
                    *remains.finalizers.entry(finalizer.clone()).or_default() += 1;
                }
            }
        }
        remains
    }

    /// Writes the conditions that `kubectl describe namespace` shows. Discovery and deletion
    /// themselves cannot fail: State knows all kinds and makes the deletions.
    fn set_conditions(&self, status: &mut NamespaceStatus, now: Timestamp) {
        let list = |counts: &BTreeMap<String, usize>, between: &str, what: &str| {
            let each = counts.iter().map(|(name, count)| format!("{name}{between}{count}{what}"));
            each.collect::<Vec<_>>().join(", ")
        };
        let objects = list(&self.objects, " has ", " resource instances");
        let finalizers = list(&self.finalizers, " in ", " resource instances");
        let no = |why: &str, text: &str| ("False", why.to_owned(), text.to_owned());
        let content = match objects.is_empty() {
            true => no("ContentRemoved", "All content successfully removed"),
            false => {
                let text = format!("Some resources are remaining: {objects}");
                ("True", "SomeResourcesRemain".to_owned(), text)
            }
        };
        let held = match finalizers.is_empty() {
            true => no("ContentHasNoFinalizers", "All content-preserving finalizers finished"),
            false => {
                let text =
                    format!("Some content in the namespace has finalizers remaining: {finalizers}");
                ("True", "SomeFinalizersRemain".to_owned(), text)
            }
        };
        let deleted = "All content successfully deleted, may be waiting on finalization";
        for (kind, (state, reason, message)) in [
            (
                "NamespaceDeletionDiscoveryFailure",
                no("ResourcesDiscovered", "All resources successfully discovered"),
            ),
            (
                "NamespaceDeletionGroupVersionParsingFailure",
                no("ParsedGroupVersions", "All legacy kube types successfully parsed"),
            ),
            ("NamespaceDeletionContentFailure", no("ContentDeleted", deleted)),
            ("NamespaceContentRemaining", content),
            ("NamespaceFinalizersRemaining", held),
        ] {
            set_condition(status, kind, state, reason, message, now);
        }
    }
}

/// A resource and its group, as Kubernetes writes them: `pods.`, `deployments.apps`.
fn resource(view: &View, kind: &GroupKind) -> String {
    let plural = view.kinds().lookup(kind).map_or(kind.kind.as_str(), |info| &info.plural);
    format!("{plural}.{}", kind.group)
}

fn set_condition(
    status: &mut NamespaceStatus,
    kind: &str,
    state: &str,
    reason: String,
    message: String,
    now: Timestamp,
) {
    let conditions = status.conditions.get_or_insert_default();
    let at = conditions.iter().position(|c| c.type_ == kind);
    let since = at.map(|at| &conditions[at]).filter(|c| c.status == state);
    let since = since.and_then(|c| c.last_transition_time.clone());
    let condition = NamespaceCondition {
        type_: kind.to_owned(),
        status: state.to_owned(),
        reason: Some(reason),
        message: Some(message),
        last_transition_time: since.or_else(|| Some(now.to_time())),
    };
    match at {
        Some(at) => conditions[at] = condition,
        None => conditions.push(condition),
    }
}
