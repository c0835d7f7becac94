//! Servers come, go and move while clients write.

use std::fs;

use super::{
    servers::servers,
    traffic::Traffic,
    world::{NAMESPACE, World, deployment, until},
};

/// Election timeouts that tolerate busy cores but still elect quickly.
pub(crate) const STEADY: &str =
    "raft: {heartbeatMs: 150, electionMsMin: 1200, electionMsMax: 2000}\n";

/// Waits until a server lists these addresses, and all of them answer.
fn has_members(w: &World, node: u8, addresses: &[String]) {
    until(&format!("the members are {addresses:?}"), || {
        let list = servers(w, node);
        let members = list["members"].as_array()?.iter();
        let mut found: Vec<&str> = members.filter_map(|m| m["address"].as_str()).collect();
        found.sort_unstable();
        (found == addresses && list["lossesTolerated"] == (found.len() - 1) / 2).then_some(())
    });
}

/// No write is lost, and a node survives the loss of the server through which it joined.
#[test]
fn servers_join_leave_and_change_address_without_losing_writes() {
    let Some(w) = World::up("servers_join_leave_and_change_address_without_losing_writes", 5)
    else {
        return;
    };
    w.servers(1, STEADY);
    w.agents(&[5]);
    Traffic::during(&w, 5, |traffic| {
        for node in 2..=5 {
            w.join_server(node, 1);
            traffic.goes_on();
        }
        has_members(&w, 3, &[1, 2, 3, 4, 5].map(|node| w.api(node)));
        until("the agent knows all servers", || {
            let known = fs::read_to_string(w.agent_dir(5).join("desired.json")).ok()?;
            let known: serde_json::Value = serde_json::from_str(&known).ok()?;
            (known["welcome"]["servers"].as_array()?.len() == 5).then_some(())
        });
        w.kill_agent(5);
        for node in [2, 1] {
            let dir = w.server_dir(3);
            w.ok(3, &["server", "remove", &w.api(node), "--dir", dir.to_str().unwrap()]);
            w.kill_server(node);
            traffic.goes_on();
        }
        has_members(&w, 3, &[3, 4, 5].map(|node| w.api(node)));

        // A follower gets another address and a name: the leader's connections must follow it.
        let moves = if w.some_leader() == 4 { 5 } else { 4 };
        let new = World::address(99);
        w.stop_server(moves);
        super::world::run(w.inside(moves, &["ip", "addr", "add", &new, "dev", "eth0"]));
        let file = w.server_dir(moves).join("server.yaml");
        let mut config: serde_json::Value =
            serde_yaml::from_slice(&fs::read(&file).unwrap()).unwrap();
        let address = format!("{new}:6443");
        (config["advertise"], config["listen"]) = ((*address).into(), (*address).into());
        config["names"] = ["api.example"].into();
        fs::write(&file, config.to_string()).unwrap();
        w.start_server(moves);
        let stays = 9 - moves;
        has_members(&w, 3, &[w.api(3), w.api(stays), address.clone()]);
        let (ca, name) = (w.server_dir(3).join("pki/ca.crt"), format!("api.example:6443:{new}"));
        let checked = ["--no-insecure", "--cacert", ca.to_str().unwrap(), "--resolve", &name];
        assert_eq!(w.curl(3, &[&checked[..], &["https://api.example:6443/livez"]].concat()).0, 200);

        // A machine at another address takes the place of a lost one.
        w.kill_server(3);
        traffic.goes_on();
        w.start_agent(5);
        let files = [("ns.yaml", NAMESPACE), ("web.yaml", &*deployment("web", 1, "1"))];
        let commit = w.push(&files, "web");
        fs::remove_dir_all(w.server_dir(2)).unwrap();
        w.join_server_with(2, stays, &["--replace", &w.api(3)]);
        has_members(&w, 2, &[w.api(2), w.api(stays), address]);
        w.healthy(2, &commit);
    });
}
