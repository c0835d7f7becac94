//! The HTTP server that stands in for the application at a pod's port. It runs inside the pod's
//! network, after Service rules and NetworkPolicies, so it sees every caller and needs neither.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{body::Body, response::Response};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::{
    Method, StatusCode, Version,
    body::{Body as _, Bytes, Incoming},
    header::{self, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use k8s_openapi::api::core::v1::Pod;
use replication_core::{
    command::{self, BODY_BYTES_MAX},
    route::{Route, route},
};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use crate::{
    Group, PodNetwork,
    application::{Application, SEQUENCE, header_map, remove_hop_by_hop, stored},
    client_error::ClientError,
    lock,
    replica::state::ReplicaState,
};

/// Maximum number of connections to one pod; others wait in the kernel.
const CONNECTIONS_MAX: usize = 2048;

/// Maximum size of a request's line and headers.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Time for the head of the next request. It exceeds that for which proxies keep idle connections.
const HEAD_TIME_MAX: Duration = Duration::from_secs(120);

/// Time for a body.
const BODY_TIME_MAX: Duration = Duration::from_secs(30);

type Request = hyper::Request<Bytes>;

pub(crate) struct Proxy {
    group: Arc<Group>,
    replica: Arc<ReplicaState>,
    network: Arc<dyn PodNetwork>,
    port: u16,
}

impl Proxy {
    pub(crate) fn new(
        group: Arc<Group>,
        replica: Arc<ReplicaState>,
        network: Arc<dyn PodNetwork>,
        port: u16,
    ) -> Arc<Self> {
        Arc::new(Self { group, replica, network, port })
    }

    /// Serves until it is dropped, which closes all connections.
    pub(crate) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((stream, from)) => drop(connections.spawn(self.clone().converse(stream, from.ip().to_canonical().to_string()))),
                    // The process is out of file descriptors.
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                },
            }
        }
    }

    async fn converse(self: Arc<Self>, stream: TcpStream, client: String) {
        stream.set_nodelay(true).unwrap_or_default();
        let respond = |request| async {
            let mut response =
                self.respond(request, &client).await.unwrap_or_else(ClientError::into_response);
            if lock(&self.replica.pod).is_terminating() {
                response
                    .headers_mut()
                    .insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        };
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIME_MAX)
            .max_buf_size(HEAD_BYTES_MAX);
        if let Err(error) =
            builder.serve_connection(TokioIo::new(stream), service_fn(respond)).await
        {
            tracing::debug!(event = "http ended", client, %error);
        }
    }

    async fn respond(
        &self,
        request: hyper::Request<Incoming>,
        client: &str,
    ) -> Result<Response, ClientError> {
        // A client that offers h2c also accepts HTTP/1.1.
        if request.method() == Method::CONNECT
            || request.headers().get(header::UPGRADE).is_some_and(|to| to != "h2c")
        {
            return Err(ClientError::Upgrade);
        }
        let route = route(
            &self.group.desired.borrow().settings,
            request.method().as_str(),
            request.uri().path(),
        );
        match route {
            Route::Forbidden => Err(ClientError::SnapshotPath),
            Route::Read if self.is_probe(&request) => {
                Box::pin(self.probe(receive(request, client).await?)).await
            }
            Route::Read => self.read(receive(request, client).await?).await,
            Route::Write => {
                let _slot = self.group.writes.try_acquire().map_err(|_| ClientError::Busy)?;
                let (sequence, response) =
                    self.group.write(to_stored(&receive(request, client).await?)).await?;
                let mut response = from_stored(&response);
                response.headers_mut().insert(SEQUENCE, sequence.into());
                Ok(response)
            }
        }
    }

    async fn read(&self, request: Request) -> Result<Response, ClientError> {
        let body = request.body().clone();
        let request = request.map(Full::new);
        match self.group.read_here(Some(&self.replica), &request).await {
            Err(ClientError::NoReplica) => {
                let elsewhere =
                    Box::pin(self.group.read_elsewhere(to_stored(&request.map(|_| body))));
                Ok(from_stored(&*elsewhere.await?))
            }
            result => result.map(streamed),
        }
    }

    /// Whether a request is one of the pod's probes or hooks. Those concern this pod alone, and
    /// must not depend on a quorum.
    fn is_probe(&self, request: &hyper::Request<Incoming>) -> bool {
        let agent = request
            .headers()
            .get(header::USER_AGENT)
            .map(HeaderValue::as_bytes)
            .unwrap_or_default();
        agent.starts_with(b"kube-")
            && self.replica.pod().view().is_some_and(|pod| has_probe(pod, request.uri().path()))
    }

    async fn probe(&self, request: Request) -> Result<Response, ClientError> {
        let application =
            Application::new(self.network.clone(), self.port, CancellationToken::new());
        application
            .send(request.map(Full::new))
            .await
            .map(streamed)
            .map_err(|_| ClientError::NoReplica)
    }
}

