package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
)

// strategy has the API server's rules for creating and updating objects of one kind.
type strategy interface {
	rest.RESTCreateStrategy
	rest.RESTUpdateStrategy
}

// family is a group of kinds that share a decoder.
type family struct {
	scheme     *runtime.Scheme
	codecs     serializer.CodecFactory
	strategies map[string]strategy
}

func newFamily(scheme *runtime.Scheme, strategies map[string]strategy) family {
	return family{scheme, serializer.NewCodecFactory(scheme, serializer.EnableStrict), strategies}
}

var families = []family{newFamily(legacyscheme.Scheme, strategies)}

func find(kind string) (family, strategy) {
	for _, f := range families {
		if s := f.strategies[kind]; s != nil {
			return f, s
		}
	}
	return family{}, nil
}

func judge(q question) (a answer) {
	defer func() {
		if r := recover(); r != nil {
			a = answer{Unknown: fmt.Sprint("its rules panic: ", r)}
		}
	}()
	var head struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
	}
	if err := json.Unmarshal(q.Sent, &head); err != nil {
		return answer{Unreadable: err.Error()}
	}
	version, err := schema.ParseGroupVersion(head.APIVersion)
	if err != nil {
		return answer{Unreadable: err.Error()}
	}
	family, rules := find(head.Kind)
	if rules == nil || !family.scheme.Recognizes(version.WithKind(head.Kind)) {
		return answer{Unknown: version.WithKind(head.Kind).String()}
	}
	sent, err := family.read(version, q.Sent)
	if err != nil {
		return answer{Unreadable: err.Error()}
	}
	ctx := contextOf(version, rules, sent)
	if len(q.Live) == 0 {
		err = create(ctx, rules, sent)
	} else {
		var live runtime.Object
		if live, err = family.read(version, q.Live); err != nil {
			return answer{Unknown: "what is stored cannot be read: " + err.Error()}
		}
		err = rest.BeforeUpdate(rules, ctx, sent, live)
	}
	if err != nil {
		return refusal(err)
	}
	stored, err := family.stored(version, sent)
	if err != nil {
		return answer{Unknown: err.Error()}
	}
	return answer{Object: stored}
}

// stored returns an object as the API server reads it back from its store, which sets defaults
// again.
func (f family) stored(version schema.GroupVersion, object runtime.Object) ([]byte, error) {
	codec := f.codecs.LegacyCodec(version)
	written, err := runtime.Encode(codec, object)
	if err != nil {
		return nil, err
	}
	if object, err = f.read(version, written); err != nil {
		return nil, err
	}
	return runtime.Encode(codec, object)
}

func (f family) read(version schema.GroupVersion, raw []byte) (runtime.Object, error) {
	internal := schema.GroupVersion{Group: version.Group, Version: runtime.APIVersionInternal}
	object, _, err := f.codecs.UniversalDecoder(internal).Decode(raw, nil, nil)
	return object, err
}

// contextOf returns the context of a request for the object's namespace.
func contextOf(version schema.GroupVersion, rules strategy, object runtime.Object) context.Context {
	accessor, err := meta.Accessor(object)
	if err != nil {
		panic(err)
	}
	namespace := ""
	if rules.NamespaceScoped() {
		if namespace = accessor.GetNamespace(); namespace == "" {
			namespace = "default"
		}
	}
	ctx := request.WithNamespace(request.NewContext(), namespace)
	return request.WithRequestInfo(ctx, &request.RequestInfo{
		IsResourceRequest: true, APIGroup: version.Group, APIVersion: version.Version, Namespace: namespace,
	})
}

func create(ctx context.Context, rules strategy, object runtime.Object) error {
	accessor, err := meta.Accessor(object)
	if err != nil {
		return err
	}
	if accessor.GetName() == "" && accessor.GetGenerateName() != "" {
		accessor.SetName(rules.GenerateName(accessor.GetGenerateName()))
	}
	rest.WipeObjectMetaSystemFields(accessor)
	rest.FillObjectMetaSystemFields(accessor)
	accessor.SetUID("00000000-0000-0000-0000-000000000001")
	accessor.SetResourceVersion("")
	return rest.BeforeCreate(rules, ctx, object)
}

func refusal(err error) answer {
	var status apierrors.APIStatus
	if !errors.As(err, &status) || status.Status().Details == nil || len(status.Status().Details.Causes) == 0 {
		return answer{Causes: []cause{{Message: err.Error()}}}
	}
	var a answer
	for _, c := range status.Status().Details.Causes {
		a.Causes = append(a.Causes, cause{string(c.Type), c.Field, c.Message})
	}
	return a
}
