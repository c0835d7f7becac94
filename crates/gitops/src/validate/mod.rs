//! Step 4: compares a rendered commit with State, and collects every reason to reject it.

pub(crate) mod candidate;
mod dry_run;
pub(crate) mod history;
pub(crate) mod links;
pub(crate) mod webhooks;
