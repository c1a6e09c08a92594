// Package policyimport turns the manifests of other autoscalers into policies.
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

	policies strings.Builder // those of TiDB
	services map[string]bool
	vpas     merged[vpaPolicy]
	notes    merged[string]
}

// merged lists the services that each value is for, in the order of the values' first use.
type merged[V comparable] struct {
	values   []V
	services map[V][]string
}

// add must be called for one service after the other.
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

// claim reports whether no earlier autoscaler is for a service.
func (i *Importer) claim(service string) bool {
	if i.services == nil {
		i.services = map[string]bool{}
	}
	isNew := !i.services[service]
	i.services[service] = true
	return isNew
}

// Notes returns what a person has to do or know besides. Services with the same note share it.
func (i *Importer) Notes() (notes []string) {
	for _, note := range i.notes.values {
		notes = append(notes, strings.Join(i.notes.services[note], ", ")+": "+note)
	}
	return notes
}

// policyName returns a valid name that begins with some words. One that is too long ends in a checksum instead.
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
	for _, m := range append(top.Items, top) {
		kind := cmp.Or(m.Kind, strings.TrimSuffix(top.Kind, "List")) // The items of the API server's own lists have none.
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
