//! Runs mutating policies and webhooks on the objects of a commit, and calls webhooks to validate
//! them, before the commit becomes the head.

use std::collections::BTreeMap;

use admission::{
    Write, Writer,
    webhooks::{Veto, concerns},
};
use apiserver::webhooks::{Review, WebhookCaller, mutate, validate};
use delivery::{
    admit::{Candidate, GIT_WRITER, differs},
    webhook_review::{relaxed_for_rebuild, relaxed_for_repair, unchanged},
};
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use k8s_openapi::api::admissionregistration::v1::{
    MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, MutatingWebhookConfiguration,
    ValidatingWebhookConfiguration,
};
use model::{Key, Object, Problem, ProblemReason, RequestId};
use state::{Command, DesiredObject, Entry, Expect, Op, Origin, Part, State, View};

use crate::error::Error;

/// Maximum number of objects reviewed by webhooks concurrently, so that an unresponsive webhook
/// delays a commit of a few hundred objects by minutes, not hours.
const AT_ONCE: usize = 32;

/// The webhooks' answer about one object, with the object's index in the commit (`None` for a
/// deletion) and its origin.
type PendingReview<'a> = BoxFuture<'a, (Option<usize>, &'a Origin, Result<Review, Veto>)>;

/// Lets webhooks mutate the objects that a commit adds or changes, and returns their denials of
/// these objects and of deletions. A required webhook that does not respond is an error, and the
/// commit is retried later, unless the commit may be what repairs the webhook, or was applied
/// before a rebuild.
pub(crate) async fn review(
    caller: &dyn WebhookCaller,
    view: &View,
    candidate: &mut Candidate,
) -> Result<Vec<Problem>, Error> {
    let rules = with_rules_of(view, candidate, Vec::new());
    keep_earlier_mutations(&rules, candidate)?;
    let unanswered = match review_changes(caller, &rules, candidate).await {
        Err(Error::Webhook(problem)) => problem,
        result => return result,
    };
    let (relaxed, why) = match relaxed_for_rebuild(view, candidate)? {
        all if !all.is_empty() => {
            (all, "the previous cluster had applied the commit, so it did not wait for a webhook")
        }
        _ => (
            relaxed_for_repair(view, candidate)?,
            "the commit changes a webhook that is down, so it did not wait for it",
        ),
    };
    if relaxed.is_empty() {
        return Err(Error::Webhook(unanswered));
    }
    let rules = with_rules_of(view, candidate, relaxed);
    let problems = review_changes(caller, &rules, candidate).await?;
    let message = format!("{why}: {}", unanswered.message);
    candidate.warnings.push(Problem { message, ..unanswered });
    Ok(problems)
}

/// An object that only moves in the repository is written again without a review, so it must keep
/// what webhooks and policies added in its last one.
fn keep_earlier_mutations(view: &View, candidate: &mut Candidate) -> Result<(), Error> {
    for desired in &mut candidate.wanted {
        let info = view.kinds().lookup(&desired.object.key().kind);
        if differs(view, desired)
            && info.is_some_and(|info| concerns(view, info))
            && let Some(live) = unchanged(view, desired)
        {
            let mut value = kinds::as_manifest(live.value());
            // Without them, the runtime fields would count as Git's, and the next change would
            // delete them.
            kinds::ownership::reset_annotations(&mut value, Some(live));
            desired.object = Object::from_value(&value)?;
        }
    }
    Ok(())
}

/// Calls the webhooks of `view`. After an error, the candidate is as before.
async fn review_changes(
    caller: &dyn WebhookCaller,
    view: &View,
    candidate: &mut Candidate,
) -> Result<Vec<Problem>, Error> {
    let mut reviews: Vec<PendingReview<'_>> = Vec::new();
    for (i, desired) in candidate.wanted.iter().enumerate() {
        if differs(view, desired) && unchanged(view, desired).is_none() {
            let old = view.object(desired.object.key()).filter(|old| !old.is_terminating());
            let answer = review_object(caller, view, old, Some(desired));
            reviews.push(answer.map(move |answer| (Some(i), &desired.origin, answer)).boxed());
        }
    }
    for key in &candidate.deletes {
        if let Some((origin, old)) = view.origin(key).zip(view.object(key)) {
            let answer = review_object(caller, view, Some(old), None);
            reviews.push(answer.map(move |answer| (None, origin, answer)).boxed());
        }
    }
    let answers: Vec<_> = stream::iter(reviews).buffered(AT_ONCE).collect().await;
    let (mut changes, mut problems, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    for (i, origin, answer) in answers {
        match answer {
            Ok(review) => {
                warnings.extend(review.warnings.iter().map(|text| problem(origin, text)));
                changes.extend(i.zip(review.object));
            }
            Err(veto @ Veto::Unanswered(_)) => {
                let problem = problem(origin, &veto.to_string());
                return Err(Error::Webhook(problem.with_reason(ProblemReason::WebhookUnavailable)));
            }
            Err(veto) => problems.push(problem(origin, &veto.to_string())),
        }
    }
    for (i, object) in changes {
        candidate.wanted[i].object = object;
    }
    candidate.warnings.extend(warnings);
    Ok(problems)
}

fn problem(origin: &Origin, message: &str) -> Problem {
    let (file, line) = (origin.file.clone(), origin.line);
    Problem { file, line, message: origin.explain(message), ..Problem::default() }
}

/// Calls all webhooks for one object, unless the commit itself defines the object's kind.
async fn review_object(
    caller: &dyn WebhookCaller,
    view: &View,
    old: Option<&Object>,
    desired: Option<&DesiredObject>,
) -> Result<Review, Veto> {
    let new = desired.map(|desired| &desired.object);
    let info = new.or(old).and_then(|object| view.kinds().lookup(&object.key().kind));
    let Some(info) = info.filter(|info| concerns(view, info)) else {
        return Ok(Review::default());
    };
    // Fields that the cluster owns stay as in the live object.
    let kept = old.zip(new).and_then(|(old, new)| view.kinds().adopt(old, new).ok());
    let (groups, extra) = (["system:authenticated".to_owned()], BTreeMap::new());
    let write = Write {
        view,
        info,
        api_version: &info.api_version,
        subresource: "",
        old,
        new: kept.as_ref().or(new),
        connection: None,
        writer: Writer { name: GIT_WRITER, uid: "", groups: &groups, extra: &extra },
        dry_run: false,
    };
    let mut review = mutate(caller, &write, rand::random()).await?;
    let write = Write { new: review.object.as_ref().or(write.new), ..write };
    let warnings = validate(caller, &write, rand::random()).await?;
    review.warnings.extend(warnings);
    Ok(review)
}

/// The View without the webhooks and policies that a commit deletes, which must not prevent it, and
/// with the policies that it brings: they change its own objects, too. `relaxed` replaces webhook
/// configurations.
fn with_rules_of(view: &View, candidate: &Candidate, relaxed: Vec<Object>) -> View {
    let is_policy = |key: &Key| {
        key.is::<MutatingAdmissionPolicy>() || key.is::<MutatingAdmissionPolicyBinding>()
    };
    let is_rule = |key: &&Key| {
        key.is::<MutatingWebhookConfiguration>()
            || key.is::<ValidatingWebhookConfiguration>()
            || is_policy(key)
    };
    let gone = candidate.deletes.iter().filter(is_rule).map(|key| {
        let (key, uid) = (key.clone(), String::new());
        Op::Delete { key, uid, grace_seconds: Some(0) }
    });
    let brought = candidate.wanted.iter().filter(|desired| is_policy(desired.object.key()));
    let brought = brought.map(|desired| desired.object.clone()).chain(relaxed);
    let brought = brought.map(|object| Op::Put { object, expect: Expect::Any, part: Part::Main });
    let commands: Vec<Command> = gone.chain(brought).map(|op| Command::Write(vec![op])).collect();
    if commands.is_empty() {
        return view.clone();
    }
    let mut trial = State::trial(view);
    trial.apply(Entry::new(RequestId(0), candidate.seen_at, commands));
    trial.view().clone()
}
