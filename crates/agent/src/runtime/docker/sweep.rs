//! Removes all containers, even while new ones still appear.
//!
//! An agent that was killed may have left a request with the engine, whose container appears after
//! the containers were listed. So they are listed again until the list is empty.

use std::time::Duration;

use agent_core::runtime::Error;

/// Time between two lists: longer than the engine needs to create a container.
pub(super) const PAUSE: Duration = Duration::from_millis(500);
/// Maximum number of listings. Containers that appear after that come from a process that keeps
/// creating them.
const ROUNDS_MAX: usize = 10;
/// The number of empty lists in a row that end the removal.
const QUIET_ROUNDS: usize = 2;

/// Lists and removes containers until the list is empty. Returns a problem for each remaining
/// container.
pub(super) async fn sweep<L, R>(
    list: impl Fn() -> L,
    remove: impl Fn(String) -> R,
    pause: Duration,
) -> Vec<String>
where
    L: Future<Output = Result<Vec<String>, Error>>,
    R: Future<Output = Result<(), Error>>,
{
    let mut problems = Vec::new();
    let mut quiet = 0;
    for round in 0..ROUNDS_MAX {
        if round > 0 {
            tokio::time::sleep(pause).await;
        }
        problems.clear();
        let ids = match list().await {
            Ok(ids) => ids,
            Err(error) => return vec![format!("containers: {error}")],
        };
        quiet = if ids.is_empty() { quiet + 1 } else { 0 };
        if quiet == QUIET_ROUNDS {
            return problems;
        }
        for id in ids {
            match remove(id.clone()).await {
                Ok(()) | Err(Error::NotFound(_)) => {}
                // The next round retries: the engine rejects the request while it starts or removes
                // the container.
                Err(error) => problems.push(format!("container {id}: {error}")),
            }
        }
    }
    if problems.is_empty() {
        problems.push(
            "containers are being recreated during cleanup; stop the process that creates them"
                .to_owned(),
        );
    }
    problems
}

#[cfg(test)]
mod tests {
    use std::{
        cell::{Cell, RefCell},
        future::ready,
    };

    use super::*;

    /// Returns the removed containers and the problems, for these lists and rejected removals.
    async fn check(lists: &[&[&str]], refused: &[&str]) -> (Vec<String>, Vec<String>) {
        let (round, removed) = (Cell::new(0), RefCell::new(Vec::new()));
        let list = || {
            let ids = lists.get(round.get()).or(lists.last()).copied().unwrap_or_default();
            round.set(round.get() + 1);
            ready(Ok(ids.iter().map(|id| (*id).to_owned()).collect()))
        };
        let remove = |id: String| {
            if refused.contains(&id.as_str()) {
                return ready(Err(Error::Refused("busy".to_owned())));
            }
            removed.borrow_mut().push(id);
            ready(Ok(()))
        };
        let problems = sweep(list, remove, Duration::ZERO).await;
        (removed.into_inner(), problems)
    }

    #[tokio::test]
    async fn sweep_removes_containers_that_appear_after_the_first_list() {
        let (removed, problems) = check(&[&["a", "b"], &["c"], &[], &["d"], &[]], &[]).await;
        assert_eq!((removed.join(" "), problems), ("a b c d".to_owned(), vec![]));
    }

    #[tokio::test]
    async fn sweep_terminates_and_reports_leftovers() {
        let (_, problems) = check(&[&["a"]], &["a"]).await;
        assert_eq!(problems.len(), 1);
        assert!(problems[0].starts_with("container a: "), "{problems:?}");
        let (removed, problems) = check(&[&["a"]], &[]).await;
        assert_eq!((removed.len(), problems.len()), (ROUNDS_MAX, 1));
    }
}
