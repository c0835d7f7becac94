package main

import (
	"context"
	"strings"

	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/apiserver/pkg/storage/names"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	"k8s.io/kubernetes/pkg/api/persistentvolumeclaim"
	"k8s.io/kubernetes/pkg/api/pod"
	"k8s.io/kubernetes/pkg/apis/apps"
	appsvalidation "k8s.io/kubernetes/pkg/apis/apps/validation"
	"k8s.io/kubernetes/pkg/apis/batch"
	batchvalidation "k8s.io/kubernetes/pkg/apis/batch/validation"
	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/pkg/apis/core/helper/qos"
	"k8s.io/kubernetes/pkg/apis/core/validation"
	"k8s.io/kubernetes/pkg/apis/discovery"
	discoveryvalidation "k8s.io/kubernetes/pkg/apis/discovery/validation"
)

// rules implement the API server's strategy of one kind, without its package for the store.
type rules[T runtime.Object] struct {
	rest.DeclarativeValidation
	names.NameGenerator
	ofCluster bool
	// prepare gets a nil live object for a new object.
	prepare  func(sent, live T)
	validate func(sent T) field.ErrorList
	// validateUpdate includes the checks of validate.
	validateUpdate func(sent, live T) field.ErrorList
	// switches are the alpha features that generated rules ask for: all are off.
	switches []string
}

func of[T runtime.Object](r rules[T]) strategy {
	r.DeclarativeValidation = rest.DeclarativeValidation{Scheme: legacyscheme.Scheme}
	r.NameGenerator = names.SimpleNameGenerator
	return r
}

func (r rules[T]) DeclarativeValidationConfig(
	context.Context, runtime.Object, runtime.Object,
) rest.DeclarativeValidationConfig {
	options := map[string]bool{}
	for _, name := range r.switches {
		options[name] = false
	}
	return rest.DeclarativeValidationConfig{Options: options}
}

func (r rules[T]) NamespaceScoped() bool { return !r.ofCluster }
func (r rules[T]) PrepareForCreate(_ context.Context, sent runtime.Object) {
	var none T
	r.PrepareForUpdate(nil, sent, none)
}
func (r rules[T]) PrepareForUpdate(_ context.Context, sent, live runtime.Object) {
	if r.prepare != nil {
		r.prepare(sent.(T), live.(T))
	}
}
func (r rules[T]) Validate(_ context.Context, sent runtime.Object) field.ErrorList {
	return r.validate(sent.(T))
}
func (r rules[T]) ValidateUpdate(_ context.Context, sent, live runtime.Object) field.ErrorList {
	return r.validateUpdate(sent.(T), live.(T))
}
func (rules[T]) WarningsOnCreate(context.Context, runtime.Object) []string { return nil }
func (rules[T]) WarningsOnUpdate(context.Context, runtime.Object, runtime.Object) []string {
	return nil
}
func (rules[T]) Canonicalize(runtime.Object)                   {}
func (rules[T]) AllowCreateOnUpdate(context.Context) bool      { return false }
func (rules[T]) AllowUnconditionalUpdate(context.Context) bool { return true }

var configMaps = of(rules[*core.ConfigMap]{
	validate:       validation.ValidateConfigMap,
	validateUpdate: validation.ValidateConfigMapUpdate,
})

var secrets = of(rules[*core.Secret]{
	prepare: func(sent, live *core.Secret) {
		if live != nil && sent.Type == "" {
			sent.Type = live.Type
		}
	},
	validate:       validation.ValidateSecret,
	validateUpdate: validation.ValidateSecretUpdate,
})

var serviceAccounts = of(rules[*core.ServiceAccount]{
	prepare: func(sent, _ *core.ServiceAccount) {
		for i, secret := range sent.Secrets {
			sent.Secrets[i] = core.ObjectReference{Name: secret.Name}
		}
	},
	validate:       validation.ValidateServiceAccount,
	validateUpdate: validation.ValidateServiceAccountUpdate,
})

var endpoints = of(rules[*core.Endpoints]{
	validate:       validation.ValidateEndpointsCreate,
	validateUpdate: validation.ValidateEndpointsUpdate,
})

var endpointSlices = of(rules[*discovery.EndpointSlice]{
	prepare: func(sent, live *discovery.EndpointSlice) {
		for i := range sent.Endpoints {
			sent.Endpoints[i].DeprecatedTopology = nil
		}
		sent.Generation = 1
		if live != nil {
			sent.Generation = live.Generation
		}
	},
	validate:       discoveryvalidation.ValidateEndpointSliceCreate,
	validateUpdate: discoveryvalidation.ValidateEndpointSliceUpdate,
})

