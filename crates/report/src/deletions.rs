//! The objects whose deletion waits for a controller to remove a finalizer.

use k8s_openapi::jiff;
use model::{Object, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

/// Seconds that a controller has to clean up before a deletion is reported.
const GRACE_SECONDS: i64 = 30;

/// An object that was deleted, and waits for its finalizers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PendingDeletion {
    /// The object, for example `Database shop/orders`.
    pub object: String,
    /// The finalizers that remain.
    pub finalizers: Vec<String>,
    /// Since when the deletion is due (RFC 3339).
    pub since: String,
}

impl PendingDeletion {
    pub(super) fn of(object: &Object) -> Option<Self> {
        let meta = object.is_terminating().then(|| object.meta())?;
        Some(Self {
            object: object.key().to_string(),
            finalizers: meta.finalizers.clone().filter(|all| !all.is_empty())?,
            since: Timestamp::from(meta.deletion_timestamp.as_ref()?).to_string(),
        })
    }

    pub(super) fn is_overdue(&self, now: Timestamp) -> bool {
        let since = self.since.parse::<jiff::Timestamp>();
        since
            .is_ok_and(|since| Timestamp(since.as_millisecond()).plus_seconds(GRACE_SECONDS) <= now)
    }

    /// `Database shop/orders is terminating since …: waiting for finalizer example.org/drop`
    pub fn sentence(&self) -> String {
        let Self { object, finalizers, since } = self;
        format!(
            "{object} is terminating since {since}: waiting for finalizer {}",
            finalizers.join(", ")
        )
    }
}

/// The pending deletions among the objects that `includes` accepts.
pub(super) fn pending(view: &View, includes: impl Fn(&Object) -> bool) -> Vec<PendingDeletion> {
    view.objects().filter(|object| includes(object)).filter_map(PendingDeletion::of).collect()
}

/// The pending deletions of the objects that a source has removed, each as a sentence.
pub(super) fn of_source(view: &View, source: &str) -> Vec<String> {
    // `file:line`, or `source:file:line`
    let was_own = |location: &str| match location.split(':').collect::<Vec<_>>()[..] {
        [other, _, _] => other == source,
        _ => source == state::MAIN_SOURCE,
    };
    let removed = pending(view, |one| {
        one.is_terminating() && one.annotation("mainstay.io/source").is_some_and(was_own)
    });
    removed.iter().map(PendingDeletion::sentence).collect()
}

/// The objects that a unit has removed and that still run, in one sentence.
pub(crate) fn deferred(view: &View, unit: &str) -> Option<String> {
    let status = &view.commit_of(unit, &view.head_of(unit)?.commit)?.status;
    let keys = status.deferred_deletions.keys().filter_map(|path| model::Key::parse(path).ok());
    let mut kept = keys.filter(|key| view.object(key).is_some() && view.origin(key).is_none());
    let first = kept.next()?;
    let more = Some(kept.count())
        .filter(|more| *more > 0)
        .map(|more| format!(" (and {more} more)"))
        .unwrap_or_default();
    Some(format!(
        "{first}{more} is not deleted yet, because it may have moved to a unit whose latest commit is not applied"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use state::{Command, Op};
    use testutil::Cluster;

    use crate::{LogFacts, NamespaceReports, status};

    #[test]
    fn status_names_the_finalizer_of_an_overdue_deletion_to_its_namespace_only() {
        let mut cluster = Cluster::empty();
        let metadata =
            json!({"name": "a", "namespace": "shop", "finalizers": ["example.org/drop"]});
        cluster.put(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}));
        let key = model::Key::of::<k8s_openapi::api::core::v1::ConfigMap>("shop", "a");
        cluster.run(Command::Write(vec![Op::Delete {
            key,
            uid: String::new(),
            grace_seconds: None,
        }]));
        let view = cluster.state.view();

        let after = |seconds| {
            status(view, LogFacts::default()).at(view.applied_at().plus_seconds(seconds)).deletions
        };
        assert_eq!(after(5), []);
        let sentence = after(30)[0].sentence();
        assert!(sentence.starts_with("ConfigMap shop/a") && sentence.ends_with("example.org/drop"));
        let seen_in =
            |namespace| NamespaceReports::new(view, namespace, |_| true).status().deletions;
        assert_eq!([seen_in("shop").len(), seen_in("other").len()], [1, 0]);
    }
}
