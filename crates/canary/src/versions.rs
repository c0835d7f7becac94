//! Finds the ReplicaSets and the Services of a Deployment's two versions.

use std::borrow::Cow;

use k8s_openapi::api::{
    apps::v1::{Deployment, ReplicaSet},
    core::v1::{PodTemplateSpec, Service},
};
use kinds::replication::selects;
use model::{Key, Object};
use state::View;

use crate::{Member, Release, active, of_deployment};

/// The annotation of a pod template that only its configuration tells from the stable version's.
pub const CONFIG_REVISION: &str = "mainstay.io/config-revision";

/// The label that separates the pods of one ReplicaSet from those of another.
pub const HASH_LABEL: &str = "pod-template-hash";

/// The annotation with the revision number of a Deployment and of its ReplicaSets.
pub const REVISION: &str = "deployment.kubernetes.io/revision";

/// The template of a Deployment's newest pods.
pub fn template<'a>(
    view: &View,
    key: &Key,
    deployment: &'a Deployment,
) -> Cow<'a, PodTemplateSpec> {
    let mut template = Cow::Borrowed(&deployment.spec.template);
    if let Some(revision) =
        of_deployment(view, key).and_then(|(_, member)| member.config_revision.clone())
    {
        template
            .to_mut()
            .metadata
            .get_or_insert_default()
            .annotations
            .get_or_insert_default()
            .insert(CONFIG_REVISION.to_owned(), revision);
    }
    template
}

/// Whether a ReplicaSet has a template, apart from the hash label and some annotations.
pub fn has_template(set: &ReplicaSet, template: &PodTemplateSpec, ignored: &[&str]) -> bool {
    let plain = |template: &PodTemplateSpec| {
        let mut template = template.clone();
        if let Some(meta) = &mut template.metadata {
            meta.labels.iter_mut().for_each(|all| drop(all.remove(HASH_LABEL)));
            meta.annotations
                .iter_mut()
                .for_each(|all| all.retain(|name, _| !ignored.contains(&name.as_str())));
            meta.annotations.take_if(|all| all.is_empty() && !ignored.is_empty());
        }
        template
    };
    set.spec
        .template
        .as_ref()
        .is_some_and(|own| kinds::is_same_template(&plain(own), &plain(template)))
}

/// The ReplicaSets of a Deployment.
pub fn replica_sets<'a>(
    view: &'a View,
    key: &Key,
) -> impl Iterator<Item = (&'a Object, &'a ReplicaSet)> + use<'a> {
    let owned = view.object(key).into_iter().flat_map(|deployment| view.owned_by(deployment.uid()));
    owned.filter_map(|set| Some((set, set.view()?)))
}

/// The ReplicaSet of a Deployment's newest pods.
pub fn newest<'a>(view: &'a View, key: &Key) -> Option<&'a Object> {
    let template = template(view, key, view.object(key)?.view()?);
    replica_sets(view, key)
        .find(|(_, set)| has_template(set, &template, &[]))
        .map(|(object, _)| object)
}

/// The ReplicaSets of a Deployment, from the oldest revision to the newest.
pub fn by_revision<'a>(view: &'a View, key: &Key) -> Vec<&'a Object> {
    let mut sets = Vec::from_iter(replica_sets(view, key).map(|(set, _)| set));
    sets.sort_by_key(|set| set.annotation(REVISION)?.parse::<u64>().ok());
    sets
}

/// The Deployment of a ReplicaSet.
pub fn owner(set: &Object) -> Option<Key> {
    Some(Key::of::<Deployment>(&set.key().namespace, &set.controller()?.name))
}

/// The number of pods that a ReplicaSet asks for.
pub fn size(set: &Object) -> i32 {
    set.view::<ReplicaSet>().and_then(|set| set.spec.replicas).unwrap_or(1)
}

/// The number of available pods of a ReplicaSet that are going to stay.
pub fn available(set: Option<&Object>) -> i32 {
    let count = |set: &ReplicaSet| set.status.as_ref()?.available_replicas.min(set.spec.replicas);
    set.and_then(Object::view).and_then(count).unwrap_or(0)
}

/// The number of pods that a Deployment asks for.
pub fn desired(deployment: &Object) -> i32 {
    deployment.view::<Deployment>().and_then(|one| one.spec.replicas).unwrap_or(1)
}

/// The release that has retired a ReplicaSet, unless a later commit needs the ReplicaSet again.
pub fn retired_by<'a>(view: &'a View, set: &Key) -> Option<&'a Release> {
    let release = active(view).find(|release| release.retired.contains(set))?;
    let owner = owner(view.object(set)?)?;
    let is_stable = of_deployment(view, &owner).is_some_and(|(later, member)| {
        member.stable == set.name && (later.is_unfinished() || !later.retired.contains(set))
    });
    (!is_stable && newest(view, &owner).is_none_or(|newest| newest.key() != set)).then_some(release)
}

/// The Services that select the pods of a member.
pub fn services<'a>(
    view: &'a View,
    member: &'a Member,
) -> impl Iterator<Item = (&'a Object, &'a Service)> {
    view.object(&member.deployment).into_iter().flat_map(|deployment| selecting(view, deployment))
}

/// The Services that select the pods of a Deployment.
pub fn selecting<'a>(
    view: &'a View,
    deployment: &'a Object,
) -> impl Iterator<Item = (&'a Object, &'a Service)> {
    let labels = deployment
        .view::<Deployment>()
        .and_then(|one| one.spec.template.metadata.as_ref()?.labels.as_ref());
    view.list::<Service>(Some(&deployment.key().namespace))
        .filter(move |(_, service)| selects(service, labels))
}

/// The Service that leads only to the new version.
pub fn preview_of(service: &Key) -> Key {
    Key::of::<Service>(&service.namespace, &format!("{:.55}-preview", service.name.as_str()))
}
