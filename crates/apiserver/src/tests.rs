use std::{
    convert::Infallible,
    net::SocketAddr,
    process::{Command as Process, Stdio},
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    body::{Body, Bytes, to_bytes},
    extract::ConnectInfo,
    http::{HeaderMap, Request, Response, StatusCode},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use expect_test::expect;
use futures_util::{FutureExt, future::BoxFuture};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::admissionregistration::v1::WebhookClientConfig;
use kinds::Strictness;
use model::{CommitId, CommitName, Key, NodeName, Object, Problem, RequestId, Timestamp};
use pki::TokenKey;
use report::{LogFacts, NodeVerdict, PlanReport, Sample, Spread};
use serde_json::{Value, json};
use state::{Adopt, Command, DesiredObject, MAIN_SOURCE, Op, Origin, Outcome, State, View};
use testutil::{BAD, Cluster, FIRST, SECOND, START, unscheduled_status};
use tokio::sync::watch;
use tower::{Service, ServiceExt};

use super::{
    Audit, Backend, Check, CommitFailure, Failure, Peer, WriteRequest, Writes, encode,
    metrics_router, routers, webhooks::WebhookCaller,
};

/// A backend that records its requests, with an in-memory State in place of the Raft log.
pub(super) struct Fake {
    pub(super) views: watch::Sender<View>,
    requests: Mutex<Vec<String>>,
    broken: Option<String>,
    state: Mutex<State>,
    drawn: Mutex<u128>,
    writes: Writes,
    /// The reason why no commit is made, if writes should fail.
    pub(super) uncommitted: Mutex<Option<CommitFailure>>,
    audit: Audit,
    pub(super) token_key: TokenKey,
    /// The agent of every node; without one, every response is the same text.
    agent: Option<Router>,
    is_behind: bool,
    pub(super) catalog: Mutex<Arc<crate::Catalog>>,
}

impl Fake {
    pub(super) fn new(cluster: &Cluster) -> Arc<Self> {
        Arc::new(Self::of(cluster))
    }

    fn of(cluster: &Cluster) -> Self {
        let views = watch::Sender::new(cluster.state.view().clone());
        let state = Mutex::new(cluster.state.clone());
        let (requests, drawn) = (Mutex::default(), Mutex::new(1000));
        let audit = Audit::off();
        let token_key = TokenKey::generate().unwrap();
        let writes = Writes::Refuse;
        let uncommitted = Mutex::default();
        let (broken, agent) = (None, None);
        Self {
            views,
            requests,
            broken,
            state,
            drawn,
            writes,
            uncommitted,
            audit,
            token_key,
            agent,
            is_behind: false,
            catalog: Mutex::default(),
        }
    }

    /// A backend that cannot confirm that its state is the newest.
    pub(super) fn behind(cluster: &Cluster) -> Arc<Self> {
        Arc::new(Self { is_behind: true, ..Self::of(cluster) })
    }

    /// A backend whose nodes have this agent.
    pub(super) fn with_agent(cluster: &Cluster, agent: Router) -> Arc<Self> {
        Arc::new(Self { agent: Some(agent), ..Self::of(cluster) })
    }

    /// A backend that accepts every write, and whose extension servers are this router.
    pub(super) fn with_extension(cluster: &Cluster, server: Router) -> Arc<Self> {
        Arc::new(Self { agent: Some(server), writes: Writes::Direct, ..Self::of(cluster) })
    }

    /// A backend that accepts every write.
    pub(super) fn direct(cluster: &Cluster) -> Arc<Self> {
        Arc::new(Self { writes: Writes::Direct, ..Self::of(cluster) })
    }

    /// A backend whose writes become commits.
    pub(super) fn committing(cluster: &Cluster) -> Arc<Self> {
        Arc::new(Self { writes: Writes::Commit, ..Self::of(cluster) })
    }

    /// The recorded requests.
    pub(super) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    /// A backend that accepts every write, and audits its requests.
    pub(super) fn audited(cluster: &Cluster, audit: Audit) -> Arc<Self> {
        Arc::new(Self { writes: Writes::Direct, audit, ..Self::of(cluster) })
    }

    /// Applies commands as the Raft log would.
    pub(super) fn apply(&self, commands: Vec<Command>) -> Vec<Outcome> {
        self.apply_as(state::LOG_VERSION, commands)
    }

    /// Applies commands as a log of this format would.
    pub(super) fn apply_as(&self, format: u16, commands: Vec<Command>) -> Vec<Outcome> {
        let mut state = self.state.lock().unwrap();
        let (draft, id) = (state::Draft::new(commands), RequestId(self.random()));
        let entry = draft.entry(state.view(), id, self.now(), format);
        let outcomes = state.apply(entry);
        self.views.send_replace(state.view().clone());
        outcomes
    }

    /// Applies a commit that changes or removes an object.
    fn adopt(&self, key: &Key, object: Option<Value>) {
        let view = self.views.borrow().clone();
        let commit = CommitId::parse(&format!("{:040x}", self.random())).unwrap();
        let desired = object.map(|value| {
            let object = kinds::admit(value, Strictness::Strict).unwrap().object;
            let object = match view.object(key) {
                Some(live) => kinds::adopt(live, &object).unwrap(),
                None => view.kinds().create(&object),
            };
            let origin = Origin {
                source: MAIN_SOURCE.into(),
                commit: commit.clone(),
                file: "a.yaml".to_owned(),
                line: 1,
                made_by: None,
                digest: commit.to_string(),
                manifest_hash: Default::default(),
                rollouts: Default::default(),
                open: false,
                ended: None,
            };
            DesiredObject { object, origin, base: None }
        });
        let outcomes = self.apply(vec![Command::Adopt(Box::new(Adopt {
            source: MAIN_SOURCE.into(),
            base: view.head().map(|head| head.commit.clone()),
            record: Object::of(&kinds::Commit::named(commit.as_str())).unwrap(),
            git_source: None,
            deletes: if desired.is_none() { vec![key.clone()] } else { vec![] },
            upserts: desired.into_iter().collect(),
            left: vec![],
            commit,
            part: 0,
            parts: 1,
            merged: None,
        }))]);
        assert!(matches!(outcomes[..], [Outcome::Done(_)]), "{outcomes:?}");
    }

    fn note(&self, text: String) {
        self.requests.lock().unwrap().push(text);
    }
}

/// Converts plums: `v1` has the field `size`, `v2` calls it `weight`.
fn weighed(request: &Value) -> Value {
    let to = request["desiredAPIVersion"].as_str().unwrap();
    let (old, new) = if to.ends_with("v2") { ("size", "weight") } else { ("weight", "size") };
    let convert = |object: &Value| {
        let mut object = object.clone();
        object["apiVersion"] = to.into();
        let spec = object["spec"].as_object_mut().unwrap();
        let amount = spec.remove(old).unwrap();
        spec.insert(new.to_owned(), amount);
        object
    };
    let objects: Vec<Value> = request["objects"].as_array().unwrap().iter().map(convert).collect();
    json!({
        "uid": request["uid"], "result": { "status": "Success" }, "convertedObjects": objects,
    })
}

/// The last segment of a webhook's URL selects its behavior: `weigh` (converts plums), `deny`,
/// `count` (stores the number of calls in a ConfigMap's data), or anything else for no response.
impl WebhookCaller for Fake {
    fn call<'a>(
        &'a self,
        client: &'a WebhookClientConfig,
        question: &'a Value,
        _: Duration,
    ) -> BoxFuture<'a, Result<Value, String>> {
        let request = &question["request"];
        let url = client.url.as_deref().unwrap_or_default();
        if url.ends_with("/weigh") {
            return std::future::ready(Ok(json!({ "response": weighed(request) }))).boxed();
        }
        let response = match url.rsplit('/').next() {
            Some("deny") => {
                let status = json!({ "code": 403, "reason": "Forbidden", "message": "not today" });
                json!({ "uid": request["uid"], "allowed": false, "status": status })
            }
            Some("count") => {
                let before = request["object"]["data"]["count"].as_str().unwrap_or_default();
                let count = format!("{before}x");
                let patch = json!([{ "op": "add", "path": "/data/count", "value": count }]);
                let patch = BASE64_STANDARD.encode(patch.to_string());
                json!({
                    "uid": request["uid"], "allowed": true, "patchType": "JSONPatch",
                    "patch": patch,
                })
            }
            _ => return std::future::ready(Err("nobody answers".to_owned())).boxed(),
        };
        std::future::ready(Ok(json!({ "response": response }))).boxed()
    }
}

