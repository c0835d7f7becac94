//! The tables of fields with labels, annotations, images, replicas, namespaces and the names of
//! other objects, equal to the built-in tables of kustomize 5.

use super::{fields::Field, resource::Gvk};

/// A field in objects of some kinds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spec<'a> {
    pub(super) gvk: Gvk<'a>,
    /// The path: `/` separates its parts, `\/` is a slash inside a part, and `[]` marks a part that
    /// is a list.
    pub(super) path: &'a str,
    /// Whether a missing field is created.
    pub(super) create: bool,
}

/// The field that a kustomization names.
pub(super) fn of_field(field: &Field) -> Spec<'_> {
    let gvk = Gvk { group: &field.group, version: &field.version, kind: &field.kind };
    Spec { gvk, path: &field.path, create: field.create }
}

const fn any(path: &str) -> Spec<'_> {
    Spec { gvk: Gvk { group: "", version: "", kind: "" }, path, create: true }
}

const fn of<'a>(group: &'a str, kind: &'a str, path: &'a str, create: bool) -> Spec<'a> {
    Spec { gvk: Gvk { group, version: "", kind }, path, create }
}

const fn core<'a>(kind: &'a str, path: &'a str) -> Spec<'a> {
    Spec { gvk: Gvk { group: "", version: "v1", kind }, path, create: true }
}

