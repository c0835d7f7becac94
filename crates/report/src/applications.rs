//! Applications: the sources, units and Helm releases of the cluster, each with its health.

use std::collections::BTreeMap;

use kinds::{
    GitSource, GitSourceUnits,
    helm::{self, ReleaseIndex},
};
use model::{Object, Problem, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

use crate::{
    ApplicationState, CommitLine, HealthLine, KindCount, SourceState,
    cluster::{latest_of, reference, without_credentials},
    history, releases, source_state,
    source_state::units_of,
};

/// Maximum number of commits on the page of an application; `mainstay history` lists the others.
const COMMITS_MAX: usize = 30;

/// What an application is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ApplicationType {
    /// A repository, or a directory of one.
    Source,
    /// A directory of a source with `atomic: unit`.
    Unit,
    /// The objects of one chart in a source or unit.
    HelmRelease,
}

/// An operation on a source or unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ApplicationAction {
    /// `mainstay sync`
    Sync,
    /// `mainstay rollback`
    Rollback,
    /// `mainstay approve`
    Approve,
    /// `mainstay promote`
    Promote,
}

/// The chart of a Helm release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Chart {
    /// The name of the chart.
    pub name: String,
    /// The version of the chart.
    pub version: String,
}

/// A source, a unit or a Helm release.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Application {
    /// What the application is.
    #[serde(rename = "type")]
    pub type_: ApplicationType,
    /// The name of the GitSource or of the release.
    pub name: String,
    /// The namespace of a release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The source or unit whose commits apply the application.
    pub source: String,
    /// The source that this unit belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The URL of the repository, without credentials.
    pub url: String,
    /// The followed branch, tag or commit.
    pub reference: String,
    /// The directory that is read. Empty for the whole tree.
    pub path: String,
    /// The state of the application, and the commits of its source.
    #[serde(flatten)]
    pub current: SourceState,
    /// How many objects the application has, and how many are ready.
    pub objects: KindCount,
    /// For a source with units: how many it has, and how many are ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub units: Option<GitSourceUnits>,
    /// The chart of a release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chart: Option<Chart>,
    /// The operations that the user may perform on the application now.
    pub actions: Vec<ApplicationAction>,
}

/// Everything about one application.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApplicationReport {
    /// The application.
    pub application: Application,
    /// The problems for which the latest commit was rejected, or waits.
    pub problems: Vec<Problem>,
    /// The warnings of the latest commit.
    pub warnings: Vec<Problem>,
    /// The latest commits of its source, the newest first.
    pub commits: Vec<CommitLine>,
    /// Its objects in Git.
    pub objects: Vec<HealthLine>,
    /// Its units and its Helm releases.
    pub children: Vec<Application>,
}

/// The reports about applications for one user.
pub struct Applications<'a> {
    view: &'a View,
    now: Timestamp,
    is_allowed: &'a dyn Fn(&str, ApplicationAction) -> bool,
    /// The charts of the releases, by source and `namespace/name`.
    charts: BTreeMap<(String, String), Chart>,
}

impl<'a> Applications<'a> {
    /// `is_allowed` tells whether the user may perform an action on a source or unit.
    pub fn new(
        view: &'a View,
        now: Timestamp,
        is_allowed: &'a dyn Fn(&str, ApplicationAction) -> bool,
    ) -> Self {
        let chart = |index: ReleaseIndex| {
            let (name, version) = index.revisions.first()?.chart.split_once(' ')?;
            let chart = Chart { name: name.to_owned(), version: version.to_owned() };
            Some(((index.source, index.release), chart))
        };
        let charts =
            releases::records(view).filter_map(ReleaseIndex::of).filter_map(chart).collect();
        Self { view, now, is_allowed, charts }
    }

    /// A source or unit followed by its releases. With a namespace, only those that have objects in
    /// it or are restricted to it.
    pub fn with_releases(&self, name: &str, namespace: Option<&str>) -> Vec<Application> {
        let Some(source) = self.view.get::<GitSource>("", name) else { return Vec::new() };
        let is_in = |objects: &[&Object]| {
            namespace.is_none_or(|wanted| objects.iter().any(|one| one.key().namespace == wanted))
        };
        let objects = self.objects(name);
        if !is_in(&objects)
            && source.spec.namespaces.iter().all(|own| Some(own.as_str()) != namespace)
        {
            return Vec::new();
        }
        let own = self.summary(name, source, &objects);
        let releases = by_release(&objects).into_iter().filter(|(_, objects)| is_in(objects));
        let releases: Vec<_> = releases
            .map(|(release, objects)| self.release(&own, source, release, &objects))
            .collect();
        std::iter::once(own).chain(releases).collect()
    }

    /// One source or unit.
    pub fn source(&self, name: &str) -> Option<Application> {
        Some(self.summary(name, self.view.get::<GitSource>("", name)?, &self.objects(name)))
    }

