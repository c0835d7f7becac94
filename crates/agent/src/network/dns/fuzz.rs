//! Feeds malformed packets and names to the DNS server. No socket is opened.

#[path = "../../../../../tests/fuzz/engine.rs"]
mod engine;

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use agent_core::network::dns::{Resolvers, SearchPath, Zone};
use hickory_proto::{
    op::{Message, MessageType, OpCode, Query},
    rr::{Name, RecordType},
};
use serde_json::json;

use super::{
    Context,
    answer::{NameServer, read_request},
    resolver::edns,
};

const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 244, 1, 5);

/// Maximum size of a response to a client that advertises no buffer size.
const RESPONSE_BYTES_MAX: u16 = 512;

const NAMES: [&str; 8] = [
    "web.shop.svc.cluster.local.",
    "db.shop.svc.cluster.local.",
    "_pg._tcp.db.shop.svc.cluster.local.",
    "10-244-2-1.db.shop.svc.cluster.local.",
    "alias.shop.svc.cluster.local.",
    "web.shop.shop.svc.cluster.local.",
    "10-244-1-5.shop.pod.cluster.local.",
    "20.0.96.10.in-addr.arpa.",
];

const TYPES: [RecordType; 4] = [RecordType::A, RecordType::AAAA, RecordType::SRV, RecordType::PTR];

fn server() -> NameServer {
    let service = |name: &str, spec| {
        let metadata = json!({ "name": name, "namespace": "shop" });
        serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap()
    };
    let services = [
        service("web", json!({ "clusterIP": "10.96.0.20" })),
        service("db", json!({ "clusterIP": "None" })),
        service("alias", json!({ "type": "ExternalName", "externalName": NAMES[0] })),
    ];
    let endpoint = |n| json!({ "addresses": [format!("10.244.2.{n}")] });
    let slice = json!({
        "metadata": { "namespace": "shop", "labels": { "kubernetes.io/service-name": "db" } },
        "addressType": "IPv4", "ports": [{ "name": "pg", "port": 5432 }],
        "endpoints": (1..40).map(endpoint).collect::<Vec<_>>(),
    });
    let zone = Zone::new("cluster.local", &services, [&serde_json::from_value(slice).unwrap()]);
    let context = Arc::<Context>::default();
    let path = SearchPath::new(["shop.svc.cluster.local", "svc.cluster.local", "cluster.local"]);
    context.set_search_paths([(CLIENT, path)].into());
    let server = NameServer::new(Resolvers::default(), context, Duration::ZERO);
    server.set_zone(Arc::new(zone));
    server
}

fn question(name: Name, kind: RecordType) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.queries.push(Query::query(name, kind));
    message
}

/// Answers a request, unless that needs a resolver; returns whether the response has records.
fn has_records(server: &NameServer, request: &Message) -> bool {
    let Some(reply) = server.reply_at_once(request, CLIENT.into()) else { return false };
    let Ok(packet) = server.finish(request, reply, RESPONSE_BYTES_MAX) else { return false };
    assert_eq!(packet[..2], request.metadata.id.to_be_bytes());
    assert!(read_request(&packet).is_none(), "two servers would answer each other for ever");
    assert!(packet.len() <= RESPONSE_BYTES_MAX.into() || request.queries.len() > 1);
    Message::from_vec(&packet).is_ok_and(|answer| !answer.answers.is_empty())
}

#[test]
fn dns_packets() {
    let mut corpus = Vec::new();
    for (name, kind) in NAMES.iter().flat_map(|name| TYPES.map(|kind| (name, kind))) {
        let mut message = question(Name::from_ascii(name).unwrap(), kind);
        corpus.push(message.to_vec().unwrap());
        message.set_edns(edns());
        corpus.push(message.to_vec().unwrap());
    }
    let server = server();
    engine::feed("dns packets", &corpus, |input| {
        if let Some(request) = read_request(input) {
            has_records(&server, &request);
        }
    });
}

#[test]
fn dns_names() {
    let server = server();
    engine::feed_text("dns names", engine::Caps::PARSER, &engine::texts(&NAMES), |input| {
        let labels = input.strip_suffix(b".").unwrap_or(input).split(|byte| *byte == b'.');
        let Ok(name) = Name::from_labels(labels) else { return false };
        TYPES.map(|kind| has_records(&server, &question(name.clone(), kind))).contains(&true)
    });
}
