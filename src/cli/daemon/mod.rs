//! Code shared by the subcommands that run a server or an agent.

pub(crate) mod background;
pub(crate) mod docker_wait;
pub(crate) mod log;
pub(crate) mod log_file;
pub(crate) mod machine;
pub(crate) mod server_pages;
