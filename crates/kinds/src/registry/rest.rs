//! The HTTP behavior of each kind: verbs, subresources, and the differences between kinds.
//!
//! The tables are sorted by group and plural, and contain all kinds of Kubernetes, so that a kind
//! behaves as in Kubernetes as soon as it is in the registry. Observed on Kubernetes 1.37.1.

use serde_json::Value;
use smol_str::SmolStr;

use super::info::Nature;
use crate::{KindInfo, apiextensions::custom::ScalePaths, codec::types};

/// A subresource of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subresource {
    /// `scale`
    pub name: &'static str,
    /// The kind of its requests and responses: `Scale`.
    pub kind: SmolStr,
    /// The group and version of that kind, when they differ from the object's own.
    pub group_version: Option<(&'static str, &'static str)>,
    /// `get`, `patch`, `update`
    pub verbs: &'static [&'static str],
}

/// The format of a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchForm {
    /// RFC 6902.
    Json,
    /// RFC 7386.
    Merge,
    /// kubectl's default: lists of objects by their merge keys.
    Strategic,
    /// Server-side apply.
    Apply,
}

impl PatchForm {
    /// The content type of the format.
    pub const fn media(self) -> &'static str {
        match self {
            Self::Json => "application/json-patch+json",
            Self::Merge => "application/merge-patch+json",
            Self::Strategic => "application/strategic-merge-patch+json",
            Self::Apply => "application/apply-patch+yaml",
        }
    }
}

const ALL: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
const NO_COLLECTION: &[&str] = &["create", "delete", "get", "list", "patch", "update", "watch"];
const READ_ONLY: &[&str] = &["get", "list"];
const READ_WRITE: &[&str] = &["get", "patch", "update"];
const STREAM: &[&str] = &["create", "get"];
const PROXY: &[&str] = &["create", "delete", "get", "patch", "update"];

const SCALE: Subresource = Subresource {
    name: "scale",
    kind: SmolStr::new_static("Scale"),
    group_version: Some(("autoscaling", "v1")),
    verbs: READ_WRITE,
};

/// Subresources beside `status`, by group and plural.
const SUBRESOURCES: &[(&str, &str, &[Subresource])] = &[
    ("", "namespaces", &[of("finalize", "Namespace", &["update"])]),
    ("", "nodes", &[of("proxy", "NodeProxyOptions", PROXY)]),
    ("", "services", &[of("proxy", "ServiceProxyOptions", PROXY)]),
    (
        "",
        "pods",
        &[
            of("attach", "PodAttachOptions", STREAM),
            of("binding", "Binding", &["create"]),
            of("ephemeralcontainers", "Pod", READ_WRITE),
            Subresource {
                name: "eviction",
                kind: SmolStr::new_static("Eviction"),
                group_version: Some(("policy", "v1")),
                verbs: &["create"],
            },
            of("exec", "PodExecOptions", STREAM),
            of("log", "Pod", &["get"]),
            of("portforward", "PodPortForwardOptions", STREAM),
            of("proxy", "PodProxyOptions", PROXY),
            of("resize", "Pod", READ_WRITE),
        ],
    ),
    (
        "",
        "serviceaccounts",
        &[Subresource {
            name: "token",
            kind: SmolStr::new_static("TokenRequest"),
            group_version: Some(("authentication.k8s.io", "v1")),
            verbs: &["create"],
        }],
    ),
    ("", "replicationcontrollers", &[SCALE]),
    ("apps", "deployments", &[SCALE]),
    ("apps", "replicasets", &[SCALE]),
    ("apps", "statefulsets", &[SCALE]),
    (
        "certificates.k8s.io",
        "certificatesigningrequests",
        &[of("approval", "CertificateSigningRequest", READ_WRITE)],
    ),
];

/// Kinds for which a PUT creates a missing object.
const CREATED_BY_UPDATE: &[(&str, &str)] = &[
    ("", "endpoints"),
    ("", "events"),
    ("", "limitranges"),
    ("", "services"),
    ("coordination.k8s.io", "leases"),
    ("events.k8s.io", "events"),
    ("node.k8s.io", "runtimeclasses"),
    ("rbac.authorization.k8s.io", "clusterrolebindings"),
    ("rbac.authorization.k8s.io", "clusterroles"),
    ("rbac.authorization.k8s.io", "rolebindings"),
    ("rbac.authorization.k8s.io", "roles"),
];

