//! Finds the ServiceAccounts that committed to a source before the upgrade, so that they go on
//! committing. The history is the record, so a rebuilt cluster finds the same accounts.

use std::collections::BTreeMap;

use delivery::disown::{AccountCommit, commits_by_account};
use git::Mirror;
use k8s_openapi::api::core::v1::ConfigMap;
use kinds::ownership::committing_accounts as list;
use model::CommitId;
use state::{Command, Expect, Op, Part, RUNTIME_FIELDS_SINCE, View};

use crate::{error::Error, source::SourceSync};

impl SourceSync {
    /// Adds the source to the list, unless it is there. A failure is repeated with the next fetch.
    pub(crate) async fn list_committing_accounts(&self, tip: CommitId) {
        let (view, key) = (self.store.view(), list::key());
        let is_due = match view.get::<ConfigMap>(&key.namespace, &key.name) {
            Some(list) => !list.data.iter().any(|sources| sources.contains_key(&self.name)),
            None => self.is_main() && self.store.log_version() >= RUNTIME_FIELDS_SINCE,
        };
        if is_due
            && self.store.is_leader()
            && let Err(error) = self.write_list(tip).await
        {
            tracing::warn!(event = "committing accounts not listed", source = self.name, %error);
        }
    }

    async fn write_list(&self, tip: CommitId) -> Result<(), Error> {
        let mirror = self.mirror.clone();
        let mut found =
            tokio::task::spawn_blocking(move || account_commits(&mirror, &tip)).await??;
        found.retain(|_, commits| commits.iter().any(|commit| commit.is_before_upgrade));
        self.record(|view| set_users(view, &self.name, found.keys().map(String::as_str))).await
    }
}

/// The commits of each ServiceAccount up to `tip`.
pub(crate) fn account_commits(
    mirror: &Mirror,
    tip: &CommitId,
) -> git::Result<BTreeMap<String, Vec<AccountCommit>>> {
    let history = mirror.reader()?.ancestors(tip)?;
    Ok(commits_by_account(history.iter().map(|one| (&one.id, &*one.author.name, &*one.trailers))))
}

/// The command that replaces the users of a source.
pub(crate) fn set_users<'a>(
    view: &View,
    source: &str,
    users: impl Iterator<Item = &'a str>,
) -> Vec<Command> {
    let live = view.object(&list::key());
    let expect = live.map_or(Expect::Absent, |live| Expect::At(live.revision()));
    let put = |object| Command::Write(vec![Op::Put { object, expect, part: Part::Main }]);
    list::with_users(live, source, users.collect()).into_iter().map(put).collect()
}
