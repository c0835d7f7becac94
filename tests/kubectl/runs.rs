//! Pods that people and programs create by hand run once, also in a namespace of Git.

use super::world::{World, kubectls};

const TEST: &str = "\
apiVersion: v1
kind: Pod
metadata:
  name: demo-test
  annotations: {helm.sh/hook: test}
spec:
  restartPolicy: Never
  containers: [{name: c, image: none}]
";

/// The command of a deleted Pod must not run again.
#[test]
fn manually_created_pod_is_not_recreated_after_deletion() {
    if kubectls("manually_created_pod_is_not_recreated_after_deletion").is_empty() {
        return;
    }
    let world = World::up(1);
    let kubectl = |args: &[&str]| world.kubectl(0, "kubectl", args);
    let tip = || world.git(&["rev-parse", "HEAD"]);
    let before = tip();
    kubectl(&["run", "tmp", "--image=none", "--restart=Never"]).unwrap();
    world.feed(0, "kubectl", &["create", "-f", "-"], TEST).unwrap();
    kubectl(&["get", "pod", "demo-test"]).unwrap();
    kubectl(&["delete", "pod", "tmp", "demo-test"]).unwrap();
    assert_eq!(tip(), before, "no commit");

    // After `adopt` the Pod is in Git: a deletion warns that the Pod comes back.
    kubectl(&["run", "kept", "--image=none", "--restart=Never"]).unwrap();
    let uid = || kubectl(&["get", "pod", "kept", "-o", "jsonpath={.metadata.uid}"]);
    let first = uid().unwrap();
    let adopted = world.asks(&["adopt", "pod/kept"]);
    assert!(adopted.status.success(), "{}", String::from_utf8_lossy(&adopted.stderr));
    let file = world.git(&["show", "HEAD:default/pod-kept.yaml"]);
    assert!(file.contains("image: none") && !file.contains("kube-api-access"), "{file}");
    assert_eq!(uid().unwrap(), first, "it runs on");
    let args = ["delete", "pod", "kept", "--wait=false"].map(str::to_owned);
    let (output, code) = world.exits("kubectl".as_ref(), &world.work(), &args);
    assert_eq!(code, 0, "{output}");
    assert!(
        output.contains("the pod will be recreated: it is defined at default/pod-kept.yaml:1"),
        "{output}"
    );
    world.until("it is made again", || uid().is_ok_and(|uid| uid != first));
    // The pass that restored it would have restored the pods that were deleted earlier.
    assert_eq!(kubectl(&["get", "pods", "-o", "name"]).unwrap(), "pod/kept\n");
}
