//! Syncs the sources that `GitSource` objects define: each source has a sync handle, which starts
//! and stops with its object.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use apiserver::{
    CommitFailure, Draft, Failure, RollbackRequest, WriteRequest, cli_routes::RollbackReport,
};
use delivery::{admit::update_source_status, destination, source_policy};
use git::{Auth, Mirror, PrivateKey, Reference, Remote};
use helm::Helm;
use k8s_openapi::api::core::v1::Secret;
use kinds::{GitReference, GitSource, GitSourceSpec};
use model::{CommitId, Key, MAIN_SOURCE, text};
use state::View;
use tokio::{
    sync::Notify,
    task::{Id, JoinError, JoinSet},
};
use tokio_util::sync::CancellationToken;

use super::{runner::SourceRunner, source::SourceSync};
use crate::{
    cancellation::cancel_on_drop, clock, fetch::reference, plan::branch_plans::Previewer,
    render::sealed::Opener, store::Store, verify::trusted_keys,
};

/// The directory with the mirrors of these sources, in the directory of the server.
const FOLDER: &str = "sources";

/// The key of a source's Secret with the certificates by which its host is trusted.
const CA_KEY: &str = "ca.crt";

/// The sources that `GitSource` objects define.
pub struct Sources {
    store: Store,
    opener: Opener,
    helm: Helm,
    dir: PathBuf,
    /// Whether the main source is a local directory: only then are other sources allowed to be
    /// local. Otherwise a commit could make the server read its own disk.
    local: bool,
    followed: Mutex<BTreeMap<String, FollowedSource>>,
}

/// A source that is synced.
struct FollowedSource {
    wanted: SourceInput,
    /// The sync handle, or the reason why the source cannot be synced.
    importer: Result<SourceRunner, String>,
    /// Wakes the loop that plans branches.
    branches: Arc<Notify>,
    stop: CancellationToken,
    /// The running task. The next one starts only after it has exited, so that no further commit is
    /// accepted under the old policy.
    task: Option<Id>,
}

/// The settings of a sync task; when they change, the task is replaced.
#[derive(Clone, PartialEq)]
struct SourceInput {
    spec: GitSourceSpec,
    secret: Option<BTreeMap<String, Vec<u8>>>,
}

impl Sources {
    /// Starts without any source; the mirrors are in a directory of `dir`.
    pub fn new(store: Store, dir: &Path, main: &Remote, opener: Opener, helm: Helm) -> Self {
        let local = main.local_path().is_some();
        Self { store, opener, helm, dir: dir.join(FOLDER), local, followed: Mutex::default() }
    }

    /// Wakes the sync tasks of all sources.
    pub fn nudge(&self) {
        for one in self.lock().values() {
            one.importer.iter().for_each(|runner| runner.top().nudge().notify_one());
            one.branches.notify_one();
        }
    }

    /// The loops of a synced source, or of the source of a unit.
    fn runner(&self, name: &str) -> Option<SourceRunner> {
        let view = self.store.view();
        let whole = view.get::<GitSource>("", name).and_then(GitSource::parent);
        self.lock().get(whole.unwrap_or(name))?.importer.clone().ok()
    }

    /// Previews or performs the rollback of the source that a request names, or else of `main`.
    /// Leader only.
    pub async fn rollback(
        &self,
        main: &SourceSync,
        request: RollbackRequest,
    ) -> Result<RollbackReport, CommitFailure> {
        let Some(name) = request.source.clone().filter(|name| name != MAIN_SOURCE) else {
            return main.rollback(request).await;
        };
        self.writable(&name)?.1.rollback(request).await
    }

    /// Commits a write in the source that manages its object; a new object in that of its
    /// namespace, or else in `main`. Leader only.
    pub async fn commit(
        &self,
        main: &SourceSync,
        request: WriteRequest,
    ) -> Result<CommitId, CommitFailure> {
        if let Some(why) = delivery::moves::in_transit(&self.store.view(), &request.key) {
            return Err(CommitFailure::Forbidden(why));
        }
        let Some(name) = self.other_source_of(&request.key) else {
            return main.commit(request).await;
        };
        let result = match self.writable(&name)? {
            (SourceRunner::Whole(_), sync) => sync.commit(request.clone()).await,
            (SourceRunner::Units(units), unit) => units.commit(&unit, request.clone()).await,
        };
        match result {
            // Only the push shows that the source of the namespace is read-only.
            Err(CommitFailure::Forbidden(_)) if self.other_source_of(&request.key).is_none() => {
                main.commit(request).await
            }
            result => result,
        }
    }

