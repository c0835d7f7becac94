//! Moves the deletions of a large commit into parts of their own, so that every part fits in a Raft
//! log entry.

use controller_core::size::{STEP_BYTES_MAX, chunks_by_bytes, key_bytes};
use kinds::GitSource;
use model::Key;
use state::{Adopt, Command};

/// The parts of a commit, whose first part has all deletions. They stay there unless they are too
/// many; then they precede the other parts, as State applies deletions first.
pub(crate) fn split_removals(mut parts: Vec<Adopt>) -> Vec<Command> {
    if let Some(first) = parts.first_mut()
        && first.deletes.iter().chain(&first.left).map(key_bytes).sum::<usize>() > STEP_BYTES_MAX
    {
        let mut deletes = std::mem::take(&mut first.deletes);
        let left = std::mem::take(&mut first.left);
        // A deleted source releases its objects, which a later part could not delete anymore.
        deletes.sort_by_key(Key::is::<GitSource>);
        let empty = Adopt { upserts: Vec::new(), ..first.clone() };
        let chunks = |keys: Vec<Key>| chunks_by_bytes(keys, STEP_BYTES_MAX, key_bytes);
        let deleting = chunks(deletes).map(|deletes| Adopt { deletes, ..empty.clone() });
        let leaving = chunks(left).map(|left| Adopt { left, ..empty.clone() });
        parts = deleting.chain(leaving).chain(parts).collect();
    }
    let count = u32::try_from(parts.len()).unwrap_or(u32::MAX);
    let numbered = (0..).zip(parts).map(|(part, adopt)| Adopt { part, parts: count, ..adopt });
    numbered.map(|adopt| Command::Adopt(Box::new(adopt))).collect()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use model::{CommitId, Object};
    use serde_json::json;
    use state::{ENTRY_BYTES_MAX, MAIN_SOURCE};
    use testutil::{Cluster, FIRST, SECOND};

    use super::*;

    #[test]
    fn a_commit_that_deletes_20000_objects_fits_in_log_entries() {
        let mut cluster = Cluster::web();
        let service = testutil::key("Service/shop/web");
        let map = |n| Key::of::<ConfigMap>("shop", &format!("{}-{n}", "settings".repeat(8)));
        let deletes: Vec<Key> = (0..20_000).map(map).chain([service.clone()]).collect();
        let record = Cluster::record(SECOND, &json!({ "state": "Admitted" }));
        let commands = split_removals(vec![Adopt {
            source: MAIN_SOURCE.into(),
            commit: CommitId::parse(SECOND).unwrap(),
            base: CommitId::parse(FIRST),
            record: Object::from_value(&record).unwrap(),
            git_source: None,
            upserts: Vec::new(),
            deletes,
            left: Vec::new(),
            part: 0,
            parts: 1,
            merged: None,
        }]);
        for command in commands {
            assert!(serde_json::to_vec(&command).unwrap().len() < ENTRY_BYTES_MAX / 2);
            assert!(cluster.state.view().object(&service).is_some(), "visible with the last part");
            cluster.run(command);
        }
        let view = cluster.state.view();
        assert_eq!(view.head().unwrap().commit.as_str(), SECOND);
        assert!(view.object(&service).is_none());
    }
}