/// The fields for labels of the objects themselves.
pub(super) const LABELS: &[Spec<'_>] = &[any("metadata/labels")];

/// The fields for labels of the objects and of the objects that are created from them.
pub(super) const TEMPLATE_LABELS: &[Spec<'_>] = &[
    any("metadata/labels"),
    core("ReplicationController", "spec/template/metadata/labels"),
    of("", "Deployment", "spec/template/metadata/labels", true),
    of("", "ReplicaSet", "spec/template/metadata/labels", true),
    of("", "DaemonSet", "spec/template/metadata/labels", true),
    of("apps", "StatefulSet", "spec/template/metadata/labels", true),
    of("apps", "StatefulSet", "spec/volumeClaimTemplates[]/metadata/labels", true),
    of("batch", "Job", "spec/template/metadata/labels", true),
    of("batch", "CronJob", "spec/jobTemplate/metadata/labels", true),
    of("batch", "CronJob", "spec/jobTemplate/spec/template/metadata/labels", true),
];

/// Selectors, which `commonLabels` and `includeSelectors` change too.
pub(super) const SELECTORS: &[Spec<'_>] = &[
    core("Service", "spec/selector"),
    core("ReplicationController", "spec/selector"),
    of("", "Deployment", "spec/selector/matchLabels", true),
    of("", "ReplicaSet", "spec/selector/matchLabels", true),
    of("", "DaemonSet", "spec/selector/matchLabels", true),
    of("apps", "StatefulSet", "spec/selector/matchLabels", true),
    of("batch", "Job", "spec/selector/matchLabels", false),
    of("batch", "CronJob", "spec/jobTemplate/spec/selector/matchLabels", false),
    of("policy", "PodDisruptionBudget", "spec/selector/matchLabels", false),
    of("networking.k8s.io", "NetworkPolicy", "spec/podSelector/matchLabels", false),
    of("networking.k8s.io", "NetworkPolicy", "spec/ingress/from/podSelector/matchLabels", false),
    of("networking.k8s.io", "NetworkPolicy", "spec/egress/to/podSelector/matchLabels", false),
];

/// Selectors inside the pod templates of the kinds of [`WITH_POD_SELECTORS`].
pub(super) const POD_SELECTORS: &[&str] = &[
    "spec/template/spec/affinity/podAffinity/preferredDuringSchedulingIgnoredDuringExecution/\
     podAffinityTerm/labelSelector/matchLabels",
    "spec/template/spec/affinity/podAffinity/requiredDuringSchedulingIgnoredDuringExecution/\
     labelSelector/matchLabels",
    "spec/template/spec/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution/\
     podAffinityTerm/labelSelector/matchLabels",
    "spec/template/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution/\
     labelSelector/matchLabels",
    "spec/template/spec/topologySpreadConstraints/labelSelector/matchLabels",
];

/// Kinds of the group `apps` in whose pod templates selectors are changed.
pub(super) const WITH_POD_SELECTORS: &[&str] = &["Deployment", "StatefulSet"];

/// The fields for annotations of the objects and of the objects that are created from them.
pub(super) const ANNOTATIONS: &[Spec<'_>] = &[
    any("metadata/annotations"),
    core("ReplicationController", "spec/template/metadata/annotations"),
    of("", "Deployment", "spec/template/metadata/annotations", true),
    of("", "ReplicaSet", "spec/template/metadata/annotations", true),
    of("", "DaemonSet", "spec/template/metadata/annotations", true),
    of("", "StatefulSet", "spec/template/metadata/annotations", true),
    of("batch", "Job", "spec/template/metadata/annotations", true),
    of("batch", "CronJob", "spec/jobTemplate/metadata/annotations", true),
    of("batch", "CronJob", "spec/jobTemplate/spec/template/metadata/annotations", true),
];

/// The fields with a namespace, except `metadata.namespace`.
pub(super) const NAMESPACES: &[Spec<'_>] = &[
    core("Namespace", "metadata/name"),
    of("apiregistration.k8s.io", "APIService", "spec/service/namespace", true),
    of(
        "apiextensions.k8s.io",
        "CustomResourceDefinition",
        "spec/conversion/webhook/clientConfig/service/namespace",
        false,
    ),
];

/// The fields with the object's own name.
pub(super) const OWN_NAMES: &[Spec<'_>] = &[any("metadata/name")];

/// The fields with the replica count.
pub(super) const REPLICAS: &[Spec<'_>] = &[
    of("", "Deployment", "spec/replicas", true),
    of("", "ReplicationController", "spec/replicas", true),
    of("", "ReplicaSet", "spec/replicas", true),
    of("", "StatefulSet", "spec/replicas", true),
];

/// Kinds whose names get no prefix or suffix.
pub(super) const KEEP_NAMES: &[Gvk<'_>] = &[
    Gvk { group: "", version: "", kind: "CustomResourceDefinition" },
    Gvk { group: "apiregistration.k8s.io", version: "", kind: "APIService" },
    Gvk { group: "", version: "", kind: "Namespace" },
];

/// The fields with names of objects of one kind.
pub(super) struct Names<'a> {
    /// The kind to which these fields refer.
    pub(super) target: Gvk<'a>,
    /// Fields in pod specs, and the kinds in which they are updated.
    pub(super) pods: Option<(&'a [Template<'a>], &'a [&'a str])>,
    /// Other fields.
    pub(super) fields: &'a [Spec<'a>],
}

/// A kind with a pod spec, and the path of the pod spec.
type Template<'a> = (&'a str, &'a str);

const POD: Template<'_> = ("Pod", "spec");
const POD_TEMPLATE: Template<'_> = ("PodTemplate", "template/spec");
const DEPLOYMENT: Template<'_> = ("Deployment", "spec/template/spec");
const REPLICA_SET: Template<'_> = ("ReplicaSet", "spec/template/spec");
const DAEMON_SET: Template<'_> = ("DaemonSet", "spec/template/spec");
const STATEFUL_SET: Template<'_> = ("StatefulSet", "spec/template/spec");
const CONTROLLER: Template<'_> = ("ReplicationController", "spec/template/spec");
const JOB: Template<'_> = ("Job", "spec/template/spec");
const CRON_JOB: Template<'_> = ("CronJob", "spec/jobTemplate/spec/template/spec");

