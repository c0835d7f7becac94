//! PVC data as a tar archive: reads it from the PVC's directory, and writes it into the directory.
//!
//! The directory is archived in its current state, even while pods write to it; the archive is
//! consistent only if the pods are stopped. A restored archive replaces the directory atomically,
//! and only while no pod uses it. Directories in the trash can be read and undeleted.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::{Path as UrlPath, Query, Request, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures_util::{Stream, StreamExt, stream};
use k8s_openapi::api::core::v1::Pod;
use model::VolumeDir;
use serde::Deserialize;
use serde_json::json;
use tokio::{io::duplex, sync::Notify, task::spawn_blocking, time::timeout};
use tokio_util::io::{ReaderStream, StreamReader, SyncIoBridge};

use super::claim_directories::ClaimDirectories;
use crate::{clock, pod_workers::PodsHandle, runtime::engine::ContainerEngine};

/// Size of the buffer between the disk and the network.
const PIPE_BYTES: usize = 256 << 10;

/// Maximum stall while receiving an archive: pods wait for a restore even if its sender has
/// disappeared.
const INACTIVITY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone)]
struct Volumes<E> {
    folders: ClaimDirectories,
    pods: PodsHandle<E>,
    /// Notified when the list of directories may have changed.
    changed: Arc<Notify>,
}

/// The PVC of a missing directory; if given, a restore creates the directory.
#[derive(Deserialize)]
struct ClaimQuery {
    namespace: Option<String>,
    claim: Option<String>,
}

/// `/volumes/{folder}`, `/volumes/{folder}/undelete`
pub(crate) fn router<E: ContainerEngine>(
    folders: ClaimDirectories,
    pods: PodsHandle<E>,
    changed: Arc<Notify>,
) -> Router {
    Router::new()
        .route("/volumes/{folder}", get(read::<E>).put(write::<E>))
        .route("/volumes/{folder}/undelete", post(undelete::<E>))
        .with_state(Volumes { folders, pods, changed })
}

async fn read<E: ContainerEngine>(
    State(volumes): State<Volumes<E>>,
    UrlPath(id): UrlPath<String>,
) -> Response {
    let places = [volumes.folders.path(&id), volumes.folders.trashed_path(&id)];
    let Some(path) = places.into_iter().flatten().find(|path| path.is_dir()) else {
        return missing(&id);
    };
    let (inside, outside) = duplex(PIPE_BYTES);
    let packing = spawn_blocking(move || pack(&path, SyncIoBridge::new(inside)));
    // An incomplete archive must not look complete: the error ends the connection.
    let end = stream::once(async move {
        match packing.await {
            Ok(Ok(())) => Ok(Bytes::new()),
            Ok(Err(error)) => Err(error),
            Err(error) => Err(io::Error::other(error)),
        }
    });
    let body = Body::from_stream(ReaderStream::new(outside).chain(end));
    ([(header::CONTENT_TYPE, "application/x-tar")], body).into_response()
}

async fn write<E: ContainerEngine>(
    State(Volumes { folders, pods, changed }): State<Volumes<E>>,
    UrlPath(id): UrlPath<String>,
    Query(query): Query<ClaimQuery>,
    request: Request,
) -> Response {
    let named = query.namespace.zip(query.claim);
    let named = named.map(|(namespace, claim)| VolumeDir { namespace, claim, id: id.clone() });
    let Some(folder) = folders.folder(&id).ok().or(named) else { return missing(&id) };
    let unchanged = |code: StatusCode, why: &dyn std::fmt::Display| {
        refusal(
            code,
            &format!("cannot restore the archive (the existing data is unchanged): {why}"),
        )
    };
    // First block new mounts of the directory, then check for pods that already use it.
    let restore = match folders.start_restore(&folder) {
        Ok(restore) => restore,
        Err(error) => return unchanged(StatusCode::CONFLICT, &error),
    };
    let Ok(described) = pods.described().await else {
        return unchanged(StatusCode::SERVICE_UNAVAILABLE, &"the agent is stopping");
    };
    let mut all = described.iter().filter_map(|pod| model::read::<Pod>(pod).ok());
    if let Some(user) = all.find(|pod| agent_core::storage::trash::is_user(pod, &folder)) {
        let name = user.metadata.name.unwrap_or_default();
        return unchanged(
            StatusCode::CONFLICT,
            &format!("pod {name} is using the PVC; stop it first"),
        );
    }
    let reader = SyncIoBridge::new(StreamReader::new(Box::pin(chunks(request.into_body()))));
    let written = spawn_blocking(move || {
        let filled = restore.fill(|into| unpack(reader, into));
        let committed = filled.map(|()| restore.commit(clock::now()));
        changed.notify_one();
        committed
    });
    match written.await.map_err(io::Error::other).flatten() {
        Ok(Ok(())) => StatusCode::NO_CONTENT.into_response(),
        Ok(Err(error)) => {
            let text = format!(
                "the archive was unpacked but could not be moved into place: {error}; repair the disk and restart \
                 the agent, which completes or discards the restore"
            );
            refusal(StatusCode::INTERNAL_SERVER_ERROR, &text)
        }
        Err(error) => unchanged(StatusCode::BAD_REQUEST, &error),
    }
}