    /// As [`commit`](Self::commit), but only computes the changes to the files.
    pub async fn draft(
        &self,
        main: &SourceSync,
        request: WriteRequest,
    ) -> Result<Draft, CommitFailure> {
        match self.other_source_of(&request.key) {
            Some(name) => cancel_on_drop(self.writable(&name)?.1.draft(request)).await,
            None => cancel_on_drop(main.draft(request)).await,
        }
    }

    /// Fetches a source now, and evaluates its latest commit again if that is rejected or waiting.
    /// Leader only.
    pub async fn sync_again(
        &self,
        main: &Arc<SourceSync>,
        name: &str,
    ) -> Result<(), CommitFailure> {
        let runner = match name {
            MAIN_SOURCE => SourceRunner::Whole(main.clone()),
            name => self.active(name)?,
        };
        runner.sync_again(name).await;
        Ok(())
    }

    /// The sync handle that has the repository of a source or unit, including `main`.
    pub fn repository_of(
        &self,
        main: &Arc<SourceSync>,
        name: &str,
    ) -> Result<Arc<SourceSync>, Failure> {
        if name == MAIN_SOURCE {
            return Ok(main.clone());
        }
        let runner = self.runner(name).ok_or_else(|| Failure::unavailable(not_synced(name)))?;
        Ok(runner.top().clone())
    }

    /// The sync handle that plans the commits of a source, with or without units, or of one unit.
    pub fn planner_of(
        &self,
        main: &Arc<SourceSync>,
        name: &str,
    ) -> Result<Arc<SourceSync>, Failure> {
        let top = self.repository_of(main, name)?;
        if top.name == name { Ok(top) } else { self.sync_of(main, name) }
    }

    /// The sync handle of a source or unit, including `main`.
    pub fn sync_of(&self, main: &Arc<SourceSync>, name: &str) -> Result<Arc<SourceSync>, Failure> {
        if name == MAIN_SOURCE {
            return Ok(main.clone());
        }
        let runner = self.runner(name).ok_or_else(|| Failure::unavailable(not_synced(name)))?;
        unit_or_whole(&runner, name).map_err(Failure::bad_request)
    }

    fn other_source_of(&self, key: &Key) -> Option<String> {
        let view = self.store.view();
        let is_read_only = |name: &str| {
            let sync = self.runner(name).and_then(|runner| runner.importer(name));
            sync.is_some_and(|sync| sync.pushes.is_read_only())
        };
        let source = match view.origin(key) {
            Some(origin) => origin.source.as_str(),
            None => {
                Some(destination::of_new_object(&view, key)).filter(|name| !is_read_only(name))?
            }
        };
        // A freeze for the cluster must never end up in a source that can freeze only itself.
        (source != MAIN_SOURCE && !key.is::<kinds::Freeze>()).then(|| source.to_owned())
    }

    /// The loops of a source, or of the source of a unit, unless it is suspended.
    fn active(&self, name: &str) -> Result<SourceRunner, CommitFailure> {
        let runner = self.runner(name).ok_or_else(|| CommitFailure::not_now(not_synced(name)))?;
        if runner.top().spec.suspend {
            let why = format!("source {name} is suspended: resume it first");
            return Err(CommitFailure::Forbidden(why));
        }
        Ok(runner)
    }

    /// The loops and the sync handle of a source or unit that accepts commits now.
    fn writable(&self, name: &str) -> Result<(SourceRunner, Arc<SourceSync>), CommitFailure> {
        let runner = self.active(name)?;
        let sync = unit_or_whole(&runner, name).map_err(CommitFailure::Forbidden)?;
        Ok((runner, sync))
    }

    /// Syncs all sources of State until `stop`.
    pub async fn run(&self, stop: CancellationToken) {
        let (mut views, mut roles) = (self.store.views(), self.store.roles());
        let mut running = JoinSet::new();
        loop {
            let view = views.borrow_and_update().clone();
            self.follow(&view, &stop, &mut running).await;
            tokio::select! {
                () = stop.cancelled() => break,
                changed = views.changed() => if changed.is_err() { break },
                changed = roles.changed() => if changed.is_err() { break },
                Some(ended) = running.join_next_with_id() => self.ended(ended),
            }
        }
        while running.join_next().await.is_some() {}
    }