var namespaces = of(rules[*core.Namespace]{
	ofCluster: true,
	prepare: func(sent, live *core.Namespace) {
		if live != nil {
			sent.Spec, sent.Status = live.Spec, live.Status
			return
		}
		sent.Status = core.NamespaceStatus{Phase: core.NamespaceActive}
		for _, finalizer := range sent.Spec.Finalizers {
			if finalizer == core.FinalizerKubernetes {
				return
			}
		}
		sent.Spec.Finalizers = append(sent.Spec.Finalizers, core.FinalizerKubernetes)
	},
	validate: validation.ValidateNamespace,
	validateUpdate: func(sent, live *core.Namespace) field.ErrorList {
		return append(validation.ValidateNamespace(sent), validation.ValidateNamespaceUpdate(sent, live)...)
	},
})

var services = of(rules[*core.Service]{
	prepare: func(sent, live *core.Service) {
		if live != nil {
			sent.Status = live.Status
			return
		}
		sent.Status = core.ServiceStatus{}
		allocate(sent)
	},
	validate:       validation.ValidateServiceCreate,
	validateUpdate: validation.ValidateServiceUpdate,
})

// allocate sets the addresses and ports of a Service, as the store does before the validation.
func allocate(service *core.Service) {
	spec := &service.Spec
	if spec.ClusterIP != "" && len(spec.ClusterIPs) == 0 {
		spec.ClusterIPs = []string{spec.ClusterIP}
	}
	if spec.Type == core.ServiceTypeExternalName {
		return
	}
	if spec.ClusterIP == "" && len(spec.ClusterIPs) == 0 {
		spec.ClusterIP, spec.ClusterIPs = "10.96.0.100", []string{"10.96.0.100"}
	}
	if spec.ClusterIPs[0] == core.ClusterIPNone && len(spec.Selector) == 0 && len(spec.IPFamilies) == 0 {
		// The Service has neither a selector nor an address, so the IP families of its endpoints are
		// unknown.
		if spec.IPFamilyPolicy == nil {
			policy := core.IPFamilyPolicyRequireDualStack
			spec.IPFamilyPolicy = &policy
		}
		spec.IPFamilies = []core.IPFamily{core.IPv4Protocol, core.IPv6Protocol}
	}
	if spec.IPFamilyPolicy == nil {
		policy := core.IPFamilyPolicySingleStack
		spec.IPFamilyPolicy = &policy
	}
	if len(spec.IPFamilies) == 0 {
		spec.IPFamilies = []core.IPFamily{core.IPv4Protocol}
		if strings.Contains(spec.ClusterIPs[0], ":") {
			spec.IPFamilies = []core.IPFamily{core.IPv6Protocol}
		}
	}
	local := spec.ExternalTrafficPolicy == core.ServiceExternalTrafficPolicyLocal
	if spec.Type == core.ServiceTypeLoadBalancer && local && spec.HealthCheckNodePort == 0 {
		spec.HealthCheckNodePort = 30000
	}
}

var persistentVolumes = of(rules[*core.PersistentVolume]{
	ofCluster: true,
	prepare: func(sent, live *core.PersistentVolume) {
		sent.Status = core.PersistentVolumeStatus{Phase: core.VolumePending}
		if live != nil {
			sent.Status = live.Status
		}
	},
	validate: func(sent *core.PersistentVolume) field.ErrorList {
		return validation.ValidatePersistentVolume(sent, validation.ValidationOptionsForPersistentVolume(sent, nil))
	},
	validateUpdate: func(sent, live *core.PersistentVolume) field.ErrorList {
		options := validation.ValidationOptionsForPersistentVolume(sent, live)
		return append(validation.ValidatePersistentVolume(sent, options),
			validation.ValidatePersistentVolumeUpdate(sent, live, options)...)
	},
})

var persistentVolumeClaims = of(rules[*core.PersistentVolumeClaim]{
	prepare: func(sent, live *core.PersistentVolumeClaim) {
		sent.Status = core.PersistentVolumeClaimStatus{}
		var before *core.PersistentVolumeClaimSpec
		if live != nil {
			sent.Status, before = live.Status, &live.Spec
		}
		persistentvolumeclaim.DropDisabledFields(&sent.Spec, before)
		persistentvolumeclaim.EnforceDataSourceBackwardsCompatibility(&sent.Spec, before)
		persistentvolumeclaim.NormalizeDataSources(&sent.Spec)
	},
	validate: func(sent *core.PersistentVolumeClaim) field.ErrorList {
		options := validation.ValidationOptionsForPersistentVolumeClaim(sent, nil)
		return validation.ValidatePersistentVolumeClaim(sent, options)
	},
	validateUpdate: func(sent, live *core.PersistentVolumeClaim) field.ErrorList {
		options := validation.ValidationOptionsForPersistentVolumeClaim(sent, live)
		return validation.ValidatePersistentVolumeClaimUpdate(sent, live, options)
	},
})

