//! Whether the release that a commit asks for is possible.

use canary::settings::{self, STEPS, Settings};
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{PodTemplateSpec, Service},
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kinds::replication::selects;
use model::{Key, Object, Problem};
use state::{DesiredObject, View};

use super::start;
use crate::{
    candidate::{Candidate, differs, hook},
    data_use, template,
};

pub(super) const HOW_TO_SKIP: &str =
    "to deploy without a canary, push an empty commit with the trailer \"Deploy-Canary: skip\"";

/// Adds the problems and the warnings about releases to a candidate.
pub(crate) fn validate(view: &View, candidate: &mut Candidate) {
    let mut problems = Vec::new();
    for desired @ DesiredObject { object, origin, .. } in
        candidate.wanted.iter().filter(|one| differs(view, one))
    {
        let mut add = |field, message| {
            problems.push(Problem {
                file: origin.file.clone(),
                line: origin.line,
                field,
                message,
                reason: None,
            })
        };
        annotation_problems(view, object)
            .into_iter()
            .for_each(|(name, why)| add(format!("metadata.annotations[{name}]"), why));
        let key = object.key();
        if candidate.canary.plan.is_some()
            && kinds::is_workload(key)
            && !key.is::<Deployment>()
            && hook(desired).is_none()
            && view.object(key).is_some_and(|live| template::starts_rollout(live, object))
            && let Some(why) = obstacle(view, object)
        {
            add(String::new(), format!("{why}; {HOW_TO_SKIP}"));
        }
    }
    if problems.is_empty() && candidate.problems.is_empty() {
        let start = start::plan(view, candidate);
        problems = start.problems;
        candidate.warnings.extend(start.warnings);
    }
    candidate.problems.extend(problems);
    candidate.held.take_if(|_| !candidate.problems.is_empty());
}

fn annotation_problems<'a>(view: &View, object: &'a Object) -> Vec<(&'a str, String)> {
    let Some((first, _)) = settings::annotations(object).next() else { return Vec::new() };
    let key: &Key = object.key();
    // Kustomizations and charts put common annotations on all their objects.
    if !key.is::<Deployment>() {
        let problem = (
            first,
            "only Deployments support canary and blue-green releases: remove the annotation"
                .to_owned(),
        );
        return Vec::from_iter(kinds::is_workload(key).then_some(problem));
    }
    let (settings, mut problems) = Settings::parse(object);
    let errors = settings
        .queries
        .iter()
        .filter_map(|query| query.expand(&key.namespace, [&key.name; 2]).err());
    problems.extend(errors.map(|why| ("canary.mainstay.io/queries", why)));
    problems.extend(
        settings
            .plan
            .and_then(|_| obstacle(view, object))
            .map(|why| (STEPS, format!("{why}: remove the annotation"))),
    );
    problems
}

/// Why two versions of a workload must not run side by side.
pub(super) fn obstacle(view: &View, workload: &Object) -> Option<String> {
    let strategy =
        workload.view::<Deployment>().and_then(|one| one.spec.strategy.as_ref()?.type_.as_deref());
    let why = match strategy {
        Some("Recreate") => "uses the Recreate strategy",
        _ => data_use::has_state(view, workload).then_some("has persistent data")?,
    };
    Some(format!("{} {why}, so two versions of it cannot run side by side", workload.key()))
}

/// Why a Service, which both versions share, would stop working for the stable ReplicaSet.
pub(super) fn service_obstacle(view: &View, written: &Object, stable: &Object) -> Option<String> {
    let (key, labels) = (
        Some(written.key()).filter(|key| key.namespace == stable.key().namespace)?,
        stable.meta().labels.as_ref(),
    );
    let (next, now) =
        (written.view::<Service>()?, view.object(key)?.view().filter(|now| selects(now, labels))?);
    if !selects(next, labels) {
        return Some(format!(
            "{key} would no longer select the stable version: use labels that both versions have"
        ));
    }
    let [before, after] =
        [now, next].map(|one| one.spec.iter().flat_map(|spec| spec.ports.iter().flatten()));
    let mut numbered = after.filter(|port| matches!(port.target_port, Some(IntOrString::Int(_))));
    let is_moved = numbered.any(|new| {
        before.clone().any(|old| {
            (old.port, &old.protocol) == (new.port, &new.protocol)
                && old.target_port != new.target_port
        })
    });
    is_moved.then(|| {
        format!("{key} would change its targetPort for the stable version too: use a named port")
    })
}

/// The warning about a Service that selects the new pod template, but not the stable ReplicaSet.
pub(super) fn unweighted_service(
    written: &Object,
    stable: &Object,
    template: &PodTemplateSpec,
) -> Option<String> {
    let service = Some(written)
        .filter(|one| one.key().namespace == stable.key().namespace)?
        .view::<Service>()?;
    let is_unweighted = selects(service, template.metadata.as_ref()?.labels.as_ref())
        && !selects(service, stable.meta().labels.as_ref());
    is_unweighted.then(|| {
        format!(
            "{} selects only the new version, so the steps do not limit its traffic",
            written.key()
        )
    })
}
