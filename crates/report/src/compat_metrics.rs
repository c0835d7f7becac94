//! The state of the sources under the metric names of Flux and Argo CD, so that dashboards and
//! alerts that were made for these find data. Each value also exists under a name of mainstay's
//! own.

use kinds::{COMMIT_SECONDS, CommitState, CommitTally, GitSource, GitSourceSpec};
use model::CommitId;
use state::View;

use super::{
    Sample, Spread,
    cluster::{latest_of, running_of, without_credentials},
    commit_samples::tally,
};

/// The namespace that sources are reported in: sources have no namespace, but the dashboards
/// require one.
const NAMESPACE: &str = "mainstay";
/// Argo CD's name of the cluster that it runs in.
const SERVER: &str = "https://kubernetes.default.svc";
/// Argo CD's name of the project of an application without a project.
const PROJECT: &str = "default";

/// The facts of one source that both Flux and Argo CD report.
struct SourceState<'a> {
    name: &'a str,
    spec: &'a GitSourceSpec,
    /// The newest commit that was seen at the remote.
    observed: Option<&'a str>,
    /// The applied commit.
    head: Option<&'a CommitId>,
    /// Whether the remote is reachable.
    answers: bool,
    health: Health,
    /// Whether a freeze blocks the latest commit of the source.
    is_held: bool,
    /// Whether the latest commit of the source was rejected.
    is_rejected: bool,
    /// Whether no later commit than the applied one concerns the source.
    is_current: bool,
}

/// The health of the objects that the cluster runs from a source.
#[derive(Clone, Copy, PartialEq)]
enum Health {
    Missing,
    Progressing,
    Healthy,
    Degraded,
}

impl<'a> SourceState<'a> {
    fn all(view: &'a View) -> impl Iterator<Item = Self> {
        // A source that is followed by unit runs no objects itself: its units do.
        let all = view.list::<GitSource>(None).filter(|(_, source)| !source.spec.is_by_unit());
        all.map(|(object, source)| {
            let name = object.key().name.as_str();
            let latest = latest_of(view, name);
            Self {
                name,
                spec: &source.spec,
                observed: source.status.observed_commit.as_deref(),
                head: view.head_of(name).map(|head| &head.commit),
                answers: condition(fetching_source(view, source), "SourceReady") == Some("True"),
                health: health(view, name),
                is_rejected: latest
                    .is_some_and(|commit| commit.status.state == CommitState::Refused),
                // A unit skips the commits that do not change it.
                is_current: source.parent().is_some() && condition(source, "Ready") == Some("True"),
                is_held: latest.is_some_and(|commit| commit.status.is_frozen()),
            }
        })
    }

    /// `main@sha1:<id>`, as Flux writes a commit of a branch.
    fn revision(&self, commit: &str) -> String {
        let reference = &self.spec.reference;
        let of = reference.branch.as_ref().or(reference.tag.as_ref());
        let of = of.map(|name| format!("{name}@")).unwrap_or_default();
        format!("{of}sha1:{commit}")
    }

    fn is_synced(&self) -> bool {
        self.head.is_some_and(|head| self.is_current || Some(head.as_str()) == self.observed)
    }
}

/// The source that fetches from the remote: for a unit, the source that the unit belongs to.
fn fetching_source<'a>(view: &'a View, source: &'a GitSource) -> &'a GitSource {
    let parent = source.parent().and_then(|parent| view.get::<GitSource>("", parent));
    parent.unwrap_or(source)
}

fn condition<'a>(source: &'a GitSource, kind: &str) -> Option<&'a str> {
    let mut found = source.status.conditions.iter().filter(|c| c.type_ == kind);
    found.next().map(|condition| condition.status.as_str())
}

/// The health of the applied commit.
fn health(view: &View, name: &str) -> Health {
    if view.head_of(name).is_none() {
        return Health::Missing;
    }
    match running_of(view, name)
        .map(|commit| (commit.status.state, commit.status.has_earlier_faults()))
    {
        Some((CommitState::Healthy, false)) => Health::Healthy,
        Some((CommitState::Healthy | CommitState::Degraded, _)) => Health::Degraded,
        _ => Health::Progressing,
    }
}

