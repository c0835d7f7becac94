//! The key-value store of `examples/replicated` in a world, and a client for it.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use serde_json::{Value, json};

pub(crate) const IMAGE: &str = "mainstay.test/store:1";
pub(crate) const SOURCE: &str = "examples/replicated/store.rs";

/// A Deployment in the namespace `shop`.
pub(crate) fn deployment(name: &str, replicas: u32) -> Value {
    let container = json!({
        "name": "store", "image": IMAGE, "imagePullPolicy": "Never",
        "readinessProbe": {"httpGet": {"path": "/digest", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 5},
    });
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": name, "namespace": "shop"},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [container], "terminationGracePeriodSeconds": 1},
            },
        },
    })
}

/// Its Service; replicated if there are settings, such as `reads=local snapshot-path=/state`.
pub(crate) fn service(name: &str, node_port: u16, settings: Option<&str>) -> Value {
    let mut annotations = json!({ "mainstay.io/replicated": settings.is_some().to_string() });
    for (name, value) in settings.unwrap_or_default().split(' ').filter_map(|s| s.split_once('=')) {
        annotations[format!("replication.mainstay.io/{name}")] = value.into();
    }
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "namespace": "shop", "annotations": annotations},
        "spec": {
            "type": "NodePort", "selector": {"app": name},
            "ports": [{"port": 80, "targetPort": 8080, "nodePort": node_port}],
        },
    })
}

#[derive(Debug, Default)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) sequence: u64,
    pub(crate) body: String,
}

pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(address: SocketAddr, patience: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, patience)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(patience))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends a request such as `PUT /keys/a`. Each of the `headers` ends with CRLF.
    pub(crate) fn send(&mut self, line: &str, headers: &str, body: &str) -> io::Result<Response> {
        let request = format!(
            "{line} HTTP/1.1\r\nHost: store\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.0.get_mut().write_all(request.as_bytes())?;
        let (mut response, mut length) = (Response::default(), 0);
        loop {
            let line =
                self.0.by_ref().lines().next().ok_or(io::ErrorKind::UnexpectedEof)??.to_lowercase();
            match line.split_once(' ') {
                Some(("http/1.1", rest)) => response.status = rest[..3].parse().unwrap(),
                Some(("content-length:", number)) => length = number.parse().unwrap(),
                Some(("mainstay-sequence:", number)) => response.sequence = number.parse().unwrap(),
                Some(_) => {}
                None => break,
            }
        }
        let mut body = vec![0; length];
        self.0.read_exact(&mut body)?;
        Ok(Response { body: String::from_utf8(body).unwrap(), ..response })
    }
}
