#![expect(clippy::disallowed_methods, reason = "I/O: reads and writes key files, reads the clock")]
//! Identities: the cluster's CA, the certificates that it signs, the key that signs tokens, tokens
//! that identity providers have signed, and mutual TLS between all components; also [`request()`],
//! with which every component sends its requests.
//!
//! In: names and key files. Out: certificates, rustls configurations, the [`Identity`] of a peer,
//! and a peer's responses. Used by `server`, `agent` and `cli`. Not here: permissions and token
//! claims (`apiserver` decides on both), and join token records (`server::membership::join`).
//!
//! Inside the cluster only TLS 1.3 is supported. As in Kubernetes, the CN of a certificate is the
//! user, and each O is a group. Hosts outside the cluster are reached by [`ExternalClient`].

mod anchors;
mod ca;
mod external;
mod files;
mod frames;
mod front_proxy;
mod http_client;
mod jwt;
mod name;
mod proxy;
mod renewal;
mod renewal_id;
mod roots;
mod rsa_token;
mod sealing;
mod signed_token;
mod tcp;
mod tls;
mod unverified;
mod wrong_clock;

pub use anchors::{AnchorError, TrustAnchors, system_bundles};
pub use ca::{Ca, CertifiedKey, Error, Leaf, Request, Terms, Usage, ca_hash, hex};
pub use external::{ExternalClient, tunnel};
pub use files::{KeyFiles, private_dir, write_private};
pub use frames::{read_frame, write_frame};
pub use front_proxy::{FRONT_PROXY_USER, FrontProxyCa};
pub use http_client::{
    Answer, HttpRequestError, RequestLimits, dial, open, post, reach, request, request_over,
    secure, send, send_on, send_over,
};
pub use jwt::{TokenKey, TokenVerifier};
pub use proxy::{Proxy, ProxyError, ProxySettings};
pub use renewal::Validity;
pub use renewal_id::renewal_id;
pub use roots::{has_signed, root_hashes, shown_roots, split_roots};
pub use rsa_token::{RsaKeyError, RsaTokenKey};
pub use signed_token::{ALGORITHMS, IssuerKeys, SignatureError, SignedToken};
pub use tcp::connect_blocking;
pub use tls::{
    ALPN_AGENT, ALPN_HTTP, ALPN_RAFT, Identity, client, client_of, client_pinned, identity, server,
};
pub use unverified::{AnyCertificate, client_unverified};
pub use wrong_clock::{client_at, valid_time};

#[cfg(test)]
mod tests;
