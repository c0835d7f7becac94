//! The EndpointSlices of one owner: distributes endpoints over slices, and writes the slices that
//! change.

use std::collections::BTreeMap;

use controller_core::batch::{Batch, controlled_by, fresh_name};
use k8s_openapi::{
    api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kinds::canary::Split;
use model::{Key, Labels, Object};
use state::View;

/// Maximum endpoints in one slice, the Kubernetes default.
const ENDPOINTS_MAX: usize = 100;
/// Maximum slices that one step writes; the next step continues. 12 full slices take about 500 kB,
/// half of a log entry.
const WRITES_MAX: usize = 12;
/// The label with the name of a slice's Service.
pub(super) const SERVICE_LABEL: &str = "kubernetes.io/service-name";
/// The label with the name of a slice's controller.
pub(super) const MANAGER_LABEL: &str = "endpointslice.kubernetes.io/managed-by";

/// A port of a slice. Ports sort by these fields, in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    pub(super) name: Option<String>,
    pub(super) number: Option<i32>,
    pub(super) protocol: Option<String>,
    pub(super) app_protocol: Option<String>,
}

pub(super) type Annotations = BTreeMap<String, String>;

/// Changes the stored slices of one owner to the wanted ones.
pub(super) struct Slices<'a> {
    view: &'a View,
    owner: &'a Object,
    labels: Labels,
    annotations: Option<Annotations>,
    split: Option<String>,
    identity: fn(&Endpoint) -> &str,
    /// Stored slices whose ports have not been requested yet.
    stored: Vec<(&'a Object, &'a EndpointSlice)>,
    created: usize,
    written: usize,
    batch: Batch,
}

impl<'a> Slices<'a> {
    /// Starts with the stored slices. `labels` are the labels of each slice, with `manager` among
    /// them; `identity` gives the same text for two versions of one endpoint.
    pub(super) fn new(
        view: &'a View,
        owner: &'a Object,
        manager: &str,
        labels: Labels,
        identity: fn(&Endpoint) -> &str,
    ) -> Self {
        let ours = |o: &&Object| {
            let labels = o.meta().labels.as_ref();
            labels.and_then(|l| l.get(MANAGER_LABEL)).is_some_and(|m| m == manager)
        };
        let owned = view.owned_by(owner.uid()).filter(|o| !o.is_terminating()).filter(ours);
        let stored = owned.filter_map(|o| Some((o, o.view::<EndpointSlice>()?))).collect();
        Self {
            view,
            owner,
            labels,
            annotations: None,
            split: None,
            identity,
            stored,
            created: 0,
            written: 0,
            batch: Batch::default(),
        }
    }

    /// Sets the annotations of the slices; without this call, their annotations stay as they are.
    pub(super) fn annotated(mut self, annotations: Annotations) -> Self {
        self.annotations = Some(annotations);
        self
    }

    /// Sets how the traffic is divided between two versions.
    pub(super) fn with_split(self, split: Option<Split>) -> Self {
        Self { split: split.map(|split| serde_json::json!(split).to_string()), ..self }
    }

    fn annotations(&self, stored: Option<Annotations>) -> Option<Annotations> {
        let mut all = self.annotations.clone().or(stored).unwrap_or_default();
        all.remove(Split::NAME);
        all.extend(self.split.clone().map(|split| (Split::NAME.to_owned(), split)));
        Some(all).filter(|all| !all.is_empty())
    }

