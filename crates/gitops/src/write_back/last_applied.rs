//! Finds the manifest from which `kubectl apply` computes the fields to remove.

use std::sync::PoisonError;

use delivery::purpose::VIA_TRAILER;
use model::Key;
use serde_json::Value;
use state::View;

use super::repository::SourceRepository;
use crate::{error::Error, source::SourceSync};

impl SourceSync {
    /// The manifest of an object in the applied commit, without defaults. `None` if it has none, or
    /// if kubectl's own record is current, because the last change came through the API.
    pub async fn pushed_manifest(&self, key: Key, view: &View) -> Result<Option<Value>, Error> {
        let cache = self.render_cache.clone();
        let find = move |repository: &mut SourceRepository| {
            let view = repository.view.clone();
            let (Some(head), Some(origin), Some(live)) =
                (view.head(), view.origin(&key), view.object(&key))
            else {
                return Ok(None);
            };
            if live.annotation(kinds::LAST_APPLIED).is_some() {
                let last = repository.mirror.reader()?.commit(&origin.commit).ok();
                if last.is_none_or(|commit| commit.trailer(VIA_TRAILER).is_some()) {
                    return Ok(None);
                }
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