impl crate::StoreBackend for Fake {
    fn views(&self) -> watch::Receiver<View> {
        self.views.subscribe()
    }

    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Vec<Outcome>, Failure>> {
        std::future::ready(Ok(self.apply(commands))).boxed()
    }

    fn barrier(&self) -> BoxFuture<'_, Result<(), Failure>> {
        let failure = self.is_behind.then(|| Failure::unavailable("behind the leader"));
        std::future::ready(failure.map_or(Ok(()), Err)).boxed()
    }

    fn writes(&self) -> Writes {
        self.writes
    }
}

impl crate::HealthBackend for Fake {
    fn log(&self) -> LogFacts {
        LogFacts { role: "leader".into(), term: 3, ..LogFacts::default() }
    }

    fn checks(&self) -> BoxFuture<'_, Vec<Check>> {
        let source = Check { name: "source", failed: self.broken.clone() };
        std::future::ready(vec![Check { name: "log", failed: None }, source]).boxed()
    }

    fn samples(&self) -> Vec<Sample> {
        vec![Sample::new("mainstay_driver_rounds_total", &[], 7.0)]
    }
}

impl crate::SchedulerBackend for Fake {
    fn verdicts(&self, _view: &View, _pod: &Object) -> Vec<NodeVerdict> {
        vec![NodeVerdict { node: "n1".into(), reason: "Insufficient cpu".into() }]
    }

