package main

import (
	_ "k8s.io/kubernetes/pkg/apis/apps/install"
	_ "k8s.io/kubernetes/pkg/apis/autoscaling/install"
	_ "k8s.io/kubernetes/pkg/apis/batch/install"
	_ "k8s.io/kubernetes/pkg/apis/certificates/install"
	_ "k8s.io/kubernetes/pkg/apis/coordination/install"
	_ "k8s.io/kubernetes/pkg/apis/core/install"
	_ "k8s.io/kubernetes/pkg/apis/discovery/install"
	_ "k8s.io/kubernetes/pkg/apis/flowcontrol/install"
	_ "k8s.io/kubernetes/pkg/apis/networking/install"
	_ "k8s.io/kubernetes/pkg/apis/node/install"
	_ "k8s.io/kubernetes/pkg/apis/policy/install"
	_ "k8s.io/kubernetes/pkg/apis/rbac/install"
	_ "k8s.io/kubernetes/pkg/apis/scheduling/install"
	_ "k8s.io/kubernetes/pkg/apis/storage/install"

	"k8s.io/kubernetes/pkg/registry/apps/controllerrevision"
	"k8s.io/kubernetes/pkg/registry/apps/daemonset"
	"k8s.io/kubernetes/pkg/registry/apps/deployment"
	"k8s.io/kubernetes/pkg/registry/apps/statefulset"
	"k8s.io/kubernetes/pkg/registry/autoscaling/horizontalpodautoscaler"
	"k8s.io/kubernetes/pkg/registry/batch/cronjob"
	"k8s.io/kubernetes/pkg/registry/certificates/clustertrustbundle"
	"k8s.io/kubernetes/pkg/registry/coordination/lease"
	"k8s.io/kubernetes/pkg/registry/core/limitrange"
	"k8s.io/kubernetes/pkg/registry/core/podtemplate"
	"k8s.io/kubernetes/pkg/registry/core/resourcequota"
	"k8s.io/kubernetes/pkg/registry/flowcontrol/flowschema"
	"k8s.io/kubernetes/pkg/registry/flowcontrol/prioritylevelconfiguration"
	"k8s.io/kubernetes/pkg/registry/networking/ingress"
	"k8s.io/kubernetes/pkg/registry/networking/ingressclass"
	"k8s.io/kubernetes/pkg/registry/networking/ipaddress"
	"k8s.io/kubernetes/pkg/registry/networking/networkpolicy"
	"k8s.io/kubernetes/pkg/registry/networking/servicecidr"
	"k8s.io/kubernetes/pkg/registry/node/runtimeclass"
	"k8s.io/kubernetes/pkg/registry/policy/poddisruptionbudget"
	"k8s.io/kubernetes/pkg/registry/rbac/clusterrole"
	"k8s.io/kubernetes/pkg/registry/rbac/clusterrolebinding"
	"k8s.io/kubernetes/pkg/registry/rbac/role"
	"k8s.io/kubernetes/pkg/registry/rbac/rolebinding"
	"k8s.io/kubernetes/pkg/registry/scheduling/priorityclass"
	"k8s.io/kubernetes/pkg/registry/storage/csidriver"
	"k8s.io/kubernetes/pkg/registry/storage/csinode"
	"k8s.io/kubernetes/pkg/registry/storage/csistoragecapacity"
	"k8s.io/kubernetes/pkg/registry/storage/storageclass"
	"k8s.io/kubernetes/pkg/registry/storage/volumeattachment"
	"k8s.io/kubernetes/pkg/registry/storage/volumeattributesclass"
)

// strategies are Kubernetes' own for kinds with small packages, and those of rules.go for the
// others, whose packages depend on the client of etcd and half an API server: these take minutes to
// build.
var strategies = map[string]strategy{
	"ClusterRole":                clusterrole.Strategy,
	"ClusterRoleBinding":         clusterrolebinding.Strategy,
	"ClusterTrustBundle":         clustertrustbundle.Strategy,
	"ConfigMap":                  configMaps,
	"ControllerRevision":         controllerrevision.Strategy,
	"CronJob":                    cronjob.Strategy,
	"CSIDriver":                  csidriver.Strategy,
	"CSINode":                    csinode.Strategy,
	"CSIStorageCapacity":         csistoragecapacity.Strategy,
	"DaemonSet":                  daemonset.Strategy,
	"Deployment":                 deployment.Strategy,
	"Endpoints":                  endpoints,
	"EndpointSlice":              endpointSlices,
	"FlowSchema":                 flowschema.Strategy,
	"HorizontalPodAutoscaler":    horizontalpodautoscaler.Strategy,
	"Ingress":                    ingress.Strategy,
	"IngressClass":               ingressclass.Strategy,
	"IPAddress":                  ipaddress.Strategy,
	"Job":                        jobs,
	"Lease":                      lease.Strategy,
	"LimitRange":                 limitrange.Strategy,
	"Namespace":                  namespaces,
	"NetworkPolicy":              networkpolicy.Strategy,
	"PersistentVolume":           persistentVolumes,
	"PersistentVolumeClaim":      persistentVolumeClaims,
	"Pod":                        pods,
	"PodDisruptionBudget":        poddisruptionbudget.Strategy,
	"PodTemplate":                podtemplate.Strategy,
	"PriorityClass":              priorityclass.Strategy,
	"PriorityLevelConfiguration": prioritylevelconfiguration.Strategy,
	"ReplicaSet":                 replicaSets,
	"ReplicationController":      replicationControllers,
	"ResourceQuota":              resourcequota.Strategy,
	"Role":                       role.Strategy,
	"RoleBinding":                rolebinding.Strategy,
	"RuntimeClass":               runtimeclass.Strategy,
	"Secret":                     secrets,
	"Service":                    services,
	"ServiceAccount":             serviceAccounts,
	"ServiceCIDR":                servicecidr.Strategy,
	"StatefulSet":                statefulset.Strategy,
	"StorageClass":               storageclass.Strategy,
	"VolumeAttachment":           volumeattachment.Strategy,
	"VolumeAttributesClass":      volumeattributesclass.Strategy,
}
