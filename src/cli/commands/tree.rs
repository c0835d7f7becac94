//! `mainstay tree`

use crate::{
    cli::{
        Common, Error,
        client::{Client, quoted, scope::Namespaces},
        output,
    },
    report::{TreeReport, tree_svg, tree_text},
};

/// Show the applied commit, its objects and their dependents, down to the pods
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(flatten)]
    namespaces: Namespaces,
    #[command(flatten)]
    common: Common,
    /// Print an SVG diagram instead of text
    #[arg(long, conflicts_with = "output")]
    svg: bool,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let namespace = command.namespaces.select(&client).await?;
    let query = namespace.map(|(name, _)| format!("?namespace={}", quoted(&name)));
    let path = format!("/mainstay/v1/tree{}", query.unwrap_or_default());
    let report: TreeReport = client.get(&path).await?;
    if command.svg {
        return output::write(tree_svg(&report).as_bytes());
    }
    output::print(command.common.output, &report, tree_text)
}
