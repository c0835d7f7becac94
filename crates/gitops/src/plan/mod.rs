//! Runs the pipeline without applying anything, to show what a commit or a branch would change.

pub(crate) mod branch_plans;
mod branches;
pub(crate) mod difference;
pub(crate) mod preview;
pub(crate) mod revision;