/// Kinds for which a PUT must name the resourceVersion that it changes.
const NEEDS_VERSION: &[(&str, &str)] = &[
    ("admissionregistration.k8s.io", "mutatingwebhookconfigurations"),
    ("admissionregistration.k8s.io", "validatingadmissionpolicies"),
    ("admissionregistration.k8s.io", "validatingadmissionpolicybindings"),
    ("admissionregistration.k8s.io", "validatingwebhookconfigurations"),
    ("apiextensions.k8s.io", "customresourcedefinitions"),
    ("apiregistration.k8s.io", "apiservices"),
    ("certificates.k8s.io", "clustertrustbundles"),
    ("coordination.k8s.io", "leases"),
    ("node.k8s.io", "runtimeclasses"),
    ("policy", "poddisruptionbudgets"),
    ("storage.k8s.io", "csidrivers"),
    ("storage.k8s.io", "csinodes"),
    ("storage.k8s.io", "csistoragecapacities"),
    ("storage.k8s.io", "volumeattachments"),
    ("storagemigration.k8s.io", "storageversionmigrations"),
];

/// Kinds whose DELETE returns the object rather than a Status.
const DELETE_GIVES_OBJECT: &[(&str, &str)] = &[
    ("", "namespaces"),
    ("", "persistentvolumeclaims"),
    ("", "persistentvolumes"),
    ("", "pods"),
    ("", "podtemplates"),
    ("", "replicationcontrollers"),
    ("", "resourcequotas"),
    ("", "serviceaccounts"),
    ("", "services"),
    ("resource.k8s.io", "deviceclasses"),
    ("resource.k8s.io", "resourceclaims"),
    ("resource.k8s.io", "resourceclaimtemplates"),
    ("storage.k8s.io", "csidrivers"),
    ("storage.k8s.io", "csinodes"),
    ("storage.k8s.io", "storageclasses"),
    ("storage.k8s.io", "volumeattachments"),
    ("storage.k8s.io", "volumeattributesclasses"),
];

/// The versions of kinds that Kubernetes has deprecated, by `apiVersion` and plural, with the
/// warning.
const DEPRECATED: &[(&str, &str, &str)] = &[
    (
        "extensions/v1beta1",
        "ingresses",
        "extensions/v1beta1 Ingress is deprecated in v1.14+, unavailable in v1.22+; use \
         networking.k8s.io/v1 Ingress",
    ),
    (
        "networking.k8s.io/v1beta1",
        "ingressclasses",
        "networking.k8s.io/v1beta1 IngressClass is deprecated in v1.19+, unavailable in v1.22+; \
         use networking.k8s.io/v1 IngressClass",
    ),
    (
        "networking.k8s.io/v1beta1",
        "ingresses",
        "networking.k8s.io/v1beta1 Ingress is deprecated in v1.19+, unavailable in v1.22+; use \
         networking.k8s.io/v1 Ingress",
    ),
    ("v1", "componentstatuses", "v1 ComponentStatus is deprecated in v1.19+"),
    (
        "v1",
        "endpoints",
        "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
    ),
];

/// Fields that field selectors may name, besides `metadata.name` and `metadata.namespace`.
const SELECTABLE: &[(&str, &str, &[&str])] = &[
    (
        "",
        "pods",
        &[
            "spec.nodeName",
            "spec.restartPolicy",
            "spec.schedulerName",
            "spec.serviceAccountName",
            "spec.hostNetwork",
            "status.phase",
            "status.podIP",
            "status.podIPs",
            "status.nominatedNodeName",
        ],
    ),
    (
        "",
        "events",
        &[
            "type",
            "involvedObject.kind",
            "involvedObject.name",
            "involvedObject.namespace",
            "involvedObject.uid",
            "involvedObject.apiVersion",
            "involvedObject.resourceVersion",
            "involvedObject.fieldPath",
            "reason",
            "reportingComponent",
            "source",
        ],
    ),
    (
        "events.k8s.io",
        "events",
        &[
            "type",
            "reason",
            "regarding.kind",
            "regarding.name",
            "regarding.namespace",
            "regarding.uid",
            "regarding.apiVersion",
            "regarding.resourceVersion",
            "regarding.fieldPath",
            "reportingController",
        ],
    ),
    ("", "namespaces", &["status.phase"]),
    ("", "nodes", &["spec.unschedulable"]),
    ("", "replicationcontrollers", &["status.replicas"]),
    ("", "secrets", &["type"]),
    ("", "services", &["spec.clusterIP", "spec.type"]),
    ("batch", "jobs", &["status.successful"]),
    ("certificates.k8s.io", "certificatesigningrequests", &["spec.signerName"]),
    ("certificates.k8s.io", "clustertrustbundles", &["spec.signerName"]),
    (
        "certificates.k8s.io",
        "podcertificaterequests",
        &["spec.signerName", "spec.podName", "spec.nodeName"],
    ),
];