    /// Writes the endpoints of one set of ports. An endpoint stays in its slice, so that a change
    /// of one pod changes one slice. New endpoints fill the slices that have room, the fullest
    /// slice first.
    pub(super) fn reconcile(
        &mut self,
        address_type: &str,
        ports: &[Port],
        mut wanted: BTreeMap<String, Endpoint>,
    ) {
        let (stored, others) = std::mem::take(&mut self.stored)
            .into_iter()
            .partition(|(_, slice)| slice.address_type == address_type && same_ports(slice, ports));
        self.stored = others;
        let mut kept: Vec<SliceUpdate<'_>> = Vec::new();
        for (object, slice) in stored {
            let endpoints = slice.endpoints.iter().flatten();
            let endpoints: Vec<Endpoint> =
                endpoints.filter_map(|e| wanted.remove((self.identity)(e))).collect();
            kept.push(SliceUpdate { object, slice, endpoints });
        }
        kept.sort_by_key(|k| std::cmp::Reverse(k.endpoints.len()));
        let mut new = wanted.into_values();
        for slice in &mut kept {
            let room = ENDPOINTS_MAX.saturating_sub(slice.endpoints.len());
            slice.endpoints.extend(new.by_ref().take(room));
        }
        // The first slice stays even when it is empty; other empty slices are deleted.
        for (i, slice) in kept.iter().enumerate() {
            if slice.endpoints.is_empty() && i > 0 {
                self.batch.delete(slice.object);
            } else {
                self.update(slice);
            }
        }
        let rest: Vec<Endpoint> = new.collect();
        if kept.is_empty() && rest.is_empty() {
            self.create(address_type, ports, Vec::new());
        }
        for endpoints in rest.chunks(ENDPOINTS_MAX) {
            self.create(address_type, ports, endpoints.to_vec());
        }
    }

    /// Counts a write; returns whether it exceeds the limit of the step.
    fn is_full(&mut self) -> bool {
        self.written += 1;
        self.written > WRITES_MAX
    }

    fn update(&mut self, kept: &SliceUpdate<'_>) {
        let mut slice = kept.slice.clone();
        slice.metadata.labels = Some(self.labels.clone());
        slice.metadata.annotations = self.annotations(slice.metadata.annotations.take());
        let same = kept.slice.endpoints.as_deref().unwrap_or_default() == kept.endpoints;
        if same && slice.metadata == kept.slice.metadata || self.is_full() {
            return;
        }
        slice.endpoints = Some(kept.endpoints.clone());
        self.batch.update(kept.object, &slice);
    }

    fn create(&mut self, address_type: &str, ports: &[Port], endpoints: Vec<Endpoint>) {
        if self.is_full() {
            return;
        }
        let owner = self.owner.key();
        let prefix = format!("{}-", owner.name);
        let kind = Key::of::<EndpointSlice>(&owner.namespace, "");
        let name = fresh_name(self.view, &kind, self.owner, &prefix, self.created);
        self.created += 1;
        let port = |Port { name, number, protocol, app_protocol }: &Port| EndpointPort {
            name: name.clone(),
            port: *number,
            protocol: protocol.clone(),
            app_protocol: app_protocol.clone(),
        };
        self.batch.create(&EndpointSlice {
            metadata: ObjectMeta {
                name: Some(name),
                generate_name: Some(prefix),
                namespace: Some(owner.namespace.to_string()),
                labels: Some(self.labels.clone()),
                annotations: self.annotations(None),
                owner_references: Some(vec![controlled_by(self.owner)]),
                ..ObjectMeta::default()
            },
            address_type: address_type.to_owned(),
            endpoints: Some(endpoints),
            ports: Some(ports.iter().map(port).collect()),
        });
    }

    /// Deletes the slices whose ports the owner no longer has.
    pub(super) fn finish(mut self) -> Batch {
        for (object, _) in std::mem::take(&mut self.stored) {
            self.batch.delete(object);
        }
        self.batch
    }
}

/// A stored slice and its new endpoints.
struct SliceUpdate<'a> {
    object: &'a Object,
    slice: &'a EndpointSlice,
    endpoints: Vec<Endpoint>,
}

fn same_ports(slice: &EndpointSlice, ports: &[Port]) -> bool {
    let own = slice.ports.iter().flatten();
    let own = own.map(|p| Port {
        name: p.name.clone(),
        number: p.port,
        protocol: p.protocol.clone(),
        app_protocol: p.app_protocol.clone(),
    });
    own.eq(ports.iter().cloned())
}