var replicationControllers = of(rules[*core.ReplicationController]{
	prepare: func(sent, live *core.ReplicationController) {
		sent.Status, sent.Generation = core.ReplicationControllerStatus{}, 1
		if live == nil {
			pod.DropDisabledTemplateFields(sent.Spec.Template, nil)
			return
		}
		pod.DropDisabledTemplateFields(sent.Spec.Template, live.Spec.Template)
		sent.Status, sent.Generation = live.Status, counted(live.Generation, sent.Spec, live.Spec)
	},
	validate: func(sent *core.ReplicationController) field.ErrorList {
		options := pod.GetValidationOptionsFromPodTemplate(sent.Spec.Template, nil)
		return validation.ValidateReplicationController(sent, options)
	},
	validateUpdate: func(sent, live *core.ReplicationController) field.ErrorList {
		options := pod.GetValidationOptionsFromPodTemplate(sent.Spec.Template, live.Spec.Template)
		return append(validation.ValidateReplicationController(sent, options),
			validation.ValidateReplicationControllerUpdate(sent, live, options)...)
	},
})

var replicaSets = of(rules[*apps.ReplicaSet]{
	prepare: func(sent, live *apps.ReplicaSet) {
		sent.Status, sent.Generation = apps.ReplicaSetStatus{}, 1
		if live == nil {
			pod.DropDisabledTemplateFields(&sent.Spec.Template, nil)
			return
		}
		pod.DropDisabledTemplateFields(&sent.Spec.Template, &live.Spec.Template)
		sent.Status, sent.Generation = live.Status, counted(live.Generation, sent.Spec, live.Spec)
	},
	validate: func(sent *apps.ReplicaSet) field.ErrorList {
		options := pod.GetValidationOptionsFromPodTemplate(&sent.Spec.Template, nil)
		return appsvalidation.ValidateReplicaSet(sent, options)
	},
	validateUpdate: func(sent, live *apps.ReplicaSet) field.ErrorList {
		options := pod.GetValidationOptionsFromPodTemplate(&sent.Spec.Template, &live.Spec.Template)
		return appsvalidation.ValidateReplicaSetUpdate(sent, live, options)
	},
})

var jobs = of(rules[*batch.Job]{
	switches: []string{"WorkloadWithJob"},
	prepare: func(sent, live *batch.Job) {
		if live != nil {
			pod.DropDisabledTemplateFields(&sent.Spec.Template, &live.Spec.Template)
			sent.Status, sent.Generation = live.Status, counted(live.Generation, sent.Spec, live.Spec)
			return
		}
		if !*sent.Spec.ManualSelector {
			selectOwnPods(sent)
		}
		sent.Status, sent.Generation = batch.JobStatus{}, 1
		pod.DropDisabledTemplateFields(&sent.Spec.Template, nil)
	},
	validate: func(sent *batch.Job) field.ErrorList {
		return batchvalidation.ValidateJobCreate(sent, batchvalidation.JobValidationOptions{
			PodValidationOptions:  pod.GetValidationOptionsFromPodTemplate(&sent.Spec.Template, nil),
			RequirePrefixedLabels: true,
		})
	},
	validateUpdate: func(sent, live *batch.Job) field.ErrorList {
		waits := live.Spec.Suspend != nil && *live.Spec.Suspend && live.Status.StartTime == nil
		return batchvalidation.ValidateJobUpdate(sent, live, batchvalidation.JobValidationOptions{
			PodValidationOptions:             pod.GetValidationOptionsFromPodTemplate(&sent.Spec.Template, &live.Spec.Template),
			RequirePrefixedLabels:            true,
			AllowMutableSchedulingDirectives: waits,
			AllowMutablePodResources:         waits && live.Status.Active == 0,
		})
	},
})

// selectOwnPods sets the labels by which a Job finds its pods.
func selectOwnPods(job *batch.Job) {
	uid := string(job.UID)
	if job.Spec.Template.Labels == nil {
		job.Spec.Template.Labels = map[string]string{}
	}
	for label, value := range map[string]string{
		batch.LegacyJobNameLabel: job.Name, batch.JobNameLabel: job.Name,
		batch.LegacyControllerUidLabel: uid, batch.ControllerUidLabel: uid,
	} {
		if _, said := job.Spec.Template.Labels[label]; !said {
			job.Spec.Template.Labels[label] = value
		}
	}
	if job.Spec.Selector == nil {
		job.Spec.Selector = &metav1.LabelSelector{}
	}
	if job.Spec.Selector.MatchLabels == nil {
		job.Spec.Selector.MatchLabels = map[string]string{}
	}
	if _, said := job.Spec.Selector.MatchLabels[batch.ControllerUidLabel]; !said {
		job.Spec.Selector.MatchLabels[batch.ControllerUidLabel] = uid
	}
}

