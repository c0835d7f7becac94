//! Chooses the namespace and the source that a client subcommand is about.

use super::{Client, quoted};
use crate::{
    cli::{Error, Kind},
    model::MAIN_SOURCE,
    report::ClusterStatus,
};

/// The namespace of an object.
#[derive(clap::Args, Debug)]
pub(crate) struct ObjectNamespace {
    /// Namespace of the object; overrides the kubeconfig context [default: default]
    #[arg(short, long)]
    namespace: Option<String>,
}

impl ObjectNamespace {
    /// The namespace from the flag, or else from the context.
    pub(crate) fn name<'a>(&'a self, client: &'a Client) -> &'a str {
        self.namespace.as_deref().or(client.namespace.as_deref()).unwrap_or("default")
    }

    /// The query for an object that a user writes as `KIND/NAME` or `KIND/NAMESPACE/NAME`.
    pub(crate) fn query(&self, client: &Client, object: &str) -> String {
        let (object, namespace) = match object.split('/').collect::<Vec<_>>()[..] {
            [kind, namespace, name] => (format!("{kind}/{name}"), namespace),
            _ => (object.to_owned(), self.name(client)),
        };
        format!("object={}&namespace={}", quoted(&object), quoted(namespace))
    }
}

/// One namespace, or the whole cluster.
#[derive(clap::Args, Debug, Default)]
pub(crate) struct Namespaces {
    /// Show only this namespace; requires permissions only in that namespace
    #[arg(short, long)]
    pub(crate) namespace: Option<String>,
    /// Show the whole cluster, even if the kubeconfig's context has a namespace
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    pub(crate) all_namespaces: bool,
}

impl Namespaces {
    /// The selected namespace with its status; `None` for the whole cluster. The context's
    /// namespace applies if it has a source of its own, or if the user cannot read the cluster.
    pub(crate) async fn select(
        &self,
        client: &Client,
    ) -> Result<Option<(String, ClusterStatus)>, Error> {
        let name = self.namespace.as_ref().or(client.namespace.as_ref());
        let Some(name) = name.filter(|_| !self.all_namespaces) else { return Ok(None) };
        let path = format!("/mainstay/v1/status?namespace={}", quoted(name));
        let status: ClusterStatus = client.get(&path).await?;
        if self.namespace.is_none() && status.sources.is_empty() {
            match client.get::<ClusterStatus>("/mainstay/v1/status").await {
                Ok(_) => return Ok(None),
                Err(error) if error.kind != Kind::Usage => return Err(error),
                Err(_) => {}
            }
        }
        Ok(Some((name.clone(), status)))
    }
}

/// A source, by its name or by its namespace.
#[derive(clap::Args, Debug, Default)]
pub(crate) struct SourceArgs {
    /// Source to use instead of the namespace's own source [default: main]
    #[arg(long)]
    source: Option<String>,
    /// Use this namespace's source; requires permissions only in that source's namespaces
    #[arg(short, long)]
    namespace: Option<String>,
}

/// The source that a subcommand is about.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// `None` for the main source when the user has named none.
    pub(crate) source: Option<String>,
    /// The namespace, if it is only a part of the main source.
    part: Option<String>,
}

impl SourceArgs {
    /// The named source, else the namespace's own source, else the main source.
    pub(crate) async fn select(&self, client: &Client) -> Result<Selection, Error> {
        if let Some(source) = &self.source {
            let part = self.namespace.clone().filter(|_| source == MAIN_SOURCE);
            return Ok(Selection { source: Some(source.clone()), part });
        }
        let namespaces = Namespaces { namespace: self.namespace.clone(), all_namespaces: false };
        let Some((namespace, status)) = namespaces.select(client).await? else {
            return Ok(Selection::default());
        };
        let names: Vec<&str> = status.sources.iter().map(|one| one.name.as_str()).collect();
        match names[..] {
            [] => Ok(Selection { source: None, part: Some(namespace) }),
            [one] => Ok(Selection { source: Some(one.to_owned()), part: None }),
            _ => {
                let text =
                    format!("namespace {namespace} has several sources: {}", names.join(", "));
                Err(Error::yours(text).hint("choose one with --source"))
            }
        }
    }
}

impl Selection {
    /// The name of the source.
    pub(crate) fn name(&self) -> &str {
        self.source.as_deref().unwrap_or(MAIN_SOURCE)
    }

    /// The query parameters that select the source.
    pub(crate) fn query(&self) -> String {
        let part = self.part.as_ref().map(|name| format!("&namespace={}", quoted(name)));
        format!("source={}{}", quoted(self.name()), part.unwrap_or_default())
    }

    /// The selection for a subcommand that acts on a source as a whole.
    pub(crate) fn whole(self) -> Result<Self, Error> {
        let Some(namespace) = &self.part else { return Ok(self) };
        let text = format!(
            "namespace {namespace} has no source of its own, and this command applies to a whole source"
        );
        Err(Error::yours(text).hint(
            "use `kubectl diff` or `kubectl rollout undo` for the namespace, or --source main without -n for the cluster",
        ))
    }
}
