//! A task that its user runs, in place of the runtime.
//!
//! hyper's client is a task that reads and writes, with channels to the sender of a request. On the
//! runtime, each message over these would wake one of the two. So the task runs within the request,
//! and only what happens while the request waits goes through the runtime.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::{FutureExt, future::BoxFuture, task::AtomicWaker};
use tokio::task::coop;

/// Maximum number of rounds of one poll: then other connections of the thread have their turn.
const ROUNDS_MAX: usize = 4;

/// A future that is polled when it has work and a caller is waiting for it.
pub(super) struct InlineTask {
    /// `None` after its end.
    future: Option<BoxFuture<'static, ()>>,
    signal: Arc<Signal>,
    waker: Waker,
}

struct Signal {
    has_work: AtomicBool,
    /// The task that waits; none while it runs.
    user: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.has_work.store(true, Ordering::Release);
        self.user.wake();
    }
}

impl InlineTask {
    pub(super) fn new(future: impl Future<Output = ()> + Send + 'static) -> Self {
        let signal = Arc::new(Signal { has_work: true.into(), user: AtomicWaker::new() });
        Self { future: Some(future.boxed()), waker: signal.clone().into(), signal }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.future.is_none()
    }

    /// Does the work that needs no wait.
    pub(super) fn run(&mut self) {
        if self.signal.has_work.swap(false, Ordering::AcqRel)
            && let Some(future) = &mut self.future
            && future.poll_unpin(&mut Context::from_waker(&self.waker)).is_ready()
        {
            self.future = None;
        }
    }

    /// Runs the task to its end.
    pub(super) fn poll_end(&mut self, cx: &Context<'_>) -> Poll<()> {
        self.poll_for(cx, |_, has_ended| if has_ended { Poll::Ready(()) } else { Poll::Pending })
    }

    /// Runs the task until `result` is ready. Only the task, or its completion, may make it ready:
    /// `result` gets a context with a no-op waker, and whether the task has finished.
    pub(super) fn poll_for<T>(
        &mut self,
        cx: &Context<'_>,
        mut result: impl FnMut(&mut Context<'_>, bool) -> Poll<T>,
    ) -> Poll<T> {
        for _ in 0..ROUNDS_MAX {
            self.run();
            let found = result(&mut Context::from_waker(Waker::noop()), self.has_ended());
            if found.is_ready() {
                return found;
            }
            if !coop::has_budget_remaining() {
                // tokio's channels now withhold a ready value, and have not woken any task for it.
                break;
            }
            self.signal.user.register(cx.waker());
            if !self.signal.has_work.load(Ordering::Acquire) {
                return Poll::Pending;
            }
            self.signal.user.take();
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, time::Duration};

    use tokio::{sync::oneshot, time::timeout};

    use super::*;

    /// Must not happen: a request waits forever, because its task used up the runtime's budget just
    /// when it had the response.
    #[tokio::test]
    async fn inline_task_result_arrives_even_when_the_coop_budget_is_exhausted() {
        for steps in 0..300 {
            let (tell, mut answer) = oneshot::channel();
            let mut task = InlineTask::new(async move {
                for _ in 0..steps {
                    coop::consume_budget().await;
                }
                tell.send(steps).unwrap();
            });
            let user = poll_fn(move |cx| task.poll_for(cx, |cx, _| answer.poll_unpin(cx)));
            let found = timeout(Duration::from_secs(30), tokio::spawn(user)).await;
            assert_eq!(found.unwrap().unwrap(), Ok(steps));
        }
    }
}
