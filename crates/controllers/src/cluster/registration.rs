//! A local APIService for each group and version that the servers themselves serve. APIServices
//! with a Service belong to their authors.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::{
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
    kube_aggregator::pkg::apis::apiregistration::v1::{
        APIService, APIServiceCondition, APIServiceSpec, APIServiceStatus,
    },
};
use model::{GroupKind, Key, Timestamp};
use state::{Change, View};

const AUTOMANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";

/// The priorities of a group that users define, and of its versions.
const CUSTOM_PRIORITY: Priorities = Priorities { of_group: 1000, of_version: 100 };

/// Maintains an APIService for every served group and version.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "apiservice-registration-controller", affected, all, reconcile };

/// A group and a version.
type GroupVersion<'a> = (&'a str, &'a str);

/// The registration of a group and version.
struct Registration {
    /// The value of the label that names the controller of the APIService.
    managed: &'static str,
    priorities: Priorities,
}

/// The priorities of a group and of one of its versions.
struct Priorities {
    of_group: i32,
    of_version: i32,
}

fn key((group, version): GroupVersion<'_>) -> Key {
    Key::of::<APIService>("", &format!("{version}.{group}"))
}

/// The groups and versions that CustomResourceDefinitions add.
fn custom(view: &View) -> impl Iterator<Item = GroupVersion<'_>> {
    let all = view.kinds().custom().flat_map(|info| info.group_versions());
    all.map(|(group, version, _)| (group.as_str(), version.as_str()))
}

/// The group and version of an APIService's name with their registration, if they are served.
fn served<'a>(view: &View, name: &'a str) -> Option<(GroupVersion<'a>, Registration)> {
    let (version, group) = name.split_once('.')?;
    let registration = if kinds::group_versions().contains(&(group, version)) {
        let (of_group, of_version) = kinds::group_priority(group, version);
        Registration { managed: "onstart", priorities: Priorities { of_group, of_version } }
    } else {
        custom(view).find(|served| *served == (group, version))?;
        Registration { managed: "true", priorities: CUSTOM_PRIORITY }
    };
    Some(((group, version), registration))
}

fn all(view: &View) -> BTreeSet<Key> {
    let stored = view.of_kind(&GroupKind::of::<APIService>(), None).map(|o| o.key().clone());
    // The alpha versions of the Gateway API are only stored, so they are not advertised here.
    let is_stored_only = |(group, version): GroupVersion<'_>| {
        group == kinds::networking::gateway::GATEWAY_GROUP && version.contains("alpha")
    };
    let served = kinds::group_versions().iter().copied().chain(custom(view));
    stored.chain(served.filter(|one| !is_stored_only(*one)).map(key)).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    match () {
        () if change.key.is::<APIService>() => [change.key.clone()].into(),
        () if change.key.is::<CustomResourceDefinition>() => all(view),
        () => BTreeSet::new(),
    }
}

fn reconcile(view: &View, at: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    let wanted = served(view, &at.name);
    let live = view.object(at).and_then(|o| Some((o, o.view::<APIService>()?)));
    if live.is_some_and(|(_, service)| !is_local(service)) {
        return ReconcileResult::default();
    }
    let Some((group_version, Registration { managed, priorities })) = wanted else {
        let ours = live.filter(|(object, _)| !object.is_terminating());
        ours.into_iter().for_each(|(object, _)| batch.delete(object));
        return batch.into_result(None);
    };
    let spec = spec(group_version, priorities);
    let Some((object, found)) = live else {
        let name = at.name.to_string();
        let labels = [(AUTOMANAGED.to_owned(), managed.to_owned())].into();
        let metadata =
            ObjectMeta { name: Some(name), labels: Some(labels), ..ObjectMeta::default() };
        batch.create(&APIService { metadata, spec: Some(spec), status: None });
        return batch.into_result(None);
    };
    if found.spec.as_ref() != Some(&spec) {
        batch.update(object, &APIService { spec: Some(spec), ..found.clone() });
    }
    if !is_available(found) {
        batch.status(object, &available(inputs.now));
    }
    batch.into_result(None)
}

fn spec((group, version): GroupVersion<'_>, priorities: Priorities) -> APIServiceSpec {
    APIServiceSpec {
        group: Some(group.to_owned()).filter(|group| !group.is_empty()),
        version: Some(version.to_owned()),
        group_priority_minimum: priorities.of_group,
        version_priority: priorities.of_version,
        ..APIServiceSpec::default()
    }
}

/// Whether this cluster's own servers serve the group, rather than a Service of a user.
fn is_local(service: &APIService) -> bool {
    service.spec.as_ref().is_none_or(|spec| spec.service.is_none())
}

fn is_available(service: &APIService) -> bool {
    kinds::api_availability(service).is_some_and(|condition| condition.status == "True")
}

fn available(now: Timestamp) -> APIServiceStatus {
    APIServiceStatus {
        conditions: Some(vec![APIServiceCondition {
            type_: kinds::API_AVAILABLE.to_owned(),
            status: "True".to_owned(),
            reason: Some(kinds::API_LOCAL.to_owned()),
            message: Some("Local APIServices are always available".to_owned()),
            last_transition_time: Some(now.to_time()),
        }]),
    }
}
