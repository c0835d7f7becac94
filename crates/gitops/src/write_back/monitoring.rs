//! The commit of `mainstay monitoring enable`: `examples/monitoring`, with `dashboards` inside it.

use std::collections::BTreeMap;

use apiserver::{Failure, MonitoringRequest, Peer};
use delivery::purpose::{VIA_MONITORING, VIA_TRAILER};
use git::{Message, Mirror};
use k8s_openapi::api::core::v1::Service;
use model::{CommitFailure, CommitId};
use render::PathContent;

use super::promotion::person;
use crate::{
    error::api_failure,
    plan::{preview::PlanMode, revision::GIT_TIMEOUT},
    source::SourceSync,
    status::status_writer::committer,
};

macro_rules! files {
    ($from:literal: $($path:literal)*) => { &[$(($path, include_str!(concat!("../../../../", $from, $path)))),*] };
}

const MANIFESTS: &[(&str, &str)] = files! {
    "examples/monitoring/":
    "alertmanager.yaml"
    "config/alertmanager.yml"
    "config/grafana-dashboards.yml"
    "config/grafana-datasources.yml"
    "config/prometheus.yml"
    "grafana.yaml"
    "kustomization.yaml"
    "namespace.yaml"
    "prometheus.yaml"
};

const DASHBOARDS: &[(&str, &str)] = files! {
    "":
    "dashboards/kustomization.yaml"
    "dashboards/mainstay-commit.json"
    "dashboards/mainstay-overview.json"
    "dashboards/mainstay-workloads.json"
    "dashboards/rules.yaml"
};

/// An object that the commit must add under this name, since the configuration refers to it.
const PROMETHEUS: &str = "Service monitoring/prometheus";

type Files = BTreeMap<String, Option<Vec<u8>>>;

impl SourceSync {
    /// Pushes the commit, unless the cluster would reject it or not deploy it as it is.
    pub async fn enable_monitoring(
        &self,
        request: MonitoringRequest,
        who: Peer,
    ) -> Result<CommitId, Failure> {
        if let Err(CommitFailure::Forbidden(why)) = self.may_write() {
            return Err(Failure::forbidden(format!("{why}; the files are in examples/monitoring")));
        }
        if self.store.view().get::<Service>("monitoring", "prometheus").is_some() {
            return Err(Failure::conflict(format!(
                "monitoring is already enabled: {PROMETHEUS} exists"
            )));
        }
        if request
            .path
            .trim_end_matches('/')
            .split('/')
            .any(|step| step.is_empty() || step.starts_with('.'))
        {
            return Err(Failure::bad_request(format!(
                "invalid --path {:?}: use a relative directory, such as infra/monitoring",
                request.path
            )));
        }
        let message = Message {
            subject: "Enable monitoring".to_owned(),
            body: "Add Prometheus, Alertmanager and Grafana. Revert this commit to remove them."
                .to_owned(),
            trailers: vec![(VIA_TRAILER.to_owned(), VIA_MONITORING.to_owned())],
        };
        let (mirror, root, author) = (self.mirror.clone(), self.spec.path.clone(), person(&who));
        let prepare = move || {
            let (path, us) = (request.path.trim_end_matches('/'), committer());
            let mut files = files(&join(&root, path));
            let (tip, is_first) = mirror.begin(&files, &message, &author, &us, GIT_TIMEOUT)?;
            if is_first {
                return Ok((tip, true));
            }
            fit(&mirror, &tip, &root, path, &mut files)?;
            let tree = mirror.scratch(
                &tip,
                &files.into_iter().map(|(path, new)| (path, new.into())).collect(),
            )?;
            Ok((mirror.commit(&tip, &tree, &message, &author, &us)?, false))
        };
        let prepared = tokio::task::spawn_blocking(prepare).await;
        let (commit, is_pushed) =
            prepared.map_err(|e| Failure::internal(e.to_string()))?.map_err(|e| api_failure(&e))?;
        if is_pushed {
            return Ok(commit);
        }
        let plan = self.plan_commit(commit.clone(), PlanMode::Merged).await?;
        if !plan.problems.is_empty() {
            return Err(Failure::invalid("monitoring cannot be enabled", plan.problems));
        }
        if !plan.added.iter().any(|line| line.object == PROMETHEUS) {
            return Err(Failure::conflict(format!(
                "the commit would not add {PROMETHEUS}: choose a --path that is synced, and \
                 whose objects no kustomization renames"
            )));
        }
        self.push_merged(commit, "Merge the monitoring manifests".to_owned(), VIA_MONITORING, &who)
            .await
    }
}

fn join(directory: &str, path: &str) -> String {
    let steps = directory.split('/').chain(path.split('/'));
    Vec::from_iter(steps.filter(|step| !["", "."].contains(step))).join("/")
}

fn files(directory: &str) -> Files {
    let all = MANIFESTS.iter().chain(DASHBOARDS);
    all.map(|(path, text)| {
        (join(directory, path), Some(text.replace("../../dashboards", "dashboards").into()))
    })
    .collect()
}

/// Checks that the directory is new, and lists it in the nearest kustomization above it.
fn fit(
    mirror: &Mirror,
    tip: &CommitId,
    root: &str,
    path: &str,
    files: &mut Files,
) -> git::Result<()> {
    let (reader, directory) = (mirror.reader()?, join(root, path));
    let content = |path: &str| crate::render::content::found(&reader, reader.at(tip, path)?);
    if !matches!(content(&directory)?, PathContent::Nothing) {
        let reason = "already exists: edit its files, or choose another with --path".to_owned();
        return Err(git::Error::Argument { what: format!("the directory {directory}"), reason });
    }
    let parents =
        path.rmatch_indices('/').map(|(at, _)| (&path[..at], &path[at + 1..])).chain([("", path)]);
    for above in
        parents.clone().map(|(parent, _)| join(root, parent)).filter(|path| !path.is_empty())
    {
        if let PathContent::File(_) | PathContent::Unusable(_) = content(&above)? {
            return Err(git::Error::Argument {
                what: above,
                reason: "is not a directory: choose another --path".to_owned(),
            });
        }
    }
    for (parent, rest) in parents {
        for file in render::edit::KUSTOMIZATION_NAMES.map(|name| join(&join(root, parent), name)) {
            let Some(old) = reader.read_path(tip, &file)? else { continue };
            let new = render::edit::with_resource(&old, rest)
                .map_err(|reason| git::Error::Argument { what: file.clone(), reason })?;
            files.insert(file, Some(new.into()));
            return Ok(());
        }
    }
    Ok(())
}