/// The samples of `GET /metrics/flux`.
pub fn flux(view: &View) -> Vec<Sample> {
    let mut out = Vec::new();
    for source in SourceState::all(view) {
        let (url, suspended) = (without_credentials(&source.spec.url), source.spec.suspend);
        let mut info = |group: &str, kind: &str, ready: &str, suspended: bool, rest: [&str; 3]| {
            let group = format!("{group}.toolkit.fluxcd.io");
            let suspended = suspended.to_string();
            let labels = [&group, kind, "v1", NAMESPACE, source.name, ready, &suspended];
            let labels: Vec<&str> = labels.into_iter().chain(rest).collect();
            out.push(Sample::new("gotk_resource_info", &labels, 1.0));
        };
        let answers = if source.answers { "True" } else { "False" };
        let seen = source.observed.map(|id| source.revision(id)).unwrap_or_default();
        info("source", "GitRepository", answers, suspended, [&seen, &url, ""]);
        let runs = source.head.map(|id| source.revision(id.as_str())).unwrap_or_default();
        let suspended = suspended || source.is_held;
        info("kustomize", "Kustomization", ready(&source), suspended, [&runs, "", source.name]);
    }
    for (source, _) in view.heads() {
        let labels = ["Kustomization", source, NAMESPACE];
        let (sum, spread) = spread(&tally_of(view, source));
        out.push(Sample::histogram("gotk_reconcile_duration_seconds", &labels, sum, spread));
    }
    out
}

