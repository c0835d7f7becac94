//! Raft membership: adds, replaces, moves or removes a server.
//!
//! A lost server remains a member until it is removed: with one of three servers lost, no further
//! failure is tolerated. This module decides which change is allowed; Raft then performs it.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use apiserver::{AuditAction, Peer};
use axum::{Extension, Json, extract::State, http::StatusCode};
use raft::{Member, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::join::{JoinRejection, Joins};
use crate::{
    SERVERS_GROUP, Store, audit, audit::Asker, http::leader_client::exchange,
    membership::silence::printed_member,
};

/// The path where a server requests membership.
pub(crate) const PATH: &str = "/mainstay/v1/members";

/// The path where a member announces its new address.
pub(crate) const MOVE_PATH: &str = "/mainstay/v1/members/move";

/// The path on which an administrator removes a server.
pub(crate) const REMOVE_PATH: &str = "/mainstay/v1/members/remove";

/// How long a server must be unreachable (a few heartbeats) to no longer count toward quorum.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);

/// How long a server must be unreachable (several elections) to be considered lost, so that another
/// server can take its address.
const MEMBER_LOST_AFTER: Duration = Duration::from_secs(10);

/// How long a joining server waits for the member at its address to be considered lost.
const MEMBER_LOST_WAIT: Duration = Duration::from_secs(20);

/// Time between two checks of that member.
const LOOK: Duration = Duration::from_millis(200);

/// Retry delay for a member that could not announce its new address.
const ANNOUNCE_RETRY: Duration = Duration::from_secs(1);

/// Timeout for that announcement.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(20);

/// A request from a server with a certificate to become a Raft member, or to change its address.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MemberRequest {
    /// The server's Raft id.
    pub id: NodeId,
    /// The address at which the other servers reach the new member.
    pub address: SocketAddr,
    /// The lost member whose place the new one takes, named as in a [`RemoveRequest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
}

/// The request of an administrator to remove a server.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RemoveRequest {
    /// The member's id, a prefix of the id, or the member's address.
    pub server: String,
}

/// The members as the leader sees them, each with the time since its last response.
struct Servers {
    own: NodeId,
    all: Vec<(Member, Duration)>,
}

impl Servers {
    /// `None` if this server is not the leader.
    fn of(store: &Store) -> Option<Self> {
        let silence = store.node().last_contact()?;
        let silent = |m: Member| (silence.get(&m.id).copied().unwrap_or_default(), m);
        let all = store.members().into_iter().map(silent).map(|(ago, m)| (m, ago)).collect();
        Some(Self { own: store.id(), all })
    }

    /// Finds a member by id or address.
    fn find(&self, name: &str) -> Result<&Member, String> {
        let is_meant = |m: &&Member| {
            let host = m.address.rsplit_once(':').map_or("", |(host, _)| host);
            let id = format!("{:016x}", m.id);
            m.address == name || host == name || !name.is_empty() && id.starts_with(name)
        };
        let found: Vec<&Member> = self.all.iter().map(|(m, _)| m).filter(is_meant).collect();
        match found.as_slice() {
            [one] => Ok(one),
            [] => {
                Err(format!("{name:?} is not a server of this cluster; see `mainstay server list`"))
            }
            _ => {
                Err(format!("{name:?} matches more than one server; specify the address and port"))
            }
        }
    }

    /// Rejects removing a member if the others would have no quorum.
    fn keeps(&self, leaving: &Member) -> Result<(), String> {
        let others = self.all.iter().filter(|(m, _)| m.voter && m.id != leaving.id);
        let (mut left, mut silent) = (0, Vec::new());
        for (member, ago) in others {
            left += 1;
            if *ago >= UNREACHABLE_AFTER {
                silent.push(member.address.as_str());
            }
        }
        if !leaving.voter || left > 0 && left - silent.len() > left / 2 {
            return Ok(());
        }
        Err(match left {
            0 => format!("{} is the only server", leaving.address),
            _ => format!(
                "removing {} would leave only {} of {left} servers reachable, and the cluster would lose quorum; \
                 remove {} first, or add another server",
                leaving.address,
                left - silent.len(),
                silent.join(" and "),
            ),
        })
    }

