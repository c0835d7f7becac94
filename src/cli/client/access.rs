//! Chooses the cluster and the user of a client subcommand: a cluster directory or a kubeconfig.

use std::path::{Path, PathBuf};

use super::{Client, kubeconfig};
use crate::cli::{Error, directories::PACKAGED, output};

/// The options that select a cluster and a user.
#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct Access {
    /// Cluster directory, whose administrator key is used instead of a kubeconfig
    #[arg(long, env = "MAINSTAY_DIR")]
    pub(crate) dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) kubeconfig: KubeconfigArgs,
}

/// The options that select a kubeconfig.
#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct KubeconfigArgs {
    /// Path of the kubeconfig. Defaults to $KUBECONFIG, then ~/.kube/config
    #[arg(long)]
    kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig. Defaults to its current context
    #[arg(long)]
    context: Option<String>,
}

/// Where the address and the credentials come from.
#[derive(Debug, PartialEq, Eq)]
enum Place {
    Directory(PathBuf),
    Kubeconfig(Vec<PathBuf>),
}

impl Access {
    /// The client for this user.
    pub(crate) fn client(&self) -> Result<Client, Error> {
        let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
        let listed = std::env::split_paths(&listed).filter(|path| !path.as_os_str().is_empty());
        let listed: Vec<PathBuf> = listed.collect();
        let home = std::env::home_dir().unwrap_or_default();
        match self.choose(&listed, &home, Path::exists) {
            Place::Kubeconfig(paths) => {
                kubeconfig::client(&paths, self.kubeconfig.context.as_deref())
            }
            Place::Directory(dir) => {
                if self.dir.is_none() && listed.iter().any(|path| !path.starts_with(&dir)) {
                    output::say(&format!(
                        "using the cluster in {}; to use $KUBECONFIG, add --kubeconfig or --context",
                        dir.display()
                    ));
                }
                Client::in_directory(&dir)
            }
        }
    }

    /// The first place that is named or exists. `listed` are the paths in `$KUBECONFIG`.
    fn choose(&self, listed: &[PathBuf], home: &Path, exists: impl Fn(&Path) -> bool) -> Place {
        let (own, usual) = (home.join(".mainstay"), home.join(".kube/config"));
        let runs = |dir: &Path| exists(&dir.join("endpoints.json"));
        let files = if listed.is_empty() { vec![usual.clone()] } else { listed.to_vec() };
        match (&self.kubeconfig.kubeconfig, &self.dir) {
            (Some(path), _) => Place::Kubeconfig(vec![path.clone()]),
            _ if self.kubeconfig.context.is_some() => Place::Kubeconfig(files),
            (_, Some(dir)) => Place::Directory(dir.clone()),
            // Before $KUBECONFIG: a script for the local cluster must never reach another one.
            _ if runs(&own) => Place::Directory(own),
            _ if !listed.is_empty() => Place::Kubeconfig(files),
            _ if runs(Path::new(PACKAGED)) => Place::Directory(PACKAGED.into()),
            _ if exists(&usual) => Place::Kubeconfig(files),
            _ => Place::Directory(own),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_come_first_then_a_local_cluster_then_kubeconfigs() {
        let choose = |access: &Access, listed: &[&str], present: &[&str]| {
            let listed: Vec<PathBuf> = listed.iter().map(PathBuf::from).collect();
            let exists = |path: &Path| present.iter().any(|one| path.starts_with(one));
            match access.choose(&listed, Path::new("/h"), exists) {
                Place::Directory(dir) => dir.display().to_string(),
                Place::Kubeconfig(paths) => paths[0].display().to_string(),
            }
        };
        let all = ["/h/.mainstay", PACKAGED, "/h/.kube"];
        let mut access = Access::default();
        assert_eq!(choose(&access, &[], &[]), "/h/.mainstay");
        assert_eq!(choose(&access, &[], &all[2..]), "/h/.kube/config");
        assert_eq!(choose(&access, &[], &all[1..]), PACKAGED);
        assert_eq!(choose(&access, &["/k"], &all[1..]), "/k");
        assert_eq!(choose(&access, &["/k"], &all), "/h/.mainstay");
        access.dir = Some("/d".into());
        assert_eq!(choose(&access, &["/k"], &all), "/d");
        access.kubeconfig.context = Some("c".into());
        assert_eq!(choose(&access, &["/k"], &all), "/k");
        access.kubeconfig.kubeconfig = Some("/f".into());
        assert_eq!(choose(&access, &["/k"], &all), "/f");
    }
}
