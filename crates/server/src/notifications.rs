//! Sends notifications about commits: one loop per configured receiver, on the leader
//! (docs/adr/0026-notices.md).
//!
//! A notification stays in the outbox from when its commit changes until the receiver accepts it,
//! so none is lost to a crash or a leader change. A notification that was delivered but not
//! acknowledged is resent with the same id.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::body::Bytes;
use base64::{Engine, prelude::BASE64_STANDARD};
use config::NotifyConfig;
use hyper::{Request, StatusCode, Uri, header};
use kinds::NoticeKind;
use leader::{NotificationTask, Notifier};
use pki::{Answer, ExternalClient, HttpRequestError, RequestLimits, TrustAnchors};
use report::NotificationRequest;
use rustls::ClientConfig;
use state::{Command, Notice, View};
use tokio_util::sync::CancellationToken;

use super::{Error as StartError, Store, clock};

/// The timeouts for one delivery, and the maximum bytes of an error response that are read and
/// reported.
const LIMITS: RequestLimits = RequestLimits {
    connect: Duration::from_secs(10),
    answer: Duration::from_secs(30),
    bytes: 4096,
};

/// Maximum length of a Bitbucket build status key, in characters.
const BITBUCKET_KEY_CHARS_MAX: usize = 40;

/// The counts of deliveries, for metrics.
#[derive(Debug, Default)]
pub(super) struct NotifyStats {
    /// The number of notifications that receivers accepted.
    pub(super) done: AtomicU64,
    /// The number of failed attempts.
    pub(super) failed: AtomicU64,
    /// The number of dropped notifications.
    pub(super) dropped: AtomicU64,
}

/// One notification receiver.
pub(super) struct Receiver {
    name: String,
    kind: NoticeKind,
    url: Uri,
    context: String,
    token_file: Option<PathBuf>,
    secret_file: Option<PathBuf>,
    client: ExternalClient,
}

/// The contents of a receiver's files, which are read for each delivery.
struct Credentials {
    token: Secret,
    secret: Secret,
}

/// A secret that no message may contain.
#[derive(Clone, Default)]
struct Secret(String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(secret)")
    }
}

/// The reason why a delivery failed.
#[derive(Debug)]
enum Failure {
    /// A later attempt may succeed.
    Later(String),
    /// Every later attempt will fail too.
    Never(String),
}

impl Receiver {
    /// Reads a receiver from the configuration, without contacting it.
    pub(super) fn new(config: &NotifyConfig) -> Result<Self, StartError> {
        let wrong = |what: String| StartError::Config(format!("notify: {}: {what}", config.name));
        let url: Uri = config.url.parse().map_err(|e| wrong(format!("url: {e}")))?;
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_here = is_this_machine(&host);
        match url.scheme_str() {
            _ if host.is_empty() => {
                return Err(wrong("url: must have the form https://host/path".into()));
            }
            _ if url.authority().is_some_and(|a| a.as_str().contains('@')) => {
                return Err(wrong("url: must not contain credentials; use tokenFile".into()));
            }
            Some("https") => {}
            Some("http") if is_here || config.token_file.is_none() => {}
            Some("http") => return Err(wrong("url: https:// is required to send a token".into())),
            _ => return Err(wrong("url: only https:// and http:// are supported".into())),
        }
        let context_chars = config.context.as_ref().map_or(0, |context| context.chars().count());
        if config.kind == NoticeKind::Bitbucket && context_chars > BITBUCKET_KEY_CHARS_MAX {
            let why =
                format!("context: Bitbucket allows at most {BITBUCKET_KEY_CHARS_MAX} characters");
            return Err(wrong(why));
        }
        let receiver = Self {
            name: config.name.clone(),
            kind: config.kind,
            context: config.context.clone().unwrap_or_else(|| "mainstay".to_owned()),
            client: ExternalClient::new(
                (url.scheme_str() == Some("https")).then(|| tls(config)).transpose()?,
            ),
            token_file: config.token_file.clone(),
            secret_file: config.secret_file.clone(),
            url,
        };
        receiver.credentials().map(|_| receiver)
    }