    fn moves(&self, _: &View, singles: bool) -> report::RebalanceReport {
        let unready = vec![format!("singles: {singles}")];
        report::RebalanceReport { unready, ..report::RebalanceReport::default() }
    }
}

impl crate::GitOpsBackend for Fake {
    fn contains(&self, of: CommitName, commit: CommitId) -> BoxFuture<'_, bool> {
        self.note(format!("contains {} {}", of.short(), commit.short()));
        async { false }.boxed()
    }

    fn plan(
        &self,
        _: String,
        revision: String,
        _: bool,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        async move {
            assert_ne!(revision, "panic", "this test panics");
            if revision == "stuck" {
                std::future::pending::<()>().await;
            }
            if revision == "nowhere" {
                return Err(Failure::not_found("there is no revision \"nowhere\""));
            }
            let problem = Problem { message: "wrong".into(), ..Problem::default() };
            Err(Failure::invalid("1 problem", vec![problem]))
        }
        .boxed()
    }

    fn receive(
        &self,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        let old = old.map(|old| old.short().to_owned());
        self.note(format!("receive {old:?} {} of {} bytes", new.short(), pack.len()));
        async { Ok(PlanReport::default()) }.boxed()
    }

    fn compare(
        &self,
        _: String,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
        merged: bool,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        let (old, bytes) = (old.map(|old| old.short().to_owned()), pack.len());
        self.note(format!("compare {old:?} {} of {bytes} bytes, merged {merged}", new.short()));
        async { Ok(PlanReport::default()) }.boxed()
    }

    fn rollback(
        &self,
        request: crate::RollbackRequest,
    ) -> BoxFuture<'_, Result<crate::cli_routes::RollbackReport, Failure>> {
        self.note(format!("rollback {:?} by {}", request.revision, request.user));
        async {
            Ok(crate::cli_routes::RollbackReport { commit: SECOND.into(), ..Default::default() })
        }
        .boxed()
    }

    fn promote(
        &self,
        request: crate::PromoteRequest,
        who: Peer,
    ) -> BoxFuture<'_, Result<CommitId, Failure>> {
        self.note(format!("promote {} by {}", request.revision, who.user));
        async { Err(Failure::conflict("a.yaml: both changed it")) }.boxed()
    }

    fn commit(&self, request: WriteRequest) -> BoxFuture<'_, Result<CommitId, CommitFailure>> {
        let WriteRequest { key, before, after, author, via, adopt: _ } = request;
        let text = |value: &Option<Value>| value.as_ref().map_or("-".to_owned(), Value::to_string);
        self.note(format!("{author} via {via}: {key}: {} => {}", text(&before), text(&after)));
        if let Some(refused) = self.uncommitted.lock().unwrap().clone() {
            return std::future::ready(Err(refused)).boxed();
        }
        self.adopt(&key, after);
        std::future::ready(Ok(CommitId::parse(SECOND).unwrap())).boxed()
    }

    fn draft(&self, request: WriteRequest) -> BoxFuture<'_, Result<crate::Draft, CommitFailure>> {
        self.note(format!("draft of {}", request.key));
        let (file, patch) = ("shop/a.yaml".to_owned(), "+a: 1\n".to_owned());
        std::future::ready(Ok(crate::Draft { file, patch, ..Default::default() })).boxed()
    }

    fn hook(&self, headers: HeaderMap, body: Bytes) -> BoxFuture<'_, Result<bool, Failure>> {
        let signed = headers.contains_key("x-hub-signature-256");
        self.note(format!("hook of {} bytes", body.len()));
        async move {
            if signed { Ok(true) } else { Err(Failure::unauthorized("the signature is missing")) }
        }
        .boxed()
    }
}

impl crate::NodeProxy for Fake {
    fn send_to_node(
        &self,
        node: NodeName,
        request: Request<Body>,
    ) -> BoxFuture<'_, Result<Response<Body>, Failure>> {
        self.note(format!("{node}: {} {}", request.method(), request.uri()));
        if let Some(agent) = self.agent.clone() {
            return exchange(agent, request).map(Ok).boxed();
        }
        let usage = r#"{"at": 1795219200000, "windowMs": 1000,
            "node": {"cpuNano": 250000000, "memoryBytes": 1073741824}, "containers": []}"#;
        let text = if request.uri().path() == "/usage" { usage } else { "one\ntwo\n" };
        async move { Ok(Response::new(Body::from(text))) }.boxed()
    }
}

