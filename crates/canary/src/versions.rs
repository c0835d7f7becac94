//! Finds the ReplicaSets and the Services of a Deployment's two versions.

use std::borrow::Cow;

use k8s_openapi::api::{
    apps::v1::{Deployment, ReplicaSet},
    core::v1::{PodTemplateSpec, Service},
};
use kinds::replication::selects;
use model::{Key, Object};
use state::View;

use crate::{Member, Phase, Release, Strategy, active, of_deployment, settings::Settings};

/// The annotation of a pod template that only its configuration tells from the stable version's.
pub const CONFIG_REVISION: &str = "mainstay.io/config-revision";

/// The label that separates the pods of one ReplicaSet from those of another.
pub const HASH_LABEL: &str = "pod-template-hash";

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

/// The number of available pods of a ReplicaSet that are going to stay.
pub fn available(set: Option<&Object>) -> i32 {
    let count = |set: &ReplicaSet| set.status.as_ref()?.available_replicas.min(set.spec.replicas);
    set.and_then(Object::view).and_then(count).unwrap_or(0)
}

/// The number of pods that a Deployment asks for.
pub fn desired(deployment: &Object) -> i32 {
    deployment.view::<Deployment>().and_then(|one| one.spec.replicas).unwrap_or(1)
}

/// The number of pods that the new version needs for the current step. The stable version keeps
/// its full size, so that an abort never waits for pods.
pub fn canary_size(release: &Release, deployment: &Object) -> i32 {
    let (status, desired) = (&release.status, desired(deployment));
    match status.steps.get(status.step) {
        _ if desired == 0 || status.phase == Phase::Aborted && release.keep_seconds.is_none() => 0,
        Some(step) if status.strategy == Strategy::Canary => {
            let share = desired.saturating_mul(step.weight.into()).saturating_add(99) / 100;
            Settings::of(deployment).replicas.unwrap_or(share.max(1))
        }
        _ => desired,
    }
}

/// The release that has retired a ReplicaSet, unless a later commit needs the ReplicaSet again.
pub fn retired_by<'a>(view: &'a View, set: &Key) -> Option<&'a Release> {
    let release = active(view).find(|release| release.retired.contains(set))?;
    let owner = Key::of::<Deployment>(&set.namespace, &view.object(set)?.controller()?.name);
    let is_stable = of_deployment(view, &owner)
        .is_some_and(|(later, member)| later.is_unfinished() && member.stable == set.name);
    (!is_stable && newest(view, &owner).is_none_or(|newest| newest.key() != set)).then_some(release)
}

/// The Services that select the pods of a member.
pub fn services<'a>(
    view: &'a View,
    member: &'a Member,
) -> impl Iterator<Item = (&'a Object, &'a Service)> {
    let deployment = view.object(&member.deployment).and_then(Object::view::<Deployment>);
    let labels = deployment.and_then(|one| one.spec.template.metadata.as_ref()?.labels.as_ref());
    view.list::<Service>(Some(&member.deployment.namespace))
        .filter(move |(_, service)| selects(service, labels))
}

/// The Service that leads only to the new version.
pub fn preview_of(service: &Key) -> Key {
    Key::of::<Service>(&service.namespace, &format!("{:.55}-preview", service.name.as_str()))
}

/// Whether a pod belongs to a version that gets no traffic, so that its load says nothing.
pub fn is_on_standby(view: &View, deployment: &Key, pod: &Object) -> bool {
    of_deployment(view, deployment).is_some_and(|(release, member)| {
        let is_stable = pod.controller().is_some_and(|set| set.name == member.stable);
        release.status.weight == if is_stable { 100 } else { 0 }
    })
}
