//! Relays one terminal session between a browser and a process.

use std::time::Duration;

use axum::{
    body::Bytes,
    extract::ws::{Message, WebSocket},
};
use futures_util::{SinkExt, StreamExt, stream::SplitStream};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message as ProgramMessage, protocol::Role},
};

use super::screen::{Screen, Size};
use crate::streams::IDLE_MAX;

/// Time between two frames: about 30 a second.
const PAUSE: Duration = Duration::from_millis(33);

/// Maximum output bytes between two frames. A process that writes more is throttled, so that `yes`
/// cannot keep a server busy.
const FRAME_BYTES_MAX: usize = 128 << 10;

/// Messages to the program that wait while it does not read.
const INPUTS_MAX: usize = 64;

/// Time for the browser to close the connection after the last message.
const LINGER: Duration = Duration::from_secs(5);

/// The channels of Kubernetes' exec protocol.
const STDIN: u8 = 0;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;

/// A message from the browser.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum PageMessage {
    Input(String),
    Paste(String),
    Size(u16, u16),
}

/// What happens next in a session.
enum Event {
    /// The browser sent a message.
    Page(Message),
    /// The process wrote output or exited.
    Program(ProgramMessage),
    /// A frame is due.
    Frame,
    /// The browser disconnected, or the terminal was idle for hours.
    Over,
    /// The node is no longer responding.
    Lost,
}

/// Sends the browser the reason why the terminal cannot be opened.
pub(super) async fn refuse(mut page: WebSocket, reason: &str) {
    if send(&mut page, &json!({ "end": reason })).await.is_ok() {
        close(&mut page).await;
    }
}

/// Relays a terminal until its process exits or the browser disconnects.
pub(super) async fn run(page: WebSocket, program: Upgraded, size: Size) {
    let program = TokioIo::new(program);
    let program = WebSocketStream::from_raw_socket(program, Role::Client, None).await;
    let (mut to_program, program) = program.split();
    let (input, mut inputs) = mpsc::channel(INPUTS_MAX);
    // Runs concurrently with the session, so that a process that does not read can still write.
    let feeding = async {
        while let Some(message) = inputs.recv().await {
            if to_program.send(ProgramMessage::Binary(message)).await.is_err() {
                break;
            }
        }
        // The last output of the program may still come.
        std::future::pending().await
    };
    let screen = Screen::new(size);
    let (written, framed) = (0, Instant::now());
    let mut session = Session { page, program, input, screen, written, framed, due: None };
    session.resize(size);
    let end = tokio::select! {
        end = session.carry() => end,
        end = feeding => end,
    };
    if let Some(end) = end {
        session.finish(&end).await;
    }
}

/// One terminal.
struct Session {
    page: WebSocket,
    program: SplitStream<WebSocketStream<TokioIo<Upgraded>>>,
    /// Messages to the program.
    input: mpsc::Sender<Bytes>,
    screen: Screen,
    /// Bytes of the program since the last frame.
    written: usize,
    /// The time of the last frame.
    framed: Instant,
    /// The time of the next frame; `None` when nothing changed.
    due: Option<Instant>,
}

impl Session {
    /// Returns how the process exited; `None` if the user has left.
    async fn carry(&mut self) -> Option<String> {
        let mut idle_at = Instant::now() + IDLE_MAX;
        loop {
            match self.next(idle_at).await {
                Event::Page(message) => self.take(&message),
                Event::Program(message) => {
                    if let Some(end) = self.show(&message.into_data()) {
                        return Some(end);
                    }
                }
                Event::Frame => {
                    self.send_frame().await.ok()?;
                    continue;
                }
                Event::Over => return None,
                Event::Lost => return Some("the connection to the node was closed".to_owned()),
            }
            idle_at = Instant::now() + IDLE_MAX;
        }
    }

    async fn next(&mut self, idle_at: Instant) -> Event {
        // A key may need two messages: itself, and the reply to a terminal query.
        let takes_keys = self.input.capacity() > 1;
        let has_disk_space = self.written < FRAME_BYTES_MAX;
        tokio::select! {
            message = self.page.recv(), if takes_keys => match message {
                Some(Ok(message)) => Event::Page(message),
                _ => Event::Over,
            },
            message = self.program.next(), if has_disk_space => match message {
                Some(Ok(message)) => Event::Program(message),
                _ => Event::Lost,
            },
            () = sleep_until(self.due.unwrap_or(idle_at)) => match self.due {
                Some(_) => Event::Frame,
                None => Event::Over,
            },
        }
    }