    fn credentials(&self) -> Result<Credentials, StartError> {
        let read = |field, path: &Option<PathBuf>| match path {
            Some(path) => crate::configuration::files::read(field, path)
                .map(|text| Secret(text.trim().to_owned())),
            None => Ok(Secret::default()),
        };
        let token = read("notify.tokenFile", &self.token_file)?;
        if token.0.chars().any(char::is_control) {
            let why = format!("notify: {}: tokenFile: must contain a single line", self.name);
            return Err(StartError::Config(why));
        }
        Ok(Credentials { token, secret: read("notify.secretFile", &self.secret_file)? })
    }

    /// Runs the work from [`Notifier`] while this server is the leader, until `stop`.
    pub(super) async fn run(self, store: Store, stats: Arc<NotifyStats>, stop: CancellationToken) {
        let (mut views, mut roles) = (store.views(), store.roles());
        let mut notifier = Notifier::new(&self.name, self.kind);
        while !stop.is_cancelled() {
            let view = views.borrow_and_update().clone();
            let mut wake_at = None;
            if !store.is_leader() {
                notifier = Notifier::new(&self.name, self.kind);
            } else if let Some(work) = notifier.next(&view, clock::now()) {
                let commit = work.commit().clone();
                let is_done = self.perform(&store, &view, work, &stats).await;
                notifier.ended(&commit, is_done, clock::now());
                continue;
            } else {
                wake_at = notifier.wake_at(&view, clock::now());
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = views.changed() => if changed.is_err() { return },
                changed = roles.changed() => if changed.is_err() { return },
                () = clock::wait_until(wake_at) => {}
            }
        }
    }

    /// Sends a notification. Returns whether it has left the outbox.
    async fn perform(
        &self,
        store: &Store,
        view: &View,
        work: NotificationTask,
        stats: &NotifyStats,
    ) -> bool {
        let receiver = &self.name;
        let (id, sent) = match work {
            NotificationTask::Send(id, notice) => (id, self.send_notification(view, &notice).await),
            NotificationTask::Drop(id, _) => {
                (id, Err(Failure::Never("not delivered within a day".to_owned())))
            }
        };
        match sent {
            Ok(()) => stats.done.fetch_add(1, Ordering::Relaxed),
            Err(Failure::Never(why)) => {
                tracing::warn!(
                    event = "notice given up",
                    receiver,
                    why,
                    "dropped a notification that cannot be delivered; check the receiver"
                );
                stats.dropped.fetch_add(1, Ordering::Relaxed)
            }
            Err(Failure::Later(why)) => {
                tracing::warn!(
                    event = "notice not taken",
                    receiver,
                    why,
                    "cannot deliver a notification; will retry"
                );
                stats.failed.fetch_add(1, Ordering::Relaxed);
                return false;
            }
        };
        let done = store.propose(vec![Command::Done(id)]).await;
        if let Err(error) = &done {
            tracing::warn!(
                event = "notice not recorded", %error,
                "cannot mark a notification as done; it may be sent again"
            );
        }
        done.is_ok()
    }

    async fn send_notification(&self, view: &View, notice: &Notice) -> Result<(), Failure> {
        let content = report::notice(view, self.kind, &self.context, notice);
        self.deliver(content, &report::notification_id(view, notice)).await
    }

