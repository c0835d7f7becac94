//! The bodies of requests and answers. The proxy passes them on piece by piece, and enforces limits
//! of size and time.

use std::{
    error::Error,
    fmt,
    pin::Pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use http_body_util::Full;
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use tokio::{
    sync::mpsc,
    time::{Instant, Sleep, sleep},
};

use super::pool::Lease;

/// The body of an answer.
pub(super) enum Answer {
    /// A text of the proxy itself.
    Words(Full<Bytes>),
    /// The body that a pod sends.
    Pod(FromPod),
}

impl Answer {
    pub(super) fn words(text: impl Into<Bytes>) -> Self {
        Self::Words(Full::new(text.into()))
    }
}

impl Body for Answer {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            Self::Words(words) => Pin::new(words).poll_frame(cx).map_err(|never| match never {}),
            Self::Pod(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Words(words) => words.is_end_stream(),
            Self::Pod(body) => body.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Words(words) => words.size_hint(),
            Self::Pod(body) => body.body.size_hint(),
        }
    }
}

/// A piece of a body, or an error.
type FrameResult = Result<Frame<Bytes>, Box<dyn Error + Send + Sync>>;

/// The body that a pod sends; an error when the pod is silent for too long.
pub(super) struct FromPod {
    body: Incoming,
    /// The connection that brings the body; `None` if another task reads from it.
    lease: Option<Lease>,
    silence_max: Duration,
    /// Runs while the pod is silent.
    deadline: Option<Pin<Box<Sleep>>>,
    is_silent: bool,
}

impl FromPod {
    pub(super) fn new(body: Incoming, lease: Option<Lease>, silence_max: Duration) -> Self {
        Self { body, lease, silence_max, deadline: None, is_silent: false }
    }

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<FrameResult>> {
        let Self { body, lease, .. } = &mut *self;
        let mut next = |cx: &mut Context<'_>| Pin::new(&mut *body).poll_frame(cx);
        let frame = match lease {
            Some(lease) => lease.poll_for(cx, next),
            None => next(cx),
        };
        if let Poll::Ready(frame) = frame {
            self.is_silent = false;
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        let silence_max = self.silence_max;
        let is_new = !std::mem::replace(&mut self.is_silent, true);
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(silence_max)));
        if is_new {
            deadline.as_mut().reset(Instant::now() + silence_max);
        }
        ready!(deadline.as_mut().poll(cx));
        Poll::Ready(Some(Err("the pod was silent for too long".into())))
    }
}

/// Most pieces of a body that wait for the slow receiver of a copy. Beyond that, the copy breaks
/// off.
const PIECES_MAX: usize = 64;

/// A piece of a body for the receiver of a copy; `None` is the end of the body.
type Piece = Option<Bytes>;

/// The source of a request's body.
enum Source {
    Client(Incoming),
    /// A copy of a client's body; incomplete when the sender is dropped before the end.
    Copy {
        pieces: mpsc::Receiver<Piece>,
        is_over: bool,
    },
}

impl Source {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<FrameResult>> {
        match self {
            Self::Client(body) => {
                Pin::new(body).poll_frame(cx).map(|frame| frame.map(|f| f.map_err(Into::into)))
            }
            Self::Copy { is_over: true, .. } => Poll::Ready(None),
            Self::Copy { pieces, is_over } => Poll::Ready(match ready!(pieces.poll_recv(cx)) {
                Some(Some(bytes)) => Some(Ok(Frame::data(bytes))),
                Some(None) => {
                    *is_over = true;
                    None
                }
                None => Some(Err("the copy is not complete".into())),
            }),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Client(body) => body.is_end_stream(),
            Self::Copy { is_over, .. } => *is_over,
        }
    }
}

/// The body that a client sends; records the progress of the request.
pub(super) struct FromClient {
    body: Source,
    /// The receivers of copies.
    copies: Vec<mpsc::Sender<Piece>>,
    /// The bytes that the client may still send.
    left: u64,
    progress: Arc<Progress>,
}

