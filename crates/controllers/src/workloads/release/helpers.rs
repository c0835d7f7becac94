//! The objects with which a new version is tested: preview Services, and the Jobs of its checks.

use std::collections::BTreeMap;

use admission::Ledger;
use canary::{
    Member, Phase, Release,
    observation::job_of,
    settings::Settings,
    versions::{self, HASH_LABEL},
};
use controller_core::batch::{Batch, controlled_by, object};
use k8s_openapi::{
    api::{
        batch::v1::{CronJob, Job},
        core::v1::{Service, ServicePort, ServiceSpec},
    },
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use model::{GroupKind, Key, Object};
use state::{Command, View};

use crate::workloads::{owners, pod_creation};

/// The label with the name of the release.
const LABEL: &str = "mainstay.io/canary-release";

/// Creates the missing objects, and deletes the preview Services of a release that has ended. Jobs
/// stay as long as their ReplicaSet, for their logs.
pub(super) fn sync(view: &View, release: &Release) -> Vec<Command> {
    let (mut wanted, mut batch) = (BTreeMap::new(), Batch::default());
    let is_tested = release.status.phase == Phase::Progressing && !release.status.steps.is_empty();
    for member in release
        .members
        .iter()
        .filter(|member| is_tested && !owners::is_closing(view, &member.deployment.namespace))
    {
        let Some(set) = versions::newest(view, &member.deployment) else { continue };
        let previews = versions::services(view, member)
            .filter_map(|(own, service)| preview(release, set, own.key(), service));
        let missing =
            job(view, release, member, set).filter(|job| view.object(object(job).key()).is_none());
        let job =
            missing.and_then(|job| pod_creation::admitted(view, &job, &mut Ledger::new(view)).ok());
        wanted.extend(previews.chain(job).map(|one| (one.key().clone(), one)));
    }
    let namespaces = release.status.deployments.iter().filter_map(|name| name.split('/').next());
    let services = std::collections::BTreeSet::from_iter(namespaces)
        .into_iter()
        .flat_map(|name| view.of_kind(&GroupKind::of::<Service>(), Some(name)));
    let is_own = |one: &&Object| {
        one.meta().labels.iter().any(|all| all.get(LABEL) == Some(&release.name))
            && view.origin(one.key()).is_none()
            && !one.is_terminating()
    };
    services
        .filter(is_own)
        .filter(|one| !wanted.contains_key(one.key()))
        .for_each(|one| batch.delete(one));
    for missing in wanted.into_values().filter(|one| view.object(one.key()).is_none()) {
        if !batch.is_full() {
            batch.put_new(missing);
        }
    }
    batch.into_commands()
}

/// The preview Services whose record was deleted, each with the key of that record.
pub(super) fn orphaned_previews(view: &View) -> impl Iterator<Item = (Key, &Object)> {
    let services = view.of_kind(&GroupKind::of::<Service>(), None);
    let created = services.filter(|one| view.origin(one.key()).is_none() && !one.is_terminating());
    let previews = created
        .filter_map(|one| Some((canary::record_key(one.meta().labels.as_ref()?.get(LABEL)?), one)));
    previews.filter(|(record, _)| view.object(record).is_none())
}

fn metadata(release: &Release, set: &Object, key: &Key) -> ObjectMeta {
    ObjectMeta {
        name: Some(key.name.to_string()),
        namespace: Some(key.namespace.to_string()),
        labels: Some([(LABEL.to_owned(), release.name.clone())].into()),
        owner_references: Some(vec![OwnerReference { controller: None, ..controlled_by(set) }]),
        ..ObjectMeta::default()
    }
}

fn preview(release: &Release, set: &Object, key: &Key, service: &Service) -> Option<Object> {
    let own = service.spec.clone()?;
    let mut selector = own.selector?;
    selector.insert(HASH_LABEL.to_owned(), set.meta().labels.as_ref()?.get(HASH_LABEL)?.clone());
    let spec = ServiceSpec {
        type_: Some("ClusterIP".to_owned()),
        session_affinity: Some("None".to_owned()),
        internal_traffic_policy: Some("Cluster".to_owned()),
        selector: Some(selector),
        ports: Some(
            own.ports?.into_iter().map(|port| ServicePort { node_port: None, ..port }).collect(),
        ),
        ..ServiceSpec::default()
    };
    Some(object(&Service {
        metadata: metadata(release, set, &versions::preview_of(key)),
        spec: Some(spec),
        status: None,
    }))
}

fn job(view: &View, release: &Release, member: &Member, set: &Object) -> Option<Job> {
    release.status.step_started_at?;
    let name = Settings::of(view.object(&member.deployment)?).job?;
    let mut spec =
        view.get::<CronJob>(&member.deployment.namespace, &name)?.spec.job_template.spec.clone()?;
    // The Job is the record of its result.
    spec.ttl_seconds_after_finished = None;
    let job = Job {
        metadata: metadata(release, set, &job_of(release, member, &name)),
        spec: Some(spec),
        status: None,
    };
    Some(job)
}
