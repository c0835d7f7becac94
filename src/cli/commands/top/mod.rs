//! `mainstay top`: a live view of the cluster in a terminal.
//!
//! Reads key presses and makes the same requests as the other subcommands. The event stream
//! `/mainstay/v1/changes` signals when to refresh, so an idle cluster costs nothing. One loop waits
//! for an [`Event`] and draws the screen; [`lines`], [`screen`] and [`draw`] are pure.

mod draw;
mod lines;
mod screen;

use std::{io::IsTerminal as _, sync::Arc, time::Duration};

use crossterm::event::{Event as Input, KeyEvent, KeyEventKind};
use http_body_util::BodyExt;
use hyper::Method;
use ratatui::DefaultTerminal;
use tokio::{
    sync::mpsc::{self, Receiver, Sender},
    task::JoinHandle,
};

use self::{
    lines::{Line, List},
    screen::{Effect, Screen},
};
use crate::{
    cli::{
        Error,
        client::{Client, access::Access, quoted},
        daemon::machine,
        output::text,
    },
    report::{ClusterStatus, WhyStep},
};

/// Interval between attempts to reach an unresponsive cluster.
const RETRY_EVERY: Duration = Duration::from_secs(2);

/// Lines of a log that are shown at first.
const LOG_LINES: usize = 500;

/// Events that wait to be drawn.
const EVENTS_MAX: usize = 64;

/// Watch commits, workloads, pods and nodes in the terminal
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(flatten)]
    access: Access,
}

/// The state of the cluster, and the lines of one list.
struct Answer {
    status: ClusterStatus,
    list: List,
    lines: Vec<Line>,
}

/// What the loop waits for.
enum Event {
    Key(KeyEvent),
    /// The terminal was resized.
    Size,
    /// Something changed in the cluster.
    Change,
    Answer(Result<Box<Answer>, Error>),
    /// More lines of the text.
    Text(Vec<String>),
    /// The process was signaled to terminate, or input was closed.
    End,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    if !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        return Err(Error::yours("`mainstay top` requires a terminal")
            .hint("in scripts, use `mainstay status -o json` or `mainstay tree -o json`"));
    }
    let client = Arc::new(command.access.client()?);
    // An unreachable cluster is reported before the screen changes.
    client.find_servers().await?;
    let (events, inbox) = mpsc::channel(EVENTS_MAX);
    let stop = machine::terminated().map_err(|e| Error::ours(e.to_string()))?;
    let last = events.clone();
    tokio::spawn(async move {
        stop.cancelled().await;
        last.send(Event::End).await.ok()
    });
    // This also restores the terminal after a panic.
    let terminal = ratatui::try_init()
        .map_err(|e| Error::ours(format!("cannot initialize the terminal: {e}")))?;
    let keys = events.clone();
    std::thread::spawn(move || read_keys(&keys));
    tokio::spawn(follow_changes(client.clone(), events.clone()));
    let desk = TaskRunner { client, events, loading: false, stale: false, filler: None };
    let ended = desk.work(terminal, inbox).await;
    ratatui::restore();
    ended.map_err(|e| Error::ours(format!("terminal error: {e}")))
}

/// Sends the keys, on a thread of its own, because reading them blocks.
fn read_keys(events: &Sender<Event>) {
    loop {
        let event = match crossterm::event::read() {
            Ok(Input::Key(key)) if key.kind != KeyEventKind::Release => Event::Key(key),
            Ok(Input::Resize(..)) => Event::Size,
            Ok(_) => continue,
            Err(_) => Event::End,
        };
        let is_last = matches!(event, Event::End);
        if events.blocking_send(event).is_err() || is_last {
            return;
        }
    }
}

/// Sends an event after each change of the cluster, and after each attempt to reach it again.
async fn follow_changes(client: Arc<Client>, events: Sender<Event>) {
    let mut retry = tokio::time::interval(RETRY_EVERY);
    retry.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        retry.tick().await;
        if let Ok(response) = client.open(Method::GET, "/mainstay/v1/changes").await {
            let mut body = response.into_body();
            // A comment, sent every 30 seconds, refreshes the pod ages.
            while let Some(Ok(_)) = body.frame().await {
                if events.send(Event::Change).await.is_err() {
                    return;
                }
            }
        }
        if events.send(Event::Change).await.is_err() {
            return;
        }
    }
}

/// Runs the background tasks for the screen.
struct TaskRunner {
    client: Arc<Client>,
    events: Sender<Event>,
    /// Whether a request to the cluster is in flight.
    loading: bool,
    /// Whether something changed since then.
    stale: bool,
    /// The task that fills the text.
    filler: Option<JoinHandle<()>>,
}

