// Package policyimport implements `tidemark policy import`. It turns VerticalPodAutoscalers and TidbClusterAutoScalers into a policy file,
// which has the settings by which Tidemark sizes services. Here a service is a workload, named namespace/name. A setting that has no
// equivalent becomes a note, which is a line of text for the user.
package policyimport

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubeyaml "k8s.io/apimachinery/pkg/util/yaml"
	strictjson "sigs.k8s.io/json"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/recommender/policy"
)

type manifest struct {
	Kind     string            `json:"kind"`
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     json.RawMessage   `json:"spec"`
	Items    []manifest        `json:"items"` // of a list, as kubectl prints one
}

// Importer collects the policies of several manifests.
type Importer struct {
	Namespace string // of manifests that name none

	policies strings.Builder   // the YAML of the policies for TidbClusterAutoScalers
	services map[string]bool   // the services for which an autoscaler has been added
	vpas     merged[vpaPolicy] // the settings from VerticalPodAutoscalers; services with equal settings share a policy
	notes    merged[string]
}

// merged groups services by a value that they share, such as a note. It keeps the values in the order of their first use.
type merged[V comparable] struct {
	values   []V
	services map[V][]string
}

// add records that a value applies to a service. All calls for one service must come before those for the next, because add only compares
// with the last service to avoid duplicates.
func (m *merged[V]) add(value V, service string) {
	if m.services == nil {
		m.services = map[V][]string{}
	}
	services := m.services[value]
	if len(services) == 0 {
		m.values = append(m.values, value)
	}
	if len(services) == 0 || services[len(services)-1] != service {
		m.services[value] = append(services, service)
	}
}

// claim records that an autoscaler is for a service. It returns false if an earlier autoscaler was for that service too.
func (i *Importer) claim(service string) bool {
	if i.services == nil {
		i.services = map[string]bool{}
	}
	isNew := !i.services[service]
	i.services[service] = true
	return isNew
}

// Notes returns what the user has to do or know apart from the policy file. Each note begins with the services that it is about.
func (i *Importer) Notes() (notes []string) {
	for _, note := range i.notes.values {
		notes = append(notes, strings.Join(i.notes.services[note], ", ")+": "+note)
	}
	return notes
}

// policyName joins words to a valid name for a policy. A name that would be too long is cut, and ends in a checksum.
func policyName(words ...string) string {
	const longest, checksumLength = 63, len("-01234567")
	name := strings.ReplaceAll(strings.Join(words, "."), "/", ".")
	if len(name) <= longest {
		return name
	}
	return fmt.Sprintf("%s-%08x", name[:longest-checksumLength], crc32.ChecksumIEEE([]byte(name)))
}

// Add imports the autoscalers among the documents of a file. It skips other kinds.
func (i *Importer) Add(data []byte) error {
	documents := kubeyaml.NewYAMLReader(bufio.NewReader(bytes.NewReader(data)))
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
	// The document is either a list or a single object, so both its items and the document itself are tried.
	for _, m := range append(top.Items, top) {
		kind := cmp.Or(m.Kind, strings.TrimSuffix(top.Kind, "List")) // In a list from the API server, the items have no kind.
		var err error
		switch kind {
		case "VerticalPodAutoscaler":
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
	text := "policies:\n" + i.policies.String() + i.vpaPolicies()
	if _, err := policy.Parse("imported policies", []byte(text), ""); err != nil {
		return "", err
	}
	return text, nil
}
