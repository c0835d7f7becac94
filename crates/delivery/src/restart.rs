//! Attributes the failure of a restarted pod to the commit that changed its configuration.
//!
//! Changing a ConfigMap or Secret restarts nothing, so its rollout completes untested. The commit
//! lists the workloads that use it until one of their pods has started and worked, whoever
//! restarted it: Reloader, a person, a drain or a later commit.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::{Inputs, pods};
use k8s_openapi::api::core::v1::{ConfigMap, ContainerStatus, Pod, Secret};
use kinds::{CommitPurpose, CommitStatus, RolloutState};
use model::{CommitId, CommitName, Key, Object, Problem, Timestamp};
use state::{DesiredObject, View};

use crate::{
    candidate::Candidate,
    failure::FailedWorkload,
    health::{Waiting, is_current, newest_pods},
    rollout,
    rollout::Membership,
    rollout_status::{self, Unready},
    template,
};

/// Maximum number of workloads that the status of one commit lists.
const WORKLOADS_MAX: usize = 200;

/// Seconds after its start at which a ready pod shows that its configuration works.
const PROVEN_SECONDS: i64 = 30;

/// Seconds for which a commit waits for Reloader to restart a workload that asks for it.
const RELOADER_SECONDS: i64 = 5;

/// The healthy workloads whose configuration a commit changes without restarting them.
pub(crate) fn not_restarted(
    view: &View,
    candidate: &Candidate,
    changed: &[&DesiredObject],
) -> Vec<String> {
    let changed = BTreeMap::from_iter(changed.iter().map(|one| (one.object.key(), &one.object)));
    let settings = changed.iter().filter(|(key, next)| {
        candidate.purpose == CommitPurpose::Change
            && (key.is::<ConfigMap>() || key.is::<Secret>())
            && view.object(key).is_some_and(|live| template::changes_data(live, next))
    });
    let settings = BTreeSet::from_iter(settings.map(|(key, _)| (*key).clone()));
    let namespaces = BTreeSet::from_iter(settings.iter().map(|key| &key.namespace));
    let near = crate::health::workloads(view).filter(|key| {
        namespaces.contains(&key.namespace) && view.origin_in(&candidate.spec.source, key).is_some()
    });
    let users = near.filter_map(|key| view.object(key)).filter(|live| {
        !template::runs_to_completion(live)
            && !template::configuration(live).is_disjoint(&settings)
            && changed.get(live.key()).is_none_or(|next| !template::starts_rollout(live, next))
            && is_current(view, live.key())
    });
    users.map(|live| live.key().to_path()).take(WORKLOADS_MAX).collect()
}

/// The workloads that a commit lists, as paths.
fn listed(status: &CommitStatus) -> &[String] {
    let is_in_effect = |state| matches!(state, RolloutState::Progressing | RolloutState::Complete);
    status
        .rollout
        .as_ref()
        .filter(|one| is_in_effect(one.state))
        .map_or(&[], |one| &one.not_restarted)
}

/// Whether a commit has workloads whose restart is watched.
pub(crate) fn is_watched(status: &CommitStatus) -> bool {
    !listed(status).is_empty()
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status
        .iter()
        .flat_map(|one| one.init_container_statuses.iter().chain(&one.container_statuses).flatten())
}

/// When a pod last read its configuration; `None` if it has not got that far.
fn started_at(pod: &Pod) -> Option<Timestamp> {
    let states = containers(pod).flat_map(|one| one.state.iter().chain(&one.last_state));
    let starts = states.filter_map(|state| {
        let is_misconfigured = state
            .waiting
            .iter()
            .any(|one| one.reason.as_deref() == Some("CreateContainerConfigError"));
        let running = state.running.as_ref().and_then(|one| one.started_at.as_ref());
        let ended = state.terminated.as_ref().and_then(|one| one.started_at.as_ref());
        running.or(ended).or(pod.metadata.creation_timestamp.as_ref().filter(|_| is_misconfigured))
    });
    starts.max().map(Timestamp::from)
}

/// The active pods of a workload that have started since a commit, each with that time.
fn restarted<'a>(
    view: &'a View,
    workload: &'a Object,
    status: &CommitStatus,
) -> Vec<(&'a Pod, Timestamp)> {
    // The times in a pod are whole seconds.
    let admitted_at = Timestamp(status.timings.admitted_at.unwrap_or_default() / 1000 * 1000);
    let all = newest_pods(view, workload).into_iter();
    let active = all.filter_map(|object| object.view().filter(|pod| pods::is_active(object, pod)));
    active.filter_map(|pod| Some((pod, started_at(pod).filter(|at| *at >= admitted_at)?))).collect()
}

/// The workloads of a new commit that Reloader is about to restart, and the end of that wait.
pub(crate) fn awaiting_reloader(
    view: &View,
    status: &CommitStatus,
    inputs: &Inputs<'_>,
) -> Vec<(Waiting, Timestamp)> {
    let until = inputs
        .after_leader(Timestamp(status.timings.admitted_at.unwrap_or_default()), RELOADER_SECONDS);
    let waiting = |path: &String| {
        let key = Key::parse(path).ok().filter(|key| is_current(view, key))?;
        let mut annotations = view.object(&key)?.meta().annotations.as_ref()?.keys();
        annotations.find(|name| name.contains("reloader.stakater.com/"))?;
        let problem =
            Problem { message: format!("{key}: waiting for Reloader"), ..Problem::default() };
        Some((
            Waiting {
                key,
                failed: false,
                reason: health::WAITING.to_owned(),
                away_since: None,
                problem,
            },
            until,
        ))
    };
    listed(status)
        .iter()
        .filter(|_| rollout::is_open(status) && inputs.now < until)
        .filter_map(waiting)
        .collect()
}

