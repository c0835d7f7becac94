//! Decides which objects may be deleted because they are no longer in Git.

use std::collections::BTreeMap;

use model::{Key, Problem, ProblemReason};

/// The trailer in a commit's message that allows a large deletion: `Prune-Approved: yes`.
pub const TRAILER: &str = "Prune-Approved";

/// The trailer that names an object which a commit deletes, such as `ConfigMap/default/settings`. A
/// commit that names every deleted object may leave no objects.
pub const NAMING_TRAILER: &str = "Deletes";

/// The words that approve a deletion, in upper or lower case.
const YES: [&str; 7] = ["yes", "y", "true", "ok", "okay", "approve", "approved"];

/// Kinds whose deletion destroys data, or all objects inside: they always need the trailer.
const PRECIOUS: [&str; 3] = ["Namespace", "PersistentVolume", "PersistentVolumeClaim"];

/// The limits for deletions without approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PruneOptions {
    /// Maximum percentage of the owned objects.
    pub share_percent_max: usize,
    /// The number of objects that may always be deleted, independent of their percentage: deleting
    /// a demo of four objects is not an accident.
    pub count_free: usize,
    /// Whether deletions are switched off completely.
    pub disabled: bool,
}

impl Default for PruneOptions {
    fn default() -> Self {
        Self { share_percent_max: 50, count_free: 5, disabled: false }
    }
}

/// The deletions of a commit.
#[derive(Clone, Debug, Default)]
pub struct Deletions {
    /// The owned objects that the commit no longer has.
    pub keys: Vec<Key>,
    /// Further objects whose deletion needs approval, each with a description of what is deleted
    /// with it.
    pub with_data: BTreeMap<Key, String>,
}

/// Decides which removed objects are deleted, in a safe order (workloads first, namespaces last).
///
/// `owned` is the number of objects in the cluster, `wanted` the number in the commit, which must
/// be completely parsed. An empty commit deletes only the objects that [`NAMING_TRAILER`] names.
/// Deletions above the allowed share, and deletions that destroy data, need [`TRAILER`] in
/// `trailers` (name and value; a word of `YES`).
pub fn prune_guard(
    Deletions { keys: mut gone, with_data }: Deletions,
    owned: usize,
    wanted: usize,
    trailers: &[(String, String)],
    options: PruneOptions,
) -> Result<Vec<Key>, Problem> {
    if gone.is_empty() || options.disabled {
        return Ok(Vec::new());
    }
    let refuse = |message: String| Err(Problem { message, ..Problem::default() });
    if wanted == 0 && !gone.iter().all(|key| is_named(key, trailers)) {
        return refuse(format!(
            "the commit contains no objects, but the cluster has {owned}: a commit without manifests never triggers \
             pruning; check the branch and path, or delete the objects individually"
        ));
    }
    if let Err(ask) = approval(trailers) {
        let reason = Some(ProblemReason::UnapprovedDeletion);
        let refuse = |message| Err(Problem { message, reason, ..Problem::default() });
        let contents = |key: &Key| match with_data.get(key) {
            Some(contents) => Some(contents.as_str()),
            None => PRECIOUS.contains(&key.kind.kind.as_str()).then_some("all of its contents"),
        };
        if let Some((key, contents)) = gone.iter().find_map(|key| Some((key, contents(key)?))) {
            return refuse(format!("the commit deletes {key} and {contents}: {ask}"));
        }
        let many =
            gone.len() > options.count_free && gone.len() * 100 > owned * options.share_percent_max;
        if many {
            return refuse(format!(
                "the commit deletes {} of {owned} objects, more than {}%: {ask}",
                gone.len(),
                options.share_percent_max
            ));
        }
    }
    super::apply_order(&mut gone);
    gone.reverse();
    Ok(gone)
}

/// Whether the trailers approve deleting data; if not, a hint on how to approve it.
pub fn approval(trailers: &[(String, String)]) -> Result<(), String> {
    if approved(trailers) { Ok(()) } else { Err(approval_advice(trailers)) }
}

/// The advice to add the trailer, or to correct a trailer that approves nothing.
fn approval_advice(trailers: &[(String, String)]) -> String {
    match answers(trailers).next() {
        None => format!(
            "if that is intended, add the trailer \"{TRAILER}: yes\" to the commit message, or run \
             `mainstay approve` after the push"
        ),
        Some(answer) => format!(
            "the trailer says \"{TRAILER}: {answer}\", which approves nothing; write \
             \"{TRAILER}: yes\" in the commit message if the deletion is intended"
        ),
    }
}

fn is_named(key: &Key, trailers: &[(String, String)]) -> bool {
    let path = key.to_path();
    let mut named = trailers.iter().filter(|(name, _)| name.eq_ignore_ascii_case(NAMING_TRAILER));
    named.any(|(_, value)| value.trim() == path)
}

fn approved(trailers: &[(String, String)]) -> bool {
    answers(trailers).any(|answer| {
        let word = answer.trim_matches(|c: char| !c.is_alphanumeric());
        YES.iter().any(|yes| yes.eq_ignore_ascii_case(word))
    })
}

fn answers(trailers: &[(String, String)]) -> impl Iterator<Item = &str> {
    let ours = trailers.iter().filter(|(name, _)| name.eq_ignore_ascii_case(TRAILER));
    ours.map(|(_, value)| value.trim())
}
