// Package policyimport turns the manifests of other autoscalers into policies.
package policyimport

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubeyaml "k8s.io/apimachinery/pkg/util/yaml"
	strictjson "sigs.k8s.io/json"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/input/textfile"
	"github.com/tidemark-project/tidemark/recommender/policy"
)

// withoutVPA is the last policy. The built-in one enforces, and would resize the workloads that VPA has left alone.
const withoutVPA = `  - name: "without-vpa"
    services: ["*/*"]
    mode: observe-only
`

type manifest struct {
	Kind     string            `json:"kind"`
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     json.RawMessage   `json:"spec"`
	Items    []manifest        `json:"items"` // of a list, as kubectl prints one
}

// Importer collects the policies of several manifests.
type Importer struct {
	Namespace string   // of manifests that name none
	Notes     []string // what a person has to do or know besides

	policies strings.Builder
	services []string
	hasVPA   bool
}

// Add imports the autoscalers among the documents of a file. It skips other kinds.
func (i *Importer) Add(data []byte) error {
	documents := kubeyaml.NewYAMLReader(bufio.NewReader(textfile.Decode(bytes.NewReader(data))))
	for number := 1; ; number++ {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = i.addDocument(document)
		}
		if err != nil {
			return fmt.Errorf("document %d: %w", number, err)
		}
	}
}

func (i *Importer) addDocument(document []byte) error {
	encoded, err := yaml.YAMLToJSONStrict(document)
	if err != nil {
		return err
	}
	var top manifest
	if err := strictjson.UnmarshalCaseSensitivePreserveInts(encoded, &top); err != nil {
		return fmt.Errorf("it is not a Kubernetes manifest: %w", err)
	}
	for _, m := range append(top.Items, top) {
		kind := cmp.Or(m.Kind, strings.TrimSuffix(top.Kind, "List")) // The items of the API server's own lists have none.
		var err error
		switch kind {
		case "VerticalPodAutoscaler":
			i.hasVPA = true
			err = i.addVPA(m)
		case "TidbClusterAutoScaler":
			err = i.addTiDB(m)
		}
		if err != nil {
			return fmt.Errorf("%s %.80q: %w", kind, m.Metadata.Name, err)
		}
	}
	return nil
}

// PolicyFile returns a valid policy file with all that was added.
func (i *Importer) PolicyFile() (string, error) {
	if len(i.services) == 0 {
		return "", errors.New("there is no TidbClusterAutoScaler and no VerticalPodAutoscaler: pass the output of kubectl get vpa --all-namespaces -o yaml")
	}
	text := "policies:\n" + i.policies.String()
	if i.hasVPA {
		text += withoutVPA
	}
	if _, err := policy.Parse("imported policies", []byte(text)); err != nil {
		return "", err
	}
	return text, nil
}