    async fn deliver(&self, content: NotificationRequest, id: &str) -> Result<(), Failure> {
        let credentials = self.credentials().map_err(|error| Failure::Later(error.to_string()))?;
        let Answer { status, beginning, .. } = self.post(content, id, &credentials).await?;
        let text = String::from_utf8_lossy(&beginning);
        let message =
            format!("the receiver returned {status}: {}", self.redacted(&text, &credentials));
        let is_gitlab = self.kind == NoticeKind::Gitlab;
        match status {
            // Azure DevOps responds to an invalid token with its sign-in page.
            StatusCode::NON_AUTHORITATIVE_INFORMATION if self.kind == NoticeKind::AzureDevops => {
                Err(Failure::Later(format!("the receiver returned {status}; check the token")))
            }
            status if status.is_success() => Ok(()),
            // Another update of the commit's status holds GitLab's lock.
            StatusCode::CONFLICT if is_gitlab => Err(Failure::Later(message)),
            // The commit is on no branch. A project that the token cannot see gives 404 too.
            StatusCode::NOT_FOUND
                if is_gitlab && text.to_lowercase().contains("commit not found") =>
            {
                Err(Failure::Never(message))
            }
            // Gitea's answer for a commit that was rebased before it was pushed.
            StatusCode::INTERNAL_SERVER_ERROR
                if self.kind == NoticeKind::Gitea && text.contains("object does not exist") =>
            {
                Err(Failure::Never(message))
            }
            // A malformed request will always be rejected, but a wrong credential may be corrected.
            StatusCode::BAD_REQUEST
            | StatusCode::CONFLICT
            | StatusCode::GONE
            | StatusCode::PAYLOAD_TOO_LARGE
            | StatusCode::UNPROCESSABLE_ENTITY => Err(Failure::Never(message)),
            _ => Err(Failure::Later(message)),
        }
    }

    async fn post(
        &self,
        content: NotificationRequest,
        id: &str,
        credentials: &Credentials,
    ) -> Result<Answer, Failure> {
        let request = self.request(content, id, credentials);
        let request =
            request.map_err(|e| Failure::Never(self.redacted(&e.to_string(), credentials)))?;
        let answer = self.client.ask(request, LIMITS).await;
        answer.map_err(|error| {
            let why = self.redacted(&error.to_string(), credentials);
            match error {
                HttpRequestError::Malformed(_) => Failure::Never(why),
                HttpRequestError::Unreachable(_) | HttpRequestError::Unanswered(_) => {
                    Failure::Later(why)
                }
            }
        })
    }

    fn request(
        &self,
        content: NotificationRequest,
        id: &str,
        credentials: &Credentials,
    ) -> anyhow::Result<Request<Bytes>> {
        let NotificationRequest { path, body } = content;
        let base = self.url.to_string();
        let url =
            if path.is_empty() { base } else { format!("{}{path}", base.trim_end_matches('/')) };
        let mut request = Request::post(url)
            .header(header::USER_AGENT, concat!("mainstay/", env!("CARGO_PKG_VERSION")))
            .header(header::CONTENT_TYPE, "application/json")
            .header("mainstay-delivery", id);
        let token = credentials.token.0.as_str();
        if !token.is_empty() {
            let (name, value) = match self.kind {
                NoticeKind::Gitlab => ("private-token", token.to_owned()),
                NoticeKind::Gitea => ("authorization", format!("token {token}")),
                NoticeKind::AzureDevops => (
                    "authorization",
                    format!("Basic {}", BASE64_STANDARD.encode(format!(":{token}"))),
                ),
                _ => ("authorization", format!("Bearer {token}")),
            };
            let mut value = header::HeaderValue::try_from(value)?;
            value.set_sensitive(true);
            request = request.header(name, value);
        }
        if self.kind == NoticeKind::Github {
            request = request
                .header(header::ACCEPT, "application/vnd.github+json")
                .header("x-github-api-version", "2022-11-28");
        }
        if !credentials.secret.0.is_empty() {
            let signed = git::hook::sign(credentials.secret.0.as_bytes(), body.as_bytes());
            request = request.header("x-mainstay-signature-256", signed);
        }
        Ok(request.body(Bytes::from(body))?)
    }

    /// A receiver's text, without the secrets.
    fn redacted(&self, text: &str, credentials: &Credentials) -> String {
        let mut text = text.to_owned();
        // The URLs of chat hooks have the credential in the path.
        let path = self.url.path().to_owned();
        let path = if credentials.token.0.is_empty() { path } else { String::new() };
        for secret in [&credentials.token.0, &credentials.secret.0, &path] {
            if secret.len() > 1 {
                text = text.replace(secret.as_str(), "(secret)");
            }
        }
        text
    }
}

