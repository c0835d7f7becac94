//! Logs, exec and attach in Docker.
//!
//! Exec and attach use Docker's raw connection, so every byte of a terminal arrives unchanged, and
//! closing the sending side ends the input of the process.

use std::time::Duration;

use agent_core::runtime::Error;
use bollard::{
    container::LogOutput,
    exec::{CreateExecOptions, ResizeExecOptions, StartExecOptions, StartExecResults},
    query_parameters::{LogsOptionsBuilder, ResizeContainerTTYOptionsBuilder},
};
use futures_util::StreamExt;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, StatusCode, body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use streaming::{Command, Size, Source};
use tokio::net::UnixStream;

use super::{
    client::{CALL_TIMEOUT, DockerRuntime, PING_TIMEOUT, READ_TIMEOUT, error, with_timeout},
    multiplex::Frames,
};
use crate::runtime::engine::{
    Attachment, Demultiplexer, ExecResult, LogOptions, LogStream, Process, StreamService, Wire,
};

/// Maximum size of Docker's error message.
const ERROR_BODY_BYTES_MAX: usize = 64 << 10;

impl StreamService for DockerRuntime {
    fn logs(&self, id: &str, options: &LogOptions) -> LogStream {
        let mut filter = options.filter.clone();
        let mut query = LogsOptionsBuilder::new()
            .follow(options.follow)
            .stdout(true)
            .stderr(true)
            .timestamps(filter.needs_times());
        // Docker filters by whole seconds, so the filter removes earlier lines of the same second.
        if let Some(since) = filter.since {
            query = query.since(i32::try_from(since.0.div_euclid(1000)).unwrap_or(i32::MAX));
        }
        let tail = options.tail.map_or("all".to_owned(), |n| n.to_string());
        let stream = self.streaming_client.logs(id, Some(query.tail(&tail).build()));
        let passed = stream.map(move |part| {
            let part = match part {
                Ok(part) => part,
                Err(e) => return Some(Err(error(e))),
            };
            let source = match &part {
                LogOutput::StdErr { .. } => Source::Stderr,
                _ => Source::Stdout,
            };
            let record = part.into_bytes();
            filter.pass(source, &record).map(|kept| Ok(record.slice_ref(kept)))
        });
        passed
            .take_while(|part| std::future::ready(part.is_some()))
            .filter_map(std::future::ready)
            .boxed()
    }

    async fn exec_sync(
        &self,
        container: &str,
        command: &[String],
        timeout: Duration,
        output_bytes_max: usize,
    ) -> Result<ExecResult, Error> {
        let options = CreateExecOptions {
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            cmd: Some(command.to_vec()),
            ..CreateExecOptions::default()
        };
        let exec = self.call(CALL_TIMEOUT, self.client.create_exec(container, options)).await?.id;
        let run = async {
            let start = self.client.start_exec(&exec, Some(StartExecOptions::default())).await?;
            let mut captured = Vec::new();
            if let StartExecResults::Attached { mut output, input } = start {
                while let Some(part) = output.next().await {
                    let remaining = output_bytes_max.saturating_sub(captured.len());
                    let part = part?;
                    captured.extend(part.as_ref().iter().take(remaining));
                }
                drop(input);
            }
            let code = self.client.inspect_exec(&exec).await?.exit_code;
            Ok(ExecResult::Exited { code, output: captured })
        };
        match tokio::time::timeout(timeout, run).await {
            Ok(result) => result.map_err(error),
            // The command counts as timed out only if the daemon still responds.
            Err(_) => {
                let seen = self.call(PING_TIMEOUT, self.client.inspect_exec(&exec)).await?;
                if let Some(pid) = seen.pid.filter(|_| seen.running == Some(true)) {
                    super::exec_process::kill(pid, container);
                }
                Ok(ExecResult::TimedOut)
            }
        }
    }

    async fn exec(&self, container: &str, command: &Command) -> Result<Attachment, Error> {
        let options = CreateExecOptions {
            // Both outputs are always attached: an output without a reader must not block the
            // command.
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            attach_stdin: Some(command.stdin),
            tty: Some(command.tty),
            cmd: Some(command.command.clone()),
            ..CreateExecOptions::default()
        };
        let exec = self.call(CALL_TIMEOUT, self.client.create_exec(container, options)).await?;
        let body = json!({ "Detach": false, "Tty": command.tty });
        let wire = self.upgrade(&format!("/exec/{}/start", exec.id), &body).await?;
        Ok(Attachment {
            wire,
            demultiplexer: demultiplexer(command.tty),
            process: Process::Exec(exec.id),
        })
    }