impl TaskRunner {
    async fn work(
        mut self,
        mut terminal: DefaultTerminal,
        mut inbox: Receiver<Event>,
    ) -> std::io::Result<()> {
        let mut screen = Screen::default();
        self.load(screen.list);
        loop {
            terminal.draw(|frame| draw::draw(&screen, frame.area(), frame.buffer_mut()))?;
            let Some(event) = inbox.recv().await else { return Ok(()) };
            if self.take(event, &mut screen) {
                return Ok(());
            }
        }
    }

    /// Handles an event; returns whether it is the last.
    fn take(&mut self, event: Event, screen: &mut Screen) -> bool {
        match event {
            Event::Key(key) => return self.act(screen.press(key), screen.list),
            Event::Size => {}
            Event::Change => self.load(screen.list),
            Event::Answer(answer) => {
                match answer {
                    Ok(answer) => screen.update(answer.status, answer.list, answer.lines),
                    Err(error) => screen.trouble = Some(error.message),
                }
                self.loading = false;
                if std::mem::take(&mut self.stale) {
                    self.load(screen.list);
                }
            }
            Event::Text(lines) => screen.append(lines),
            Event::End => return true,
        }
        false
    }

    fn act(&mut self, effect: Effect, list: List) -> bool {
        match effect {
            Effect::Nothing => {}
            Effect::Load => self.load(list),
            Effect::Why { object, namespace } => {
                self.fill(explain(self.client.clone(), object, namespace, self.events.clone()));
            }
            Effect::Log { object, namespace } => {
                self.fill(follow_log(self.client.clone(), object, namespace, self.events.clone()));
            }
            Effect::Close => self.stop_filling(),
            Effect::End => return true,
        }
        false
    }

    /// Queries the cluster, one request at a time.
    fn load(&mut self, list: List) {
        if self.loading {
            self.stale = true;
            return;
        }
        self.loading = true;
        let (client, events) = (self.client.clone(), self.events.clone());
        tokio::spawn(async move {
            let answer = load(&client, list).await.map(Box::new);
            // The loop may have ended.
            events.send(Event::Answer(answer)).await.ok()
        });
    }

    fn fill(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        self.stop_filling();
        self.filler = Some(tokio::spawn(work));
    }

    fn stop_filling(&mut self) {
        if let Some(filler) = self.filler.take() {
            filler.abort();
        }
    }
}

async fn load(client: &Client, list: List) -> Result<Answer, Error> {
    let status: ClusterStatus = client.get("/mainstay/v1/status").await?;
    let lines = match list {
        List::Commits => lines::of_commits(&client.get::<Vec<_>>("/mainstay/v1/commits").await?),
        List::Workloads => lines::of_workloads(&client.get("/mainstay/v1/tree").await?),
        List::Pods => lines::of_pods(&client.table("/api/v1/pods").await?),
        List::Nodes => lines::of_nodes(&status),
    };
    Ok(Answer { status, list, lines })
}

async fn explain(client: Arc<Client>, object: String, namespace: String, events: Sender<Event>) {
    let path =
        format!("/mainstay/v1/why?object={}&namespace={}", quoted(&object), quoted(&namespace));
    let text = match client.get::<Vec<WhyStep>>(&path).await {
        Ok(steps) => text::why(&steps),
        Err(error) => error.message,
    };
    // The loop may have ended.
    events.send(Event::Text(text.lines().map(str::to_owned).collect())).await.ok();
}

async fn follow_log(client: Arc<Client>, object: String, namespace: String, events: Sender<Event>) {
    let path = format!(
        "/mainstay/v1/logs?object={}&namespace={}&follow=true&tailLines={LOG_LINES}",
        quoted(&object),
        quoted(&namespace)
    );
    let mut body = match client.open(Method::GET, &path).await {
        Ok(response) => response.into_body(),
        Err(error) => return drop(events.send(Event::Text(vec![error.message])).await),
    };
    let mut open = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        open.extend(frame.into_data().unwrap_or_default());
        let end = open.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let complete: Vec<u8> = open.drain(..end).collect();
        let lines = String::from_utf8_lossy(&complete);
        let plain =
            |line: &str| anstream::adapter::strip_str(line).to_string().replace('\t', "    ");
        if end > 0 && events.send(Event::Text(lines.lines().map(plain).collect())).await.is_err() {
            return;
        }
    }
    // The log ended; the loop may have ended too.
    events.send(Event::Text(vec!["(end of log)".to_owned()])).await.ok();
}

#[cfg(test)]
mod tests;
