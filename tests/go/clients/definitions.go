package main

import (
	"context"
	"fmt"
	"time"

	apiextensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
)

// Enough time for a new kind to be served on a busy machine.
const servedMost = 30 * time.Second

func definition(name string) *apiextensions.CustomResourceDefinition {
	least, yes := 1.0, true
	size := apiextensions.JSONSchemaProps{
		Type: "integer", Minimum: &least, Default: &apiextensions.JSON{Raw: []byte("3")},
	}
	notes := apiextensions.JSONSchemaProps{
		Type:                 "object",
		AdditionalProperties: &apiextensions.JSONSchemaPropsOrBool{Schema: &apiextensions.JSONSchemaProps{Type: "string"}},
	}
	parts := apiextensions.JSONSchemaProps{
		Type: "array", Items: &apiextensions.JSONSchemaPropsOrArray{Schema: &apiextensions.JSONSchemaProps{
			Type: "object", XPreserveUnknownFields: &yes,
		}},
	}
	spec := apiextensions.JSONSchemaProps{
		Type:       "object",
		Properties: map[string]apiextensions.JSONSchemaProps{"size": size, "notes": notes, "parts": parts},
	}
	return &apiextensions.CustomResourceDefinition{
		ObjectMeta: meta.ObjectMeta{Name: name + "s.typed.example"},
		Spec: apiextensions.CustomResourceDefinitionSpec{
			Group: "typed.example", Scope: apiextensions.NamespaceScoped,
			Names: apiextensions.CustomResourceDefinitionNames{
				Plural: name + "s", Singular: name, Kind: "Typed", ListKind: "TypedList",
			},
			Versions: []apiextensions.CustomResourceDefinitionVersion{{
				Name: "v1", Served: true, Storage: true,
				Subresources: &apiextensions.CustomResourceSubresources{
					Status: &apiextensions.CustomResourceSubresourceStatus{},
				},
				Schema: &apiextensions.CustomResourceValidation{OpenAPIV3Schema: &apiextensions.JSONSchemaProps{
					Type: "object", Properties: map[string]apiextensions.JSONSchemaProps{"spec": spec},
				}},
			}},
		},
	}
}

// runDefinitions does what an operator does at its start: it creates its definition with the typed
// client, which writes protobuf, changes it, and works with objects of the new kind.
func runDefinitions(c cluster) (problems []string) {
	ctx := context.Background()
	client, err := clientset.NewForConfig(c.config)
	must(err)
	definitions := client.ApiextensionsV1().CustomResourceDefinitions()
	made, err := definitions.Create(ctx, definition(c.name), meta.CreateOptions{})
	must(err)
	fmt.Println("created")
	for begun := time.Now(); !established(made); {
		if time.Since(begun) > servedMost {
			return []string{"the definition is not served"}
		}
		made, err = definitions.Get(ctx, made.Name, meta.GetOptions{})
		must(err)
	}
	made.Spec.Names.ShortNames = []string{"ty"}
	made, err = definitions.Update(ctx, made, meta.UpdateOptions{})
	must(err)
	if len(made.Spec.Names.ShortNames) != 1 {
		problems = append(problems, "the update was not taken")
	}
	patch := []byte(`{"metadata":{"labels":{"a":"b"}}}`)
	made, err = definitions.Patch(ctx, made.Name, types.StrategicMergePatchType, patch, meta.PatchOptions{})
	must(err)
	if made.Labels["a"] != "b" {
		problems = append(problems, "the patch was not taken")
	}
	return append(problems, useKind(ctx, c, made)...)
}

func established(of *apiextensions.CustomResourceDefinition) bool {
	for _, condition := range of.Status.Conditions {
		if condition.Type == apiextensions.Established {
			return condition.Status == apiextensions.ConditionTrue
		}
	}
	return false
}

// useKind creates an object of the kind: the schema sets defaults and refuses a wrong value.
func useKind(ctx context.Context, c cluster, of *apiextensions.CustomResourceDefinition) (problems []string) {
	client, err := dynamic.NewForConfig(c.config)
	must(err)
	resource := schema.GroupVersionResource{Group: of.Spec.Group, Version: "v1", Resource: of.Spec.Names.Plural}
	objects := client.Resource(resource).Namespace(c.namespace)
	object := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "typed.example/v1", "kind": "Typed",
		"metadata": map[string]any{"name": "one"},
		"spec":     map[string]any{"notes": map[string]any{"a": "b"}},
	}}
	made, err := objects.Create(ctx, object, meta.CreateOptions{})
	must(err)
	size, _, err := unstructured.NestedInt64(made.Object, "spec", "size")
	if err != nil || size != 3 {
		problems = append(problems, fmt.Sprint("the default of the schema is not there: ", made.Object))
	}
	wrong := []byte(`{"spec":{"size":0}}`)
	if _, err = objects.Patch(ctx, "one", types.MergePatchType, wrong, meta.PatchOptions{}); err == nil {
		problems = append(problems, "a size below the least was taken")
	}
	return problems
}
