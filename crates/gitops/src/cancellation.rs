//! Stops the rendering for a request when nobody waits for its response anymore.

use tokio_util::sync::CancellationToken;

tokio::task_local! {
    static CANCELLATION: CancellationToken;
}

/// Runs `work`. Once the returned future is dropped, the threads and the Helm processes that render
/// for it stop too.
pub async fn cancel_on_drop<T>(work: impl Future<Output = T>) -> T {
    let token = CancellationToken::new();
    let _guard = token.clone().drop_guard();
    CANCELLATION.scope(token, work).await
}

/// The token of the surrounding [`cancel_on_drop`]; elsewhere, one that is never canceled.
pub(crate) fn current() -> CancellationToken {
    CANCELLATION.try_with(Clone::clone).unwrap_or_default()
}
