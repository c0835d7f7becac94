//! The DNS server between clients and resolvers, all of them on loopback.

use std::{
    net::Ipv4Addr,
    os::unix::fs::MetadataExt,
    sync::{Mutex, PoisonError},
    time::Instant,
};

use agent_core::network::dns::SearchPath;
use hickory_proto::{
    op::{MessageType, OpCode, Query},
    rr::{
        Name, RData, Record, RecordType,
        rdata::{A, SOA},
    },
};
use serde_json::json;

use super::*;

const PATIENCE: Duration = Duration::from_secs(10);

/// The resolver timeout in tests with an unresponsive resolver.
const DEADLINE: Duration = Duration::from_millis(300);

const ANY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The queries that a resolver got: `A example.org`, `TCP A example.org`.
type Questions = Arc<Mutex<Vec<String>>>;

/// A resolver that knows a few names.
struct TestResolver {
    address: SocketAddr,
    questions: Questions,
    _tasks: JoinSet<()>,
}

impl TestResolver {
    async fn start() -> Self {
        let (questions, mut tasks) = (Questions::default(), JoinSet::new());
        let listener = TcpListener::bind(ANY).await.unwrap();
        let address = listener.local_addr().unwrap();
        let socket = UdpSocket::bind(address).await.unwrap();
        let seen = questions.clone();
        tasks.spawn(async move {
            let mut buffer = [0; 2_048];
            loop {
                let (length, client) = socket.recv_from(&mut buffer).await.unwrap();
                let question = Message::from_vec(&buffer[..length]).unwrap();
                note(&seen, "", &question);
                let answer = answer(&question, false).to_vec().unwrap();
                socket.send_to(&answer, client).await.unwrap();
            }
        });
        let seen = questions.clone();
        tasks.spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut packet = vec![0; usize::from(stream.read_u16().await.unwrap())];
                stream.read_exact(&mut packet).await.unwrap();
                let question = Message::from_vec(&packet).unwrap();
                note(&seen, "TCP ", &question);
                let answer = answer(&question, true).to_vec().unwrap();
                stream.write_u16(u16::try_from(answer.len()).unwrap()).await.unwrap();
                stream.write_all(&answer).await.unwrap();
            }
        });
        Self { address, questions, _tasks: tasks }
    }

    /// The queries since the last call.
    fn questions(&self) -> Vec<String> {
        std::mem::take(&mut self.questions.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn note(seen: &Questions, protocol: &str, question: &Message) {
    let query = &question.queries[0];
    let name = query.name().to_ascii();
    let line = format!("{protocol}{} {}", query.query_type(), name.trim_end_matches('.'));
    seen.lock().unwrap_or_else(PoisonError::into_inner).push(line);
}

fn answer(question: &Message, over_tcp: bool) -> Message {
    let query = question.queries[0].clone();
    let mut message = Message::new(question.metadata.id, MessageType::Response, OpCode::Query);
    message.add_query(query.clone());
    let address = |i: u8| {
        let data = RData::A(A(Ipv4Addr::new(192, 0, 2, i)));
        Record::from_rdata(query.name().clone(), 60, data)
    };
    let name = query.name().to_ascii();
    match (name.as_str(), query.query_type()) {
        ("example.org." | "db.corp.example.", RecordType::A) => {
            message.add_answer(address(7));
        }
        // The response of a resolver that does not know EDNS.
        ("old.example.", _) if question.edns.is_some() => {
            message.metadata.response_code = ResponseCode::FormErr;
            message.queries.clear();
        }
        ("old.example.", _) => {
            message.add_answer(address(8));
        }
        ("long.example.", _) if over_tcp => {
            message.add_answers((1..=100).map(address));
        }
        ("long.example.", _) => {
            message.metadata.truncation = true;
        }
        ("broken.example.", _) => message.metadata.response_code = ResponseCode::ServFail,
        (known, _) => {
            if !["example.org.", "db.corp.example."].contains(&known) {
                message.metadata.response_code = ResponseCode::NXDomain;
            }
            let root = Name::root();
            let soa = SOA::new(root.clone(), root.clone(), 1, 1, 1, 1, 30);
            message.add_authority(Record::from_rdata(root, 900, RData::SOA(soa)));
        }
    }
    message
}

/// A resolver that listens but never responds.
fn silent_resolver() -> std::net::UdpSocket {
    std::net::UdpSocket::bind(ANY).unwrap()
}

async fn start(resolvers: Resolvers, context: Arc<Context>) -> Dns {
    start_at(ANY, resolvers, context).await
}

async fn start_at(at: SocketAddr, resolvers: Resolvers, context: Arc<Context>) -> Dns {
    let dns = Dns::start_with(at, NameServer::new(resolvers, context, DEADLINE)).await.unwrap();
    dns.set_zone(zone("10.96.0.20"));
    dns
}

/// The names of a cluster whose Service `web` has this address.
fn zone(address: &str) -> Arc<Zone> {
    let web = json!({"metadata": {"name": "web", "namespace": "other"},
        "spec": {"clusterIP": address}});
    let web = serde_json::from_value(web).unwrap();
    Zone::new("cluster.local", [&web], []).into()
}

async fn ask(dns: &Dns, kind: RecordType, name: &str) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    let socket = UdpSocket::bind(ANY).await.unwrap();
    socket.send_to(&message.to_vec().unwrap(), dns.address()).await.unwrap();
    let mut buffer = [0; 2_048];
    let length = timeout(PATIENCE, socket.recv(&mut buffer)).await.unwrap().unwrap();
    Message::from_vec(&buffer[..length]).unwrap()
}

/// The response in one line: its code and records.
async fn say(dns: &Dns, kind: RecordType, name: &str) -> String {
    let answer = ask(dns, kind, name).await;
    let records = answer.answers.iter().map(|record| format!(" {}", record.data));
    format!("{:?}{}", answer.metadata.response_code, records.collect::<String>())
}

/// How often the DNS server answered from a source.
fn count(context: &Context, source: &str, result: &str) -> u64 {
    let counts = context.counts().answers.into_iter();
    counts.filter(|(s, r, _)| (*s, *r) == (source, result)).map(|(.., count)| count).sum()
}

#[tokio::test]
async fn upstream_is_queried_once_per_name() {
    let (resolver, context) = (TestResolver::start().await, Arc::<Context>::default());
    let dns = start(vec![resolver.address].into(), context.clone()).await;
    // Clients that wait at the same time share the query.
    let together = (0..20).map(|_| say(&dns, RecordType::A, "example.org."));
    let answers = futures_util::future::join_all(together).await;
    assert!(answers.iter().all(|answer| answer == "NoError 192.0.2.7"), "{answers:?}");
    assert_eq!(say(&dns, RecordType::A, "Example.ORG.").await, "NoError 192.0.2.7");
    assert_eq!(resolver.questions(), ["A example.org"]);
    assert!(count(&context, "cache", "found") >= 1);
    // Empty responses are cached too, for as long as the SOA record specifies.
    for (name, code) in [("example.org.", "NoError"), ("missing.example.", "NXDomain")] {
        assert_eq!(say(&dns, RecordType::AAAA, name).await, code);
        let again = ask(&dns, RecordType::AAAA, name).await;
        assert!(again.authorities[0].ttl <= 30, "{again}");
        assert_eq!(resolver.questions().len(), 1, "{name}");
    }
    // A name that a resolver cannot resolve is queried again, and does not mark the resolver as
    // unresponsive.
    for _ in 0..2 {
        assert_eq!(say(&dns, RecordType::A, "broken.example.").await, "ServFail");
        assert_eq!(resolver.questions(), ["A broken.example"]);
    }
    assert_eq!(context.counts().failures, 2);
    // Other resolvers may know other names.
    let other = TestResolver::start().await;
    dns.set_resolvers(vec![other.address].into());
    assert_eq!(say(&dns, RecordType::A, "example.org.").await, "NoError 192.0.2.7");
    assert_eq!(other.questions(), ["A example.org"]);
}

#[tokio::test]
async fn truncated_response_is_retried_over_tcp() {
    let resolver = TestResolver::start().await;
    let dns = start(vec![resolver.address].into(), Arc::default()).await;
    let cut = ask(&dns, RecordType::A, "long.example.").await;
    assert_eq!(resolver.questions(), ["A long.example", "TCP A long.example"]);
    // The client's buffer is 512 bytes: it gets as much as fits, and the truncation flag.
    assert!(cut.metadata.truncation && (20..32).contains(&cut.answers.len()), "{cut}");
    assert_eq!(say(&dns, RecordType::A, "old.example.").await, "NoError 192.0.2.8");
}

/// A pod queries each name of its search path before the name that it was given. The first response
/// contains the final answer, for both IPv4 and IPv6: musl treats a name as missing if either
/// response says so.
#[tokio::test]
async fn first_search_path_query_returns_the_final_answer() {
    let (resolver, context) = (TestResolver::start().await, Arc::<Context>::default());
    let path = SearchPath::new([
        "shop.svc.cluster.local",
        "svc.cluster.local",
        "cluster.local",
        "corp.example",
    ]);
    context.set_search_paths([(Ipv4Addr::LOCALHOST, path)].into());
    let dns = start(vec![resolver.address].into(), context.clone()).await;
    let first = "example.org.shop.svc.cluster.local.";
    let answer = ask(&dns, RecordType::A, first).await;
    let records: Vec<_> = answer.answers.iter().map(ToString::to_string).collect();
    assert_eq!(records.len(), 2, "{answer}");
    assert!(records[0].starts_with(first) && records[0].ends_with("CNAME example.org."));
    assert!(records[1].starts_with("example.org. 60"), "{answer}");
    assert_eq!(resolver.questions(), ["A example.org.corp.example", "A example.org"]);
    assert_eq!(say(&dns, RecordType::AAAA, first).await, "NoError example.org.");
    assert_eq!(resolver.questions(), ["AAAA example.org.corp.example", "AAAA example.org"]);
    // A domain of the node, and a Service in another namespace.
    for (name, answer) in [
        ("db.shop.svc.cluster.local.", "NoError db.corp.example. 192.0.2.7"),
        ("web.other.shop.svc.cluster.local.", "NoError web.other.svc.cluster.local. 10.96.0.20"),
    ] {
        assert_eq!(say(&dns, RecordType::A, name).await, answer);
    }
    assert_eq!(resolver.questions(), ["A db.corp.example"]);
    // A nonexistent name costs one upstream query for each name outside the cluster, however often
    // the pod repeats the search.
    for name in ["nothing.shop.svc.cluster.local.", "nothing.svc.cluster.local.", "nothing."] {
        assert_eq!(say(&dns, RecordType::A, name).await, "NXDomain");
    }
    assert_eq!(resolver.questions(), ["A nothing.corp.example", "A nothing"]);
    // Clients without a search path, such as the node's own programs, get a plain answer.
    context.set_search_paths(Default::default());
    assert_eq!(say(&dns, RecordType::A, first).await, "NXDomain");
}

#[tokio::test]
async fn repeated_query_sees_a_zone_change_immediately() {
    let dns = start(Resolvers::default(), Arc::default()).await;
    for address in ["10.96.0.20", "10.96.0.21", "10.96.0.22"] {
        dns.set_zone(zone(address));
        for _ in 0..2 {
            let answer = say(&dns, RecordType::A, "web.other.svc.cluster.local.").await;
            assert_eq!(answer, format!("NoError {address}"));
        }
    }
}

#[tokio::test]
async fn stub_domain_uses_its_own_upstreams() {
    let (general, corp) = (TestResolver::start().await, TestResolver::start().await);
    let resolvers = Resolvers::from(vec![general.address]);
    let resolvers = resolvers.with_domain("corp.example", vec![corp.address]).unwrap();
    let dns = start(resolvers, Arc::default()).await;
    assert_eq!(say(&dns, RecordType::A, "db.corp.example.").await, "NoError 192.0.2.7");
    assert_eq!(say(&dns, RecordType::A, "example.org.").await, "NoError 192.0.2.7");
    assert_eq!(
        (corp.questions(), general.questions()),
        (vec!["A db.corp.example".to_owned()], vec!["A example.org".to_owned()],)
    );
}

#[tokio::test]
async fn unresponsive_upstream_delays_only_the_first_query() {
    let (silent, resolver) = (silent_resolver(), TestResolver::start().await);
    let resolvers = vec![silent.local_addr().unwrap(), resolver.address];
    let context = Arc::<Context>::default();
    let dns = start(resolvers.into(), context.clone()).await;
    let begun = Instant::now();
    assert_eq!(say(&dns, RecordType::A, "example.org.").await, "NoError 192.0.2.7");
    assert!(begun.elapsed() >= DEADLINE);
    for name in ["db.corp.example.", "old.example."] {
        assert!(say(&dns, RecordType::A, name).await.starts_with("NoError 192.0.2."));
    }
    // The unresponsive resolver got only the first query.
    silent.set_nonblocking(true).unwrap();
    let mut buffer = [0; 512];
    assert!(silent.recv(&mut buffer).is_ok());
    assert!(silent.recv(&mut buffer).is_err());
    assert_eq!(context.counts().failures, 1);
}

/// glibc accepts the response for its whole search, and sends no further queries.
#[test]
fn glibc_resolves_a_name_with_its_first_search_path_queries() {
    if std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() != 0) {
        testutil::skip(&testutil::test_name(), testutil::Missing::Setup, "needs root");
        return;
    }
    let in_namespace = || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(find_by_c_library());
    };
    std::thread::spawn(in_namespace).join().unwrap();
}

