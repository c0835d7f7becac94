//! Records that cannot be read. To ignore one would roll its untested version out to all pods, so
//! its Deployments are held: they keep their pods, and the newest version gets no traffic.

use k8s_openapi::api::apps::v1::Deployment;
use model::{GroupKind, Object};
use state::View;

use crate::{IN_PROGRESS, Release, of_deployment, release};

/// The records that cannot be read.
pub fn records(view: &View) -> impl Iterator<Item = &Object> {
    release::stored(view).filter(|record| Release::of(record).is_none())
}

/// The record that holds a Deployment. It does not say which Deployments it has, so it holds each
/// one whose status shows a release that no other record explains.
pub fn holding<'a>(view: &'a View, deployment: &Object) -> Option<&'a Object> {
    let record = records(view).next()?;
    let conditions = deployment.view::<Deployment>()?.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|one| one.reason.as_deref() == Some(IN_PROGRESS))?;
    of_deployment(view, deployment.key()).is_none().then_some(record)
}

/// The Deployments that are held.
pub fn held(view: &View) -> Vec<&Object> {
    if records(view).next().is_none() {
        return Vec::new();
    }
    let all = view.of_kind(&GroupKind::of::<Deployment>(), None);
    all.filter(|deployment| holding(view, deployment).is_some()).collect()
}

/// The file of such a record on the status branch. It is no release, so a rebuild stops at it.
pub fn export(record: &Object) -> Option<Vec<u8>> {
    Release::read(record)?.as_ref().err()?;
    serde_json::to_vec_pretty(&serde_json::json!({ "unreadable": record.value()["data"] })).ok()
}