/// Adds the commits with untested configuration to the causes of a workload that is not ready.
pub(crate) fn attribute(
    view: &View,
    commits: &BTreeMap<CommitId, CommitStatus>,
    unready: &mut Unready,
    inputs: &Inputs<'_>,
) {
    let Unready { waiting, membership, by_restart, waits_for_node: false } = unready else {
        return;
    };
    let (key, path) = (&waiting.key, waiting.key.to_path());
    let Some(workload) = view.object(key).filter(|_| canary::of_deployment(view, key).is_none())
    else {
        return;
    };
    let mut suspects =
        Vec::from_iter(commits.iter().filter(|(_, status)| listed(status).contains(&path)));
    suspects.retain(|(_, status)| {
        let pods = restarted(view, workload, status);
        !pods.is_empty() && !pods.iter().any(|(pod, _)| pods::is_ready(pod))
    });
    suspects.sort_by_key(|(_, status)| status.timings.admitted_at);
    if !suspects.is_empty() {
        let ids = Vec::from_iter(suspects.iter().map(|(id, _)| id.short())).join(", ");
        waiting.problem.message +=
            &format!("; its pods are the first to start with the configuration of {ids}");
    }
    suspects.retain(|(_, status)| is_revertible(view, workload, status, inputs));
    let Some((newest, _)) = suspects.last() else { return };
    let ids = suspects.iter().map(|(id, _)| (*id).clone());
    let purpose = |id: &CommitId| Some(commits.get(id)?.rollout.as_ref()?.purpose);
    match membership {
        Some(member) if purpose(&member.owner) != Some(CommitPurpose::Operation) => {
            member.commits.extend(ids);
            member.is_by_configuration = false;
        }
        _ => {
            *by_restart = Some(Membership {
                owner: (*newest).clone(),
                commits: ids.collect(),
                is_by_configuration: false,
            })
        }
    }
}

/// Whether reverting a commit is known to help. After its deadline, that takes a new pod, because
/// an old one has failed before it read anything, and environment variables, because the old pods
/// may use mounted files by now.
fn is_revertible(
    view: &View,
    workload: &Object,
    status: &CommitStatus,
    inputs: &Inputs<'_>,
) -> bool {
    let admitted_at = Timestamp(status.timings.admitted_at.unwrap_or_default());
    let deadline = admitted_at.plus_seconds(deadline_seconds(status, inputs));
    let is_new = |pod: &Pod| {
        pod.metadata.creation_timestamp.as_ref().map(Timestamp::from) > Some(admitted_at)
    };
    let volumes = template::pod_spec(workload).and_then(|spec| spec.volumes).unwrap_or_default();
    let has_files = volumes
        .iter()
        .any(|one| one.config_map.is_some() || one.secret.is_some() || one.projected.is_some());
    failing_since(view, workload, status) <= Some(deadline)
        || !has_files && restarted(view, workload, status).iter().all(|(pod, _)| is_new(pod))
}

fn failing_since(view: &View, workload: &Object, status: &CommitStatus) -> Option<Timestamp> {
    let pods = restarted(view, workload, status).into_iter();
    pods.filter_map(|(pod, _)| pods::condition(pod, "Ready")?.last_transition_time.as_ref())
        .min()
        .map(Timestamp::from)
}

fn deadline_seconds(status: &CommitStatus, inputs: &Inputs<'_>) -> i64 {
    status.deadline_seconds.unwrap_or(inputs.timing.commit_deadline_seconds)
}

/// Updates a commit whose rollout is complete: fails it for a restart that has failed, and stops
/// watching those that have succeeded. Returns the time of the next check.
pub(crate) fn update(
    view: &View,
    name: &CommitName,
    status: &mut CommitStatus,
    unready: &[Unready],
    inputs: &Inputs<'_>,
) -> Option<Timestamp> {
    let (mut failed, mut wake_at) = (Vec::new(), Vec::new());
    for Unready { waiting, by_restart, .. } in unready {
        let Some(member) = by_restart.as_ref().filter(|member| member.owner == name.id) else {
            continue;
        };
        let since =
            view.object(&waiting.key).and_then(|workload| failing_since(view, workload, status));
        let deadline =
            since.map(|since| inputs.after_leader(since, deadline_seconds(status, inputs)));
        match rollout_status::early_failure(view, waiting, member, None, inputs) {
            Ok(workload) => failed.push(workload),
            Err(_) if deadline.is_some_and(|at| at <= inputs.now) => {
                failed.push(FailedWorkload::new(waiting, member, "DeadlineExceeded"))
            }
            Err(at) => wake_at.extend(at.into_iter().chain(deadline)),
        }
    }
    if !failed.is_empty() {
        rollout_status::fail(view, name, status, &failed, failed.len(), inputs.now);
        return None;
    }
    let mut untested = listed(status).to_vec();
    untested.retain(|path| {
        let key = Key::parse(path).ok().filter(|key| view.origin_in(&name.source, key).is_some());
        let Some(workload) = key.and_then(|key| view.object(&key)) else { return false };
        let ready =
            restarted(view, workload, status).into_iter().filter(|(pod, _)| pods::is_ready(pod));
        let proven_at = ready.map(|(_, at)| inputs.after(at, PROVEN_SECONDS)).min();
        wake_at.extend(proven_at.filter(|at| *at > inputs.now));
        proven_at.is_none_or(|at| at > inputs.now)
    });
    status.rollout.as_mut()?.not_restarted = untested;
    wake_at.into_iter().min()
}
