#![expect(clippy::disallowed_methods, reason = "I/O: runs Helm, downloads and stores charts")]
//! Renders Helm releases with the real Helm (docs/adr/0082-helm-charts.md).
//!
//! In: a [`Release`](render::helm::Release), the directories of its commit, and a View. Out: its
//! objects, and the commands that record it. Called by `gitops`. A [`Session`] returns the recorded
//! output if the inputs of a release are unchanged, and otherwise takes these steps:
//!
//! | step | module | result |
//! |---|---|---|
//! | 1 | `values` | the merged and decrypted values, or placeholders for a preview |
//! | 2 | `chart`, `fetch` | the files of the chart, its dependencies and its schemas |
//! | 3 | `session::runs`, `run` | the output of two runs of Helm, and of one with placeholders |
//! | 4 | `session::settlement`, `output` | generated values are kept, and confidential ones are found |
//! | 5 | [`record`] | the revision that is stored when the commit is applied |
//!
//! Decrypted and generated values leave this crate only sealed, and are never written to a disk.

mod capabilities;
mod chart;
mod failure;
mod fetch;
mod output;
pub mod record;
mod run;
mod session;
mod support;
mod values;

pub use capabilities::Capabilities;
pub use chart::Directories;
pub use fetch::{Credentials, Network, Store};
pub use run::{Cluster, Helm};
pub use session::{Charts, Mode, Session};