async fn find_by_c_library() {
    let run = async |program: &str, args: &[&str]| {
        let output = tokio::process::Command::new(program).args(args).output().await.unwrap();
        assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    run("ip", &["link", "set", "lo", "up"]).await;
    let (resolver, context) = (TestResolver::start().await, Arc::<Context>::default());
    let domains = ["shop.svc.cluster.local", "svc.cluster.local", "cluster.local"];
    context.set_search_paths([(Ipv4Addr::LOCALHOST, SearchPath::new(domains))].into());
    let at = SocketAddr::from((Ipv4Addr::LOCALHOST, agent_core::network::dns::DNS_PORT));
    let _dns = start_at(at, vec![resolver.address].into(), context.clone()).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("resolv.conf");
    let text = format!("nameserver 127.0.0.1\nsearch {}\noptions ndots:5\n", domains.join(" "));
    std::fs::write(&file, text).unwrap();
    let script = "mount --bind \"$0\" /etc/resolv.conf && getent ahosts example.org";
    let found = run("unshare", &["-m", "sh", "-c", script, file.to_str().unwrap()]).await;
    assert!(found.starts_with("192.0.2.7"), "{found}");
    let answers: u64 = context.counts().answers.iter().map(|(.., count)| count).sum();
    assert_eq!(answers, 2, "one question for IPv4 and one for IPv6: {:?}", resolver.questions());
}
