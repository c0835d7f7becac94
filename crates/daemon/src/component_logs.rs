//! The latest log lines of this process, grouped by the component that wrote them: these are the
//! logs of the components' pods in `kube-system`.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, Write},
    sync::{LazyLock, Mutex, PoisonError},
    time::SystemTime,
};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::{Path, Query},
    http::{StatusCode, Uri},
    response::{Html, IntoResponse, Response},
    routing::get,
};
use controllers::cluster::mirror_pod::LOGS_PATH;
use futures_util::stream;
use model::Timestamp;
use serde::Deserialize;
use streaming::{Source, log::Filter};
use tokio::sync::watch;
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

use crate::host;

/// Maximum lines kept per component: a few days in a quiet cluster, a few minutes in an unhealthy
/// one.
const LINES_MAX: usize = 1000;

/// The component for each module's lines; the first match wins.
const MODULES: [(&str, &str); 11] = [
    ("agent::network::dns", "coredns"),
    ("agent::network", "kube-proxy"),
    ("ingress", "kube-proxy"),
    // Kubernetes has no pod for the agent's other work; it is served only below `/logs/`.
    ("agent", "kubelet"),
    ("apiserver", "kube-apiserver"),
    ("server::http::listen", "kube-apiserver"),
    ("server::membership::join", "kube-apiserver"),
    ("openraft", "etcd"),
    ("raft", "etcd"),
    ("server::leader_tasks::controller_manager", "kube-scheduler"),
    ("", "kube-controller-manager"),
];

/// The lines of the whole process, which has only one log.
static LINES: LazyLock<Lines> = LazyLock::new(Lines::default);

struct Lines {
    by_part: Mutex<BTreeMap<&'static str, PartLines>>,
    /// The number of written lines; each change wakes the readers that follow a log.
    written: watch::Sender<u64>,
}

#[derive(Default)]
struct PartLines {
    /// The lines, each with its number; the text begins with the time.
    last: VecDeque<(u64, Bytes)>,
}

impl Default for Lines {
    fn default() -> Self {
        Self { by_part: Mutex::default(), written: watch::Sender::new(0) }
    }
}

impl Lines {
    fn push(&self, part: &'static str, at: Timestamp, text: &[u8]) {
        // A panic while the lock is held leaves no partial lines.
        let mut parts = self.by_part.lock().unwrap_or_else(PoisonError::into_inner);
        let number = *self.written.borrow() + 1;
        let lines = &mut parts.entry(part).or_default().last;
        lines.push_back((number, [format!("{at} ").as_bytes(), text].concat().into()));
        if lines.len() > LINES_MAX {
            lines.pop_front();
        }
        self.written.send_replace(number);
    }

    /// A component's lines after the given line number, and the number of the last line.
    fn after(&self, part: &str, number: u64) -> (Vec<Bytes>, u64) {
        let parts = self.by_part.lock().unwrap_or_else(PoisonError::into_inner);
        let all = parts.get(part).into_iter().flat_map(|lines| &lines.last);
        let fresh: Vec<_> = all.filter(|(at, _)| *at > number).cloned().collect();
        let last = fresh.last().map_or(number, |(at, _)| *at);
        (fresh.into_iter().map(|(_, line)| line).collect(), last)
    }
}

/// Groups log lines by the component that wrote them.
pub struct ByPart;

