//! What the trailers and the annotations of a commit ask for, and whether that is possible.

use canary::settings::{self, Plan, STEPS, Settings};
use k8s_openapi::api::{apps::v1::Deployment, core::v1::Service};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kinds::replication::selects;
use model::{Key, Object, Problem};
use state::{DesiredObject, View};

use super::start;
use crate::{
    candidate::{Candidate, PerCommit, differs, hook},
    data_use, purpose, template,
};

/// The trailer with the steps for all Deployments that a commit changes.
pub const TRAILER: &str = "Deploy-Canary";

const SKIP: &str = "skip";

pub(super) const HOW_TO_SKIP: &str =
    "to deploy without a canary, push an empty commit with the trailer \"Deploy-Canary: skip\"";

/// What the messages of the new commits say about releases.
#[derive(Clone, Debug, Default)]
pub struct CanaryRequest {
    /// The most cautious steps that any of them asks for.
    pub(super) plan: Option<Plan>,
    /// Whether a person wants the changes without steps, even in the middle of a release.
    pub(super) skips: bool,
    /// Whether all of them are reverts.
    pub(super) is_revert: bool,
    /// For the first commit of a rebuilt cluster: the releases that continue, with their objects.
    pub resumed: Vec<DesiredObject>,
}

impl CanaryRequest {
    /// An invalid trailer is a problem at the tip. Below it, no later commit could correct it, so
    /// the new version waits for a person.
    pub(crate) fn of(
        trailers: &[(String, String)],
        per_commit: &PerCommit,
        problems: &mut Vec<Problem>,
    ) -> Self {
        let own = purpose::trailer(trailers, TRAILER);
        let error = own.filter(|text| *text != SKIP).and_then(|text| text.parse::<Plan>().err());
        problems.extend(
            error.map(|why| Problem { message: format!("{TRAILER}: {why}"), ..Problem::default() }),
        );
        let mut each =
            Vec::from_iter(per_commit.settings.iter().map(|one| purpose::trailer(one, TRAILER)));
        each.extend(each.is_empty().then_some(own));
        let plans = each
            .iter()
            .flatten()
            .filter(|text| **text != SKIP)
            .flat_map(|text| text.parse().or_else(|_| "0%:manual".parse()));
        let is_manual_rollback = per_commit.are_reverts
            && purpose::trailer(trailers, purpose::VIA_TRAILER) == Some(purpose::VIA_ROLLBACK);
        Self {
            plan: plans.min_by_key(Plan::risk),
            skips: is_manual_rollback || each.iter().all(|text| *text == Some(SKIP)),
            is_revert: per_commit.are_reverts,
            resumed: Vec::new(),
        }
    }
}

/// Adds the problems and the warnings about releases to a candidate.
pub(crate) fn validate(view: &View, candidate: &mut Candidate) {
    let mut problems = Vec::new();
    for desired @ DesiredObject { object, origin, .. } in
        candidate.wanted.iter().filter(|one| differs(view, one))
    {
        let mut add = |field, message| {
            problems.push(Problem { file: origin.file.clone(), line: origin.line, field, message })
        };
        annotation_problems(view, object)
            .into_iter()
            .for_each(|(name, why)| add(format!("metadata.annotations[{name}]"), why));
        candidate.warnings.extend(misspelled(object).map(|name| Problem {
            file: origin.file.clone(),
            line: origin.line,
            message: format!("the annotation {name} has no effect: did you mean {STEPS}?"),
            ..Problem::default()
        }));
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

fn misspelled(object: &Object) -> Option<&String> {
    let all = (object.key().is::<Deployment>() && object.is_annotated())
        .then(|| object.meta().annotations.as_ref())??;
    all.keys().find(|name| {
        *name != STEPS
            && ["mainstay.io/can", "mainstay.io/blue"].iter().any(|start| name.starts_with(start))
    })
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
        _ => data_use::has_state(view, workload).then_some("has data")?,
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