/// Kinds in whose pod specs the names of ConfigMaps and Secrets are updated; ReplicationController
/// is not among them.
const WITH_DATA: &[Template<'_>] =
    &[POD, POD_TEMPLATE, DEPLOYMENT, REPLICA_SET, DAEMON_SET, STATEFUL_SET, JOB, CRON_JOB];
/// Kinds in whose pod specs the names of service accounts, PVCs and priority classes are updated;
/// ReplicaSet is not among them.
const WITH_ACCOUNT: &[Template<'_>] =
    &[POD, STATEFUL_SET, DEPLOYMENT, CONTROLLER, CRON_JOB, JOB, DAEMON_SET];

/// Kinds in whose containers `vars` are replaced.
pub(super) const WITH_VARS: &[Template<'_>] =
    &[POD, DEPLOYMENT, REPLICA_SET, DAEMON_SET, STATEFUL_SET, JOB, CRON_JOB];

/// Other fields in which `vars` are replaced.
pub(super) const VARS: &[(&str, &str)] = &[
    ("", "metadata/labels"),
    ("", "metadata/annotations"),
    ("CronJob", "spec/jobTemplate/spec/template/volumes/nfs/server"),
    ("DaemonSet", "spec/template/spec/volumes/nfs/server"),
    ("Deployment", "spec/template/spec/volumes/nfs/server"),
    ("Deployment", "spec/template/metadata/annotations"),
    ("Ingress", "spec/rules/host"),
    ("Ingress", "spec/tls/hosts"),
    ("Ingress", "spec/tls/secretName"),
    ("Job", "spec/template/spec/volumes/nfs/server"),
    ("PersistentVolume", "spec/nfs/server"),
    ("Pod", "spec/volumes/nfs/server"),
    ("ReplicaSet", "spec/template/spec/volumes/nfs/server"),
    ("Service", "spec/ports/port"),
    ("Service", "spec/ports/targetPort"),
    ("StatefulSet", "spec/volumeClaimTemplates/spec/nfs/server"),
];

const fn field<'a>(kind: &'a str, path: &'a str) -> Spec<'a> {
    of("", kind, path, false)
}

const fn gvk<'a>(group: &'a str, version: &'a str, kind: &'a str) -> Gvk<'a> {
    Gvk { group, version, kind }
}

const SCALED: &[Spec<'_>] = &[field("HorizontalPodAutoscaler", "spec/scaleTargetRef/name")];

/// All fields with the name of another object.
pub(super) const NAMES: &[Names<'_>] = &[
    Names { target: gvk("", "", "Deployment"), pods: None, fields: SCALED },
    Names { target: gvk("", "", "ReplicationController"), pods: None, fields: SCALED },
    Names { target: gvk("", "", "ReplicaSet"), pods: None, fields: SCALED },
    Names { target: gvk("", "", "StatefulSet"), pods: None, fields: SCALED },
    Names {
        target: gvk("", "v1", "ConfigMap"),
        pods: Some((
            WITH_DATA,
            &[
                "volumes/configMap/name",
                "containers/env/valueFrom/configMapKeyRef/name",
                "initContainers/env/valueFrom/configMapKeyRef/name",
                "containers/envFrom/configMapRef/name",
                "initContainers/envFrom/configMapRef/name",
                "volumes/projected/sources/configMap/name",
            ],
        )),
        fields: &[
            field("Node", "spec/configSource/configMap"),
            field("Role", "rules/resourceNames"),
            field("ClusterRole", "rules/resourceNames"),
            field(
                "Ingress",
                r"metadata/annotations/nginx.ingress.kubernetes.io\/fastcgi-params-configmap",
            ),
        ],
    },
    Names {
        target: gvk("", "v1", "Secret"),
        pods: Some((
            WITH_DATA,
            &[
                "volumes/secret/secretName",
                "containers/env/valueFrom/secretKeyRef/name",
                "initContainers/env/valueFrom/secretKeyRef/name",
                "containers/envFrom/secretRef/name",
                "initContainers/envFrom/secretRef/name",
                "imagePullSecrets/name",
                "volumes/projected/sources/secret/name",
            ],
        )),
        fields: &[
            field("Ingress", "spec/tls/secretName"),
            field("Ingress", r"metadata/annotations/ingress.kubernetes.io\/auth-secret"),
            field("Ingress", r"metadata/annotations/nginx.ingress.kubernetes.io\/auth-secret"),
            field("Ingress", r"metadata/annotations/nginx.ingress.kubernetes.io\/auth-tls-secret"),
            field("ServiceAccount", "imagePullSecrets/name"),
            field("StorageClass", "parameters/secretName"),
            field("StorageClass", "parameters/adminSecretName"),
            field("StorageClass", "parameters/userSecretName"),
            field("StorageClass", "parameters/secretRef"),
            field("Role", "rules/resourceNames"),
            field("ClusterRole", "rules/resourceNames"),
            field("PersistentVolume", "spec/azureFile/secretName"),
        ],
    },
    Names {
        target: gvk("", "v1", "Service"),
        pods: None,
        fields: &[
            of("apps", "StatefulSet", "spec/serviceName", false),
            field("Ingress", "spec/rules/http/paths/backend/serviceName"),
            field("Ingress", "spec/backend/serviceName"),
            field("Ingress", "spec/rules/http/paths/backend/service/name"),
            field("Ingress", "spec/defaultBackend/service/name"),
            of("apiregistration.k8s.io", "APIService", "spec/service/name", false),
            of(
                "admissionregistration.k8s.io",
                "ValidatingWebhookConfiguration",
                "webhooks/clientConfig/service",
                false,
            ),
            of(
                "admissionregistration.k8s.io",
                "MutatingWebhookConfiguration",
                "webhooks/clientConfig/service",
                false,
            ),
        ],
    },
    Names {
        target: gvk("rbac.authorization.k8s.io", "", "Role"),
        pods: None,
        fields: &[of("rbac.authorization.k8s.io", "RoleBinding", "roleRef/name", false)],
    },
    Names {
        target: gvk("rbac.authorization.k8s.io", "", "ClusterRole"),
        pods: None,
        fields: &[
            of("rbac.authorization.k8s.io", "RoleBinding", "roleRef/name", false),
            of("rbac.authorization.k8s.io", "ClusterRoleBinding", "roleRef/name", false),
        ],
    },
    Names {
        target: gvk("", "v1", "ServiceAccount"),
        pods: Some((WITH_ACCOUNT, &["serviceAccountName"])),
        fields: &[
            of("rbac.authorization.k8s.io", "RoleBinding", "subjects", false),
            of("rbac.authorization.k8s.io", "ClusterRoleBinding", "subjects", false),
        ],
    },
    Names {
        target: gvk("", "v1", "PersistentVolumeClaim"),
        pods: Some((WITH_ACCOUNT, &["volumes/persistentVolumeClaim/claimName"])),
        fields: &[],
    },
    Names {
        target: gvk("", "v1", "PersistentVolume"),
        pods: None,
        fields: &[
            field("PersistentVolumeClaim", "spec/volumeName"),
            field("ClusterRole", "rules/resourceNames"),
        ],
    },
    Names {
        target: gvk("storage.k8s.io", "v1", "StorageClass"),
        pods: None,
        fields: &[
            field("PersistentVolume", "spec/storageClassName"),
            field("PersistentVolumeClaim", "spec/storageClassName"),
            field("StatefulSet", "spec/volumeClaimTemplates/spec/storageClassName"),
        ],
    },
    Names {
        target: gvk("scheduling.k8s.io", "v1", "PriorityClass"),
        pods: Some((WITH_ACCOUNT, &["priorityClassName"])),
        fields: &[],
    },
    Names {
        target: gvk("admissionregistration.k8s.io", "", "ValidatingAdmissionPolicy"),
        pods: None,
        fields: &[of(
            "admissionregistration.k8s.io",
            "ValidatingAdmissionPolicyBinding",
            "spec/policyName",
            false,
        )],
    },
];
