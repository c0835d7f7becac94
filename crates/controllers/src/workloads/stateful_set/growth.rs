//! Expands the PVCs of a StatefulSet to the size in their template.

use admission::{Attempt, Ledger};
use controller_core::batch::object;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use model::{Object, Quantity};
use scheduler::{
    claim_data::directory_id,
    volumes::{ClaimClass, requested},
};
use state::View;

/// The reason why a PVC stays smaller than its template.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("its size is set in {0}; change it there")]
    InGit(String),
    #[error("its volume was created manually; expand the volume, then the PVC")]
    NotAFolder,
    #[error("its StorageClass does not allow volume expansion; set allowVolumeExpansion")]
    Class,
    #[error(transparent)]
    Policy(#[from] admission::Refusal),
}

/// Raises the size of `next`, the next version of a live PVC, to that of its template. An unbound
/// PVC is expanded once it is bound; a larger PVC is left unchanged.
pub(super) fn grow(
    view: &View,
    live: &Object,
    template: &PersistentVolumeClaim,
    next: &mut PersistentVolumeClaim,
) -> Result<(), Obstacle> {
    let has = requested(next).map(Quantity::of).unwrap_or_default();
    let Some(size) = requested(template).filter(|size| Quantity::of(size) > has) else {
        return Ok(());
    };
    if next.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Bound") {
        return Ok(());
    }
    check_expandable(view, live, next)?;
    let mut grown = next.clone();
    let resources = grown.spec.get_or_insert_default().resources.get_or_insert_default();
    resources.requests.get_or_insert_default().insert("storage".to_owned(), size.clone());
    if let Some(info) = kinds::lookup(&live.key().kind) {
        let attempt = Attempt { view, info, subresource: "", live: Some(live) };
        admission::check(&attempt, &object(&grown), &mut Ledger::new(view))?;
    }
    *next = grown;
    Ok(())
}

fn check_expandable(
    view: &View,
    live: &Object,
    claim: &PersistentVolumeClaim,
) -> Result<(), Obstacle> {
    if let Some(origin) = view.origin(live.key()) {
        return Err(Obstacle::InGit(origin.location()));
    }
    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    if volume
        .and_then(|name| view.get::<PersistentVolume>("", name))
        .and_then(directory_id)
        .is_none()
    {
        return Err(Obstacle::NotAFolder);
    }
    match ClaimClass::of(view, claim) {
        ClaimClass::Found(class) if class.allow_volume_expansion == Some(true) => Ok(()),
        _ => Err(Obstacle::Class),
    }
}