    /// Handles a message from the browser.
    fn take(&mut self, message: &Message) {
        let Message::Text(text) = message else { return };
        match serde_json::from_str(text) {
            Ok(PageMessage::Input(text)) => self.tell(STDIN, self.screen.key(&text).as_bytes()),
            Ok(PageMessage::Paste(text)) => self.tell(STDIN, self.screen.paste(&text).as_bytes()),
            Ok(PageMessage::Size(columns, rows)) => self.resize(Size::new(columns, rows)),
            Err(error) => tracing::debug!(event = "message of a page not understood", %error),
        }
    }

    fn resize(&mut self, size: Size) {
        self.screen.resize(size);
        let size = json!({ "Width": size.columns, "Height": size.rows });
        self.tell(RESIZE, size.to_string().as_bytes());
        self.changed();
    }

    /// Sends bytes to the program.
    fn tell(&self, channel: u8, bytes: &[u8]) {
        let message = [&[channel], bytes].concat();
        if self.input.try_send(message.into()).is_err() {
            tracing::debug!(event = "input dropped: the program does not read");
        }
    }

    /// Handles a message from the process; returns how it exited.
    fn show(&mut self, message: &[u8]) -> Option<String> {
        let (&channel, bytes) = message.split_first()?;
        if channel == STATUS {
            return Some(ending(bytes));
        }
        self.written += bytes.len();
        let reply = self.screen.write(bytes);
        if !reply.is_empty() {
            self.tell(STDIN, &reply);
        }
        self.changed();
        None
    }

    fn changed(&mut self) {
        self.due.get_or_insert((self.framed + PAUSE).max(Instant::now()));
    }

    async fn send_frame(&mut self) -> Result<(), axum::Error> {
        (self.written, self.framed, self.due) = (0, Instant::now(), None);
        let scrolled = self.screen.scrolled();
        if !scrolled.is_empty() {
            send(&mut self.page, &json!({ "scrolled": scrolled })).await?;
        }
        match self.screen.frame() {
            Some(frame) => send(&mut self.page, &json!(frame)).await,
            None => Ok(()),
        }
    }

    async fn finish(mut self, end: &str) {
        if self.send_frame().await.is_ok() {
            refuse(self.page, end).await;
        }
    }
}

async fn send(page: &mut WebSocket, message: &Value) -> Result<(), axum::Error> {
    page.send(Message::text(message.to_string())).await
}

/// Closes the WebSocket, and gives the browser time to read the last message.
async fn close(page: &mut WebSocket) {
    let closing = async {
        if page.send(Message::Close(None)).await.is_ok() {
            while let Some(Ok(_)) = page.recv().await {}
        }
    };
    if timeout(LINGER, closing).await.is_err() {
        tracing::debug!(event = "terminal not closed by its page");
    }
}

/// How a process exited, from the final status of Kubernetes' exec protocol.
fn ending(status: &[u8]) -> String {
    let status: Value = serde_json::from_slice(status).unwrap_or_default();
    let causes = status["details"]["causes"].as_array().into_iter().flatten();
    let mut codes = causes.filter(|cause| cause["reason"] == "ExitCode");
    match (status["status"].as_str(), codes.find_map(|cause| cause["message"].as_str())) {
        (Some("Success"), _) => "exit code 0".to_owned(),
        (_, Some(code)) => format!("exit code {code}"),
        _ => status["message"].as_str().unwrap_or("the process exited").to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_status_becomes_an_exit_code_or_error_message() {
        let of = |status: Value| ending(status.to_string().as_bytes());
        assert_eq!(of(json!({ "status": "Success" })), "exit code 0");
        let causes = json!([{ "reason": "ExitCode", "message": "7" }]);
        let failure = json!({ "status": "Failure", "details": { "causes": causes } });
        assert_eq!(of(failure), "exit code 7");
        let text = "the container is not running";
        assert_eq!(of(json!({ "status": "Failure", "message": text })), text);
    }

    #[test]
    fn browser_input_and_resize_messages_are_parsed() {
        let read = |text: &str| serde_json::from_str::<PageMessage>(text).map(|m| format!("{m:?}"));
        assert_eq!(read(r#"{"input":"ls\r"}"#).unwrap(), r#"Input("ls\r")"#);
        assert_eq!(read(r#"{"size":[80,24]}"#).unwrap(), "Size(80, 24)");
        assert!(read(r#"{"size":[-1,24]}"#).is_err() && read("[]").is_err());
    }
}
