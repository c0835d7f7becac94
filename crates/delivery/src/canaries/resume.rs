//! Continues the releases of the previous cluster. The status branch has only their progress: the
//! stable version is rendered from an earlier commit of the synced branch.

use canary::{
    Member, Phase, Release,
    versions::{CONFIG_REVISION, HASH_LABEL},
};
use controller_core::revisions::REVISION;
use k8s_openapi::api::apps::v1::Deployment;
use kinds::GitSource;
use model::{CommitId, Key, Object, Problem};
use render::Manifests;
use serde_json::json;
use state::{MAIN_SOURCE, View};

use super::{
    copies::{attached, configuration, copy},
    deferral::can_defer,
    validation::HOW_TO_SKIP,
};
use crate::{
    candidate::Candidate, repository::RepositoryView, source_account, source_policy,
    template::changes_version,
};

/// The restored releases that wait for the first commit of a source.
pub(crate) fn waiting<'a>(view: &'a View, source: &'a str) -> impl Iterator<Item = &'a Release> {
    canary::records(view).map(|(_, one)| one).filter(move |one| {
        one.is_restored && one.commit.source == source && view.head_of(source).is_none()
    })
}

/// Adds the releases and their stable versions to that commit. If that fails, the commit is
/// rejected: an untested or aborted version would get all traffic.
pub(crate) fn add_releases(repository: &mut RepositoryView<'_>, candidate: &mut Candidate) {
    for restored in waiting(repository.view, repository.source) {
        if !candidate.canary.skips && resume(repository, candidate, restored).is_none() {
            let stable = restored.members.first().map_or("", |member| member.stable_commit.short());
            let message = format!(
                "cannot continue the canary of {}, because its stable version {stable} is not on this branch or \
                 cannot be rendered: push any commit to try again; {HOW_TO_SKIP}",
                restored.commit.id.short()
            );
            candidate.problems.push(Problem { message, ..Problem::default() });
        }
    }
}

fn resume(
    repository: &mut RepositoryView<'_>,
    candidate: &mut Candidate,
    restored: &Release,
) -> Option<()> {
    let (view, source) = (repository.view, repository.source);
    let mut render = |commit: &CommitId| {
        repository
            .git
            .contains(&candidate.commit, commit)
            .ok()?
            .then(|| repository.objects(commit).ok())?
    };
    let (tip, started) = (render(&candidate.commit)?, render(&restored.commit.id));
    let (name, status) = (restored.name.clone(), restored.status.clone());
    let mut release = Release {
        name,
        status,
        deadline_seconds: candidate.deadline_seconds,
        blameless: restored.blameless.clone(),
        ..Release::new(candidate.name(), candidate.seen_at)
    };
    let mut objects = Vec::new();
    for mut member in restored.members.iter().cloned() {
        let (stable, key) = (render(&member.stable_commit)?, &member.deployment.clone());
        if !tip.contains(key) || !is_other_version(&stable, &tip, key) {
            continue;
        }
        stable.problems(&crate::admit::options(view, source)).is_empty().then_some(())?;
        if started.as_ref().is_some_and(|started| is_other_version(started, &tip, key)) {
            (release.status.phase, release.status.step, release.status.weight) =
                (Phase::Progressing, 0, 0);
            release.name = Release::new(candidate.name(), candidate.seen_at).name;
        }
        let deployment = stable.object(key)?.object;
        let (set, used) = (
            replica_set(&member, &deployment)?,
            configuration(&deployment.view::<Deployment>()?.spec.template, &key.namespace),
        );
        member.copied =
            used.into_iter().filter(|one| stable.contains(one) || tip.contains(one)).collect();
        objects.push(set);
        objects.extend(member.copied.iter().filter_map(|one| {
            copy(&member, one, stable.object(one).map(|found| found.object).as_ref())
        }));
        if !changes_version(&stable, &tip, key) {
            member.config_revision.get_or_insert_with(|| candidate.commit.short().to_owned());
        }
        release.members.push(member);
        let pruned = restored
            .deferred
            .iter()
            .filter(|one| !tip.contains(one) && view.object(one).is_none())
            .filter_map(|one| Some(stable.object(one)?.object));
        let pruned = Vec::from_iter(pruned.filter(|one| can_defer(&release.members, one)));
        objects.extend(pruned.into_iter().filter(|one| release.deferred.insert(one.key().clone())));
    }
    let Some(first) = release.members.first() else { return Some(()) };
    let origin = &candidate.wanted.iter().find(|one| *one.object.key() == first.deployment)?.origin;
    let objects = Vec::from_iter(objects.into_iter().map(|object| attached(object, origin)));
    if let Some(GitSource { spec, .. }) = view.get("", source).filter(|_| source != MAIN_SOURCE) {
        let pruned = || objects.iter().filter(|one| release.deferred.contains(one.object.key()));
        let is_allowed = pruned().all(|one| source_policy::allows(source, spec, one.object.key()));
        (is_allowed && source_account::not_allowed(view, spec, pruned(), &[]).is_empty())
            .then_some(())?;
    }
    (release.status.step_started_at, release.status.deployments) =
        (None, release.members.iter().map(Member::name).collect());
    candidate
        .canary
        .resumed
        .extend(objects.into_iter().chain([attached(release.to_object(), origin)]));
    Some(())
}

fn is_other_version(before: &Manifests, after: &Manifests, key: &Key) -> bool {
    let used = after.object(key).and_then(|found| {
        Some(configuration(&found.object.view::<Deployment>()?.spec.template, &key.namespace))
    });
    used.iter().flatten().chain([key]).any(|one| changes_version(before, after, one))
}

/// The stable ReplicaSet under its earlier name, so that its pods are adopted. The Deployment
/// claims it by its labels.
fn replica_set(member: &Member, deployment: &Object) -> Option<Object> {
    let hash = member.stable.strip_prefix(member.deployment.name.as_str())?.strip_prefix('-')?;
    let hash = Some(hash).filter(|hash| {
        (1..=10).contains(&hash.len())
            && hash.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    })?;
    let mut spec = deployment.value()["spec"].take();
    if hash != kinds::template_hash(&deployment.view::<Deployment>()?.spec.template, 0) {
        spec["template"]["metadata"]["annotations"][CONFIG_REVISION] =
            member.stable_commit.short().into();
    }
    spec["template"]["metadata"]["labels"][HASH_LABEL] = hash.into();
    spec["selector"]["matchLabels"][HASH_LABEL] = hash.into();
    let set = json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {
            "name": member.stable, "namespace": member.deployment.namespace,
            "labels": spec["template"]["metadata"]["labels"], "annotations": { REVISION: "1" },
        },
        "spec": { "replicas": spec["replicas"], "selector": spec["selector"], "template": spec["template"] },
    });
    Object::from_value(&set).ok()
}