    /// The member at this address, which the new server replaces; an error while that member is
    /// reachable.
    fn replaced(&self, id: NodeId, address: &str) -> Result<Option<&Member>, String> {
        let same = |(m, _): &&(Member, Duration)| m.address == address && m.id != id;
        match self.all.iter().find(same) {
            None => Ok(None),
            Some((member, ago)) if member.id != self.own && *ago >= MEMBER_LOST_AFTER => {
                Ok(Some(member))
            }
            Some((member, _)) => Err(format!(
                "{address} is in use by server {:016x}, which is still reachable; set a different address with \
                 --advertise",
                member.id
            )),
        }
    }

    /// The member that leaves when a server joins: the one at its address, or the one it specifies.
    /// An error while that member is reachable.
    fn leaving(&self, request: &MemberRequest) -> Result<Option<&Member>, String> {
        let at_address = self.replaced(request.id, &request.address.to_string())?;
        // A server retries if it missed the response.
        let is_done = self.all.iter().any(|(m, _)| m.id == request.id && m.voter);
        let Some(name) = request.replaces.as_ref().filter(|_| !is_done) else {
            return Ok(at_address);
        };
        let named = self.find(name)?;
        if let Some(other) = at_address.filter(|other| other.id != named.id) {
            return Err(format!(
                "{} is in use by another member; remove that member first",
                other.address
            ));
        }
        match self.all.iter().any(|(m, ago)| m.id == named.id && *ago >= MEMBER_LOST_AFTER) {
            true => Ok(Some(named)),
            false => Err(format!("{name} is still reachable; stop it first")),
        }
    }

    /// Rejects moving a server that is not a member, or moving one to another member's address.
    fn may_move(&self, id: NodeId, address: &str) -> Result<(), String> {
        self.find(&format!("{id:016x}"))?;
        match self.all.iter().find(|(m, _)| m.address == address && m.id != id) {
            Some((other, _)) => Err(format!("{address} is in use by server {:016x}", other.id)),
            None => Ok(()),
        }
    }
}

/// The caller, if it is an administrator.
pub(crate) fn administrator(peer: Option<Extension<Peer>>) -> Result<Peer, JoinRejection> {
    let is_one = |p: &Peer| p.groups.iter().any(|g| g == "system:masters");
    let found = peer.map(|Extension(peer)| peer).filter(is_one);
    found
        .ok_or_else(|| JoinRejection::forbidden("only an administrator can perform this operation"))
}

/// Denies callers that are not servers.
fn only_servers(peer: Option<Extension<Peer>>) -> Result<(), JoinRejection> {
    match peer.is_some_and(|peer| peer.groups.iter().any(|g| g == SERVERS_GROUP)) {
        true => Ok(()),
        false => Err(JoinRejection::forbidden("only a server that has joined can become a member")),
    }
}

pub(crate) async fn add(
    State(joins): State<Arc<Joins>>,
    peer: Option<Extension<Peer>>,
    from: Asker,
    Json(request): Json<MemberRequest>,
) -> Result<(Extension<AuditAction>, Json<Vec<String>>), JoinRejection> {
    only_servers(peer)?;
    let address = request.address.to_string();
    let replaced = replaced(&joins.store, &request).await?;
    joins.store.node().add(request.id, &address, replaced.as_ref()).await?;
    let replacing = replaced.map(|old| format!(", replacing {:016x}", old.id));
    let what = format!(
        "server {:016x} at {address} became a member{}",
        request.id,
        replacing.unwrap_or_default()
    );
    let members = joins.store.members().into_iter().map(|m| m.address).collect();
    Ok((audit::record(&joins.store, "ServerAdded", None, what, from), Json(members)))
}

