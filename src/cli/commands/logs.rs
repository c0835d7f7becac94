//! `mainstay logs <pod|deployment/x>`

use http_body_util::BodyExt;
use hyper::Method;

use crate::{
    apiserver::cli_routes::POD_HEADER,
    cli::{
        Common, Error,
        client::{Client, quoted, scope::ObjectNamespace},
        output,
        output::Format,
    },
};

/// Print the logs of a container
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Pod name, or kind and name such as pod/web-1 or deployment/web
    object: String,
    #[command(flatten)]
    namespace: ObjectNamespace,
    /// Container name. Defaults to the first container
    #[arg(short, long)]
    container: Option<String>,
    /// Stream new log lines
    #[arg(short, long)]
    follow: bool,
    /// Number of recent lines to show
    #[arg(long)]
    tail: Option<u32>,
    /// Print the logs of the container's previous instance
    #[arg(short, long)]
    previous: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let response = client.open(Method::GET, &path(&client, command)).await?;
    if let Some(pod) = response.headers().get(POD_HEADER).and_then(|v| v.to_str().ok())
        && command.object.contains("deploy")
    {
        output::say(&format!("using pod/{pod}"));
    }
    let mut body = response.into_body();
    let mut lines = Lines::default();
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|e| Error::ours(format!("the log stream was interrupted: {e}")))?;
        if let Ok(data) = frame.into_data() {
            lines.push(command.common.output, &data)?;
        }
    }
    lines.end(command.common.output)
}

fn path(client: &Client, command: &Command) -> String {
    let mut path =
        format!("/mainstay/v1/logs?{}", command.namespace.query(client, &command.object));
    if let Some(container) = &command.container {
        path += &format!("&container={}", quoted(container));
    }
    if let Some(lines) = command.tail {
        path += &format!("&tailLines={lines}");
    }
    path + &format!("&follow={}&previous={}", command.follow, command.previous)
}

/// Buffers an incomplete line.
#[derive(Default)]
struct Lines(Vec<u8>);

/// Longest line that is kept together; a longer one is printed in pieces.
const LINE_BYTES_MAX: usize = 1 << 20;

impl Lines {
    /// Text is printed as it comes; JSON and YAML have one string for each line, so that a reader
    /// can parse the stream.
    fn push(&mut self, format: Format, data: &[u8]) -> Result<(), Error> {
        if format == Format::Text {
            return output::write(data);
        }
        for byte in data {
            if *byte == b'\n' || self.0.len() >= LINE_BYTES_MAX {
                self.line(format)?;
            }
            if *byte != b'\n' {
                self.0.push(*byte);
            }
        }
        Ok(())
    }

    fn end(mut self, format: Format) -> Result<(), Error> {
        if self.0.is_empty() { Ok(()) } else { self.line(format) }
    }

    fn line(&mut self, format: Format) -> Result<(), Error> {
        let line = String::from_utf8_lossy(&std::mem::take(&mut self.0)).into_owned();
        let quoted = serde_json::Value::from(line);
        match format {
            Format::Yaml => output::write(format!("- {quoted}\n").as_bytes()),
            _ => output::write(format!("{quoted}\n").as_bytes()),
        }
    }
}
