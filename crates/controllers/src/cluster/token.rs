//! Join tokens in kubeadm's format (`abcdef.0123456789abcdef`). They are stored as Secrets in
//! `kube-system`, and are valid for a limited time and number of joins, for either nodes or
//! servers. Only the hash of a node token is stored; plaintext tokens stored by kubeadm or an
//! earlier release are also valid.
//!
//! A host that becomes a server receives the cluster's keys. A server token is therefore stored as
//! a mark that only servers can compute from it: reading or writing the Secret is not enough to
//! join as a server.

use std::collections::BTreeMap;

use admission::join_token;
use k8s_openapi::{
    ByteString, api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{Object, ObjectError, Timestamp};
use serde::{Deserialize, Serialize};
use state::{Command, Expect, Op, Part, View};

/// The namespace of the Secrets.
pub(crate) const NAMESPACE: &str = "kube-system";
/// The field with the remaining number of joins.
pub const JOINS_LEFT: &str = "mainstay-joins-left";
/// The field with the mark of a server token; a node token has a hash instead.
pub const SERVER_MARK: &str = "mainstay-server-mark";
/// The field with the latest joins, one on each line: a digest of the request, and its time.
const RECENT_JOINS: &str = "mainstay-recent-joins";

/// How long a host that missed the response can repeat its request. It tries for two minutes.
const REPEAT_SECONDS_MAX: i64 = 300;
/// Maximum number of recent joins of a token. Each join writes all of them to the Raft log.
const RECENT_JOINS_MAX: usize = 256;

/// The role in which a host joins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// The host runs pods.
    #[default]
    Node,
    /// The host stores the Raft log and the cluster's keys.
    Server,
}

impl Role {
    /// Whether this is the default role, which is not serialized.
    pub fn is_node(&self) -> bool {
        *self == Self::Node
    }
}

/// A token, in the form that users copy.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    id: String,
    secret: String,
}

/// The reason why a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is not a token.
    #[error(
        "invalid token: expected the form abcdef.0123456789abcdef; create one with `mainstay token create`"
    )]
    Malformed,
    /// No such token exists, or its secret differs.
    #[error("unknown token; run `mainstay token create` on a server to create one")]
    Unknown,
    /// The token has expired.
    #[error("the token has expired; run `mainstay token create` on a server to create a new one")]
    Expired,
    /// The token has no joins left.
    #[error(
        "the token has already been used; run `mainstay token create` on a server to create a new one"
    )]
    Used,
    /// The token is valid, but only for nodes.
    #[error(
        "cannot join as a server with a node token, because servers receive the cluster's keys; run `mainstay \
         token create --for server` on a server to create a server token"
    )]
    ForNodes,
    /// The token is valid, but only for servers.
    #[error(
        "cannot join as a node with a server token; run `mainstay token create` on a server to create a node token"
    )]
    ForServers,
}

impl Token {
    /// Parses a token.
    pub fn parse(text: &str) -> Result<Self, TokenError> {
        let (id, secret) = text.trim().split_once('.').ok_or(TokenError::Malformed)?;
        let plain = |part: &str, length| {
            part.len() == length && part.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9'))
        };
        if !plain(id, 6) || !plain(secret, 16) {
            return Err(TokenError::Malformed);
        }
        Ok(Self { id: id.to_owned(), secret: secret.to_owned() })
    }

    /// A token from random bytes.
    pub fn from_random(bytes: [u8; 22]) -> Self {
        const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
        let text: String =
            bytes.iter().map(|b| char::from(ALPHABET[usize::from(*b) % ALPHABET.len()])).collect();
        Self { id: text[..6].to_owned(), secret: text[6..].to_owned() }
    }

    /// The whole token, in the form that users copy. Any host that has it can join.
    pub fn reveal(&self) -> String {
        format!("{}.{}", self.id, self.secret)
    }

    /// The id of the token, for logs; it is not enough to join.
    pub fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> String {
        format!("bootstrap-token-{}", self.id)
    }
}

/// The command that stores a token for `joins` joins of nodes, valid until `expires`.
pub fn create(token: &Token, joins: u32, expires: Timestamp) -> Result<Command, ObjectError> {
    let hash = join_token::hash(&token.reveal());
    let own = [
        (join_token::HASH, hash.as_str()),
        ("usage-bootstrap-authentication", "true"),
        (JOINS_LEFT, &joins.to_string()),
    ];
    store(token, expires, &own)
}

/// The command that stores a token for one server, valid until `expires`; `mark` is the mark that
/// servers compute from the token.
pub fn create_for_server(
    token: &Token,
    mark: &str,
    expires: Timestamp,
) -> Result<Command, ObjectError> {
    store(token, expires, &[(SERVER_MARK, mark), (JOINS_LEFT, "1")])
}

