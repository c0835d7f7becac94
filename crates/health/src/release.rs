//! The health of a Deployment that has two versions on purpose.

use canary::{Phase, Release, versions};
use model::Object;
use state::View;

use crate::value::{Health, Shortfall, WAITING, count, progress};

/// Replaces the shortfall that the Deployment's own status gives. The Deployment is at its desired
/// state from the promotion on, although the stable version stays for a while.
pub(crate) fn shortfall(
    view: &View,
    release: &Release,
    object: &Object,
    own: Option<Shortfall>,
    cause: impl FnOnce() -> Option<String>,
) -> Option<Shortfall> {
    let unavailable_since = own.as_ref().and_then(|own| own.unavailable_since);
    let is_short = || {
        versions::available(versions::newest(view, object.key()))
            < versions::canary_size(release, object)
    };
    let text = || match is_short().then(cause).flatten() {
        Some(cause) => format!("{}; {cause}", release.status),
        None => release.status.to_string(),
    };
    let shortfall = match release.status.phase {
        Phase::Promoted | Phase::Superseded => return own.filter(|_| is_short()),
        Phase::Aborted => Shortfall::failure(canary::ABORTED, text()),
        Phase::Progressing if own.as_ref().is_some_and(|own| own.reason == WAITING) => return own,
        Phase::Progressing => {
            Shortfall { reason: canary::IN_PROGRESS.to_owned(), ..Shortfall::in_progress(text()) }
        }
    };
    Some(Shortfall { unavailable_since, ..shortfall })
}

/// The health for that shortfall. The pods of both versions count as ready.
pub(crate) fn health(
    view: &View,
    object: &Object,
    shortfall: Option<Shortfall>,
    own: Health,
) -> Health {
    let available = versions::replica_sets(view, object.key())
        .map(|(set, _)| versions::available(Some(set)))
        .sum();
    let ready = own.desired.min(count(Some(available)));
    match shortfall {
        None => Health::new(own.desired, own.desired, progress(true), ""),
        Some(Shortfall { failed, reason, text, .. }) => {
            Health { ready, settled: false, is_faulty: failed, reason, message: text, ..own }
        }
    }
}
