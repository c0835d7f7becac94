//! The top-level help, with the subcommands grouped by task.

use clap::Command;

/// The titles of the groups, and their subcommands.
const GROUPS: [(&str, &[&str]); 7] = [
    (
        "Setup",
        &["dev", "init", "bootstrap", "server", "agent", "token", "kubeconfig", "monitoring"],
    ),
    (
        "Deploy",
        &["vet", "diff", "plan", "sync", "wait", "canary", "promote", "seal", "adopt", "disown"],
    ),
    ("Rollback and Approval", &["rollback", "approve", "freeze", "thaw"]),
    ("Troubleshooting", &["status", "why", "history", "tree", "logs", "events", "top", "ui"]),
    (
        "Cluster Management",
        &["backup", "restore", "volume", "replication", "keys", "rebalance", "check"],
    ),
    ("Integration", &["receive", "generate", "completion"]),
    ("Other", &["version", "sim"]),
];

/// The command with a help page that lists its subcommands in groups.
pub(super) fn grouped(cli: Command) -> Command {
    let mut page = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (title, names) in GROUPS {
        page += &format!("\n{title} Commands:\n");
        let commands = names.iter().filter_map(|name| cli.find_subcommand(name));
        for command in commands.filter(|command| !command.is_hide_set()) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            page += &format!("  {:<12}{about}\n", command.get_name());
        }
    }
    page += "\nOptions:\n{options}\n\nUse \"mainstay COMMAND --help\" for more about a command.\n";
    cli.help_template(page)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn every_subcommand_is_in_exactly_one_group() {
        let cli = crate::cli::Cli::command();
        let mut all: Vec<&str> = cli.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }
}