    /// The report about a source or unit, or about its release `namespace/name`.
    pub fn report(&self, name: &str, release: Option<&str>) -> Option<ApplicationReport> {
        let source = self.view.get::<GitSource>("", name)?;
        let mut objects = self.objects(name);
        let mut children = self.with_releases(name, None);
        let mut application = children.remove(0);
        children.extend(units_of(self.view, name).filter_map(|(unit, _)| self.source(unit)));
        if let Some(release) = release {
            objects = by_release(&objects).remove(release)?;
            application = self.release(&application, source, release, &objects);
            children.clear();
        }
        let latest = latest_of(self.view, name).map(|commit| &commit.status);
        Some(ApplicationReport {
            application,
            problems: latest.map_or(&source.status.problems, |status| &status.problems).clone(),
            warnings: latest.map(|status| status.warnings.clone()).unwrap_or_default(),
            commits: history(self.view, name).into_iter().take(COMMITS_MAX).collect(),
            objects: self.health(&objects),
            children,
        })
    }

    fn objects(&self, source: &str) -> Vec<&'a Object> {
        self.view.origins_in(source).filter_map(|(key, _)| self.view.object(key)).collect()
    }

    fn health(&self, objects: &[&Object]) -> Vec<HealthLine> {
        objects.iter().map(|object| HealthLine::of(self.view, object).at(self.now)).collect()
    }

    fn summary(&self, name: &str, source: &GitSource, objects: &[&Object]) -> Application {
        let is_unit = source.parent().is_some();
        let possible = [
            (ApplicationAction::Sync, true),
            (ApplicationAction::Rollback, !source.spec.is_by_unit()),
            (ApplicationAction::Approve, true),
            // A branch may change every unit.
            (ApplicationAction::Promote, !is_unit),
        ];
        let actions = possible.into_iter().filter(|&(action, is_possible)| {
            is_possible && !source.spec.suspend && (self.is_allowed)(name, action)
        });
        Application {
            type_: if is_unit { ApplicationType::Unit } else { ApplicationType::Source },
            name: name.to_owned(),
            namespace: None,
            source: name.to_owned(),
            parent: source.parent().map(str::to_owned),
            url: without_credentials(&source.spec.url),
            reference: reference(source),
            path: source.spec.path.clone(),
            current: source_state(self.view, name),
            objects: count(&self.health(objects)),
            units: source.status.units.clone(),
            chart: None,
            actions: actions.map(|(action, _)| action).collect(),
        }
    }

    fn release(
        &self,
        owner: &Application,
        source: &GitSource,
        release: &str,
        objects: &[&Object],
    ) -> Application {
        let (namespace, name) = release.split_once('/').unwrap_or(("", release));
        let lines = self.health(objects);
        let record = (owner.parent.as_ref().unwrap_or(&owner.source).clone(), release.to_owned());
        let mut actions = owner.actions.clone();
        // The other actions would also change whatever else the source has.
        actions.retain(|action| *action == ApplicationAction::Sync || source.spec.helm.is_some());
        Application {
            type_: ApplicationType::HelmRelease,
            name: name.to_owned(),
            namespace: Some(namespace.to_owned()),
            current: release_state(&owner.current, &lines),
            objects: count(&lines),
            chart: self.charts.get(&record).cloned(),
            actions,
            ..owner.clone()
        }
    }
}

fn by_release<'a>(objects: &[&'a Object]) -> BTreeMap<&'a str, Vec<&'a Object>> {
    let mut releases = BTreeMap::<_, Vec<_>>::new();
    for &object in objects {
        if let Some(release) = helm::release_of(object) {
            releases.entry(release).or_default().push(object);
        }
    }
    releases
}

fn count(lines: &[HealthLine]) -> KindCount {
    KindCount {
        desired: lines.len() as u64,
        ready: lines.iter().filter(|line| line.settled).count() as u64,
    }
}

/// A release has the health of its own objects, unless no commit of its source is being applied.
fn release_state(source: &SourceState, lines: &[HealthLine]) -> SourceState {
    let about = |state, line: &HealthLine| (state, line.state.clone(), line.sentence());
    let is_rollout = matches!(
        source.state,
        ApplicationState::Healthy | ApplicationState::Progressing | ApplicationState::Degraded
    );
    let (state, reason, message) = if let Some(line) = lines
        .iter()
        .find(|line| line.is_down() || line.faulty && source.state == ApplicationState::Degraded)
    {
        about(ApplicationState::Degraded, line)
    } else if !is_rollout || source.latest_commit != source.applied_commit {
        return source.clone();
    } else if let Some(line) =
        lines.iter().find(|line| !line.settled && source.state != ApplicationState::Healthy)
    {
        about(ApplicationState::Progressing, line)
    } else {
        (ApplicationState::Healthy, String::new(), String::new())
    };
    SourceState { state, reason, message, ..source.clone() }
}
