//! Applies the rules of namespaces and policies to the objects of a commit. They are the same rules
//! as for writes, checked against the cluster as it will be after the commit.

use std::collections::{BTreeMap, BTreeSet};

use admission::{Attempt, Ledger, Refusal, Write, Writer, validating};
use k8s_openapi::{
    api::{
        admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding},
        core::v1::{LimitRange, Namespace, Pod, ResourceQuota, ServiceAccount},
        node::v1::RuntimeClass,
        scheduling::v1::PriorityClass,
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kinds::{FieldError, Kinds};
use model::{GroupKind, Key, Object, Problem, RequestId, Timestamp};
use serde_json::Value;
use state::{Command, DesiredObject, Entry, Expect, Op, Origin, Part, State, View};

/// The prefix of a namespace's labels that set security levels for its pods.
const POD_SECURITY: &str = "pod-security.kubernetes.io/";

/// The problems and warnings, each with its file and line.
#[derive(Debug, Default)]
pub struct Findings {
    /// The reasons to reject the commit.
    pub problems: Vec<Problem>,
    /// The findings that do not reject the commit.
    pub warnings: Vec<Problem>,
}

/// The user name that policies and webhooks see for the changes of a commit, because a commit has
/// no authenticated user.
pub const GIT_WRITER: &str = "mainstay:git";

impl Findings {
    /// Checks one object of a commit with the policies that will exist after the commit.
    fn check_policies(
        &mut self,
        future: &View,
        origin: &Origin,
        old: Option<&Object>,
        new: Option<&Object>,
    ) {
        let Some(key) = new.or(old).map(Object::key) else { return };
        let Some(info) = future.kinds().lookup(&key.kind) else { return };
        if !validating::concerns(future, info) {
            return;
        }
        // Fields that the cluster owns stay as in the live object; `admit` reports objects that
        // cannot be merged.
        let kept = old.zip(new).and_then(|(old, new)| future.kinds().adopt(old, new).ok());
        let (groups, extra) = (["system:authenticated".to_owned()], BTreeMap::new());
        let writer = Writer { name: GIT_WRITER, uid: "", groups: &groups, extra: &extra };
        let new = kept.as_ref().or(new);
        let write = Write {
            view: future,
            info,
            api_version: &info.api_version,
            subresource: "",
            old,
            new,
            connection: None,
            writer,
            dry_run: false,
        };
        match validating::validate(&write) {
            Ok(warnings) => self.warnings.extend(warnings.iter().map(|w| problem_at(origin, w))),
            Err(denied) => {
                let (resource, name) = (info.resource(), &key.name);
                let text = format!("{resource} \"{name}\" is forbidden: {}", denied.why);
                self.problems.push(problem_at(origin, &text));
            }
        }
    }
}

/// Checks the objects that a commit adds, changes or deletes. New pods get the same defaults as
/// pods that are created through the API.
pub fn validate(
    view: &View,
    wanted: &mut [DesiredObject],
    deletes: &[Key],
    at: Timestamp,
    differs: impl Fn(&DesiredObject) -> bool,
) -> Findings {
    let mut judged = Findings::default();
    let future = future(view, wanted, deletes, at);
    let strict = strict(&future);
    let mut ledger = Ledger::new(&future);
    let has_policies = future.kinds().has_policies();
    for desired in wanted.iter().filter(|desired| has_policies && differs(desired)) {
        let old = view.object(desired.object.key());
        judged.check_policies(&future, &desired.origin, old, Some(&desired.object));
    }
    for key in deletes {
        if let Some((origin, old)) = view.origin(key).zip(view.object(key)) {
            judged.check_policies(&future, origin, Some(old), None);
        }
    }
    for desired in wanted {
        let key = desired.object.key();
        let bound = key.is::<Pod>() || strict.contains(key.namespace.as_str());
        if !bound || !differs(desired) {
            continue;
        }
        match one(&future, view.object(key), desired, &mut ledger) {
            Ok(warnings) => judged.warnings.extend(warnings.iter().map(|w| problem(desired, w))),
            Err(refused) => judged.problems.push(problem(desired, &refused.to_string())),
        }
    }
    judged
}

/// Violations of CRD validation rules that compare an object with its live version. Rules that only
/// need the new object were applied when its file was read.
pub(crate) fn broken_rules(
    view: &View,
    kinds: &Kinds,
    wanted: &[DesiredObject],
    differs: impl Fn(&DesiredObject) -> bool,
) -> Vec<Problem> {
    let judge = |desired: &DesiredObject| {
        let live = view.object(desired.object.key());
        let next = match live {
            Some(live) => kinds.adopt(live, &desired.object)?,
            None => desired.object.clone(),
        };
        kinds.validate_rules(live, &next)
    };
    let field_problem = |desired: &DesiredObject, error: FieldError| {
        let field = error.field;
        Problem { field, ..problem(desired, &error.detail) }
    };
    let is_custom = |desired: &DesiredObject| kinds::lookup(&desired.object.key().kind).is_none();
    let changed = wanted.iter().filter(|desired| is_custom(desired) && differs(desired));
    let judged = changed.filter_map(|desired| Some((desired, judge(desired).err()?)));
    judged
        .flat_map(|(desired, errors)| errors.into_iter().map(move |e| field_problem(desired, e)))
        .collect()
}

fn problem(desired: &DesiredObject, message: &str) -> Problem {
    problem_at(&desired.origin, message)
}

fn problem_at(origin: &Origin, message: &str) -> Problem {
    let (file, line) = (origin.file.clone(), origin.line);
    Problem { file, line, message: origin.explain(message), ..Problem::default() }
}

fn one(
    future: &View,
    live: Option<&Object>,
    desired: &mut DesiredObject,
    ledger: &mut Ledger<'_>,
) -> Result<Vec<String>, Refusal> {
    let Some(info) = kinds::lookup(&desired.object.key().kind) else { return Ok(Vec::new()) };
    let live = live.filter(|live| !live.is_terminating());
    let attempt = Attempt { view: future, info, subresource: "", live };
    if desired.object.key().is::<Pod>() && live.is_none() {
        let mut value = desired.object.value();
        forget_defaults(&mut value);
        admission::complete(&attempt, &mut value)?;
        if let Ok(object) = Object::from_value(&value) {
            desired.object = object;
        }
    }
    admission::check(&attempt, &desired.object, ledger)
}

/// Removes a pod's default priority and preemption policy, which a PriorityClass may change.
fn forget_defaults(pod: &mut Value) {
    if let Some(spec) = pod["spec"].as_object_mut() {
        spec.retain(|field, value| !(field == "priority" && *value == 0));
        spec.retain(|field, value| {
            !(field == "preemptionPolicy" && *value == "PreemptLowerPriority")
        });
    }
}

/// The cluster with the rules that the commit adds, and without the objects that it deletes.
pub fn future(view: &View, wanted: &[DesiredObject], deletes: &[Key], at: Timestamp) -> View {
    let mut trial = State::trial(view);
    let parameters = parameters(view, wanted);
    let mut rules: Vec<&DesiredObject> = wanted
        .iter()
        .filter(|desired| {
            let key = desired.object.key();
            is_rule(key) || parameters.contains(&key.kind)
        })
        .collect();
    // Definitions come before the objects of their kinds.
    rules.sort_by_key(|desired| !desired.object.key().is::<CustomResourceDefinition>());
    let puts = rules.into_iter().map(|desired| {
        let object = desired.object.clone();
        Op::Put { object, expect: Expect::Any, part: Part::Main }
    });
    let gone = deletes.iter().map(|key| {
        let (key, uid) = (key.clone(), String::new());
        Op::Delete { key, uid, grace_seconds: Some(0) }
    });
    // An object that is rejected here is skipped; `admit` reports the rejection.
    let commands = gone.chain(puts).map(|op| Command::Write(vec![op])).collect();
    trial.apply(Entry::new(RequestId(0), at, commands));
    trial.view().clone()
}

fn is_rule(key: &Key) -> bool {
    key.is::<Namespace>()
        || key.is::<ServiceAccount>()
        || key.is::<LimitRange>()
        || key.is::<ResourceQuota>()
        || key.is::<PriorityClass>()
        || key.is::<RuntimeClass>()
        || key.is::<ValidatingAdmissionPolicy>()
        || key.is::<ValidatingAdmissionPolicyBinding>()
}

/// The kinds of the policies' parameters, and the kind of the definitions of these kinds; empty
/// without policies.
fn parameters(view: &View, wanted: &[DesiredObject]) -> BTreeSet<GroupKind> {
    let policies = wanted.iter().map(|desired| &desired.object);
    let policies = policies.filter(|object| object.key().is::<ValidatingAdmissionPolicy>());
    let brought = policies.filter_map(|object| object.view());
    let stored = view.list::<ValidatingAdmissionPolicy>(None).map(|(_, policy)| policy);
    let mut kinds = BTreeSet::new();
    for policy in stored.chain(brought) {
        let policy: &ValidatingAdmissionPolicy = policy;
        kinds.insert(GroupKind::of::<CustomResourceDefinition>());
        let of = policy.spec.as_ref().and_then(|spec| spec.param_kind.as_ref());
        let named = of.and_then(|of| of.api_version.as_deref().zip(of.kind.as_deref()));
        kinds.extend(named.map(|(version, kind)| GroupKind::from_api_version(version, kind)));
    }
    kinds
}

/// The namespaces with limits, quotas or pod security levels.
fn strict(view: &View) -> BTreeSet<String> {
    let limits = view.list::<LimitRange>(None).map(|(object, _)| &object.key().namespace);
    let quotas = view.list::<ResourceQuota>(None).map(|(object, _)| &object.key().namespace);
    let levels = view.list::<Namespace>(None).filter(|(object, _)| {
        object.meta().labels.iter().flatten().any(|(name, _)| name.starts_with(POD_SECURITY))
    });
    let levels = levels.map(|(object, _)| &object.key().name);
    limits.chain(quotas).chain(levels).map(ToString::to_string).collect()
}
