//! A real Prometheus with the repository's rules, and the queries of the dashboards.

use std::{
    collections::BTreeMap,
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use super::{
    DEADLINE, LOOK_EVERY, Queries,
    drawing::{Series, draw},
};

pub(crate) const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/dashboards/rules.yaml");
const BOARDS: [&str; 3] = [
    concat!(env!("CARGO_MANIFEST_DIR"), "/dashboards/mainstay-workloads.json"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/dashboards/mainstay-overview.json"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/dashboards/mainstay-commit.json"),
];
/// This address is free: the node has its own network namespace.
const ADDRESS: &str = "127.0.0.1:9390";

/// The seconds that drawings of the dashboards show.
const DRAWN_SECONDS: f64 = 60.0;

/// The paths of Prometheus' programs.
pub(crate) struct Tools {
    prometheus: PathBuf,
    promtool: PathBuf,
}

/// The programs in PATH, or from the Debian package, which is fetched once into the build's
/// directory.
pub(crate) fn find() -> Option<Tools> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("prometheus");
    let there = || {
        let dirs = std::env::split_paths(&path).chain([cache.join("usr/bin")]);
        let found = dirs.map(|dir| Tools {
            prometheus: dir.join("prometheus"),
            promtool: dir.join("promtool"),
        });
        found.into_iter().find(|t| t.prometheus.is_file() && t.promtool.is_file())
    };
    if let Some(tools) = there() {
        return Some(tools);
    }
    fs::create_dir_all(&cache).ok()?;
    let fetch = "apt-get download -q prometheus >&2 && dpkg -x prometheus_*.deb . && rm *.deb";
    let fetched = Command::new("sh").current_dir(&cache).args(["-c", fetch]).status();
    if fetched.is_ok_and(|status| status.success()) { there() } else { None }
}

pub(crate) struct Prometheus {
    child: Child,
    dir: tempfile::TempDir,
}

impl Prometheus {
    pub(crate) fn start(tools: &Tools, endpoints: &BTreeMap<String, String>) -> Self {
        let targets: Vec<String> = endpoints.values().map(|url| host(url).to_owned()).collect();
        let text = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [{RULES}]\n\
             scrape_configs:\n- job_name: mainstay\n  static_configs: [{{targets: {targets:?}}}]\n"
        );
        Self::with(tools, &text)
    }

    /// With a configuration of its own.
    pub(crate) fn with(tools: &Tools, text: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("prometheus.yml");
        fs::write(&config, text).unwrap();
        let log = fs::File::create(dir.path().join("log")).unwrap();
        let child = Command::new(&tools.prometheus)
            .arg(format!("--config.file={}", config.display()))
            .arg(format!("--storage.tsdb.path={}", dir.path().join("data").display()))
            .arg(format!("--web.listen-address={ADDRESS}"))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        Self { child, dir }
    }

    /// Waits until every query has a result.
    pub(crate) async fn until_data(&self, queries: &Queries, within: Duration) {
        let deadline = Instant::now() + within;
        for (name, query) in queries {
            while self.query(query).await.is_empty() {
                let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
                assert!(Instant::now() < deadline, "no data for {name}: {query}\n{log}");
                sleep(LOOK_EVERY).await;
            }
        }
    }

    /// The series of an instant query; empty while Prometheus starts.
    async fn query(&self, query: &str) -> Vec<Value> {
        let answer = self.api(&format!("query?query={}", encoded(query))).await;
        assert_ne!(answer["status"], "error", "{query}: {answer}");
        answer["data"]["result"].as_array().cloned().unwrap_or_default()
    }

    /// Draws each dashboard with the data of the last seconds into a directory.
    pub(crate) async fn draw_boards(&self, folder: &Path) {
        fs::create_dir_all(folder).unwrap();
        for path in BOARDS.map(Path::new) {
            let board = board(path);
            let mut panels = Vec::new();
            for panel in board["panels"].as_array().unwrap() {
                let mut series = Vec::new();
                for target in panel["targets"].as_array().unwrap() {
                    let query = target["expr"].as_str().unwrap();
                    let results = match target["instant"].as_bool() {
                        Some(true) => self.query(query).await,
                        _ => self.recent(query).await,
                    };
                    let legend = target["legendFormat"].as_str().unwrap();
                    series.extend(results.iter().map(|result| Series::new(result, legend)));
                }
                panels.push(series);
            }
            let name = path.file_stem().unwrap().to_str().unwrap();
            fs::write(folder.join(format!("dashboard-{name}.svg")), draw(&board, &panels)).unwrap();
        }
    }

    /// The series of a query in the last [`DRAWN_SECONDS`].
    async fn recent(&self, query: &str) -> Vec<Value> {
        let now = self.api("query?query=time()").await["data"]["result"][0].as_f64().unwrap();
        let (begin, query) = (now - DRAWN_SECONDS, encoded(query));
        let path = format!("query_range?query={query}&start={begin}&end={now}&step=1");
        self.api(&path).await["data"]["result"].as_array().cloned().unwrap_or_default()
    }

    async fn api(&self, path: &str) -> Value {
        let text = fetch(&format!("http://{ADDRESS}/api/v1/{path}")).await;
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Waits until every rule was evaluated without an error, and the alerts of `raised` fire or
    /// wait for the end of their `for`.
    pub(crate) async fn until_rules_are_well(&self, raised: &[&str], within: Duration) {
        let deadline = Instant::now() + within;
        loop {
            let answer = self.api("rules").await;
            let rules = answer["data"]["groups"][0]["rules"].as_array().cloned();
            let rules = rules.unwrap_or_default();
            let bad = rules.iter().find(|rule| rule["health"] == "err");
            assert_eq!(bad, None, "a rule that cannot be evaluated");
            let well = rules.iter().filter(|rule| rule["health"] == "ok").count();
            let calm = raised.iter().filter(|name| {
                let rule = rules.iter().find(|rule| rule["name"] == **name);
                rule.is_none_or(|rule| rule["state"] == "inactive")
            });
            let calm: Vec<_> = calm.collect();
            if well == rules.len() && !rules.is_empty() && calm.is_empty() {
                return;
            }
            assert!(Instant::now() < deadline, "not raised: {calm:?}; {answer:#}");
            sleep(LOOK_EVERY).await;
        }
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let ended = self.child.kill().and_then(|()| self.child.wait());
        if let Err(error) = ended {
            eprintln!("prometheus: {error}");
        }
    }
}

