//! Scores the nodes that can run a pod.
//!
//! Weights and formulas are those of kube-scheduler's default profile: taints 3, node affinity 2,
//! spreading 2, pods nearby 2, least allocated 1, balanced allocation 1, image locality 1; each
//! from 0 to 100.

use k8s_openapi::api::core::v1::PodSpec;

use super::{
    demand::PodDemand, node::NodeState, node_fit::NodeFit, node_index::NodeIndex,
    score_cache::AffinityState,
};

/// The best score of one plugin.
pub(super) const SCORE_MAX: i64 = 100;
/// Bytes of images below which the locality has no effect, and above which (per container) it has
/// its full effect.
const IMAGE_BYTES_MIN: i64 = 23 << 20;
const IMAGE_BYTES_MAX: i64 = 1000 << 20;

/// Adds the parts of a score that depend on a comparison of nodes.
pub(super) fn compare(
    nodes: &[usize],
    scores: &mut [i64],
    node_fit: &NodeFit,
    affinity_state: &AffinityState,
) {
    let of = |all: &Option<Vec<i64>>| {
        all.as_ref().map(|all| nodes.iter().map(|node| all[*node]).collect::<Vec<i64>>())
    };
    let parts = [
        (3, of(&node_fit.disliked).map(|all| normalized(all, true))),
        (2, of(&node_fit.preferred).map(|all| normalized(all, false))),
        (2, affinity_state.around.evenness(nodes)),
        (2, affinity_state.around.likes(nodes)),
        (1, of(&affinity_state.locality)),
    ];
    for (weight, part) in parts {
        for (score, more) in scores.iter_mut().zip(part.into_iter().flatten()) {
            *score += weight * more;
        }
    }
}

/// Scales scores to 0..=100; with `reverse`, the highest value gets the lowest score.
fn normalized(scores: Vec<i64>, reverse: bool) -> Vec<i64> {
    let highest = scores.iter().copied().max().unwrap_or(0);
    let stretch = |score: i64| match (highest, reverse) {
        (0, true) => SCORE_MAX,
        (0, false) => 0,
        (_, true) => SCORE_MAX - score * SCORE_MAX / highest,
        (_, false) => score * SCORE_MAX / highest,
    };
    scores.into_iter().map(stretch).collect()
}

/// How well a pod fits into the free resources of a node.
pub(super) fn resource_score(demand: &PodDemand<'_>, node: &NodeState) -> i64 {
    least_allocated(demand, node) + balanced(demand, node)
}

/// The free share of CPU and memory, with assumed amounts for pods without requests.
fn least_allocated(demand: &PodDemand<'_>, node: &NodeState) -> i64 {
    let left = |all: i64, used: i64| {
        if all <= 0 || used > all { 0 } else { SCORE_MAX * (all - used) / all }
    };
    let (all, used, requested) =
        (&node.facts.allocatable, &node.load.assumed, &demand.share.assumed);
    (left(all.cpu, used.cpu + requested.cpu) + left(all.memory, used.memory + requested.memory)) / 2
}

/// How similar the used shares of CPU and memory are.
fn balanced(demand: &PodDemand<'_>, node: &NodeState) -> i64 {
    // In millionths, so that the Raft log contains no floating-point numbers.
    const WHOLE: i128 = 1_000_000;
    let share = |all: i64, used: i64| {
        if all <= 0 { WHOLE } else { (i128::from(used) * WHOLE / i128::from(all)).min(WHOLE) }
    };
    let (all, used) = (&node.facts.allocatable, &node.load.requested);
    let requested = &demand.share.requests;
    let cpu = share(all.cpu, used.cpu + requested.cpu);
    let memory = share(all.memory, used.memory + requested.memory);
    let deviation = (cpu - memory).abs() / 2;
    i64::try_from((WHOLE - deviation) * i128::from(SCORE_MAX) / WHOLE).unwrap_or(0)
}

pub(super) fn images(spec: &PodSpec) -> impl Iterator<Item = String> {
    let all = spec.init_containers.iter().flatten().chain(&spec.containers);
    all.filter_map(|c| c.image.as_deref()).map(|image| {
        let tag = image.rsplit('/').next().unwrap_or(image);
        if tag.contains(':') || image.contains('@') {
            image.to_owned()
        } else {
            format!("{image}:latest")
        }
    })
}

/// The share of a pod's images that each node has, from 0 to 100; `None` when no node has any of
/// them. Bytes count by the share of nodes that have the image, so that a single node with an image
/// does not attract all pods.
pub(super) fn locality(spec: &PodSpec, node_index: &NodeIndex) -> Option<Vec<i64>> {
    let mut bytes = vec![0; node_index.nodes.len()];
    let all = i64::try_from(node_index.living().count().max(1)).unwrap_or(1);
    let (mut is_somewhere, mut number) = (false, 0);
    for image in images(spec) {
        number += 1;
        let Some(holders) = node_index.images.get(&image) else { continue };
        is_somewhere = true;
        for (node, size) in holders {
            bytes[*node] += size / all * i64::try_from(holders.len()).unwrap_or(0);
        }
    }
    let most = IMAGE_BYTES_MAX * number.max(1);
    let score = |bytes: i64| {
        SCORE_MAX * (bytes.clamp(IMAGE_BYTES_MIN, most) - IMAGE_BYTES_MIN)
            / (most - IMAGE_BYTES_MIN)
    };
    is_somewhere.then(|| bytes.into_iter().map(score).collect())
}