/// The member that a new server replaces; waits until that member is considered lost.
async fn replaced(store: &Store, request: &MemberRequest) -> Result<Option<Member>, JoinRejection> {
    let deadline = Instant::now() + MEMBER_LOST_WAIT;
    loop {
        let servers = Servers::of(store).ok_or_else(|| JoinRejection::elsewhere(store))?;
        match servers.leaving(request) {
            Ok(replaced) => return Ok(replaced.cloned()),
            Err(why) if Instant::now() >= deadline => {
                return Err(JoinRejection::new(StatusCode::CONFLICT, "Conflict", why));
            }
            Err(_) => tokio::time::sleep(LOOK).await,
        }
    }
}

pub(crate) async fn relocate(
    State(joins): State<Arc<Joins>>,
    peer: Option<Extension<Peer>>,
    from: Asker,
    Json(request): Json<MemberRequest>,
) -> Result<(Extension<AuditAction>, Json<()>), JoinRejection> {
    only_servers(peer)?;
    let (id, address) = (request.id, request.address.to_string());
    let servers =
        Servers::of(&joins.store).ok_or_else(|| JoinRejection::elsewhere(&joins.store))?;
    let conflict = |why| JoinRejection::new(StatusCode::CONFLICT, "Conflict", why);
    servers.may_move(id, &address).map_err(conflict)?;
    joins.store.node().set_address(id, &address).await?;
    let what = format!("server {id:016x} moved to {address}");
    Ok((audit::record(&joins.store, "ServerMoved", None, what, from), Json(())))
}

/// Announces this server's address to the leader until the Raft log has no other address for it.
/// Until then no leader can reach this server, so it tries each member.
pub(crate) async fn announce_address(store: Store, address: SocketAddr) {
    let request = MemberRequest { id: store.id(), address, replaces: None };
    let body = serde_json::to_vec(&request).expect("an id and an address serialize to JSON");
    let (own, mut refusals) = (address.to_string(), BTreeSet::new());
    loop {
        // A Raft node that has just started reports its members a moment later.
        tokio::time::sleep(ANNOUNCE_RETRY).await;
        let members = store.members();
        if members.iter().any(|member| member.id == request.id && member.address == own) {
            return;
        }
        for member in members.iter().filter(|_| members.iter().any(|m| m.id == request.id)) {
            let at = if member.id == request.id { &own } else { &member.address };
            match exchange(store.tls(), at, MOVE_PATH, body.clone(), ANNOUNCE_TIMEOUT).await {
                Ok(()) => return,
                Err(error) if refusals.insert(error.to_string()) => {
                    tracing::info!(
                        event = "new address not taken", server = at, %error,
                        "cannot announce the new address of this server to a member; will retry"
                    );
                }
                Err(_) => {}
            }
        }
    }
}

