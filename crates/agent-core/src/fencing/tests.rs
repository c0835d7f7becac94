use model::session::Welcome;
use serde_json::json;

use super::*;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn clocks(seconds: u64) -> Clocks {
    Clocks { now: Timestamp(1_000_000) + at(seconds), uptime: at(seconds) }
}

/// A roster whose members have one letter each.
fn roster(serial: u64, members: &str) -> Roster {
    let members = members.chars().map(|name| NodeName::new(&name.to_string())).collect();
    Roster { cluster: "one".into(), serial: Revision(serial), members }
}

/// A node whose lease was last renewed by a leader at this second.
fn fence(name: &str, roster: &Roster, heard: u64) -> Fence {
    let mut fence = Fence::new(NodeName::new(name), LEASE, FenceRecord::default(), at(0));
    fence.renew(clocks(heard).now, Some(roster.clone()), clocks(heard));
    fence
}

fn known(owner: &str) -> DesiredState {
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db-0", "uid": "u",
        "ownerReferences": [{"apiVersion": "apps/v1", "kind": owner, "name": "db", "uid": "s",
            "controller": true}]}});
    let welcome: Welcome =
        serde_json::from_value(json!({"cluster": "one", "clusterCidr": "", "servers": []}))
            .unwrap();
    let objects = [Object::from_value(&pod).unwrap()].into_iter().collect();
    DesiredState::new(Revision(1), Some(welcome), objects)
}

/// Whether these witnesses renew the lease at this second.
fn renews(own: &mut Fence, witnesses: &[&Fence], second: u64) -> bool {
    let Some(mut poll) = own.start_poll(&known("StatefulSet"), at(second)) else { return false };
    for witness in witnesses {
        if let Some(testimony) = witness.testify(poll.serial(), at(second)) {
            poll.count(&witness.node, testimony, at(second));
        }
    }
    own.end_poll(poll, at(second))
}

#[test]
fn witness_majority_renews_the_lease_when_there_is_no_leader() {
    for (members, answering, is_renewed) in [
        ("a", "", true),
        ("ab", "", false),
        ("ab", "b", true),
        ("abc", "", false),
        ("abc", "c", true),
        ("abc", "x", false),
        ("abcd", "bb", false),
        ("abcd", "bd", true),
        ("bc", "bc", false),
    ] {
        let roster = roster(1, members);
        let witnesses = answering.chars().map(|name| fence(&name.to_string(), &roster, 10));
        let witnesses: Vec<Fence> = witnesses.collect();
        let mut own = fence("a", &roster, 10);
        let found = renews(&mut own, &Vec::from_iter(&witnesses), 40);
        assert_eq!(found, is_renewed, "{answering} of {members}");
        assert_eq!(own.renewal(), Some(at(if is_renewed { 40 } else { 10 })));
    }
}

#[test]
fn a_witness_that_may_have_a_leader_does_not_confirm() {
    let roster = roster(1, "abc");
    assert!(!renews(&mut fence("a", &roster, 10), &[&fence("b", &roster, 26)], 40));
    assert!(renews(&mut fence("a", &roster, 10), &[&fence("b", &roster, 25)], 40));
    let record = FenceRecord { renewal: Some(at(10)), roster: Some(roster.clone()) };
    let restarted = Fence::new(NodeName::new("b"), LEASE, record, at(30));
    assert!(!renews(&mut fence("a", &roster, 10), &[&restarted], 40));
}

/// Must not happen: a pod that was replaced while its node was cut off starts again when the
/// servers fail later.
#[test]
fn an_ended_lease_returns_only_if_no_leader_was_seen_since() {
    let roster = roster(1, "abc");
    assert!(renews(&mut fence("a", &roster, 10), &[&fence("b", &roster, 130)], 1000));
    assert!(!renews(&mut fence("a", &roster, 10), &[&fence("b", &roster, 131)], 1000));
}

#[test]
fn a_later_roster_is_adopted_only_during_the_lease() {
    let (old, new) = (roster(1, "abc"), roster(2, "abcd"));
    let (b, c) = (fence("b", &new, 10), fence("c", &old, 10));
    let mut own = fence("a", &old, 10);
    assert!(!renews(&mut own, &[&b], 40), "b no longer confirms for the old roster");
    assert!(!renews(&mut own, &[&c], 50), "two of four");
    assert!(renews(&mut own, &[&b, &c], 60));
    let mut late = fence("a", &old, 10);
    assert!(!renews(&mut late, &[&b], 130));
    assert_eq!(late.roster(), Some(&old));
    own.renew(clocks(70).now, Some(old), clocks(70));
    assert_eq!(own.roster(), Some(&new), "from a deposed leader");
}

#[test]
fn roster_is_valid_only_in_its_own_cluster() {
    let roster = roster(1, "ab");
    let mut moved = fence("b", &roster, 10);
    moved.set_cluster("one");
    assert_eq!(moved.roster(), Some(&roster));
    moved.set_cluster("two");
    assert!(!renews(&mut fence("a", &roster, 10), &[&moved], 40));
    let other = Roster { cluster: "two".into(), ..roster.clone() };
    assert!(!renews(&mut fence("a", &roster, 10), &[&fence("b", &other, 10)], 40));
    assert_eq!(fence("a", &other, 10).poll_at(&known("StatefulSet")), None);
}

#[test]
fn witnesses_are_polled_only_for_stateful_pods_with_a_lease() {
    let roster = roster(1, "a");
    assert_eq!(fence("a", &roster, 10).poll_at(&known("StatefulSet")), Some(at(40)));
    assert_eq!(fence("a", &roster, 10).poll_at(&known("ReplicaSet")), None);
    let record = FenceRecord { renewal: None, roster: Some(roster) };
    let rebooted = Fence::new(NodeName::new("a"), LEASE, record, at(0));
    assert_eq!(rebooted.poll_at(&known("StatefulSet")), None);
}

#[test]
fn lease_cannot_be_extended_by_config_or_a_future_timestamp() {
    let heard_at = |length: u64| {
        let mut fence = Fence::new(NodeName::new("a"), at(length), FenceRecord::default(), at(0));
        fence.renew(clocks(200).now, None, clocks(201));
        fence.renew(clocks(3600).now, None, clocks(205));
        fence.heard_at(clocks(210))
    };
    assert_eq!(heard_at(120), Some(clocks(200).now));
    assert_eq!(heard_at(600), Some(clocks(200).now));
    assert_eq!(heard_at(30), Some(clocks(110).now));
}