/// The time of a request's last progress, and the state of its body.
#[derive(Debug)]
pub(super) struct Progress {
    at: Mutex<Instant>,
    is_too_large: AtomicBool,
    is_sent: AtomicBool,
}

impl Progress {
    pub(super) fn new() -> Arc<Self> {
        let (is_too_large, is_sent) = (AtomicBool::new(false), AtomicBool::new(false));
        Arc::new(Self { at: Mutex::new(Instant::now()), is_too_large, is_sent })
    }

    /// Whether the client sent more bytes than the limit allows.
    pub(super) fn is_too_large(&self) -> bool {
        self.is_too_large.load(Ordering::Relaxed)
    }

    /// Whether the endpoint has the whole body, or will get no more of it.
    pub(super) fn is_sent(&self) -> bool {
        self.is_sent.load(Ordering::Relaxed)
    }

    fn touch(&self) {
        *self.at.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// Returns when the request has made no progress for the time `max`. The alarm may ring early,
    /// and is only set anew when it rings or when it would ring too late.
    pub(super) async fn stalled(&self, max: Duration, mut alarm: Pin<&mut Sleep>) {
        loop {
            let until = *self.at.lock().unwrap_or_else(PoisonError::into_inner) + max;
            if until <= Instant::now() {
                return;
            }
            if alarm.is_elapsed() || alarm.deadline() > until {
                alarm.as_mut().reset(until);
            }
            alarm.as_mut().await;
        }
    }
}

impl FromClient {
    /// A body of at most `bytes_max` bytes; a larger body ends with an error.
    pub(super) fn new(body: Incoming, bytes_max: Option<u64>, progress: Arc<Progress>) -> Self {
        let (body, copies) = (Source::Client(body), Vec::new());
        Self { body, copies, left: bytes_max.unwrap_or(u64::MAX), progress }
    }

    /// No body.
    pub(super) fn empty(progress: Arc<Progress>) -> Self {
        let body = Source::Copy { pieces: mpsc::channel(1).1, is_over: true };
        Self { body, copies: Vec::new(), left: 0, progress }
    }

    /// A copy of this body, from the next piece on.
    pub(super) fn copy(&mut self, progress: Arc<Progress>) -> Self {
        let (sender, pieces) = mpsc::channel(PIECES_MAX);
        let is_over = self.body.is_end_stream();
        self.copies.push(sender);
        let body = Source::Copy { pieces, is_over };
        Self { body, copies: Vec::new(), left: u64::MAX, progress }
    }

    /// Sends a piece to all copies, and the end after the last piece.
    fn pass_on(&mut self, piece: Option<&Bytes>) {
        let is_over = piece.is_none() || self.body.is_end_stream();
        self.copies.retain(|copy| {
            let end = is_over.then_some(None);
            let mut pieces = piece.cloned().map(Some).into_iter().chain(end);
            // The copy of a receiver without room breaks off.
            let is_behind = pieces.any(|piece| copy.try_send(piece).is_err());
            !is_behind && !is_over
        });
    }
}

impl Body for FromClient {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = ready!(self.body.poll_frame(cx));
        self.progress.touch();
        let bytes = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        if !self.copies.is_empty() {
            match &frame {
                Some(Ok(_)) if bytes.is_none() && !self.body.is_end_stream() => {}
                Some(Err(_)) => self.copies.clear(),
                _ => self.pass_on(bytes),
            }
        }
        match self.left.checked_sub(bytes.map_or(0, Bytes::len) as u64) {
            Some(left) => self.left = left,
            None => {
                self.progress.is_too_large.store(true, Ordering::Relaxed);
                return Poll::Ready(Some(Err("the body is too large".into())));
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            Source::Client(body) => body.size_hint(),
            Source::Copy { is_over: true, .. } => SizeHint::with_exact(0),
            Source::Copy { .. } => SizeHint::default(),
        }
    }
}

impl Drop for FromClient {
    fn drop(&mut self) {
        self.progress.is_sent.store(true, Ordering::Relaxed);
    }
}

impl fmt::Debug for FromClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FromClient").finish_non_exhaustive()
    }
}
