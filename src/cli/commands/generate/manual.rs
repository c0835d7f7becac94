//! The man pages: one for the binary and one for each subcommand.

use std::{collections::BTreeMap, io};

use clap::Command;
use clap_mangen::Man;
use roff::{Roff, bold, roman};

use crate::cli::commands::generate::reference;

/// The files and directories listed on the top-level man page.
const FILES: [(&str, &str); 3] = [
    ("/var/lib/mainstay/server", "The server directory when the server runs under systemd."),
    ("/var/lib/mainstay/agent", "The agent directory."),
    (
        "~/.mainstay",
        "The default cluster directory, used when neither --dir nor MAINSTAY_DIR is set, unless root runs the packaged server.",
    ),
];

/// The pages by the names of their files: `mainstay.1`, `mainstay-server-join.1`.
pub(super) fn pages(cli: &Command) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut cli = cli.clone().disable_help_subcommand(true);
    cli.build();
    let source = format!("mainstay {}", cli.get_version().unwrap_or_default());
    let mut pages = BTreeMap::new();
    add(&cli, &source, &mut pages)?;
    let mut more = Roff::new();
    more.control("SH", ["EXIT STATUS"]);
    for (code, explain_error) in reference::EXIT_CODES {
        more.control("TP", []).text([bold(code.to_string())]).text([roman(explain_error)]);
    }
    more.control("SH", ["FILES"]);
    for (path, explain_error) in FILES {
        more.control("TP", []).text([bold(path)]).text([roman(explain_error)]);
    }
    more.to_writer(pages.entry("mainstay.1".to_owned()).or_default())?;
    Ok(pages)
}

/// Adds the page of a subcommand, and those of the subcommands below it.
fn add(command: &Command, source: &str, pages: &mut BTreeMap<String, Vec<u8>>) -> io::Result<()> {
    let man = Man::new(command.clone()).source(source).manual("mainstay");
    let mut page = Vec::new();
    man.render(&mut page)?;
    let name = command.get_bin_name().unwrap_or_default();
    let mut examples = reference::examples(command, name).peekable();
    if examples.peek().is_some() {
        let mut section = Roff::new();
        section.control("SH", ["EXAMPLES"]).control("nf", []);
        for example in examples {
            section.text([roman(example)]);
        }
        section.control("fi", []);
        section.to_writer(&mut page)?;
    }
    pages.insert(man.get_filename(), page);
    let mut subcommands = command.get_subcommands().filter(|command| !command.is_hide_set());
    subcommands.try_for_each(|command| add(command, source, pages))
}
