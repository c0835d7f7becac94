//! Any server accepts a write, and all servers give the same answers; clients of a server that
//! stops are not left waiting.

use super::world::{World, kubectls};

fn map(name: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: free}}\ndata: {{a: b}}\n"
    )
}

#[test]
fn write_through_any_server_is_immediately_visible_on_all_others() {
    let test = "write_through_any_server_is_immediately_visible_on_all_others";
    if kubectls(test).is_empty() {
        return;
    }
    let world = World::up(3);
    let columns = "custom-columns=:metadata.name,:metadata.resourceVersion";
    let watches: Vec<_> = (0..3)
        .map(|at| {
            let args = ["get", "cm", "-n", "free", "-w", "--no-headers", "-o", columns];
            world.follow(at, "kubectl", &args)
        })
        .collect();
    for watch in &watches {
        world.until("the watch begins", || watch.text().contains("owned"));
    }
    for at in 0..3 {
        let name = format!("m{at}");
        let create = ["create", "--validate=false", "-f", "-"];
        let made = world.feed(at, "kubectl", &create, &map(&name));
        assert_eq!(made.unwrap(), format!("configmap/{name} created\n"));
        let read = ["get", "cm", &name, "-n", "free", "-o", "jsonpath={.metadata.resourceVersion}"];
        let seen: Vec<String> =
            (0..3).map(|other| world.kubectl(other, "kubectl", &read).unwrap()).collect();
        assert!(seen.iter().all(|version| *version == seen[0]), "{seen:?}");
        let again = world.feed(at, "kubectl", &create, &map(&name)).unwrap_err();
        assert!(again.contains("already exists"), "{again}");
    }
    for at in 0..3 {
        let name = format!("m{at}");
        let other = (at + 1) % 3;
        world.kubectl(other, "kubectl", &["delete", "cm", &name, "-n", "free"]).unwrap();
        let gone = world.kubectl(at, "kubectl", &["get", "cm", &name, "-n", "free"]).unwrap_err();
        assert!(gone.contains("not found"), "{gone}");
    }
    // The root certificate, the ConfigMap of the manifests, and three objects that were created and
    // deleted.
    world.until("every watch tells all", || watches.iter().all(|w| w.text().lines().count() == 8));
    let texts: Vec<String> = watches.iter().map(|watch| watch.text()).collect();
    assert!(texts.iter().all(|text| *text == texts[0]), "{texts:#?}");
}

/// A leader that stops passes the lead to another server first: no election timeout is needed.
#[test]
fn stopping_leader_transfers_leadership() {
    if kubectls("stopping_leader_transfers_leadership").is_empty() {
        return;
    }
    let world = World::up(3);
    let leader = world.leader();
    let output = world.stop(leader);
    assert!(output.contains("lead handed over"), "{output}");
    let other = (leader + 1) % 3;
    let create = ["create", "--validate=false", "-f", "-"];
    let made = world.feed(other, "kubectl", &create, &map("after")).unwrap();
    assert_eq!(made, "configmap/after created\n");
    world.start_again(leader);
    let read = ["get", "cm", "after", "-n", "free", "-o", "name"];
    assert_eq!(world.kubectl(leader, "kubectl", &read).unwrap(), "configmap/after\n");
}