/// The chunks of a body; an error when the sender stalls.
fn chunks(body: Body) -> impl Stream<Item = io::Result<Bytes>> {
    stream::unfold(body.into_data_stream(), |mut body| async move {
        let chunk = match timeout(INACTIVITY_TIMEOUT, body.next()).await {
            Ok(chunk) => chunk?.map_err(io::Error::other),
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "timed out waiting for data from the client",
            )),
        };
        Some((chunk, body))
    })
}

async fn undelete<E: ContainerEngine>(
    State(volumes): State<Volumes<E>>,
    UrlPath(id): UrlPath<String>,
) -> Response {
    let (folders, folder) = (volumes.folders, id.clone());
    let moved = spawn_blocking(move || folders.undelete(&folder)).await;
    volumes.changed.notify_one();
    match moved.map_err(io::Error::other).flatten() {
        Ok(()) => Json(json!({ "folder": id })).into_response(),
        Err(e) if e.kind() == io::ErrorKind::NotFound => missing(&id),
        Err(error) => {
            refusal(StatusCode::CONFLICT, &format!("cannot move {id} out of the trash: {error}"))
        }
    }
}

fn missing(id: &str) -> Response {
    refusal(StatusCode::NOT_FOUND, &format!("volume {id} not found on this node"))
}

/// An error as a `Status`, whose message clients show.
fn refusal(code: StatusCode, message: &str) -> Response {
    let status = json!({
        "apiVersion": "v1", "kind": "Status", "status": "Failure",
        "code": code.as_u16(), "message": message,
    });
    (code, Json(status)).into_response()
}

/// Packs all files below a directory; links stay links.
fn pack(folder: &Path, to: impl io::Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(to);
    archive.follow_symlinks(false);
    archive.append_dir_all(".", folder)?;
    archive.into_inner()?.flush()
}

/// An archive ends with this number of zero bytes.
const END_BYTES: usize = 1024;

/// Unpacks an archive. Rejects a truncated archive, and one whose paths escape the directory.
fn unpack(from: impl io::Read, into: &Path) -> io::Result<()> {
    let mut from = ZeroTail { from, zeros: 0 };
    let mut archive = tar::Archive::new(&mut from);
    archive.set_preserve_permissions(true);
    // Only root can change the owner of files.
    archive.set_preserve_ownerships(fs::metadata("/proc/self")?.uid() == 0);
    archive.unpack(into)?;
    io::copy(&mut from, &mut io::sink())?;
    match from.zeros >= END_BYTES {
        true => Ok(()),
        false => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the archive is truncated")),
    }
}

/// Counts the zero bytes at the end of a stream.
struct ZeroTail<R> {
    from: R,
    zeros: usize,
}

impl<R: io::Read> io::Read for ZeroTail<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(into)?;
        let last = into[..read].iter().rposition(|byte| *byte != 0);
        self.zeros = match last {
            Some(last) => read - last - 1,
            None => self.zeros + read,
        };
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(id: &str) -> VolumeDir {
        VolumeDir { namespace: "shop".into(), claim: "data".into(), id: id.into() }
    }

    #[test]
    fn restore_replaces_data_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let folders = ClaimDirectories::new(dir.path());
        for id in ["one", "two"] {
            folders.make(&folder(id)).unwrap();
        }
        let path = |id: &str, file: &str| folders.path(id).unwrap().join(file);
        fs::create_dir(path("one", "deep")).unwrap();
        fs::write(path("one", "deep/file"), "new").unwrap();
        std::os::unix::fs::symlink("deep/file", path("one", "link")).unwrap();
        fs::write(path("two", "old"), "old").unwrap();
        let mut packed = Vec::new();
        pack(&folders.path("one").unwrap(), &mut packed).unwrap();

        let half = &packed[..packed.len() - END_BYTES];
        let replace = |archive: &[u8]| {
            let restore = folders.start_restore(&folder("two"))?;
            restore.fill(|into| unpack(archive, into))?;
            restore.commit(clock::now())
        };
        let refused = replace(half).unwrap_err();
        assert_eq!(refused.to_string(), "the archive is truncated");
        assert_eq!(fs::read_to_string(path("two", "old")).unwrap(), "old");

        replace(&packed).unwrap();
        assert_eq!(fs::read_to_string(path("two", "link")).unwrap(), "new");
        assert!(!path("two", "old").exists());
        assert_eq!(folders.list().unwrap().len(), 2);
        folders.sweep().unwrap();
    }
}