fn store(token: &Token, expires: Timestamp, own: &[(&str, &str)]) -> Result<Command, ObjectError> {
    let expires = expires.to_string();
    let all = [("token-id", token.id.as_str()), ("expiration", &expires)];
    let field = |(name, text): (&str, &str)| (name.to_owned(), ByteString(text.into()));
    let data: BTreeMap<_, _> = all.into_iter().chain(own.iter().copied()).map(field).collect();
    let secret = Secret {
        metadata: ObjectMeta {
            name: Some(token.name()),
            namespace: Some(NAMESPACE.to_owned()),
            ..ObjectMeta::default()
        },
        type_: Some(join_token::TYPE.to_owned()),
        data: Some(data),
        ..Secret::default()
    };
    Ok(put(Object::of(&secret)?, Expect::Absent))
}

/// A host's use of a token.
#[derive(Clone, Copy)]
pub struct TokenUse<'a> {
    /// The token.
    pub token: &'a Token,
    /// The mark that servers compute from the token.
    pub mark: &'a str,
    /// The role that the host wants.
    pub role: Role,
    /// What the host asks for, including its key. Equal requests count as one join.
    pub request: &'a str,
}

/// The command that consumes one join of a token; `None` if this request has consumed one already.
/// State rejects the command when another join used the token concurrently.
pub fn redeem(
    view: &View,
    usage: TokenUse<'_>,
    now: Timestamp,
) -> Result<Option<Command>, TokenError> {
    let TokenUse { token, mark, role, request } = usage;
    let stored: &Secret = view.get(NAMESPACE, &token.name()).ok_or(TokenError::Unknown)?;
    let field = |name: &str| {
        let bytes = stored.data.as_ref().and_then(|d| d.get(name));
        bytes.and_then(|b| std::str::from_utf8(&b.0).ok()).unwrap_or_default()
    };
    let (meant, known) = match field(SERVER_MARK) {
        "" => (Role::Node, join_token::is_stored(stored, &token.reveal())),
        known => (Role::Server, join_token::is_same(known.as_bytes(), mark.as_bytes())),
    };
    match (known, meant) {
        (false, _) => return Err(TokenError::Unknown),
        (true, Role::Node) if role == Role::Server => return Err(TokenError::ForNodes),
        (true, Role::Server) if role == Role::Node => return Err(TokenError::ForServers),
        _ => {}
    }
    let expires = field("expiration").parse::<k8s_openapi::jiff::Timestamp>();
    if expires.map_or(i64::MIN, |t| t.as_millisecond()) <= now.0 {
        return Err(TokenError::Expired);
    }
    let digest = join_token::hash(request);
    let recent = Vec::from_iter(field(RECENT_JOINS).lines().filter(|line| is_recent(line, now)));
    if recent.iter().any(|line| line.starts_with(&digest)) {
        return Ok(None);
    }
    let left: u32 = field(JOINS_LEFT).parse().unwrap_or(0);
    let left = left.checked_sub(1).ok_or(TokenError::Used)?;
    let mut used = stored.clone();
    let data = used.data.get_or_insert_default();
    data.insert(JOINS_LEFT.to_owned(), ByteString(left.to_string().into_bytes()));
    let this_join = format!("{digest} {}", now.0);
    let recent = Vec::from_iter([&*this_join].into_iter().chain(recent).take(RECENT_JOINS_MAX));
    data.insert(RECENT_JOINS.to_owned(), ByteString(recent.join("\n").into_bytes()));
    let revision = stored.metadata.resource_version.as_deref().and_then(|r| r.parse().ok());
    let expect = Expect::At(model::Revision(revision.unwrap_or_default()));
    Ok(Some(put(Object::of(&used).map_err(|_| TokenError::Unknown)?, expect)))
}

fn is_recent(join: &str, now: Timestamp) -> bool {
    let at = join.split_once(' ').and_then(|(_, at)| at.parse().ok());
    at.is_some_and(|at| now < Timestamp(at).plus_seconds(REPEAT_SECONDS_MAX))
}

fn put(object: Object, expect: Expect) -> Command {
    Command::Write(vec![Op::Put { object, expect, part: Part::Main }])
}

