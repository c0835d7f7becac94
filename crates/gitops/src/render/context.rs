//! Everything besides its files that the rendering of a commit depends on.

use std::sync::Arc;

use delivery::{release_hooks::record_owner, source_policy};
use helm::{Charts, Cluster, Mode};
use kinds::GitSourceSpec;
use model::Key;
use sops::Keyring;
use state::View;
use tokio_util::sync::CancellationToken;

use super::remote_bases::RemoteBases;
use crate::{cancellation, error::Error};

/// Decides whether a source may use a verb on a key.
type Permissions = Arc<dyn Fn(&str, &Key) -> bool + Send + Sync>;

/// A source and the cluster at one revision.
#[derive(Clone)]
pub(crate) struct RenderContext {
    pub(crate) view: View,
    pub(crate) source: String,
    pub(crate) spec: GitSourceSpec,
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) bases: RemoteBases,
    pub(crate) charts: Arc<Charts>,
    pub(crate) mode: Mode,
    /// Ends the rendering early.
    pub(crate) cancellation: CancellationToken,
    permissions: Permissions,
}

impl RenderContext {
    /// The context for commits that are applied.
    pub(crate) fn new(
        view: &View,
        source: &str,
        spec: GitSourceSpec,
        keyring: Arc<Keyring>,
        bases: RemoteBases,
        charts: Arc<Charts>,
    ) -> Self {
        let (view, source) = (view.clone(), source.to_owned());
        let permissions = {
            let (view, source, spec) = (view.clone(), source.clone(), spec.clone());
            Arc::new(move |verb: &str, key: &Key| {
                source_policy::may_access(&view, &source, &spec, verb, key)
            })
        };
        Self {
            view,
            source,
            spec,
            keyring,
            bases,
            charts,
            mode: Mode::Apply,
            cancellation: cancellation::current(),
            permissions,
        }
    }

    /// An error once the rendering is canceled.
    pub(crate) fn check_cancelled(&self) -> Result<(), Error> {
        if self.cancellation.is_cancelled() { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// The context for a directory of the main source of an empty cluster, without the network.
    #[cfg(test)]
    pub(crate) fn of_test(root: &str, keyring: Arc<Keyring>, bases: RemoteBases) -> Self {
        let charts =
            Charts::new(helm::Helm::default(), helm::Store("".into()), helm::Network::Offline);
        let spec = GitSourceSpec { path: root.to_owned(), ..GitSourceSpec::default() };
        Self::new(
            state::State::default().view(),
            state::MAIN_SOURCE,
            spec,
            keyring,
            bases,
            Arc::new(charts),
        )
    }

    /// The same context, for commits that anyone may have written.
    pub(crate) fn for_preview(self) -> Self {
        Self { mode: Mode::Preview, ..self }
    }

    /// What charts see.
    pub(crate) fn cluster(&self) -> Cluster<'_> {
        let source = record_owner(&self.view, &self.source);
        Cluster { view: &self.view, source, keyring: &self.keyring, may: &*self.permissions }
    }
}
