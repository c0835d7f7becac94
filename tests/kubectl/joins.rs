//! Many hosts join at once, as when Ansible or cloud-init sets up a cluster.

use futures_util::{StreamExt, stream};
use mainstay::{
    config::AgentConfig,
    daemon::join::{self, JoinCredentials},
};
use serde_json::Value;

use super::world::{World, kubectls};

#[test]
fn sixty_hosts_join_eight_at_a_time_across_a_change_of_leader() {
    if kubectls(&testutil::test_name()).is_empty() {
        return;
    }
    let world = World::up(3);
    let created = world.asks(&["token", "create", "--joins", "60", "-o", "json"]);
    let parts: Value = serde_json::from_slice(&created.stdout).unwrap();
    let leader = world.leader();
    let hosts = tempfile::tempdir().unwrap();
    let join = async |host: usize| {
        if host == 25 {
            world.kill(leader);
        }
        let credentials = JoinCredentials {
            server: world.servers[(leader + 1 + host % 2) % 3].address(),
            token: parts["token"].as_str().unwrap(),
            ca_hash: parts["caHash"].as_str().unwrap(),
        };
        let name = format!("host-{host}");
        let dir = hosts.path().join(&name);
        let config = AgentConfig { node: Some(name), ..AgentConfig::default() };
        join::node::join(&dir, credentials, false, config)
            .await
            .err()
            .map(|error| error.to_string())
    };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let errors: Vec<_> = stream::iter(0..60).map(&join).buffer_unordered(8).collect().await;
        assert_eq!(errors, vec![None; 60]);
        let error = join(60).await.expect("the token allows 60 joins");
        assert!(error.contains("has already been used"), "{error}");
    });
}