/// A dashboard without its rows, and with values for Grafana's variables.
fn board(path: &Path) -> Value {
    let variables = [
        ("$namespace", ".*"),
        ("$source", ".*"),
        ("$__range_s", "3600"),
        ("$__range", "1h"),
        ("$__rate_interval", "1m"),
    ];
    let text = variables
        .iter()
        .fold(fs::read_to_string(path).unwrap(), |text, (name, value)| text.replace(name, value));
    let mut board: Value = serde_json::from_str(&text).unwrap();
    board["panels"].as_array_mut().unwrap().retain(|panel| panel["type"] != "row");
    board
}

/// The queries of all panels and annotations of the dashboards.
pub(crate) fn panels() -> Queries {
    let mut queries = Queries::new();
    for board in BOARDS.map(Path::new).map(board) {
        let panels =
            board["panels"].as_array().unwrap().iter().map(|one| (&one["title"], &one["targets"]));
        for (title, targets) in panels.chain([(&board["title"], &board["annotations"]["list"])]) {
            for (at, target) in targets.as_array().unwrap().iter().enumerate() {
                queries.insert(
                    format!("{}: {title} [{at}]", board["uid"]),
                    target["expr"].as_str().unwrap().to_owned(),
                );
            }
        }
    }
    assert!(queries.len() > 10, "{queries:?}");
    queries
}

/// The operands in each rule's comparison: their data must exist even when the comparison is false.
pub(crate) fn operands_of_rules() -> Queries {
    let rules: Value = serde_yaml::from_slice(&fs::read(RULES).unwrap()).unwrap();
    let mut queries = Queries::new();
    for rule in rules["groups"][0]["rules"].as_array().unwrap() {
        let (name, expr) = (rule["alert"].as_str().unwrap(), rule["expr"].as_str().unwrap());
        for (number, part) in expr.split(" and ").enumerate() {
            let compared = [" == ", " > ", " < "].iter().find_map(|sign| part.rsplit_once(sign));
            let (left, right) =
                compared.unwrap_or_else(|| panic!("{name} compares nothing: {part}"));
            queries.insert(format!("{name}, {number}"), left.to_owned());
            if right.parse::<f64>().is_err() {
                queries.insert(format!("{name}, {number}, right"), right.to_owned());
            }
        }
    }
    // This series is labelled with a commit, so it exists only while that commit is blocked.
    queries.retain(|_, query| !query.contains("mainstay_rollback_blocked"));
    queries
}

/// Runs promtool, and fails on any warning.
pub(crate) fn promtool(tools: &Tools, args: &[&str], input: &str) {
    let mut child = Command::new(&tools.promtool)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && errors.trim().is_empty(), "promtool {args:?}: {errors}");
}

fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split('/').next().unwrap()
}

/// The body of a `GET`; empty without a response.
pub(crate) async fn fetch(url: &str) -> String {
    let path = url.split_once("://").and_then(|(_, rest)| rest.split_once('/'));
    let path = path.map_or("", |(_, path)| path);
    let ask = async {
        let mut stream = TcpStream::connect(host(url)).await?;
        stream
            .write_all(format!("GET /{path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes())
            .await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        std::io::Result::Ok(text)
    };
    let text = timeout(DEADLINE, ask).await.unwrap().unwrap_or_default();
    text.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default()
}

/// The text, percent-encoded for a query parameter.
pub(crate) fn encoded(text: &str) -> String {
    let one = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' => char::from(byte).to_string(),
        other => format!("%{other:02X}"),
    };
    text.bytes().map(one).collect()
}