const fn of(name: &'static str, kind: &'static str, verbs: &'static [&'static str]) -> Subresource {
    Subresource { name, kind: SmolStr::new_static(kind), group_version: None, verbs }
}

impl KindInfo {
    /// The verbs for the objects of the kind, in the order of discovery.
    pub fn verbs(&self) -> &'static [&'static str] {
        match (self.group.as_str(), self.plural.as_str()) {
            ("", "namespaces") => NO_COLLECTION,
            _ if self.is_found_out() => READ_ONLY,
            _ => ALL,
        }
    }

    /// The patch formats of the kind's objects at `api_version` and of their subresources.
    /// Strategic merge patches need merge keys, which only the table of Kubernetes' types has.
    pub fn patches(&self, api_version: &str) -> &'static [PatchForm] {
        use PatchForm::{Apply, Json, Merge, Strategic};
        match !self.is_custom() && types::of_kind(api_version, &self.kind).is_some() {
            true => &[Json, Merge, Strategic, Apply],
            false => &[Json, Merge, Apply],
        }
    }

    /// Whether the objects are computed for each request, and never stored.
    pub fn is_found_out(&self) -> bool {
        self.is_in(&[("", "componentstatuses")])
    }

    /// The warning for every user of a version that is deprecated.
    pub fn deprecation(&self, api_version: &str) -> Option<&'static str> {
        let found = DEPRECATED.iter().find(|(v, p, _)| (*v, *p) == (api_version, &*self.plural));
        found.map(|(_, _, text)| *text)
    }

    /// The subresources of the objects at `api_version`, by name.
    pub fn subresources(&self, api_version: &str) -> Vec<Subresource> {
        let (has_status, scale) = match &self.nature {
            Nature::BuiltIn { .. } => (self.status, false),
            Nature::Custom(custom) => {
                (custom.has_status(api_version), custom.scale(api_version).is_some())
            }
        };
        let own = row(SUBRESOURCES, &self.group, &self.plural).unwrap_or_default();
        let status = has_status.then(|| Subresource {
            name: "status",
            kind: self.kind.clone(),
            group_version: None,
            verbs: READ_WRITE,
        });
        let scale = scale.then_some(SCALE);
        let mut all: Vec<Subresource> = own.iter().cloned().chain(status).chain(scale).collect();
        all.sort_by_key(|sub| sub.name);
        all
    }

    /// One subresource of the objects.
    pub fn subresource(&self, api_version: &str, name: &str) -> Option<Subresource> {
        self.subresources(api_version).into_iter().find(|sub| sub.name == name)
    }

    /// Whether the kind is built in and can be scaled.
    pub fn is_scaled(&self) -> bool {
        let own = row(SUBRESOURCES, &self.group, &self.plural).unwrap_or_default();
        own.contains(&SCALE)
    }

    /// The fields of a custom object that a Scale reads and writes; `None` for built-in kinds,
    /// which all have the same fields.
    pub fn scale_paths(&self, api_version: &str) -> Option<&ScalePaths> {
        match &self.nature {
            Nature::BuiltIn { .. } => None,
            Nature::Custom(custom) => custom.scale(api_version),
        }
    }

    fn is_in(&self, list: &[(&str, &str)]) -> bool {
        list.iter().any(|(group, plural)| self.group == *group && self.plural == *plural)
    }

    /// Whether a PUT creates an absent object.
    pub fn is_created_by_update(&self) -> bool {
        self.is_in(CREATED_BY_UPDATE)
    }

    /// Whether a PUT must name the resourceVersion that it changes.
    pub fn needs_version(&self) -> bool {
        self.is_custom() || self.is_in(NEEDS_VERSION)
    }

    /// Whether DELETE returns the object rather than a Status.
    pub fn delete_gives_object(&self) -> bool {
        self.is_in(DELETE_GIVES_OBJECT)
    }

    /// Whether a CustomResourceDefinition defines the kind.
    pub fn is_custom(&self) -> bool {
        matches!(self.nature, Nature::Custom(_))
    }

    /// Whether the definition is being deleted, so that no new object may be created.
    pub fn is_terminating(&self) -> bool {
        match &self.nature {
            Nature::BuiltIn { .. } => false,
            Nature::Custom(custom) => custom.is_terminating(),
        }
    }

    /// Whether the controller of a custom resource has yet to report: its kind has conditions and
    /// printer columns with a state, and all of those columns are empty.
    pub fn awaits_status(&self, object: &model::Object) -> bool {
        matches!(&self.nature, Nature::Custom(custom) if custom.awaits_status(object))
    }

    /// The structural schema of a custom kind at `api_version`; `None` for built-in kinds.
    pub fn structural_schema(&self, api_version: &str) -> Option<&Value> {
        match &self.nature {
            Nature::BuiltIn { .. } => None,
            Nature::Custom(custom) => custom.schema(api_version),
        }
    }

    /// Fields that field selectors may name at `api_version`, besides `metadata.name` and
    /// `metadata.namespace`.
    pub fn selectable_fields(&self, api_version: &str) -> Vec<&str> {
        if let Nature::Custom(custom) = &self.nature {
            return custom.selectable(api_version).iter().map(String::as_str).collect();
        }
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        row(SELECTABLE, group, &self.plural).unwrap_or_default().to_vec()
    }
}