impl crate::ExtensionProxy for Fake {
    fn send_to_extension<'a>(
        &'a self,
        server: &'a kinds::ExtensionServer,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, Failure>> {
        crate::NodeProxy::send_to_node(self, NodeName::new(&server.host()), request)
    }

    fn catalog(&self) -> Arc<crate::Catalog> {
        self.catalog.lock().unwrap().clone()
    }
}

impl crate::SecretsBackend for Fake {}

impl crate::TokenBackend for Fake {
    fn sign_token(&self, claims: &[u8]) -> Result<String, Failure> {
        Ok(self.token_key.sign(claims).unwrap())
    }

    fn open_token(&self, token: &str) -> Option<Vec<u8>> {
        self.token_key.open(token)
    }

    fn token_keys(&self) -> Vec<Value> {
        vec![self.token_key.public()]
    }
}

impl Backend for Fake {
    fn now(&self) -> Timestamp {
        Timestamp(START + 90_000)
    }

    fn audit(&self) -> Audit {
        self.audit.clone()
    }
    fn random(&self) -> u128 {
        let mut drawn = self.drawn.lock().unwrap();
        *drawn += 1;
        *drawn << 64 | *drawn
    }
}

/// Sends a request over a connection that can switch protocols.
pub(super) async fn exchange<S>(service: S, request: Request<Body>) -> Response<Body>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    let peer = request.extensions().get::<Peer>().cloned();
    let (client, server) = tokio::io::duplex(64 << 10);
    let answer = service_fn(move |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        if let Some(peer) = peer.clone() {
            request.extensions_mut().insert(peer);
        }
        service.clone().oneshot(request)
    });
    let serving = http1::Builder::new().serve_connection(TokioIo::new(server), answer);
    tokio::spawn(serving.with_upgrades());
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(client)).await.unwrap();
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await.unwrap().map(Body::new)
}

pub(super) fn admin() -> Peer {
    Peer { user: "ada".into(), groups: vec!["system:masters".into()] }
}