#[cfg(test)]
mod tests {
    use model::RequestId;
    use state::{Entry, Outcome, State};

    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);

    fn apply(state: &mut State, id: u128, command: Command) -> bool {
        let outcome = state.apply(Entry::new(RequestId(id), NOW, vec![command])).remove(0);
        matches!(outcome, Outcome::Done(_))
    }

    fn by_node<'a>(token: &'a Token, request: &'a str) -> TokenUse<'a> {
        TokenUse { token, mark: "", role: Role::Node, request }
    }

    #[test]
    fn repeated_request_counts_as_one_join_for_a_limited_time() {
        let mut state = State::default();
        let token = Token::from_random([7; 22]);
        assert!(apply(&mut state, 1, create(&token, 2, NOW.plus_seconds(3600)).unwrap()));
        for (id, host) in [(2, "a"), (3, "b")] {
            let command = redeem(state.view(), by_node(&token, host), NOW).unwrap().unwrap();
            assert!(apply(&mut state, id, command));
        }
        let after =
            |seconds, host| redeem(state.view(), by_node(&token, host), NOW.plus_seconds(seconds));
        assert_eq!([after(120, "a"), after(120, "b")], [Ok(None), Ok(None)]);
        assert_eq!(after(120, "c"), Err(TokenError::Used));
        assert_eq!(after(REPEAT_SECONDS_MAX, "a"), Err(TokenError::Used));
    }

    #[test]
    fn join_token_enforces_its_use_count_and_expiry() {
        let mut state = State::default();
        let token = Token::from_random([7; 22]);
        assert!(apply(&mut state, 1, create(&token, 1, NOW.plus_seconds(60)).unwrap()));
        let redeem = |state: &State, host, now| redeem(state.view(), by_node(&token, host), now);
        let first = redeem(&state, "a", NOW).unwrap().unwrap();
        let at_the_same_moment = redeem(&state, "b", NOW).unwrap().unwrap();
        assert!(apply(&mut state, 2, first));
        assert!(!apply(&mut state, 3, at_the_same_moment), "used twice at once");
        assert_eq!(redeem(&state, "b", NOW), Err(TokenError::Used));
        assert_eq!(redeem(&state, "b", NOW.plus_seconds(61)), Err(TokenError::Expired));
    }

    /// Reading the Secrets in `kube-system` must not be enough to join, and a server upgrade must
    /// not invalidate existing tokens.
    #[test]
    fn join_token_is_stored_hashed_and_plaintext_tokens_still_work() {
        let mut state = State::default();
        let (new, old) = (Token::from_random([7; 22]), Token::from_random([8; 22]));
        let until = NOW.plus_seconds(60);
        assert!(apply(&mut state, 1, create(&new, 1, until).unwrap()));
        let own = [("token-secret", old.secret.as_str()), (JOINS_LEFT, "1")];
        assert!(apply(&mut state, 2, store(&old, until, &own).unwrap()));
        let stored = state.view().get::<Secret>(NAMESPACE, &new.name()).unwrap();
        let data = stored.data.as_ref().unwrap();
        assert!(!data.values().any(|v| String::from_utf8_lossy(&v.0).contains(&new.secret)));
        for token in [&new, &old] {
            assert!(redeem(state.view(), by_node(token, "a"), NOW).is_ok());
        }
    }

    /// A host must not become a server, and so receive the cluster's keys, with a node token (which
    /// may be in images and scripts), or by reading or writing Secrets.
    #[test]
    fn joining_as_a_server_requires_a_server_token() {
        let mut state = State::default();
        let (node, server) = (Token::from_random([7; 22]), Token::from_random([9; 22]));
        let until = NOW.plus_seconds(60);
        assert!(apply(&mut state, 1, create(&node, 5, until).unwrap()));
        assert!(apply(&mut state, 2, create_for_server(&server, "mark", until).unwrap()));
        let ask = |token, mark, role| {
            redeem(state.view(), TokenUse { token, mark, role, request: "a" }, NOW).map(drop)
        };
        assert_eq!(ask(&node, "mark", Role::Server), Err(TokenError::ForNodes));
        assert_eq!(ask(&node, "mark", Role::Node), Ok(()));
        assert_eq!(ask(&server, "mark", Role::Node), Err(TokenError::ForServers));
        assert_eq!(ask(&server, "mark", Role::Server), Ok(()));
        for guess in ["", "mar", "another"] {
            assert_eq!(ask(&server, guess, Role::Server), Err(TokenError::Unknown), "{guess}");
        }
        let stored = state.view().get::<Secret>(NAMESPACE, &server.name()).unwrap();
        let data = stored.data.as_ref().unwrap();
        let tells = data.values().any(|text| text.0 == server.secret.as_bytes());
        assert!(!tells, "who reads it cannot join: {data:?}");
    }

    #[test]
    fn wrong_token_secret_and_wrong_token_id_give_the_same_error() {
        let mut state = State::default();
        let token = Token::parse("abcdef.0123456789abcdef").unwrap();
        assert!(apply(&mut state, 1, create(&token, 1, NOW.plus_seconds(60)).unwrap()));
        for other in ["abcdef.0123456789abcdee", "abcdeg.0123456789abcdef"] {
            let other = Token::parse(other).unwrap();
            let found = redeem(state.view(), by_node(&other, "a"), NOW);
            assert_eq!(found, Err(TokenError::Unknown));
        }
        for bad in
            ["", "abcdef", "abcdef.short", "ABCDEF.0123456789abcdef", "abcdef.0123456789abcde!"]
        {
            assert_eq!(Token::parse(bad).err(), Some(TokenError::Malformed), "{bad}");
        }
    }

    #[test]
    fn token_round_trips_through_its_text_form() {
        let token = Token::from_random(std::array::from_fn(|i| i as u8 * 11));
        assert!(Token::parse(&token.reveal()).unwrap() == token);
    }
}
