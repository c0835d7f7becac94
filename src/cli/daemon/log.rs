//! Log lines on stderr, for subcommands that run until they are stopped.

use tracing_subscriber::{EnvFilter, fmt, layer::SubscriberExt, util::SubscriberInitExt};

use super::log_file;
use crate::daemon::component_logs::ByPart;

/// The crates that log, by the names in their log lines.
const CRATES: [&str; 9] =
    ["agent", "apiserver", "daemon", "git", "gitops", "ingress", "raft", "server", "supervisor"];

/// The default filter. openraft warns about each unanswered heartbeat, several times per second;
/// `raft` reports the unreachable server once.
const USUAL: &str = "info,gotatun=warn,openraft=warn,openraft::core::heartbeat=error,\
                     openraft::replication=error,openraft::engine=error";

/// Starts logging; `MAINSTAY_LOG` sets which lines are written (`info`, `mainstay=debug`).
pub(crate) fn start() {
    let setting = std::env::var("MAINSTAY_LOG").unwrap_or_default();
    let filter = match setting.as_str() {
        "" => None,
        text => EnvFilter::try_new(spread(text)).ok(),
    };
    let filter = filter.unwrap_or_else(|| USUAL.into());
    let colours = std::io::IsTerminal::is_terminal(&std::io::stderr());
    let people = fmt::layer().with_ansi(colours).with_writer(log_file::stderr());
    let readers = fmt::layer().with_ansi(false).with_writer(ByPart);
    tracing_subscriber::registry().with(filter).with(people).with(readers).init();
}

/// A filter in which `mainstay` stands for each of its crates, and `mainstay::server` for `server`.
fn spread(filter: &str) -> String {
    let each = |directive: &str| match directive.trim().strip_prefix("mainstay") {
        Some(rest) if rest.starts_with("::") => rest[2..].to_owned(),
        Some(rest) if rest.is_empty() || rest.starts_with('=') => {
            let crates = CRATES.map(|name| format!("{name}{rest}"));
            format!("mainstay{rest},{}", crates.join(","))
        }
        _ => directive.to_owned(),
    };
    filter.split(',').map(each).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mainstay_log_filter_expands_to_every_crate() {
        assert_eq!(spread("info"), "info");
        let all = "warn,mainstay=debug,agent=debug,apiserver=debug,daemon=debug,git=debug,\
                   gitops=debug,ingress=debug,raft=debug,server=debug,supervisor=debug";
        assert_eq!(spread("warn,mainstay=debug"), all);
        assert_eq!(spread("mainstay::gitops::fetch=trace"), "gitops::fetch=trace");
        assert!(EnvFilter::try_new(spread("warn, mainstay=debug")).is_ok());
        assert!(EnvFilter::try_new(USUAL).is_ok());
        assert_eq!(spread("mainstays=debug"), "mainstays=debug");
    }
}