/// The latest commit of the source must be applied and healthy; a commit blocked by a freeze is not
/// a failure.
fn ready(source: &SourceState<'_>) -> &'static str {
    match source.health {
        Health::Missing if source.is_rejected => "False",
        Health::Progressing | Health::Missing => "Unknown",
        Health::Healthy if source.is_synced() || source.is_held => "True",
        Health::Healthy | Health::Degraded => "False",
    }
}

fn tally_of(view: &View, source: &str) -> CommitTally {
    tally(view.commits_of(source).map(|(.., commit)| commit))
}

/// The durations of a source's commits, from first seen to finished: the sum in seconds, and
/// the distribution.
fn spread(tally: &CommitTally) -> (f64, Spread) {
    let mut count = 0;
    let below = |(bound, within): (&f64, &u64)| {
        count += within;
        (*bound, count)
    };
    let none = [0; COMMIT_SECONDS.len()];
    let took = if tally.took.is_empty() { &none[..] } else { &tally.took };
    let buckets = COMMIT_SECONDS.iter().zip(took).map(below).collect();
    (tally.took_ms as f64 / 1000.0, Spread { buckets, count: took.iter().sum() })
}

/// The samples of `GET /metrics/argocd`.
pub fn argocd(view: &View) -> Vec<Sample> {
    let mut out: Vec<Sample> = SourceState::all(view).map(|source| app(&source)).collect();
    for (source, _) in view.heads() {
        let tally = tally_of(view, source);
        let failed = tally.failed.values().sum();
        let phases = [("Error", tally.refused), ("Failed", failed), ("Succeeded", tally.succeeded)];
        for (phase, count) in phases {
            let labels = [NAMESPACE, source, PROJECT, SERVER, phase, "false"];
            out.push(Sample::new("argocd_app_sync_total", &labels, count as f64));
        }
    }
    out
}

fn app(source: &SourceState<'_>) -> Sample {
    let repo = without_credentials(&source.spec.url);
    let into = match source.spec.namespaces.as_slice() {
        [one] => one.as_str(),
        _ => "",
    };
    let autosync = (!source.spec.suspend).to_string();
    let sync = match (source.answers, source.is_synced()) {
        (false, _) => "Unknown",
        (true, true) => "Synced",
        (true, false) => "OutOfSync",
    };
    let health = match source.health {
        Health::Missing => "Missing",
        Health::Progressing => "Progressing",
        Health::Healthy if source.spec.suspend || source.is_held => "Suspended",
        Health::Healthy => "Healthy",
        Health::Degraded => "Degraded",
    };
    let operation = if source.health == Health::Progressing { "sync" } else { "" };
    let who = [NAMESPACE, source.name, PROJECT, &autosync, &repo, SERVER, into];
    let labels: Vec<&str> = who.into_iter().chain([sync, health, operation]).collect();
    Sample::new("argocd_app_info", &labels, 1.0)
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::json;
    use testutil::{Cluster, SECOND, START};

    use super::*;

    fn check(samples: &[Sample], expect: Expect) {
        let line = |sample: &Sample| {
            let labels = sample.metric.labels.iter().zip(&sample.labels);
            let labels = labels.filter(|(_, value)| !value.is_empty());
            let labels: Vec<String> = labels.map(|(name, v)| format!("{name}={v}")).collect();
            format!("{}{{{}}} {}\n", sample.metric.name, labels.join(" "), sample.value)
        };
        expect.assert_eq(&samples.iter().map(line).collect::<String>());
    }

    #[test]
    fn healthy_cluster_is_exported_as_flux_and_argo_cd_metrics() {
        let cluster = Cluster::web();
        check(
            &flux(cluster.state.view()),
            expect![[r#"
            gotk_resource_info{customresource_group=source.toolkit.fluxcd.io customresource_kind=GitRepository customresource_version=v1 exported_namespace=mainstay name=main ready=True suspended=false revision=main@sha1:9f8e7d6000000000000000000000000000000001 url=https://git.example.org/shop.git} 1
            gotk_resource_info{customresource_group=kustomize.toolkit.fluxcd.io customresource_kind=Kustomization customresource_version=v1 exported_namespace=mainstay name=main ready=True suspended=false revision=main@sha1:9f8e7d6000000000000000000000000000000001 source_name=main} 1
            gotk_reconcile_duration_seconds{kind=Kustomization name=main namespace=mainstay} 12.7
        "#]],
        );
        check(
            &argocd(cluster.state.view()),
            expect![[r#"
            argocd_app_info{namespace=mainstay name=main project=default autosync_enabled=true repo=https://git.example.org/shop.git dest_server=https://kubernetes.default.svc sync_status=Synced health_status=Healthy} 1
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Error dry_run=false} 0
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Failed dry_run=false} 0
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Succeeded dry_run=false} 1
        "#]],
        );
        let spread = flux(cluster.state.view()).pop().and_then(|sample| sample.spread).unwrap();
        assert_eq!((spread.count, spread.buckets[4], spread.buckets[5]), (1, (10.0, 0), (30.0, 1)));
    }

    #[test]
    fn metrics_reflect_refused_and_progressing_commits_and_unreachable_sources() {
        let mut cluster = Cluster::web();
        cluster.refuse();
        check(
            &flux(cluster.state.view()),
            expect![[r#"
            gotk_resource_info{customresource_group=source.toolkit.fluxcd.io customresource_kind=GitRepository customresource_version=v1 exported_namespace=mainstay name=main ready=True suspended=false revision=main@sha1:bad0bad000000000000000000000000000000003 url=https://git.example.org/shop.git} 1
            gotk_resource_info{customresource_group=kustomize.toolkit.fluxcd.io customresource_kind=Kustomization customresource_version=v1 exported_namespace=mainstay name=main ready=False suspended=false revision=main@sha1:9f8e7d6000000000000000000000000000000001 source_name=main} 1
            gotk_reconcile_duration_seconds{kind=Kustomization name=main namespace=mainstay} 13
        "#]],
        );
        check(
            &argocd(cluster.state.view()),
            expect![[r#"
            argocd_app_info{namespace=mainstay name=main project=default autosync_enabled=true repo=https://git.example.org/shop.git dest_server=https://kubernetes.default.svc sync_status=OutOfSync health_status=Healthy} 1
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Error dry_run=false} 1
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Failed dry_run=false} 0
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Succeeded dry_run=false} 1
        "#]],
        );
        let first = testutil::FIRST;
        cluster.adopt(SECOND, Some(first), 3, "web:2");
        cluster.source(SECOND, false);
        check(
            &argocd(cluster.state.view()),
            expect![[r#"
            argocd_app_info{namespace=mainstay name=main project=default autosync_enabled=true repo=https://git.example.org/shop.git dest_server=https://kubernetes.default.svc sync_status=Unknown health_status=Progressing operation=sync} 1
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Error dry_run=false} 1
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Failed dry_run=false} 0
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Succeeded dry_run=false} 1
        "#]],
        );
    }

    #[test]
    fn frozen_commit_is_exported_as_suspended_and_not_as_failed() {
        let mut cluster = Cluster::web();
        let hold = json!({ "freeze": "holidays", "untilAt": START + 9_000_000, "reason": "x" });
        let record = Cluster::record(SECOND, &json!({ "state": "Held", "hold": hold }));
        cluster.put(&record);
        cluster.source(SECOND, true);
        check(
            &flux(cluster.state.view()),
            expect![[r#"
            gotk_resource_info{customresource_group=source.toolkit.fluxcd.io customresource_kind=GitRepository customresource_version=v1 exported_namespace=mainstay name=main ready=True suspended=false revision=main@sha1:1a2b3c4000000000000000000000000000000002 url=https://git.example.org/shop.git} 1
            gotk_resource_info{customresource_group=kustomize.toolkit.fluxcd.io customresource_kind=Kustomization customresource_version=v1 exported_namespace=mainstay name=main ready=True suspended=true revision=main@sha1:9f8e7d6000000000000000000000000000000001 source_name=main} 1
            gotk_reconcile_duration_seconds{kind=Kustomization name=main namespace=mainstay} 12.7
        "#]],
        );
        check(
            &argocd(cluster.state.view()),
            expect![[r#"
            argocd_app_info{namespace=mainstay name=main project=default autosync_enabled=true repo=https://git.example.org/shop.git dest_server=https://kubernetes.default.svc sync_status=OutOfSync health_status=Suspended} 1
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Error dry_run=false} 0
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Failed dry_run=false} 0
            argocd_app_sync_total{namespace=mainstay name=main project=default dest_server=https://kubernetes.default.svc phase=Succeeded dry_run=false} 1
        "#]],
        );
    }

    #[test]
    fn empty_cluster_exports_no_metrics() {
        let cluster = Cluster::empty();
        assert_eq!(flux(cluster.state.view()), []);
        assert_eq!(argocd(cluster.state.view()), []);
    }
}