    async fn attach(&self, container: &str, command: &Command) -> Result<Attachment, Error> {
        let seen = self.call(READ_TIMEOUT, self.client.inspect_container(container, None)).await?;
        let tty = seen.config.and_then(|c| c.tty).unwrap_or_default();
        let stdin = u8::from(command.stdin);
        let path =
            format!("/containers/{container}/attach?stream=1&stdout=1&stderr=1&stdin={stdin}");
        let wire = self.upgrade(&path, &Value::Null).await?;
        // Docker accepts a connection to an exited container, and keeps it open until the next
        // start. Clients read the log instead when they get an error.
        let seen = self.call(READ_TIMEOUT, self.client.inspect_container(container, None)).await?;
        if seen.state.and_then(|state| state.running) != Some(true) {
            return Err(Error::NotFound(format!("container {container} has exited")));
        }
        Ok(Attachment {
            wire,
            demultiplexer: demultiplexer(tty),
            process: Process::Container(container.to_owned()),
        })
    }

    async fn resize_terminal(&self, process: &Process, size: Size) -> Result<(), Error> {
        let (width, height) = (size.width, size.height);
        match process {
            Process::Exec(id) => {
                let options = ResizeExecOptions { height, width };
                with_timeout(READ_TIMEOUT, self.client.resize_exec(id, options)).await
            }
            Process::Container(id) => {
                let options = ResizeContainerTTYOptionsBuilder::new();
                let options = options.w(width.into()).h(height.into()).build();
                with_timeout(READ_TIMEOUT, self.client.resize_container_tty(id, options)).await
            }
        }
    }

    async fn exit_code(&self, exec: &str) -> Result<Option<i64>, Error> {
        let seen = self.call(READ_TIMEOUT, self.client.inspect_exec(exec)).await?;
        Ok(seen.exit_code.filter(|_| seen.running != Some(true)))
    }
}

impl DockerRuntime {
    /// Asks Docker to turn the request into a raw connection.
    async fn upgrade(&self, path: &str, body: &Value) -> Result<Wire, Error> {
        let connecting = tokio::time::timeout(CALL_TIMEOUT, hijack(&self.socket, path, body));
        connecting
            .await
            .map_err(|_| Error::Unreachable(format!("no response within {CALL_TIMEOUT:?}")))?
    }
}

/// Docker frames the outputs of a process unless it has a terminal.
fn demultiplexer(tty: bool) -> Option<Box<dyn Demultiplexer>> {
    if tty { None } else { Some(Box::new(Frames::default())) }
}

async fn hijack(socket: &str, path: &str, body: &Value) -> Result<Wire, Error> {
    let unreachable = |e: &dyn std::error::Error| Error::Unreachable(e.to_string());
    let stream = UnixStream::connect(socket).await.map_err(|e| unreachable(&e))?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|e| unreachable(&e))?;
    tokio::spawn(async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!(event = "hijacked connection ended", %error);
        }
    });
    let body = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
    let request = Request::post(path)
        .header("host", "docker")
        .header("connection", "Upgrade")
        .header("upgrade", "tcp")
        .header("content-type", "application/json")
        .body(Full::new(body));
    let request = request.map_err(|e| Error::Refused(e.to_string()))?;
    let answer = sender.send_request(request).await.map_err(|e| unreachable(&e))?;
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(refusal(answer).await);
    }
    let upgraded = hyper::upgrade::on(answer).await.map_err(|e| unreachable(&e))?;
    Ok(Box::new(TokioIo::new(upgraded)))
}

async fn refusal(answer: hyper::Response<hyper::body::Incoming>) -> Error {
    let status = answer.status();
    let body = Limited::new(answer.into_body(), ERROR_BODY_BYTES_MAX).collect().await;
    let body = body.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    let json: Value = serde_json::from_slice(&body).unwrap_or_default();
    let message = json["message"].as_str().map(str::to_owned);
    let message = message.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned());
    error(bollard::errors::Error::DockerResponseServerError {
        status_code: status.as_u16(),
        message,
    })
}