fn tls(config: &NotifyConfig) -> Result<Arc<ClientConfig>, StartError> {
    TrustAnchors::file_or_system(config.ca_file.as_deref())
        .client()
        .map_err(|what| StartError::Config(format!("notify: {}: caFile: {what}", config.name)))
}

/// Whether a host is this machine.
pub(super) fn is_this_machine(host: &str) -> bool {
    host == "localhost"
        || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use serde_json::json;

    use super::*;
    use crate::mock_host::{MockHost, response};

    /// A receiver at a host, with its token in the file `token` of `dir`.
    fn receiver(kind: &str, host: &MockHost, dir: &Path) -> Receiver {
        let TrustAnchors::Pem(pem) = &host.anchors else { panic!("{:?}", host.anchors) };
        let (ca, token) = (dir.join("ca"), dir.join("token"));
        fs::write(&ca, pem).unwrap();
        fs::write(&token, "old").unwrap();
        let url = format!("{}/project", host.url);
        let config =
            json!({ "name": "host", "kind": kind, "url": url, "tokenFile": token, "caFile": ca });
        Receiver::new(&serde_json::from_value(config).unwrap()).unwrap()
    }

    async fn deliver(receiver: &Receiver) -> Result<(), Failure> {
        let content = NotificationRequest { path: "/statuses/1".to_owned(), body: "{}".to_owned() };
        receiver.deliver(content, "id").await
    }

    /// A commit that was force-pushed away must not block later statuses.
    #[tokio::test]
    async fn gitlab_is_retried_for_a_lock_but_not_for_a_missing_commit() {
        for (kind, status, body, is_retried) in [
            (
                "gitlab",
                "404 Not Found",
                r#"{"message":"404 References for commit Not Found"}"#,
                false,
            ),
            ("gitlab", "404 Not Found", r#"{"message":"404 Commit Not Found"}"#, false),
            ("gitlab", "404 Not Found", r#"{"message":"404 Project Not Found"}"#, true),
            ("gitlab", "409 Conflict", "", true),
            ("webhook", "409 Conflict", "", false),
        ] {
            let host = MockHost::https(move |_| response(status, "", body)).await;
            let dir = tempfile::tempdir().unwrap();
            let failure = deliver(&receiver(kind, &host, dir.path())).await.unwrap_err();
            assert_eq!(matches!(failure, Failure::Later(_)), is_retried, "{kind}: {failure:?}");
        }
    }

    #[tokio::test]
    async fn the_token_is_read_for_each_delivery() {
        let host = MockHost::https(|request| {
            let is_valid = request.contains("authorization: Bearer new\r\n");
            response(if is_valid { "201 Created" } else { "401 Unauthorized" }, "", "")
        })
        .await;
        let dir = tempfile::tempdir().unwrap();
        let receiver = receiver("github", &host, dir.path());
        assert!(matches!(deliver(&receiver).await, Err(Failure::Later(_))));
        fs::remove_file(dir.path().join("token")).unwrap();
        assert!(matches!(deliver(&receiver).await, Err(Failure::Later(_))));
        fs::write(dir.path().join("token"), "new\n").unwrap();
        deliver(&receiver).await.unwrap();
        let requests = host.requests();
        assert_eq!(requests.len(), 2);
        assert!(requests[1].starts_with("POST /project/statuses/1 HTTP/1.1\r\n"), "{requests:?}");
    }

    #[tokio::test]
    async fn the_sign_in_page_of_azure_devops_is_not_a_delivery() {
        let host = MockHost::https(|request| {
            let is_valid = request.contains("authorization: Basic Om5ldw==\r\n");
            response(if is_valid { "201 Created" } else { "203 Sign In" }, "", "")
        })
        .await;
        let dir = tempfile::tempdir().unwrap();
        let receiver = receiver("azureDevops", &host, dir.path());
        assert!(matches!(deliver(&receiver).await, Err(Failure::Later(_))));
        fs::write(dir.path().join("token"), "new").unwrap();
        deliver(&receiver).await.unwrap();
    }
}
