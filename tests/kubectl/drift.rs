//! An object of Git that a person deletes in the cluster comes back, and the correction is
//! recorded.

use super::world::{World, kubectls};

const POD: &str = "\
apiVersion: v1
kind: Pod
metadata: {name: lone, namespace: free}
spec:
  containers: [{name: c, image: \"web:1\"}]
";

#[test]
fn object_deleted_outside_git_is_recreated_and_reported_as_drift() {
    let test = "object_deleted_outside_git_is_recreated_and_reported_as_drift";
    if kubectls(test).is_empty() {
        return;
    }
    let world = World::up(1);
    let get = |args: &[&str]| world.kubectl(0, "kubectl", &[&["get"], args].concat());
    let uid = || get(&["pod", "lone", "-n", "free", "-o", "jsonpath={.metadata.uid}"]);
    world.pushes("lone.yaml", POD);
    world.until("the pod is there", || uid().is_ok());
    let first = uid().unwrap();
    world.kubectl(0, "kubectl", &["delete", "pod", "lone", "-n", "free", "--wait=false"]).unwrap();
    world.until("it is there again", || uid().is_ok_and(|uid| uid != first));
    let origin_args = [
        "pod",
        "lone",
        "-n",
        "free",
        "-o",
        "jsonpath={.metadata.annotations.mainstay\\.io/source}",
    ];
    assert_eq!(get(&origin_args).unwrap(), "lone.yaml:1");
    let warning_event = || {
        let args = [
            "events",
            "-n",
            "free",
            "-o",
            "jsonpath={range .items[*]}{.reason} {.involvedObject.uid} {.message}{\"\\n\"}{end}",
        ];
        let lines = get(&args).unwrap_or_default();
        lines.lines().find(|line| line.starts_with("DriftCorrected")).map(str::to_owned)
    };
    world.until("it is noted", || warning_event().is_some());
    let warning = warning_event().unwrap();
    assert!(warning.contains(&uid().unwrap()) && warning.contains("lone.yaml:1"), "{warning}");
    assert!(
        warning.contains("deleted outside of Git by kubernetes-admin; recreated from"),
        "{warning}"
    );
    let metrics = get(&["--raw", "/metrics"]).unwrap();
    let line = "mainstay_drift_corrections_total{kind=\"Pod\"} 1";
    assert!(metrics.lines().any(|l| l == line), "{metrics}");
    // An object that is removed from Git stays deleted.
    let gone = uid().unwrap();
    world.pushes("lone.yaml", "# nothing\n");
    world.until("it goes", || uid().is_err());
    world.pushes("other.yaml", &POD.replace("lone", "other"));
    world.until("another one comes", || get(&["pod", "other", "-n", "free"]).is_ok());
    assert!(uid().is_err(), "{gone} came back");
}
