// Applies the rules of Kubernetes' own API server to manifests: strict decoding, defaults, the
// preparation of new objects, and validation, in the code of its published modules. Admission
// plugins, the store and allocators are missing.
//
// Each line of stdin is a question, each line of stdout is its answer, in the same order.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"

	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/capabilities"
)

// question is an object that a user sends, and the stored object if it exists already.
type question struct {
	Sent json.RawMessage `json:"sent"`
	Live json.RawMessage `json:"live,omitempty"`
}

// answer has the object as it would be stored, or the reason for a refusal.
type answer struct {
	Object json.RawMessage `json:"object,omitempty"`
	// Unreadable is a decoding error: a wrong type, an unknown field.
	Unreadable string `json:"unreadable,omitempty"`
	// Causes are the invalid fields.
	Causes []cause `json:"causes,omitempty"`
	// Unknown is the reason why this program has no answer.
	Unknown string `json:"unknown,omitempty"`
}

type cause struct {
	Reason  string `json:"reason"`
	Field   string `json:"field"`
	Message string `json:"message"`
}

func main() {
	// Pods may be privileged, as with every installer's API server.
	capabilities.Setup(true, 0)
	// Where generated rules differ from handwritten ones, the handwritten ones count; each such case
	// would log a line.
	klog.SetSlogLogger(slog.New(slog.DiscardHandler))
	out := bufio.NewWriter(os.Stdout)
	answers := json.NewEncoder(out)
	questions := json.NewDecoder(bufio.NewReaderSize(os.Stdin, 1<<20))
	for questions.More() {
		var q question
		if err := questions.Decode(&q); err != nil {
			fail(err)
		}
		if err := answers.Encode(judge(q)); err != nil {
			fail(err)
		}
		if err := out.Flush(); err != nil {
			fail(err)
		}
	}
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}