/// Writes the lines of one component.
pub struct PartWriter(&'static str);

impl<'a> MakeWriter<'a> for ByPart {
    type Writer = PartWriter;

    fn make_writer(&'a self) -> PartWriter {
        PartWriter(part_of(""))
    }

    fn make_writer_for(&'a self, line: &Metadata<'_>) -> PartWriter {
        PartWriter(part_of(line.target()))
    }
}

impl Write for PartWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LINES.push(self.0, host::now(), line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn part_of(module: &str) -> &'static str {
    let is_in = |of: &str| {
        let rest = module.strip_prefix(of);
        of.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    MODULES.iter().find(|(of, _)| is_in(of)).map_or("", |(_, part)| part)
}

/// The options of a log request; the names are the kubelet's.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LogQuery {
    follow: bool,
    previous: bool,
    timestamps: bool,
    tail_lines: Option<usize>,
    since_seconds: Option<u32>,
    since_time: Option<String>,
    limit_bytes: Option<u64>,
}

/// Serves the logs of this process's components.
pub fn router() -> Router {
    let path = format!("{LOGS_PATH}{{part}}");
    let lines = get(|Path(part): Path<String>, uri: Uri| async move { log(&part, &uri) });
    Router::new().route(&path, lines).route("/logs/", get(index)).route("/logs/{name}", get(file))
}

/// `/logs/` lists the components. The kubelet lists `/var/log` here, which would expose the host's
/// logs to every scraper with `get nodes/proxy`.
async fn index() -> Html<String> {
    let parts = LINES.by_part.lock().unwrap_or_else(PoisonError::into_inner);
    let links = String::from_iter(
        parts.keys().map(|part| format!("<a href=\"{part}.log\">{part}.log</a>\n")),
    );
    Html(format!("<pre>\n{links}</pre>\n"))
}

async fn file(Path(name): Path<String>, uri: Uri) -> Response {
    match MODULES.iter().find(|(_, part)| name.strip_suffix(".log") == Some(part)) {
        Some((_, part)) => {
            ([("content-type", "text/plain; charset=utf-8")], log(part, &uri)).into_response()
        }
        None => (StatusCode::NOT_FOUND, "log not found; /logs/ lists the logs of this node")
            .into_response(),
    }
}

/// The response with a component's log.
fn log(part: &str, uri: &Uri) -> Response {
    let Ok(Query(query)) = Query::<LogQuery>::try_from_uri(uri) else {
        return (StatusCode::BAD_REQUEST, "invalid log options").into_response();
    };
    if query.previous {
        let text = format!("previous terminated container {part:?} not found");
        return (StatusCode::BAD_REQUEST, text).into_response();
    }
    let filter = query.filter();
    let (mut lines, last) = LINES.after(part, 0);
    let skipped = query.tail_lines.map_or(0, |tail| lines.len().saturating_sub(tail));
    lines.drain(..skipped);
    let reader = Reader {
        part: part.to_owned(),
        last,
        lines: lines.into(),
        filter,
        follow: query.follow,
        written: LINES.written.subscribe(),
    };
    let bytes = stream::unfold(reader, |mut reader| async {
        let line = reader.next().await?;
        Some((Ok::<_, io::Error>(line), reader))
    });
    Body::from_stream(bytes).into_response()
}

impl LogQuery {
    fn filter(&self) -> Filter {
        let ago = |seconds: u32| host::now().plus_seconds(-i64::from(seconds));
        let at = |text: &String| {
            let time =
                time::OffsetDateTime::parse(text, &time::format_description::well_known::Rfc3339);
            let time = SystemTime::from(time.ok()?);
            let since = time.duration_since(SystemTime::UNIX_EPOCH).ok()?;
            Some(Timestamp(i64::try_from(since.as_millis()).ok()?))
        };
        let since = self.since_seconds.map(ago).or(self.since_time.as_ref().and_then(at));
        // Every stored line begins with its time, which is removed unless it was requested.
        let since = since.or(Some(Timestamp(i64::MIN)));
        Filter { since, timestamps: self.timestamps, only: None, limit_bytes: self.limit_bytes }
    }
}

/// A reader of a component's log.
struct Reader {
    part: String,
    /// The number of the last line that was read.
    last: u64,
    lines: VecDeque<Bytes>,
    filter: Filter,
    follow: bool,
    written: watch::Receiver<u64>,
}

impl Reader {
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(line) = self.lines.pop_front() {
                return self.filter.pass(Source::Stderr, &line).map(Bytes::copy_from_slice);
            }
            if !self.follow || self.written.changed().await.is_err() {
                return None;
            }
            let (fresh, last) = LINES.after(&self.part, self.last);
            (self.lines, self.last) = (fresh.into(), last);
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;

    use super::*;

    #[test]
    fn log_modules_map_to_kubernetes_components() {
        for (module, part) in [
            ("apiserver::resources", "kube-apiserver"),
            ("raft::node", "etcd"),
            ("gitops::apply", "kube-controller-manager"),
            ("server::leader_tasks::controller_manager", "kube-scheduler"),
            ("agent::network::dns", "coredns"),
            ("agent::networks", "kubelet"),
            ("agent::runtime::docker", "kubelet"),
        ] {
            assert_eq!(part_of(module), part, "{module}");
        }
    }

    async fn read(part: &str, query: &str) -> String {
        let answer = log(part, &format!("/?{query}").parse().unwrap());
        let bytes = to_bytes(answer.into_body(), usize::MAX).await.unwrap();
        String::from_utf8(bytes.to_vec()).unwrap()
    }

    #[tokio::test]
    async fn a_log_is_cut_to_what_was_asked_for() {
        let part = "a part of this test";
        for (at, text) in [(0, "one\n"), (1000, "two\n"), (2000, "three\n")] {
            LINES.push(part, Timestamp(at), text.as_bytes());
        }
        assert_eq!(read(part, "").await, "one\ntwo\nthree\n");
        assert_eq!(read(part, "tailLines=1").await, "three\n");
        assert_eq!(read(part, "limitBytes=5").await, "one\nt");
        assert_eq!(read(part, "sinceTime=1970-01-01T00:00:01Z").await, "two\nthree\n");
        assert!(read(part, "timestamps=true&tailLines=1").await.starts_with("1970-01-01T00:00:02"));
        assert!(read(part, "previous=true").await.contains("not found"));
        assert_eq!(read("another part", "").await, "");
    }

    /// A followed log streams new lines, and only those of its own component.
    #[tokio::test]
    async fn followed_component_log_streams_only_its_own_new_lines() {
        let part = "a part that is followed";
        LINES.push(part, Timestamp(0), b"before\n");
        let answer = log(part, &"/?follow=true&tailLines=0".parse().unwrap());
        LINES.push("its neighbour", Timestamp(0), b"not this\n");
        LINES.push(part, Timestamp(0), b"after\n");
        let mut stream = answer.into_body().into_data_stream();
        let next = futures_util::StreamExt::next(&mut stream).await.unwrap().unwrap();
        assert_eq!(next, "after\n");
    }

    #[tokio::test]
    async fn node_logs_are_those_of_the_components() {
        LINES.push("kubelet", Timestamp(0), b"started\n");
        assert!(index().await.0.contains(">kubelet.log<"));
        for (name, code) in [("kubelet.log", 200), ("auth.log", 404)] {
            assert_eq!(file(Path(name.to_owned()), Uri::default()).await.status(), code);
        }
    }
}
