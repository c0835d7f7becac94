//! The ServiceAccounts whose writes need a decision, for `status`.

use kinds::ownership::{self, AccountWrites, committing_accounts};
use model::Object;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{MAIN_SOURCE, View};

/// A ServiceAccount whose writes are commits because it committed before the upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommittingAccount {
    /// The namespace of the ServiceAccount.
    pub namespace: String,
    /// The name of the ServiceAccount.
    pub name: String,
    /// The source that has its commits.
    pub source: String,
}

impl CommittingAccount {
    /// The line in `status`.
    pub fn sentence(&self) -> String {
        let Self { namespace, name, source } = self;
        let source =
            if source == MAIN_SOURCE { String::new() } else { format!(" --source {source}") };
        format!(
            "ServiceAccount {namespace}/{name} commits its writes: annotate it with {}: commit for a pipeline, or \
             runtime for an operator, whose files `mainstay disown {name} -n {namespace}{source}` takes out of Git",
            ownership::WRITES
        )
    }
}

/// The accounts that exist, and have no annotation yet.
pub(crate) fn committing_accounts(
    view: &View,
    includes: impl Fn(&Object) -> bool,
) -> Vec<CommittingAccount> {
    let entries =
        view.object(&committing_accounts::key()).into_iter().flat_map(committing_accounts::entries);
    let undecided = |(source, user): (&str, &str)| {
        let key = committing_accounts::service_account(user)?;
        view.object(&key)
            .filter(|account| includes(account) && AccountWrites::of(account).is_none())?;
        Some(CommittingAccount {
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
            source: source.to_owned(),
        })
    };
    entries.filter_map(undecided).collect()
}
