//! Writes that involve runtime state: the objects that controllers create, and the fields that they
//! set in objects from Git.

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Secret};
use kinds::{
    Apply,
    ownership::{self, Author, CREATED_BY, RuntimeFields, SplitWrite, WrittenFields},
};
use model::{Object, Seal};
use serde_json::Value;
use state::{Expect, Op, Part, View};

use super::{
    ParsedRequest, commit, propose, propose::WriteResult, retry::ConflictRetries,
    write_path::WritePath,
};
use crate::{Api, Failure, patch::Schema};

/// Names the controller in a new object, where that matters: it keeps a person's write from moving
/// the object to Git, and selects it for the recovery record.
pub(super) fn with_creator(ask: &ParsedRequest, object: Object) -> Result<Object, Failure> {
    let key = object.key();
    let is_recovered =
        key.is::<Secret>() || key.is::<PersistentVolumeClaim>() || key.is::<PersistentVolume>();
    if ask.info.runtime || !is_recovered && super::write_path::is_cluster_only(&object) {
        return Ok(object);
    }
    let mut value = object.value();
    value["metadata"]["annotations"][CREATED_BY] = ask.user.name.as_str().into();
    parsed(&value)
}

/// An update, after admission.
pub(super) struct Update<'a> {
    pub(super) api: &'a Api,
    pub(super) ask: &'a ParsedRequest,
    pub(super) view: &'a View,
    /// The current version, decrypted.
    pub(super) live: &'a Object,
    pub(super) next: &'a Object,
}

impl Update<'_> {
    /// The two parts of the update; `None` if it takes `path` as a whole.
    pub(super) async fn divide(
        &self,
        path: WritePath,
        is_controller: bool,
        sent: Option<&WrittenFields>,
    ) -> Option<SplitWrite> {
        self.view.origin(self.live.key())?;
        let is_create_only = || {
            self.ask.resource.subresource.is_empty()
                && kinds::order(self.live).apply != Apply::Always
        };
        match path {
            WritePath::Git if is_controller => Some(self.split_for_controller().await),
            WritePath::Git => sent.map(|sent| self.split(Author::Person { sent })),
            // No commit changes the object, but a rebuild needs to know the controller's fields.
            WritePath::Log if is_controller && is_create_only() => {
                Some(self.split_for_controller().await).filter(|write| write.commit.is_none())
            }
            WritePath::Log => None,
        }
    }

    /// Divides a controller's update. The manifest is only read, from this server's mirror, when
    /// the controller changes an existing value, which may be a default.
    async fn split_for_controller(&self) -> SplitWrite {
        let user = &self.ask.user.name;
        let write = self.split(Author::Controller { user, manifest: &WrittenFields::ALL });
        if write.commit.is_none() {
            return write;
        }
        let manifest = self.api.backend.written_fields(self.live.key().clone()).await;
        manifest
            .map_or(write, |manifest| self.split(Author::Controller { user, manifest: &manifest }))
    }

    fn split(&self, author: Author<'_>) -> SplitWrite {
        ownership::split(
            self.live,
            self.next,
            Schema::of(&self.ask.info, self.live.api_version()),
            author,
        )
    }

    /// Performs both parts. The commit comes first: if it is rejected, nothing has changed.
    pub(super) async fn perform(
        &self,
        write: SplitWrite,
        charges: Vec<Op>,
        dry_run: bool,
    ) -> Result<WriteResult, Failure> {
        let Self { api, ask, view, live, next } = *self;
        let stored = view.object(live.key()).unwrap_or(live);
        self.reject_ciphertext()?;
        let Some(manifests) = write.commit.clone() else {
            let noted = commit::noted(stored, Some(live), next)?;
            let ops = charges.into_iter().chain([put(&noted, &write)?]).collect();
            return propose::write(api, &ask.info, live.key(), ops, dry_run).await;
        };
        if dry_run {
            commit::preview(api, ask, live.key(), || manifests.map(Some)).await?;
            return Ok(WriteResult { object: next.clone(), gone: false });
        }
        let mut object = commit::change(api, ask, manifests, live, next).await?;
        let mut retries = ConflictRetries::default();
        while write.has_runtime_changes() {
            match propose::write(api, &ask.info, object.key(), vec![put(&object, &write)?], false)
                .await
            {
                Err(failure) if failure.is_lost_race => retries.after(api, failure).await?,
                result => return result,
            }
            object = api.view().object(object.key()).cloned().unwrap_or(object);
        }
        Ok(WriteResult { object, gone: false })
    }

    /// In a sealed object, such a value would be decrypted with the key of the file.
    fn reject_ciphertext(&self) -> Result<(), Failure> {
        if sealed_values(self.next).iter().all(|value| sealed_values(self.live).contains(value)) {
            return Ok(());
        }
        let why = "a value is SOPS ciphertext; write it in plain text, or commit a sealed file";
        Err(Failure::refused(&self.ask.info, &self.live.key().name, why))
    }
}

/// The fields that a person has sent, if the object has runtime fields that the write may clear.
pub(super) fn sent_fields(live: &Object, sent: &Value) -> Option<WrittenFields> {
    (!RuntimeFields::of(live).is_empty()).then(|| WrittenFields::of(sent))
}

fn sealed_values(object: &Object) -> Vec<&[u8]> {
    let (secret, map) = (object.view::<Secret>(), object.view::<ConfigMap>());
    let binary =
        secret.and_then(|one| one.data.as_ref()).or(map.and_then(|one| one.binary_data.as_ref()));
    let texts =
        map.into_iter().flat_map(|one| &one.data).flatten().map(|(_, text)| text.as_bytes());
    let values = binary.into_iter().flatten().map(|(_, bytes)| bytes.0.as_slice()).chain(texts);
    values.filter(|value| Seal::covers(value)).collect()
}

fn put(stored: &Object, write: &SplitWrite) -> Result<Op, Failure> {
    let mut value = stored.value();
    write.apply_runtime_changes(&mut value);
    Ok(Op::Put { object: parsed(&value)?, expect: Expect::At(stored.revision()), part: Part::Main })
}

fn parsed(value: &Value) -> Result<Object, Failure> {
    Object::from_value(value).map_err(|error| Failure::internal(error.to_string()))
}
