//! Finds the manifest from which `kubectl apply` computes the fields to remove.

use std::sync::PoisonError;

use delivery::purpose::{OPERATION_TRAILER, VIA_TRAILER};
use model::Key;
use serde_json::Value;
use state::View;

use super::repository::SourceRepository;
use crate::{error::Error, source::SourceSync};

impl SourceSync {
    /// The manifest of an object in the applied commit, without defaults. `None` if it has none, or
    /// if the last change came through the API: then kubectl's own record applies, or its absence.
    pub async fn pushed_manifest(&self, key: Key, view: &View) -> Result<Option<Value>, Error> {
        let (cache, source) = (self.render_cache.clone(), self.name.clone());
        let find = move |repository: &mut SourceRepository| {
            let view = repository.context.view.clone();
            let (Some(head), Some(origin), Some(live)) =
                (view.head_of(&source), view.origin(&key), view.object(&key))
            else {
                return Ok(None);
            };
            let has_record = live.annotation(kinds::LAST_APPLIED).is_some();
            let last = repository.mirror.reader()?.commit(&origin.commit).ok();
            let is_from_api = last.map_or(has_record, |commit| {
                let is_operation = commit.trailer(OPERATION_TRAILER).is_some();
                commit.trailer(VIA_TRAILER).is_some() && (has_record || !is_operation)
            });
            if is_from_api {
                return Ok(None);
            }
            let rendered = repository.render(&head.commit)?;
            let manifests = rendered.manifests().with_custom(view.kinds(), &mut Default::default());
            // A follower has rendered nothing before, and kubectl asks for one object after
            // another.
            cache.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(rendered);
            Ok(manifests
                .object(&key)
                .map(|found| render::edit::as_written(view.kinds(), &found.object)))
        };
        self.in_repository(view, find).await?
    }
}
