//! What rollbacks and writes without the Git host have left for a person to know.

use model::{Key, Problem};
use state::{MAIN_SOURCE, View};

/// Warnings about the unpushed commits and the retained objects of all sources.
pub(super) fn warnings(view: &View) -> Vec<Problem> {
    let mut messages = Vec::new();
    for (source, head) in view.heads() {
        let Some(status) = view.commit_of(source, &head.commit).map(|c| &c.status) else {
            continue;
        };
        let of =
            if source == MAIN_SOURCE { String::new() } else { format!(" of the source {source}") };
        if let Some(unpushed) = &status.unpushed {
            for commit in &unpushed.commits {
                let (id, subject) = (commit.id.get(..7).unwrap_or_default(), &commit.subject);
                let why = commit.held.as_ref().unwrap_or(&unpushed.why);
                let why = if why.is_empty() { String::new() } else { format!(": {why}") };
                messages.push(format!("{id}{of} ({subject}) is applied and not pushed yet{why}"));
            }
        }
        let retained = status.retained.iter().filter_map(|path| Key::parse(path).ok());
        for key in retained.filter(|key| view.object(key).is_some() && view.origin(key).is_none()) {
            messages.push(format!(
                "{key} was retained by a rollback and is not in Git: commit it again to adopt it, \
                 or delete it with kubectl"
            ));
        }
    }
    messages.into_iter().map(|message| Problem { message, ..Problem::default() }).collect()
}