var pods = of(rules[*core.Pod]{
	prepare: func(sent, live *core.Pod) {
		pod.DropDisabledPodFields(sent, live)
		if live != nil {
			sent.Status, sent.Generation = live.Status, counted(live.Generation, sent.Spec, live.Spec)
			return
		}
		sent.Generation = 1
		if sent.Spec.ServiceAccountName == "" {
			// An admission plugin sets this field before the validation.
			sent.Spec.ServiceAccountName, sent.Spec.DeprecatedServiceAccount = "default", "default"
		}
		selectByOwnLabels(sent)
		appArmorOfAnnotations(sent)
		pod.DefaultPodLevelResources(sent)
		sent.Status = core.PodStatus{Phase: core.PodPending, QOSClass: qos.GetPodQOS(sent)}
	},
	validate: func(sent *core.Pod) field.ErrorList {
		options := pod.GetValidationOptionsFromPodSpecAndMeta(&sent.Spec, nil, &sent.ObjectMeta, nil)
		options.ResourceIsPod = true
		return validation.ValidatePodCreate(sent, options)
	},
	validateUpdate: func(sent, live *core.Pod) field.ErrorList {
		options := pod.GetValidationOptionsFromPodSpecAndMeta(&sent.Spec, &live.Spec, &sent.ObjectMeta, &live.ObjectMeta)
		options.ResourceIsPod = true
		return validation.ValidatePodUpdate(sent, live, options)
	},
})

// selectByOwnLabels adds the pod's values for matchLabelKeys to the selectors beside them.
func selectByOwnLabels(sent *core.Pod) {
	add := func(selector *metav1.LabelSelector, keys []string, operator metav1.LabelSelectorOperator) {
		for _, key := range keys {
			if value, has := sent.Labels[key]; has && selector != nil {
				selector.MatchExpressions = append(selector.MatchExpressions,
					metav1.LabelSelectorRequirement{Key: key, Operator: operator, Values: []string{value}})
			}
		}
	}
	terms := func(required []core.PodAffinityTerm, preferred []core.WeightedPodAffinityTerm) {
		all := make([]*core.PodAffinityTerm, 0, len(required)+len(preferred))
		for i := range required {
			all = append(all, &required[i])
		}
		for i := range preferred {
			all = append(all, &preferred[i].PodAffinityTerm)
		}
		for _, term := range all {
			add(term.LabelSelector, term.MatchLabelKeys, metav1.LabelSelectorOpIn)
			add(term.LabelSelector, term.MismatchLabelKeys, metav1.LabelSelectorOpNotIn)
		}
	}
	if affinity := sent.Spec.Affinity; affinity != nil {
		if a := affinity.PodAffinity; a != nil {
			terms(a.RequiredDuringSchedulingIgnoredDuringExecution, a.PreferredDuringSchedulingIgnoredDuringExecution)
		}
		if a := affinity.PodAntiAffinity; a != nil {
			terms(a.RequiredDuringSchedulingIgnoredDuringExecution, a.PreferredDuringSchedulingIgnoredDuringExecution)
		}
	}
	for i := range sent.Spec.TopologySpreadConstraints {
		spread := &sent.Spec.TopologySpreadConstraints[i]
		add(spread.LabelSelector, spread.MatchLabelKeys, metav1.LabelSelectorOpIn)
	}
}

// appArmorOfAnnotations copies AppArmor profiles from the old annotations into the field.
func appArmorOfAnnotations(sent *core.Pod) {
	if sent.Spec.OS != nil && sent.Spec.OS.Name == core.Windows {
		return
	}
	var ofPod *core.AppArmorProfile
	if sent.Spec.SecurityContext != nil {
		ofPod = sent.Spec.SecurityContext.AppArmorProfile
	}
	pod.VisitContainers(&sent.Spec, pod.AllFeatureEnabledContainers(), func(c *core.Container, _ pod.ContainerType) bool {
		annotation, has := sent.Annotations[core.DeprecatedAppArmorAnnotationKeyPrefix+c.Name]
		if !has || c.SecurityContext != nil && c.SecurityContext.AppArmorProfile != nil {
			return true
		}
		profile := pod.ApparmorFieldForAnnotation(annotation)
		if profile == nil || len(validation.ValidateAppArmorProfileField(profile, &field.Path{})) > 0 ||
			apiequality.Semantic.DeepEqual(profile, ofPod) {
			return true
		}
		if c.SecurityContext == nil {
			c.SecurityContext = &core.SecurityContext{}
		}
		c.SecurityContext.AppArmorProfile = profile
		return true
	})
}

// counted returns the generation after a change.
func counted(generation int64, sent, live any) int64 {
	if apiequality.Semantic.DeepEqual(sent, live) {
		return generation
	}
	return generation + 1
}
