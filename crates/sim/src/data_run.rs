//! What the simulator remembers about pods that may have changed data.

use model::Revision;

/// A pod with a PVC whose container has started.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DataRun {
    pub(super) namespace: String,
    pub(super) app: String,
    pub(super) image: String,
    pub(super) claims: Vec<String>,
    pub(super) is_ready: bool,
    /// The revision at which State showed this.
    pub(super) revision: Revision,
}
