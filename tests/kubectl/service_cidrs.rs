//! Additional Service ranges, from the offline check to the revert of their deletion.

use std::{fs, process::Command};

use super::world::{World, kubectls};

const RANGE: &str = "\
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: more}
spec: {cidrs: [10.112.0.0/24]}
";

const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata: {name: fixed}
spec: {type: NodePort, clusterIP: 10.112.0.5, ports: [{port: 80, nodePort: 30555}]}
";

#[test]
fn service_cidr_is_checked_before_a_push_and_usable_after_a_reverted_deletion() {
    if kubectls(&testutil::test_name()).is_empty() {
        return;
    }
    let world = World::up(1);
    let work = world.work();
    let assert_prints = |args: &[&str], expected: &str| {
        let output = world.asks(args);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(expected), "{text}");
    };
    let await_reason = |reason: &str| {
        world.until(reason, || world.field(0, "servicecidr/more", "..reason") == reason);
    };
    let diff = ["diff", "--files", work.to_str().unwrap()];

    fs::write(work.join("fixed.yaml"), SERVICE).unwrap();
    assert_prints(&diff, "provided IP is not in the valid range");
    world.pushes("range.yaml", RANGE);
    await_reason("InUse");
    let vet = Command::new(env!("CARGO_BIN_EXE_mainstay"))
        .arg("vet")
        .current_dir(&work)
        .output()
        .unwrap();
    assert!(vet.status.success(), "{vet:?}");

    fs::write(work.join("range.yaml"), "").unwrap();
    assert_prints(&diff, "ServiceCIDR more is deleted while Service default/fixed has an IP in it");
    world.pushes("range.yaml", "");
    await_reason("Terminating");
    assert_prints(&["why", "servicecidr/more"], "Service default/fixed still has an IP");

    world.pushes("range.yaml", RANGE);
    await_reason("InUse");
    assert_eq!(world.field(0, "service/fixed", ".spec.clusterIP"), "10.112.0.5");
}
