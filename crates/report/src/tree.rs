//! The tree of a commit: its objects, and the objects that these control, down to the pods.

use k8s_openapi::api::core::v1::Pod;
use kinds::{Commit, CommitState};
use model::{Key, Object};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{MAIN_SOURCE, View};

use super::{
    cluster::{id_of, running},
    history::state_word,
};

/// Maximum depth below an object of the commit; a Deployment's pods are two levels below it.
const DEPTH_MAX: usize = 4;

/// The applied commit and the tree of its objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TreeReport {
    /// The full id of the commit; absent before the first commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The state of the commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<CommitState>,
    /// The first line of the commit's message.
    pub subject: String,
    /// The objects of the commit.
    pub objects: Vec<TreeNode>,
}

/// One object, with the objects that it controls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TreeNode {
    /// The object, for example `Deployment shop/web`.
    pub object: String,
    /// The file and line of the object, such as `apps/web.yaml:1`. Absent for objects created by
    /// the cluster.
    #[serde(rename = "place", default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// Whether the object is healthy.
    pub settled: bool,
    /// The state of the object: `2/2 Available`.
    pub says: String,
    /// The state of the object in one word: `Available`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub state: String,
    /// Whether something is wrong. An object that is neither settled nor faulty only needs time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub faulty: bool,
    /// The source of the object. Absent for the main source and for objects created by the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The full ID of the commit that last changed the object. Absent for objects created by the
    /// cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The node that a pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The objects that this object controls.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub children: Vec<TreeNode>,
}

/// The objects of the applied commit in key order, each with the objects that it controls.
pub fn tree(view: &View) -> TreeReport {
    tree_of(view, running(view), |_| true)
}

/// The tree of some of the objects in Git, below a commit.
pub(super) fn tree_of(
    view: &View,
    commit: Option<&Commit>,
    includes: impl Fn(&Key) -> bool,
) -> TreeReport {
    let node = |key: &Key| match view.object(key) {
        Some(object) => node(view, object, DEPTH_MAX),
        None => TreeNode {
            object: key.to_string(),
            says: "does not exist".to_owned(),
            ..TreeNode::default()
        },
    };
    let objects = view.origins().filter(|(key, _)| includes(key)).map(|(key, origin)| TreeNode {
        location: Some(format!("{}:{}", origin.file, origin.line)),
        source: (origin.source != MAIN_SOURCE).then(|| origin.source.to_string()),
        commit: Some(origin.commit.to_string()),
        ..node(key)
    });
    TreeReport {
        commit: commit.and_then(id_of),
        state: commit.map(|commit| commit.status.state),
        subject: commit.map(|commit| commit.spec.subject.clone()).unwrap_or_default(),
        objects: objects.collect(),
    }
}

fn node(view: &View, object: &Object, depth: usize) -> TreeNode {
    let health = health::of(view, object);
    let parts = [health.ratio(), health.reason.clone(), health.message.clone()];
    let parts: Vec<String> = parts.into_iter().filter(|text| !text.is_empty()).collect();
    let children = view.owned_by(object.uid()).filter(|_| depth > 0);
    let children = children.map(|child| node(view, child, depth - 1));
    // Left out: ReplicaSets of earlier versions, which have no pods, and ControllerRevisions, which
    // never have any.
    let lives = |child: &TreeNode| {
        let is_version = child.object.starts_with("ControllerRevision ");
        let is_set = child.object.starts_with("ReplicaSet ");
        !is_version && (!is_set || !child.children.is_empty() || !child.settled)
    };
    TreeNode {
        object: object.key().to_string(),
        settled: health.settled,
        says: parts.join(" "),
        faulty: health.is_faulty,
        state: health.reason,
        node: object.view::<Pod>().and_then(|pod| pod.spec.as_ref()?.node_name.clone()),
        children: children.filter(lives).collect(),
        ..TreeNode::default()
    }
}

/// The text that `mainstay tree` prints.
pub fn tree_text(report: &TreeReport) -> String {
    let (Some(commit), Some(state)) = (&report.commit, report.state) else {
        return "no commit has been applied yet\n".to_owned();
    };
    let id = super::cluster::short(commit);
    let mut text = format!("{id} {} “{}”\n", state_word(state), report.subject);
    branches(&report.objects, "", &mut text);
    text
}

fn branches(nodes: &[TreeNode], before: &str, text: &mut String) {
    for (at, node) in nodes.iter().enumerate() {
        let last = at + 1 == nodes.len();
        let (joint, below) = if last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
        let location =
            node.location.as_ref().map(|location| format!(" ({location})")).unwrap_or_default();
        let says = if node.says.is_empty() { "" } else { ": " };
        *text += &format!("{before}{joint}{}{location}{says}{}\n", node.object, node.says);
        branches(&node.children, &format!("{before}{below}"), text);
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use testutil::Cluster;

    use super::*;

    #[test]
    fn tree_shows_the_objects_of_a_commit_down_to_their_pods() {
        let mut cluster = Cluster::web();
        cluster.endpoints(&["10.244.0.10"]);
        expect![[r#"
            9f8e7d6 Healthy “web: change 9”
            ├─ Deployment shop/web (apps/web.yaml:1): 2/2 Complete
            │  └─ ReplicaSet shop/web-1: 2/2 Complete
            │     ├─ Pod shop/web-1-0: 1/1 Running
            │     └─ Pod shop/web-1-1: 1/1 Running
            ├─ Secret shop/key (apps/web.yaml:32): 1/1 Stored
            └─ Service shop/web (apps/web.yaml:20): 1/1 Stored
               └─ EndpointSlice shop/web-1: 1/1 Stored
        "#]]
        .assert_eq(&tree_text(&tree(cluster.state.view())));
        let empty = tree_text(&tree(Cluster::empty().state.view()));
        assert_eq!(empty, "no commit has been applied yet\n");
    }
}