    async fn follow(&self, view: &View, stop: &CancellationToken, running: &mut JoinSet<()>) {
        // The sync task of a source also syncs its units.
        let wanted: BTreeMap<String, SourceInput> = source_policy::guests(view)
            .filter(|(_, source)| source.parent().is_none())
            .map(|(name, source)| (name.to_owned(), self.input_of(view, &source.spec)))
            .collect();
        for name in self.stop_outdated(&wanted) {
            if !wanted.contains_key(&name)
                && let Err(error) = self.remove(&name)
            {
                tracing::warn!(
                    event = "mirror not removed", source = name, %error,
                    "cannot delete the Git mirror of a removed source; it still uses disk space"
                );
            }
        }
        for (name, wanted) in wanted {
            if !self.is_known(&name) {
                self.begin(&name, wanted, stop.child_token(), running).await;
            }
        }
        for (name, spec, why) in self.not_followed() {
            self.write_status(&name, &spec, &why).await;
        }
    }

    async fn begin(
        &self,
        name: &str,
        wanted: SourceInput,
        stop: CancellationToken,
        running: &mut JoinSet<()>,
    ) {
        let importer = self.importer(name, &wanted).await.map(SourceRunner::new);
        let branches = Arc::<Notify>::default();
        let task = match importer.clone() {
            Ok(runner) => {
                Some(running.spawn(run_source(runner, branches.clone(), stop.clone())).id())
            }
            Err(why) => {
                tracing::warn!(
                    event = "source not followed",
                    source = name,
                    why,
                    "cannot start syncing the Git source; check its spec and credentials"
                );
                None
            }
        };
        let one = FollowedSource { wanted, importer, branches, stop, task };
        self.lock().insert(name.to_owned(), one);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, FollowedSource>> {
        self.followed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the sync tasks whose source was deleted or has new settings; returns the sources whose
    /// task has exited.
    fn stop_outdated(&self, wanted: &BTreeMap<String, SourceInput>) -> Vec<String> {
        let mut followed = self.lock();
        for (name, one) in followed.iter() {
            if wanted.get(name) != Some(&one.wanted) {
                one.stop.cancel();
            }
        }
        let over =
            |_: &String, one: &mut FollowedSource| one.stop.is_cancelled() && one.task.is_none();
        followed.extract_if(.., over).map(|(name, _)| name).collect()
    }

    /// Records that a sync task has exited, because it was stopped or because of a bug.
    fn ended(&self, ended: Result<(Id, ()), JoinError>) {
        let id = ended.as_ref().map_or_else(JoinError::id, |(id, ())| *id);
        for one in self.lock().values_mut().filter(|one| one.task == Some(id)) {
            one.task = None;
            if let (Err(error), false) = (&ended, one.stop.is_cancelled()) {
                let how = "change its spec to restart it";
                one.importer = Err(format!("the sync task terminated ({error}): {how}"));
            }
        }
    }

    fn is_known(&self, name: &str) -> bool {
        self.lock().contains_key(name)
    }

    /// The sources that cannot be synced, each with the reason.
    fn not_followed(&self) -> Vec<(String, GitSourceSpec, String)> {
        let followed = self.lock();
        let why = |(name, one): (&String, &FollowedSource)| {
            let why = one.importer.as_ref().err().filter(|_| !one.stop.is_cancelled())?;
            Some((name.clone(), one.wanted.spec.clone(), why.clone()))
        };
        followed.iter().filter_map(why).collect()
    }

    async fn importer(&self, name: &str, wanted: &SourceInput) -> Result<SourceSync, String> {
        let spec = wanted.spec.clone();
        let reference = match spec.reference == GitReference::default() {
            true => Reference::Own,
            false => reference(&spec.reference)?,
        };
        let auth = self.auth(name, wanted)?;
        let mut remote =
            Remote::new(spec.url.clone(), reference, auth).map_err(|e| e.to_string())?;
        if let Some(pem) = wanted.secret.as_ref().and_then(|data| data.get(CA_KEY)) {
            remote.anchors = pki::TrustAnchors::Pem(pem.clone());
        }
        if remote.local_path().is_some() && !self.local {
            return Err("spec.url: file:// refers to a directory on the servers, which is only allowed if the main source \
                 is also local: use https:// or ssh://"
                .to_owned());
        }
        let keys = trusted_keys(&spec.verify.clone().unwrap_or_default(), None)
            .map_err(|e| format!("spec.verify.{e}"))?;
        let dir = self.dir.join(format!("{name}.git"));
        let open = move || {
            dir.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(|e| e.to_string())?;
            Mirror::open(dir, remote).map_err(|e| e.to_string())
        };
        let mirror = tokio::task::spawn_blocking(open).await.map_err(|e| e.to_string())??;
        let importer = SourceSync::new(self.store.clone(), Arc::new(mirror), name, spec, keys);
        Ok(importer
            .with_helm(self.helm.clone())
            .with_keyring(Arc::new(self.opener.keyring().for_guests())))
    }

    /// The credentials for the remote, from the source's Secret.
    fn auth(&self, name: &str, wanted: &SourceInput) -> Result<Auth, String> {
        self.remove_key(name)
            .map_err(|e| format!("cannot remove {name}.key left by an earlier release: {e}"))?;
        let Some(named) = &wanted.spec.secret else { return Ok(Auth::None) };
        let data = wanted
            .secret
            .as_ref()
            .ok_or_else(|| format!("spec.secret: Secret {named} not found (use namespace/name)"))?;
        let text = |field: &str| {
            let decoded = text::decode_lines(data.get(field)?);
            let wrong = |e| format!("spec.secret: {named}: {field}: {e}");
            Some(decoded.map(|text| text.trim_end().to_owned()).map_err(wrong))
        };
        if let Some(identity) = text("identity").transpose()? {
            let known_hosts = text("known_hosts").transpose()?.unwrap_or_default();
            let private_key = PrivateKey::Text(identity + "\n");
            return Ok(Auth::Key { private_key, passphrase: None, known_hosts });
        }
        if data.keys().eq([CA_KEY]) {
            return Ok(Auth::None);
        }
        let password = text("password")
            .transpose()?
            .ok_or_else(|| format!("spec.secret: {named} has neither `password` nor `identity`"))?;
        let user = text("username").transpose()?.unwrap_or_else(|| "git".to_owned());
        Ok(Auth::Password { user, password })
    }

    /// The current settings of a source's sync task.
    fn input_of(&self, view: &View, spec: &GitSourceSpec) -> SourceInput {
        let named = spec.secret.as_deref().and_then(|named| named.split_once('/'));
        let key = named.map(|(namespace, name)| Key::of::<Secret>(namespace, name));
        let object = key.and_then(|key| view.object(&key)).map(|object| self.opener.open(object));
        let secret = object.as_ref().and_then(|object| object.view::<Secret>());
        let data = secret.and_then(|secret| secret.data.clone());
        let data = data.map(|data| data.into_iter().map(|(name, bytes)| (name, bytes.0)).collect());
        SourceInput { spec: spec.clone(), secret: data }
    }

    /// Deletes the file in which earlier releases kept the key of a source.
    fn remove_key(&self, name: &str) -> std::io::Result<()> {
        std::fs::remove_file(self.dir.join(format!("{name}.key"))).or_else(absent)
    }

    fn remove(&self, name: &str) -> std::io::Result<()> {
        self.remove_key(name)?;
        // The other repositories that the source built on are next to its mirror.
        std::fs::remove_dir_all(self.dir.join(format!("{name}.git.bases"))).or_else(absent)?;
        std::fs::remove_dir_all(self.dir.join(format!("{name}.git.charts"))).or_else(absent)?;
        std::fs::remove_dir_all(self.dir.join(format!("{name}.git"))).or_else(absent)
    }

    /// Writes the reason why a source cannot be synced into its status, unless the status has it
    /// already.
    async fn write_status(&self, name: &str, spec: &GitSourceSpec, why: &str) {
        if !self.store.is_leader() {
            return;
        }
        let result = Err(("InvalidConfiguration", why.to_owned()));
        let command =
            update_source_status(&self.store.view(), name, spec, None, result, clock::now());
        let Ok(Some(write)) = command else { return };
        if let Err(error) = self.store.propose(vec![write]).await {
            tracing::warn!(event = "source status not written", source = name, %error);
        }
    }
}

/// Syncs a source, and writes the notes on its commits and branches.
async fn run_source(runner: SourceRunner, branches: Arc<Notify>, stop: CancellationToken) {
    let top = runner.top();
    let notes = async {
        if !top.spec.suspend {
            tokio::join!(
                top.push_notes(&stop),
                Previewer::new(top.clone()).run(branches, stop.clone())
            );
        }
    };
    tokio::join!(runner.run(stop.clone()), notes);
}

/// The sync handle of a unit, or of a source that is synced as a whole.
fn unit_or_whole(runner: &SourceRunner, name: &str) -> Result<Arc<SourceSync>, String> {
    let is_by_unit = runner.top().spec.is_by_unit() && runner.top().name == name;
    runner.importer(name).filter(|_| !is_by_unit).ok_or_else(|| {
        format!(
            "source {name} is synced by unit: name the unit that `kubectl get gitsources` lists"
        )
    })
}

fn not_synced(name: &str) -> String {
    format!("source {name} is not being synced: `kubectl describe gitsource {name}` shows why")
}

fn absent(error: std::io::Error) -> std::io::Result<()> {
    match error.kind() {
        std::io::ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    }
}