/// The row of a kind.
fn row<T>(
    table: &'static [(&'static str, &'static str, &'static [T])],
    group: &str,
    plural: &str,
) -> Option<&'static [T]> {
    let found = table.iter().find(|(g, p, _)| (*g, *p) == (group, plural));
    found.map(|(_, _, value)| *value)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use crate::registry;

    fn oracle(file: &str) -> Value {
        let text = match file {
            "kinds" => include_str!("../../../../tests/oracle/kinds.json"),
            _ => include_str!("../../../../tests/oracle/resources.json"),
        };
        serde_json::from_str(text).unwrap()
    }

    /// Kubernetes' responses for one object of each kind.
    #[test]
    fn write_semantics_of_each_kind_match_kubernetes() {
        let kinds = oracle("kinds");
        for info in registry() {
            let fact = &kinds[format!("{}/{}", info.api_version, info.plural)];
            if fact.is_null() {
                continue;
            }
            let name = &info.plural;
            assert_eq!(fact["putOfAbsent"] == 201, info.is_created_by_update(), "{name}");
            // Kubernetes rejects these updates of a pod and a Job for another reason: they change
            // immutable fields.
            let refuses = fact["putWithoutResourceVersionMessage"].as_str();
            let refuses = refuses.is_some_and(|text| text.contains("metadata.resourceVersion"));
            assert_eq!(refuses, info.needs_version(), "{name}");
            assert_eq!(fact["statusSubresource"] == true, info.status, "{name}");
            // A Job and a few other objects wait for a finalizer.
            let waits =
                ["jobs", "servicecidrs", "customresourcedefinitions"].contains(&name.as_str());
            let object = fact["deleteReturns"] != "Status" && !waits;
            assert_eq!(object, info.delete_gives_object(), "{name}");
            assert_eq!(fact["generationOnCreate"] == 1, info.generation, "{name}");
        }
    }

    #[test]
    fn verbs_and_subresources_are_those_of_kubernetes() {
        let resources = oracle("resources");
        let line = |resource: &Value| {
            let text = |field: &str| resource[field].as_str().unwrap_or_default().to_owned();
            let verbs = resource["verbs"].as_array().into_iter().flatten();
            let verbs: Vec<&str> = verbs.filter_map(Value::as_str).collect();
            let of = [text("groupVersion"), text("name"), text("kind"), text("group")].join(" ");
            format!("{of} {}", verbs.join(","))
        };
        let known: BTreeSet<String> = resources.as_array().unwrap().iter().map(line).collect();
        for info in registry().iter().filter(|info| info.group != crate::GROUP) {
            let at = |name: &str, kind: &str, group: &str, verbs: &[&str]| {
                format!("{} {name} {kind} {group} {}", info.api_version, verbs.join(","))
            };
            let mut served = vec![at(&info.plural, &info.kind, "", info.verbs())];
            for sub in info.subresources(&info.api_version) {
                let group = sub.group_version.map_or("", |(group, _)| group);
                let name = format!("{}/{}", info.plural, sub.name);
                served.push(at(&name, &sub.kind, group, sub.verbs));
            }
            for line in &served {
                assert!(known.contains(line), "{line}");
            }
            let of_kind = |line: &&String| {
                let name = line.split(' ').nth(1).unwrap_or_default();
                line.starts_with(&format!("{} {}", info.api_version, info.plural))
                    && name.split('/').next() == Some(&info.plural)
            };
            for line in known.iter().filter(of_kind) {
                assert!(served.contains(line), "missing: {line}");
            }
        }
    }
}
