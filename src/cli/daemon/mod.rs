//! What the subcommands that run a server or an agent share.

pub(crate) mod address;
pub(crate) mod agent_metrics;
pub(crate) mod agent_pages;
pub(crate) mod background;
pub(crate) mod docker_wait;
pub(crate) mod joining;
pub(crate) mod log;
pub(crate) mod log_file;
pub(crate) mod machine;
pub(crate) mod part_logs;
pub(crate) mod renewal;
pub(crate) mod server_pages;
