//! `mainstay tree`

use crate::{
    cli::{Common, Error, client::Client, output},
    report::{TreeReport, tree_svg, tree_text},
};

/// Show the applied commit, its objects and their dependents, down to the pods
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(flatten)]
    common: Common,
    /// Print an SVG diagram instead of text
    #[arg(long, conflicts_with = "output")]
    svg: bool,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let report: TreeReport = Client::find(&command.common)?.get("/mainstay/v1/tree").await?;
    if command.svg {
        return output::write(tree_svg(&report).as_bytes());
    }
    output::print(command.common.output, &report, tree_text)
}