fn has_probe(pod: &Pod, path: &str) -> bool {
    let containers = pod
        .spec
        .iter()
        .flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let mut actions = containers.flat_map(|one| {
        let probes =
            [&one.startup_probe, &one.liveness_probe, &one.readiness_probe].into_iter().flatten();
        let hooks = one.lifecycle.iter().flat_map(|all| [&all.post_start, &all.pre_stop]).flatten();
        probes.flat_map(|probe| &probe.http_get).chain(hooks.flat_map(|hook| &hook.http_get))
    });
    let plain =
        |path: &str| path.split('?').next().unwrap_or_default().trim_matches('/').to_owned();
    actions.any(|action| plain(action.path.as_deref().unwrap_or_default()) == plain(path))
}

/// Reads the body, and gives the request the headers with which the application gets it.
async fn receive(request: hyper::Request<Incoming>, client: &str) -> Result<Request, ClientError> {
    let (mut head, body) = request.into_parts();
    let body = match body.is_end_stream() {
        true => Bytes::new(),
        false => {
            match tokio::time::timeout(BODY_TIME_MAX, Limited::new(body, BODY_BYTES_MAX).collect())
                .await
            {
                Ok(Ok(body)) => body.to_bytes(),
                Ok(Err(error)) if error.is::<LengthLimitError>() => {
                    return Err(ClientError::BodyTooLarge);
                }
                _ => return Err(ClientError::BodyIncomplete),
            }
        }
    };
    // A wrong length would make every replica wait for the rest of the body.
    if head.headers.contains_key(header::TRANSFER_ENCODING) {
        head.headers.insert(header::CONTENT_LENGTH, body.len().into());
    }
    remove_hop_by_hop(&mut head.headers);
    while let Some(name) =
        head.headers.keys().find(|name| name.as_str().starts_with("mainstay")).cloned()
    {
        head.headers.remove(name);
    }
    head.headers.entry(header::HOST).or_insert(HeaderValue::from_static("localhost"));
    if let Ok(client) = HeaderValue::from_str(client) {
        head.headers.append("x-forwarded-for", client);
    }
    head.version = Version::HTTP_11;
    Ok(Request::from_parts(head, body))
}

fn to_stored(request: &Request) -> command::Request {
    command::Request {
        method: request.method().to_string(),
        target: request.uri().path_and_query().map_or("/", |target| target.as_str()).to_owned(),
        headers: stored(request.headers()),
        body: request.body().to_vec().into(),
        seed: rand::random(),
    }
}

fn from_stored(stored: &command::Response) -> Response {
    let mut response = Response::new(Body::from(stored.body.to_vec()));
    *response.status_mut() = StatusCode::from_u16(stored.status).unwrap_or(StatusCode::BAD_GATEWAY);
    *response.headers_mut() = header_map(&stored.headers);
    response
}

fn streamed(mut response: hyper::Response<Incoming>) -> Response {
    remove_hop_by_hop(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    response.map(Body::new)
}
