//! Counts requests and the time until their responses.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use ingress_core::{Route, Traffic, TrafficReport};
use k8s_openapi::api::networking::v1::Ingress;
use model::Key;
use tokio::time::Instant;

use super::workers::Shards;

/// Maximum number of series of a worker; requests of further series are not counted. A cluster with
/// many Ingresses has some thousands, because each Ingress has a few statuses.
const SERIES_MAX: usize = 16_384;

/// Maximum number of counters for releases; the least recently used one makes room.
const VERSIONS_MAX: usize = 1024;

/// The properties of requests that are counted together.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    /// The namespace of the Ingress. Without an Ingress for the request, all fields but the status
    /// are empty.
    pub namespace: String,
    /// The name of the Ingress; for a route of a Gateway, its kind and name (`HTTPRoute/web`).
    pub ingress: String,
    /// The Service to which the route leads.
    pub service: String,
    /// The HTTP status of the response.
    pub status: u16,
}

fn name(of: &Key) -> String {
    match of.is::<Ingress>() {
        true => of.name.to_string(),
        false => format!("{}/{}", of.kind.kind, of.name),
    }
}

/// The number of requests, and the total time until their responses began.
type Count = (u64, Duration);

/// Requests by status.
type ByStatus = BTreeMap<u16, Count>;

#[derive(Debug, Default)]
struct Table {
    /// By Ingress or route of a Gateway, then by Service.
    routes: BTreeMap<Key, BTreeMap<String, ByStatus>>,
    /// Requests that match no route.
    others: ByStatus,
    series: usize,
}

/// The requests for the two versions in each release, and the time of the last one.
type VersionCounts = BTreeMap<Arc<str>, ([Traffic; 2], Instant)>;

impl Table {
    /// The count of a known series; needs no allocation.
    fn known(&mut self, route: Option<&Route>, status: u16) -> Option<&mut Count> {
        let by_status = match route {
            Some(route) => self.routes.get_mut(&route.ingress)?.get_mut(&route.service)?,
            None => &mut self.others,
        };
        by_status.get_mut(&status)
    }

    fn all(&self) -> impl Iterator<Item = (Series, &Count)> {
        let others = self.others.iter().map(|(status, count)| {
            let series = Series { status: *status, ..Series::default() };
            (series, count)
        });
        let routes = self.routes.iter().flat_map(|(key, services)| {
            services.iter().flat_map(move |(service, by_status)| {
                by_status.iter().map(move |(status, count)| {
                    let (namespace, ingress) = (key.namespace.to_string(), name(key));
                    let series =
                        Series { namespace, ingress, service: service.clone(), status: *status };
                    (series, count)
                })
            })
        });
        others.chain(routes)
    }

    /// Adds a series, unless there are too many.
    fn add(&mut self, route: Option<&Route>, status: u16, count: Count) {
        if self.series >= SERIES_MAX {
            return;
        }
        self.series += 1;
        let by_status = match route {
            Some(route) => {
                let services = self.routes.entry(route.ingress.clone()).or_default();
                services.entry(route.service.clone()).or_default()
            }
            None => &mut self.others,
        };
        by_status.insert(status, count);
    }
}

/// Requests, counted since the agent started.
#[derive(Debug, Default)]
pub struct Counts {
    tables: Shards<Table>,
    versions: Mutex<VersionCounts>,
}

impl Counts {
    pub(super) fn count(&self, route: Option<&Route>, status: u16, took: Duration) {
        let mut table = self.tables.own().lock();
        match table.known(route, status) {
            Some((count, time)) => {
                *count += 1;
                *time += took;
            }
            None => table.add(route, status, (1, took)),
        }
    }

    /// Updates the counts for the version of a route. A request may end on another thread than it
    /// began, so they are not divided among the workers.
    pub(super) fn update_version(&self, route: &Route, update: impl FnOnce(&mut Traffic)) {
        let Some((counter, version)) = &route.version else { return };
        let now = Instant::now();
        let mut all = self.lock_versions();
        if all.len() >= VERSIONS_MAX && !all.contains_key(counter) {
            let oldest = all.values().map(|(_, at)| *at).min();
            all.retain(|_, (_, at)| Some(*at) != oldest);
        }
        let (counts, last) =
            all.entry(counter.clone()).or_insert_with(|| (Default::default(), now));
        update(&mut counts[*version as usize]);
        *last = now;
    }

    /// The requests for the versions in releases.
    pub fn versions(&self) -> TrafficReport {
        let all = self.lock_versions();
        all.iter().map(|(counter, (counts, _))| (counter.to_string(), counts.clone())).collect()
    }

    fn lock_versions(&self) -> MutexGuard<'_, VersionCounts> {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of requests of each series, and the total time until their responses began.
    pub fn all(&self) -> Vec<(Series, u64, Duration)> {
        let mut sums: BTreeMap<Series, Count> = BTreeMap::new();
        for table in self.tables.each() {
            for (series, (count, time)) in table.all() {
                let sum = sums.entry(series).or_default();
                *sum = (sum.0 + count, sum.1 + *time);
            }
        }
        sums.into_iter().map(|(series, (count, time))| (series, count, time)).collect()
    }
}