async fn send(backend: &Arc<Fake>, request: Request<Body>) -> (StatusCode, String) {
    let response = routers(backend.clone()).tls.oneshot(request).await.unwrap();
    let status = response.status();
    let body = to_bytes(response.into_body(), 16 << 20).await.unwrap();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

fn request(method: &str, path: &str, peer: Option<Peer>) -> Request<Body> {
    let mut request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
    if let Some(peer) = peer {
        request.extensions_mut().insert(peer);
    }
    request
}

async fn get(backend: &Arc<Fake>, path: &str) -> (StatusCode, String) {
    send(backend, request("GET", path, Some(admin()))).await
}

async fn get_json(backend: &Arc<Fake>, path: &str) -> Value {
    let (status, body) = get(backend, path).await;
    assert_eq!(status, StatusCode::OK, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

#[tokio::test]
async fn only_health_and_version_endpoints_allow_anonymous_access() {
    let backend = Fake::new(&Cluster::web());
    for path in ["/healthz", "/livez", "/readyz"] {
        let answer = send(&backend, request("GET", path, None)).await;
        assert_eq!(answer, (StatusCode::OK, "ok".into()), "{path}");
    }
    assert_eq!(send(&backend, request("GET", "/version", None)).await.0, StatusCode::OK);
    let guest = Peer { user: "eve".into(), groups: vec!["guests".into()] };
    for path in ["/metrics", "/mainstay/v1/status", "/mainstay/v1/logs?object=web-1-0"] {
        let (status, body) = send(&backend, request("GET", path, None)).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{path}");
        assert_eq!(serde_json::from_str::<Value>(&body).unwrap()["kind"], "Status");
        let (status, _) = send(&backend, request("GET", path, Some(guest.clone()))).await;
        assert_eq!(status, StatusCode::FORBIDDEN, "{path}");
    }
    let (status, _) = send(&backend, request("POST", "/mainstay/v1/rollback", None)).await;
    assert_eq!(status, StatusCode::UNAUTHORIZED);
    assert_eq!(*backend.requests.lock().unwrap(), [""; 0]);
}

/// Generated clients send paths with a slash at the end, such as `/version/`.
#[tokio::test]
async fn a_slash_at_the_end_changes_nothing() {
    let backend = Fake::new(&Cluster::web());
    for path in ["/version", "/api", "/apis", "/apis/apps", "/apis/apps/v1", "/api/v1/namespaces"] {
        let slashed = get(&backend, &format!("{path}/")).await;
        assert_eq!(slashed, get(&backend, path).await, "{path}");
        assert_eq!(slashed.0, StatusCode::OK, "{path}");
    }
    assert_eq!(get(&backend, "/apis/absent/").await.0, StatusCode::NOT_FOUND);
    assert_eq!(get(&backend, "/version//").await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn readyz_lists_failing_checks() {
    let cluster = Cluster::web();
    let broken = Some("could not connect".to_owned());
    let backend = Arc::new(Fake { broken, ..Fake::of(&cluster) });
    let (status, body) = send(&backend, request("GET", "/readyz", None)).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    expect![[r#"
        [+]ping ok
        [+]log ok
        [-]source failed: could not connect
        readyz check failed
    "#]]
    .assert_eq(&body);
    assert_eq!(send(&backend, request("GET", "/healthz", None)).await.0, StatusCode::OK);
}

#[tokio::test]
async fn errors_are_kubernetes_status_objects() {
    let backend = Fake::new(&Cluster::web());
    let mut answers = String::new();
    for (method, path) in [
        ("DELETE", "/mainstay/v1/status"),
        ("GET", "/mainstay/v1/plan?revision=nowhere"),
        ("GET", "/mainstay/v1/plan?revision=bad"),
        ("GET", "/mainstay/v1/why?object=web"),
        ("GET", "/mainstay/v1/why?object=gadget/web"),
        ("GET", "/mainstay/v1/why?object=pod/none&namespace=shop"),
        ("GET", "/mainstay/v1/logs?object=svc/web&namespace=shop"),
        ("GET", "/mainstay/v1/logs?object=web-1-0&namespace=shop&container=db"),
        ("GET", "/mainstay/v1/commits/abc/wait"),
    ] {
        let (_, body) = send(&backend, request(method, path, Some(admin()))).await;
        let body: Value = serde_json::from_str(&body).unwrap();
        answers += &format!("{} {}: {}\n", body["code"], body["reason"], body["message"]);
    }
    expect![[r#"
        405 "MethodNotAllowed": "method DELETE is not allowed for /mainstay/v1/status"
        404 "NotFound": "there is no revision \"nowhere\""
        422 "Invalid": "1 problem"
        400 "BadRequest": "invalid object reference \"web\": use the form deployment/web or pod/web-1"
        400 "BadRequest": "unknown kind \"gadget\"; known kinds: namespace, customresourcedefinition, serviceaccount, limitrange, resourcequota, clusterrole, role, storageclass, runtimeclass, clustertrustbundle, priorityclass, configmap, secret, persistentvolume, clusterrolebinding, rolebinding, ingressclass, servicecidr, service, persistentvolumeclaim, networkpolicy, poddisruptionbudget, pod, replicaset, deployment, statefulset, daemonset, ingress, replicationcontroller, job, cronjob, node, componentstatus, endpoints, controllerrevision, lease, endpointslice, event, commit, gitsource, freeze, certificatesigningrequest, mutatingadmissionpolicy, mutatingadmissionpolicybinding, mutatingwebhookconfiguration, validatingadmissionpolicy, validatingadmissionpolicybinding, validatingwebhookconfiguration, apiservice, horizontalpodautoscaler, backendtlspolicy, grpcroute, gateway, gatewayclass, httproute, referencegrant, tcproute, tlsroute, udproute"
        404 "NotFound": "Pod shop/none not found"
        400 "BadRequest": "Service shop/web has no logs: specify a pod or a workload"
        400 "BadRequest": "Pod shop/web-1-0 has no container \"db\"; choose one of: web"
        400 "BadRequest": "\"abc\" is not a full commit id"
    "#]].assert_eq(&answers);
    let (code, page) = send(&backend, request("GET", "/nowhere", Some(admin()))).await;
    assert_eq!((code.as_u16(), page.as_str()), (404, "404 page not found\n"));
}

#[tokio::test]
async fn cli_routes_return_report_data() {
    let mut cluster = Cluster::web();
    cluster.pod("web-1", "web-1-9", None, unscheduled_status());
    let backend = Fake::new(&cluster);
    let status = get_json(&backend, "/mainstay/v1/status").await;
    assert_eq!((&status["commit"], &status["state"]), (&json!(FIRST), &json!("Healthy")));
    assert_eq!(status["log"]["term"], 3);
    let commits = get_json(&backend, "/mainstay/v1/commits").await;
    assert_eq!(commits[0]["commit"], FIRST);
    let why = get_json(&backend, "/mainstay/v1/why?object=po/web-1-9&namespace=shop").await;
    let says: Vec<&Value> = why.as_array().unwrap().iter().map(|step| &step["says"]).collect();
    assert!(says.contains(&&json!("Insufficient cpu")), "{says:?}");
    let objects = get_json(&backend, "/mainstay/v1/objects?kind=deployment&namespace=shop").await;
    assert_eq!(objects[0]["name"], "web");
    assert_eq!(objects.as_array().unwrap().len(), 1);
    assert_eq!(get_json(&backend, "/mainstay/v1/check").await, json!([]));
    let answer = send(&backend, request("POST", "/mainstay/v1/rollback", Some(admin()))).await;
    assert_eq!(answer.0, StatusCode::OK);
    assert_eq!(*backend.requests.lock().unwrap(), ["rollback None by ada"]);
}

/// A log request must not choose a terminating pod while others are running.
#[tokio::test]
async fn logs_skip_terminating_pods() {
    let mut cluster = Cluster::web();
    let pod = Key::parse("Pod/shop/web-1-0").unwrap();
    let delete = Op::Delete { key: pod, uid: String::new(), grace_seconds: None };
    cluster.run(Command::Write(vec![delete]));
    let backend = Fake::new(&cluster);
    let path = "/mainstay/v1/logs?object=deployment/web&namespace=shop";
    let answer = routers(backend).tls.oneshot(request("GET", path, Some(admin()))).await.unwrap();
    assert_eq!(answer.headers()[super::cli_routes::POD_HEADER], "web-1-1");
}

#[tokio::test]
async fn a_log_comes_from_a_ready_pod_of_the_deployment() {
    let mut cluster = Cluster::web();
    cluster.pod("web-1", "web-0-waits", None, unscheduled_status());
    let backend = Fake::new(&cluster);
    let path = "/mainstay/v1/logs?object=deployment/web&namespace=shop&follow=true&tailLines=5";
    let response =
        routers(backend.clone()).tls.oneshot(request("GET", path, Some(admin()))).await.unwrap();
    assert_eq!(response.headers()[super::cli_routes::POD_HEADER], "web-1-0");
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    assert_eq!(&body[..], b"one\ntwo\n");
    let request = backend.requests.lock().unwrap()[0].clone();
    expect![[r#"n1: GET /containerLogs/shop/web-1-0/web?follow=true&previous=false&timestamps=false&tailLines=5"#]]
        .assert_eq(&request);
}

#[tokio::test]
async fn git_webhook_requires_a_signature_and_limits_body_size() {
    let backend = Fake::new(&Cluster::web());
    let hook = |body: Vec<u8>, signed: bool| {
        let mut request = Request::builder().method("POST").uri("/hooks/git");
        if signed {
            request = request.header("x-hub-signature-256", "sha256=00");
        }
        request.body(Body::from(body)).unwrap()
    };
    assert_eq!(send(&backend, hook(vec![0; 10], true)).await.0, StatusCode::OK);
    assert_eq!(send(&backend, hook(vec![0; 10], false)).await.0, StatusCode::UNAUTHORIZED);
    let large = vec![0; super::BODY_BYTES_MAX + 1];
    assert_eq!(send(&backend, hook(large, true)).await.0, StatusCode::PAYLOAD_TOO_LARGE);
    assert_eq!(*backend.requests.lock().unwrap(), ["hook of 10 bytes", "hook of 10 bytes"]);
}

/// The server must not read and verify thousands of webhooks from one sender, or reject other
/// senders because of them.
#[tokio::test]
async fn git_webhooks_are_rate_limited_per_client_with_retry_after() {
    let backend = Fake::new(&Cluster::web());
    let app = routers(backend.clone()).tls;
    let hook = |host: u8| {
        let from = SocketAddr::from(([192, 0, 2, host], 40_000));
        let request = Request::builder().method("POST").uri("/hooks/git");
        let mut request = request.body(Body::from(vec![0; 10])).unwrap();
        request.extensions_mut().insert(ConnectInfo(from));
        app.clone().oneshot(request)
    };
    for _ in 0..60 {
        assert_eq!(hook(1).await.unwrap().status(), StatusCode::UNAUTHORIZED);
    }
    for _ in 0..1000 {
        let full = hook(1).await.unwrap();
        assert_eq!(full.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(full.headers()["retry-after"], "1");
    }
    assert_eq!(hook(2).await.unwrap().status(), StatusCode::UNAUTHORIZED);
    assert_eq!(backend.requests.lock().unwrap().len(), 61);
}

/// A wait ends with the commit's change of state, or after its timeout.
#[tokio::test]
async fn commit_wait_returns_on_health_failure_or_timeout() {
    let mut cluster = Cluster::web();
    let backend = Fake::new(&cluster);
    let wait = |commit: &str, seconds: u32| {
        let path = format!("/mainstay/v1/commits/{commit}/wait?timeoutSeconds={seconds}");
        let backend = backend.clone();
        async move { get_json(&backend, &path).await }
    };
    assert_eq!(wait(FIRST, 60).await["outcome"], "Healthy");
    let started = std::time::Instant::now();
    assert_eq!(wait(SECOND, 1).await["outcome"], "Pending");
    assert!(started.elapsed() >= Duration::from_secs(1));
    assert_eq!(*backend.requests.lock().unwrap(), ["contains 9f8e7d6 1a2b3c4"]);
    cluster.refuse();
    backend.views.send_replace(cluster.state.view().clone());
    let refused = wait(BAD, 60).await;
    assert_eq!(
        (&refused["outcome"], &refused["problems"][0]["line"]),
        (&json!("Failed"), &json!(14))
    );
    let waiting = tokio::spawn(wait(SECOND, 600));
    tokio::task::yield_now().await;
    cluster.adopt(SECOND, Some(FIRST), 2, "web:2");
    backend.views.send_replace(cluster.state.view().clone());
    tokio::task::yield_now().await;
    assert!(!waiting.is_finished());
    cluster.commit_status(SECOND, json!({ "state": "Healthy" }));
    backend.views.send_replace(cluster.state.view().clone());
    assert_eq!(waiting.await.unwrap()["outcome"], "Healthy");
    assert_eq!(wait(BAD, 0).await["outcome"], "Failed");
}

#[tokio::test]
async fn streams_over_the_limit_get_429_without_blocking_short_requests() {
    let backend = Fake::new(&Cluster::web());
    let app = routers(backend.clone()).tls;
    let path = format!("/mainstay/v1/commits/{SECOND}/wait?timeoutSeconds=600");
    let mut waits = tokio::task::JoinSet::new();
    // One user can take three quarters of the streams.
    let streams = super::STREAMS_MAX * 3 / 4;
    for _ in 0..streams {
        let (app, path) = (app.clone(), path.clone());
        waits.spawn(async move { app.oneshot(request("GET", &path, Some(admin()))).await });
    }
    // A wait holds its seat once it has asked the backend whether the head contains its commit.
    while backend.requests.lock().unwrap().len() < streams {
        tokio::task::yield_now().await;
    }
    let probe = app.clone().oneshot(request("GET", &path, Some(admin())));
    let probe = tokio::time::timeout(Duration::from_secs(20), probe).await;
    let status = probe.expect("refused at once").unwrap().status();
    assert_eq!(status, StatusCode::TOO_MANY_REQUESTS);
    let status = app.clone().oneshot(request("GET", "/mainstay/v1/status", Some(admin()))).await;
    assert_eq!(status.unwrap().status(), StatusCode::OK, "short requests have room of their own");
    waits.abort_all();
}

#[tokio::test]
async fn metrics_are_prometheus_text_that_promtool_accepts() {
    let mut cluster = Cluster::web();
    cluster.pod("web-1", "web-1-9", None, unscheduled_status());
    let backend = Fake::new(&cluster);
    let (status, text) = get(&backend, "/metrics").await;
    assert_eq!(status, StatusCode::OK, "{text}");
    for line in [
        "# TYPE mainstay_driver_rounds_total counter",
        "mainstay_driver_rounds_total 7",
        "mainstay_raft_leader 1",
        r#"kube_deployment_status_replicas_available{deployment="web",namespace="shop"} 2"#,
        r#"kube_node_status_condition{condition="Ready",node="n1",status="true"} 1"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
    }
    promtool(&["check", "metrics"], &text);
}

/// The same series must not appear on two paths: scraping both would count it twice.
#[tokio::test]
async fn flux_and_argo_cd_metrics_are_served_only_on_their_own_paths() {
    let backend = Fake::new(&Cluster::web());
    let (_, ours) = get(&backend, "/metrics").await;
    let names = |text: &str| -> Vec<String> {
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        let mut names: Vec<_> = types.filter_map(|line| line.split(' ').next()).collect();
        names.sort_unstable();
        names.into_iter().map(str::to_owned).collect()
    };
    for (path, own) in [
        ("/metrics/flux", ["gotk_reconcile_duration_seconds", "gotk_resource_info"]),
        ("/metrics/argocd", ["argocd_app_info", "argocd_app_sync_total"]),
    ] {
        let (status, text) = get(&backend, path).await;
        assert_eq!((status, names(&text)), (StatusCode::OK, own.map(str::to_owned).to_vec()));
        assert!(!text.contains("secret") && own.iter().all(|name| !ours.contains(name)), "{text}");
        promtool(&["check", "metrics"], &text);
    }
}

#[tokio::test]
async fn agent_metrics_router_serves_prometheus_text() {
    let samples = || async { vec![Sample::new("mainstay_agent_pods", &["running"], 3.0)] }.boxed();
    let app = metrics_router(Arc::new(samples));
    let response = app.oneshot(request("GET", "/metrics", None)).await.unwrap();
    let text = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    let text = String::from_utf8(text.to_vec()).unwrap();
    assert!(text.contains("mainstay_agent_pods{state=\"running\"} 3"), "{text}");
}

/// All metrics at once, so that promtool checks each name and help text.
#[test]
fn every_registered_metric_encodes_and_passes_promtool() {
    let metrics = report::metrics::METRICS.iter();
    let samples = metrics.map(|m| Sample {
        metric: m,
        labels: m.labels.iter().map(|_| "x\"\\\n".to_owned()).collect(),
        value: 1.0,
        spread: None,
    });
    promtool(&["check", "metrics"], &encode(&samples.collect::<Vec<_>>()).unwrap());
}

#[test]
fn a_histogram_shows_its_buckets_sum_and_count() {
    let spread = Spread { buckets: vec![(0.001, 2), (0.01, 5)], count: 6 };
    let sample = Sample::histogram("mainstay_raft_fsync_seconds", &[], 0.25, spread);
    let text = encode(&[sample]).unwrap();
    for line in [
        "# TYPE mainstay_raft_fsync_seconds histogram",
        r#"mainstay_raft_fsync_seconds_bucket{le="0.001"} 2"#,
        r#"mainstay_raft_fsync_seconds_bucket{le="0.01"} 5"#,
        r#"mainstay_raft_fsync_seconds_bucket{le="+Inf"} 6"#,
        "mainstay_raft_fsync_seconds_sum 0.25",
        "mainstay_raft_fsync_seconds_count 6",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
    }
}

/// The metrics on the plaintext port include the responses of the TLS port.
#[tokio::test]
async fn plain_port_metrics_include_tls_port_requests() {
    let api = routers(Fake::new(&Cluster::web()));
    api.tls.oneshot(request("GET", "/version", None)).await.unwrap();
    let response = api.plain.oneshot(request("GET", "/metrics", None)).await.unwrap();
    let text = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    let text = String::from_utf8(text.to_vec()).unwrap();
    assert!(text.contains("mainstay_api_requests_total{code=\"200\"} 1"), "{text}");
}

#[test]
fn duplicate_series_are_deduplicated_and_wrong_labels_are_an_error() {
    let mut sample = Sample::new("mainstay_agent_pods", &["running"], 3.0);
    let twice = encode(&[sample.clone(), sample.clone()]).unwrap();
    assert_eq!(twice.matches("mainstay_agent_pods{").count(), 1);
    sample.labels.clear();
    assert!(encode(&[sample]).is_err());
}

/// Runs promtool on the metrics and fails on any complaint; prints a note when promtool is not
/// installed.
pub(crate) fn promtool(arguments: &[&str], input: &str) {
    let started = Process::new("promtool")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = match started {
        Ok(child) => child,
        Err(e) => {
            testutil::skip(
                &testutil::test_name(),
                testutil::Missing::Setup,
                format!("promtool (Debian package prometheus) does not start: {e}"),
            );
            return;
        }
    };
    std::io::Write::write_all(&mut child.stdin.take().unwrap(), input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && errors.trim().is_empty(), "promtool: {errors}");
}

/// `kubectl top` shows the measurements of the agents, for existing nodes only.
#[tokio::test]
async fn metrics_api_serves_node_usage_from_agents() {
    let backend = Fake::new(&Cluster::empty());
    let get = async |path: &str| {
        let (code, text) = send(&backend, request("GET", path, Some(admin()))).await;
        (code.as_u16(), serde_json::from_str::<serde_json::Value>(&text).unwrap())
    };
    let at = "/apis/metrics.k8s.io/v1beta1";
    let (_, answer) = get(at).await;
    let names: Vec<_> =
        answer["resources"].as_array().unwrap().iter().map(|r| r["name"].clone()).collect();
    assert_eq!(names, ["nodes", "pods"]);
    let (code, list) = get(&format!("{at}/nodes")).await;
    assert_eq!((code, &list["kind"]), (200, &"NodeMetricsList".into()));
    assert_eq!(list["items"][0]["metadata"]["name"], "n1");
    assert_eq!(list["items"][0]["usage"]["cpu"], "250000000n");
    assert_eq!(get(&format!("{at}/nodes/n1")).await.1["usage"]["memory"], "1048576Ki");
    assert_eq!(get(&format!("{at}/nodes/n2")).await.0, 404);
    let (code, answer) = get(&format!("{at}/namespaces/shop/pods/web")).await;
    let text = "podmetrics.metrics.k8s.io \"shop/web\" not found";
    assert_eq!((code, &answer["message"]), (404, &text.into()));
    assert_eq!(get(&format!("{at}/pods")).await.1["items"], serde_json::json!([]));
    let (code, _) = send(&backend, request("GET", &format!("{at}/nodes"), None)).await;
    assert_eq!(code.as_u16(), 401);
}
