//! `mainstay why <object>`

use crate::{
    cli::{
        Common, Error,
        client::{Client, quoted, scope::ObjectNamespace},
        output,
        output::text,
    },
    report::WhyStep,
};

/// Explain the state of an object, from its containers to the manifest line and its author
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Kind and name, such as deployment/web, pod/web-1, svc/web or node/n1
    object: String,
    #[command(flatten)]
    namespace: ObjectNamespace,
    /// Show which NetworkPolicies block connections from the object to this destination
    #[arg(long, value_name = "OBJECT")]
    to: Option<String>,
    /// Namespace of the destination, if different
    #[arg(long, requires = "to")]
    to_namespace: Option<String>,
    /// Port on the destination's pods
    #[arg(long, requires = "to")]
    port: Option<u16>,
    /// Protocol of the connection: tcp, udp or sctp
    #[arg(long, requires = "to", default_value = "tcp")]
    protocol: String,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let mut path =
        format!("/mainstay/v1/why?{}", command.namespace.query(&client, &command.object));
    if let Some(to) = &command.to {
        path += &format!("&to={}&protocol={}", quoted(to), quoted(&command.protocol));
        let port = command.port.map(|port| format!("&port={port}"));
        let namespace = command.to_namespace.as_deref();
        let namespace = namespace.map(|name| format!("&toNamespace={}", quoted(name)));
        path.extend(port.into_iter().chain(namespace));
    }
    let steps: Vec<WhyStep> = client.get(&path).await?;
    output::print(command.common.output, &steps, |steps| text::why(steps))
}
