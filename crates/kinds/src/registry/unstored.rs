//! Resources that are served but never stored: reviews, bindings, and node and pod metrics.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{
        authentication::v1::{SelfSubjectReview, TokenReview},
        authorization::v1::{
            LocalSubjectAccessReview, SelfSubjectAccessReview, SelfSubjectRulesReview,
            SubjectAccessReview,
        },
        core::v1::Binding,
    },
    apimachinery::pkg::{
        api::resource::Quantity,
        apis::meta::v1::{ObjectMeta, Time},
    },
};
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;

use crate::codec::schema::define;

/// A resource that is served but not stored.
#[derive(Debug)]
pub struct VirtualResource {
    /// The API group of the resource.
    pub group: &'static str,
    /// The version of the resource.
    pub version: &'static str,
    /// `tokenreviews`
    pub plural: &'static str,
    /// `tokenreview`
    pub singular: &'static str,
    /// `TokenReview`
    pub kind: &'static str,
    /// Whether the resource is in a namespace.
    pub namespaced: bool,
    /// The verbs of the resource.
    pub verbs: &'static [&'static str],
    /// Adds the schema of the resource to the definitions.
    pub(crate) define: fn(&mut SchemaGenerator) -> String,
}

impl VirtualResource {
    /// `authentication.k8s.io/v1`
    pub fn api_version(&self) -> String {
        match self.group {
            "" => self.version.to_owned(),
            group => format!("{group}/{}", self.version),
        }
    }

    /// The kind of lists; `None` for resources that can only be created.
    pub fn list_kind(&self) -> Option<String> {
        self.verbs.contains(&"list").then(|| format!("{}List", self.kind))
    }
}

/// The group and version of the usage of nodes and pods.
pub const METRICS: &str = "metrics.k8s.io/v1beta1";

/// Resources that are served but not stored.
pub const SERVED_ONLY: &[VirtualResource] = &[
    request_only::<Binding>("", ["bindings", "binding", "Binding"], true),
    request_only::<SelfSubjectReview>(
        "authentication.k8s.io",
        ["selfsubjectreviews", "selfsubjectreview", "SelfSubjectReview"],
        false,
    ),
    request_only::<TokenReview>(
        "authentication.k8s.io",
        ["tokenreviews", "tokenreview", "TokenReview"],
        false,
    ),
    request_only::<LocalSubjectAccessReview>(
        "authorization.k8s.io",
        ["localsubjectaccessreviews", "localsubjectaccessreview", "LocalSubjectAccessReview"],
        true,
    ),
    request_only::<SelfSubjectAccessReview>(
        "authorization.k8s.io",
        ["selfsubjectaccessreviews", "selfsubjectaccessreview", "SelfSubjectAccessReview"],
        false,
    ),
    request_only::<SelfSubjectRulesReview>(
        "authorization.k8s.io",
        ["selfsubjectrulesreviews", "selfsubjectrulesreview", "SelfSubjectRulesReview"],
        false,
    ),
    request_only::<SubjectAccessReview>(
        "authorization.k8s.io",
        ["subjectaccessreviews", "subjectaccessreview", "SubjectAccessReview"],
        false,
    ),
    measured::<NodeMetrics>(["nodes", "nodemetrics", "NodeMetrics"], false),
    measured::<PodMetrics>(["pods", "podmetrics", "PodMetrics"], true),
];

/// A resource that can only be created, by plural, singular and kind.
const fn request_only<T: JsonSchema>(
    group: &'static str,
    names: [&'static str; 3],
    namespaced: bool,
) -> VirtualResource {
    let [plural, singular, kind] = names;
    let verbs = &["create"];
    VirtualResource {
        group,
        version: "v1",
        plural,
        singular,
        kind,
        namespaced,
        verbs,
        define: define::<T>,
    }
}

/// A resource of `metrics.k8s.io`.
const fn measured<T: JsonSchema>(names: [&'static str; 3], namespaced: bool) -> VirtualResource {
    let [plural, singular, kind] = names;
    let (group, version, verbs) = ("metrics.k8s.io", "v1beta1", &["get", "list"]);
    VirtualResource {
        group,
        version,
        plural,
        singular,
        kind,
        namespaced,
        verbs,
        define: define::<T>,
    }
}

/// The CPU and memory usage of a node.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "io.k8s.metrics.pkg.apis.metrics.v1beta1.NodeMetrics")]
pub struct NodeMetrics {
    /// The API group and version of the object.
    pub api_version: String,
    /// Kind of the object.
    pub kind: String,
    /// Name and labels of the node.
    pub metadata: ObjectMeta,
    /// The end of the measured period.
    pub timestamp: Time,
    /// The length of the measured period, as a Go duration.
    pub window: String,
    /// The usage in this period: average CPU, and memory at the end.
    pub usage: BTreeMap<String, Quantity>,
}

/// The CPU and memory usage of a pod's containers.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "io.k8s.metrics.pkg.apis.metrics.v1beta1.PodMetrics")]
pub struct PodMetrics {
    /// The API group and version of the object.
    pub api_version: String,
    /// Kind of the object.
    pub kind: String,
    /// Name, namespace and labels of the pod.
    pub metadata: ObjectMeta,
    /// The end of the measured period.
    pub timestamp: Time,
    /// The length of the measured period, as a Go duration.
    pub window: String,
    /// The containers of the pod.
    pub containers: Vec<ContainerMetrics>,
}

/// The CPU and memory usage of a container.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "io.k8s.metrics.pkg.apis.metrics.v1beta1.ContainerMetrics")]
pub struct ContainerMetrics {
    /// The container's name in its pod.
    pub name: String,
    /// The usage in the measured period: average CPU, and memory at the end.
    pub usage: BTreeMap<String, Quantity>,
}