pub(crate) async fn remove(
    State(joins): State<Arc<Joins>>,
    peer: Option<Extension<Peer>>,
    from: Asker,
    Json(request): Json<RemoveRequest>,
) -> Result<(Extension<AuditAction>, Json<report::Member>), JoinRejection> {
    let peer = administrator(peer)?;
    let servers =
        Servers::of(&joins.store).ok_or_else(|| JoinRejection::elsewhere(&joins.store))?;
    let unknown = |why| JoinRejection::new(StatusCode::NOT_FOUND, "NotFound", why);
    let member = servers.find(&request.server).map_err(unknown)?;
    servers
        .keeps(member)
        .map_err(|why| JoinRejection::new(StatusCode::CONFLICT, "Conflict", why))?;
    joins.store.node().remove(member.id).await?;
    let what = format!("{} removed server {:016x} at {}", peer.user, member.id, member.address);
    let gone = printed_member(member, None);
    Ok((audit::record(&joins.store, "ServerRemoved", None, what, from), Json(gone)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Servers 1, 2, …; the first is the leader. `silent` has the seconds since each one's last
    /// response.
    fn servers(silent: &[u64]) -> Servers {
        let member = |(at, seconds): (usize, &u64)| {
            let id = at as u64 + 1;
            let address = format!("10.0.0.{id}:6443");
            (Member { id, address, voter: true }, Duration::from_secs(*seconds))
        };
        Servers { own: 1, all: silent.iter().enumerate().map(member).collect() }
    }

    #[test]
    fn member_is_found_by_address_or_id() {
        let all = servers(&[0, 0, 0]);
        for name in ["10.0.0.2:6443", "10.0.0.2", "0000000000000002"] {
            assert_eq!(all.find(name).map(|m| m.id), Ok(2), "{name}");
        }
        for (name, why) in
            [("", "not a server"), ("10.0.0.9", "not a server"), ("00", "more than one")]
        {
            let found = all.find(name).unwrap_err();
            assert!(found.contains(why), "{found}");
        }
    }

    /// A change must not lose quorum, after which membership could no longer be changed.
    #[test]
    fn member_removal_must_preserve_quorum() {
        let keeps = |silent: &[u64], id: usize| {
            let all = servers(silent);
            all.keeps(&all.all[id - 1].0)
        };
        assert_eq!(keeps(&[0, 0, 99], 3), Ok(()), "the one that was lost");
        assert_eq!(keeps(&[0, 0, 0], 1), Ok(()), "the one that leads");
        let why = keeps(&[0, 0, 99], 2).unwrap_err();
        assert!(why.contains("only 1 of 2 servers") && why.contains("remove 10.0.0.3"), "{why}");
        assert!(keeps(&[0], 1).unwrap_err().contains("the only server"));
        assert_eq!(keeps(&[0, 0], 2), Ok(()));
    }

    #[test]
    fn new_server_can_replace_a_named_unreachable_member() {
        let all = servers(&[0, 0, 99, 99]);
        let leaving = |id, address: &str, name: &str| {
            let (address, replaces) = (address.parse().unwrap(), Some(name.to_owned()));
            all.leaving(&MemberRequest { id, address, replaces }).map(|m| m.map(|m| m.id))
        };
        assert_eq!(leaving(9, "10.0.0.9:6443", "10.0.0.3"), Ok(Some(3)));
        assert_eq!(leaving(2, "10.0.0.2:6443", "10.0.0.7"), Ok(None), "it asks again");
        for (address, name, why) in [
            ("10.0.0.9:6443", "10.0.0.2", "is still reachable"),
            ("10.0.0.9:6443", "10.0.0.7", "not a server"),
            ("10.0.0.4:6443", "10.0.0.3", "in use by another member"),
        ] {
            assert!(leaving(9, address, name).unwrap_err().contains(why), "{why}");
        }
    }

    #[test]
    fn member_can_move_only_to_an_unused_address() {
        let all = servers(&[0, 0, 99]);
        assert_eq!(all.may_move(3, "10.0.0.9:6443"), Ok(()));
        assert!(all.may_move(3, "10.0.0.2:6443").unwrap_err().contains("is in use by server"));
        assert!(all.may_move(9, "10.0.0.9:6443").unwrap_err().contains("not a server"));
    }

    #[test]
    fn new_server_replaces_an_unreachable_member_at_the_same_address() {
        let all = servers(&[0, 0, 99]);
        let replaced = |id, address| all.replaced(id, address).map(|m| m.map(|m| m.id));
        assert_eq!(replaced(9, "10.0.0.4:6443"), Ok(None), "a new address");
        assert_eq!(replaced(9, "10.0.0.3:6443"), Ok(Some(3)));
        assert_eq!(replaced(3, "10.0.0.3:6443"), Ok(None), "it asks again");
        for alive in ["10.0.0.1:6443", "10.0.0.2:6443"] {
            assert!(
                replaced(9, alive).unwrap_err().contains("which is still reachable"),
                "{alive}"
            );
        }
    }
}
