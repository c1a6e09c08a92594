package policyimport

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
	strictjson "sigs.k8s.io/json"

	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file imports the TiDB operator's TidbClusterAutoScaler, which the operator last had in its release 1.6.1. That autoscaler adds
// groups of replicas beside the cluster's own TiKV or TiDB pods, and each group can have another size.
//
// TiKV and TiDB (the components) each become one policy, which is an entry of Tidemark's policy file. The policy's rule says when replicas
// are added: by a CPU threshold (convertRules), or as an external recommender says (convertExternal). Each entry of the autoscaler's
// resources is one size of replica, and becomes a template in the policy's field groups.
//
// The YAML is put together as text. For TiKV in the cluster prod/orders, with a max_threshold of 0.8 and one size, it is:
//
//	policies:
//	  - name: "prod.orders-tikv"
//	    services: ["prod/orders-tikv"]
//	    mode: {replicas: enforce}
//	    rule:
//	      threshold:
//	        cpu: {max: 80%, min: 10%}
//	    groups:
//	      templates:
//	        - {name: "large", cpu: 8, max_replicas: 3}
//	      scale_out_interval: 300s
//	      scale_in_interval: 500s

type spec struct {
	Cluster struct {
		reference
		ClusterDomain string `json:"clusterDomain"`
	} `json:"cluster"`
	TiKV *component `json:"tikv"`
	TiDB *component `json:"tidb"`
}

type reference struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
}

type component struct {
	Rules map[string]struct {
		Max       float64  `json:"max_threshold"`
		Min       *float64 `json:"min_threshold"`
		Templates []string `json:"resource_types"`
	} `json:"rules"`
	Resources map[string]template `json:"resources"`
	ScaleOut  *uint32             `json:"scaleOutIntervalSeconds"`
	ScaleIn   *uint32             `json:"scaleInIntervalSeconds"`
	External  *struct {
		MaxReplicas int32 `json:"maxReplicas"`
		Endpoint    struct {
			Host      string             `json:"host"`
			Port      intstr.IntOrString `json:"port"`
			Path      string             `json:"path"`
			TLSSecret *reference         `json:"tlsSecret"`
		} `json:"endpoint"`
	} `json:"external"`
}

type template struct {
	CPU     json.RawMessage `json:"cpu"`
	Memory  json.RawMessage `json:"memory"`
	Storage json.RawMessage `json:"storage"`
	Count   *int32          `json:"count"`
}

func (i *Importer) addTiDB(m manifest) error {
	var s spec
	if len(m.Spec) == 0 {
		return errors.New("it has no spec")
	}
	unknown, err := strictjson.UnmarshalStrict(m.Spec, &s)
	if err != nil {
		return fmt.Errorf("spec: %w", err)
	}
	if len(unknown) > 0 {
		return fmt.Errorf("spec: %w: write the fields of the operator's releases 1.2 to 1.6.1", unknown[0])
	}
	namespace := cmp.Or(s.Cluster.Namespace, m.Metadata.Namespace, i.Namespace)
	if len(validation.IsDNS1123Subdomain(s.Cluster.Name)) > 0 || len(validation.IsDNS1123Label(namespace)) > 0 {
		return fmt.Errorf("spec.cluster is %.80q: write the name and namespace of a TidbCluster", namespace+"/"+s.Cluster.Name)
	}
	if s.TiKV == nil && s.TiDB == nil {
		return errors.New("it scales nothing: write spec.tikv, spec.tidb or both")
	}
	components := map[string]*component{"tikv": s.TiKV, "tidb": s.TiDB}
	for _, name := range []string{"tikv", "tidb"} {
		if components[name] == nil {
			continue
		}
		if err := i.addComponent(namespace+"/"+s.Cluster.Name+"-"+name, components[name]); err != nil {
			return fmt.Errorf("spec.%s.%w", name, err)
		}
	}
	return nil
}

// addComponent adds the policy for TiKV or TiDB. Its errors begin with the name of a field, so that the caller can prepend the path.
func (i *Importer) addComponent(service string, c *component) error {
	if !i.claim(service) {
		return fmt.Errorf("rules: another autoscaler is for %s too: import one of them", service)
	}
	convert := i.convertRules
	if c.External != nil {
		convert = i.convertExternal
	}
	rule, templates, err := convert(service, c)
	if err != nil {
		return err
	}
	fmt.Fprintf(&i.policies, "  - name: %q\n    services: [%q]\n    mode: {replicas: enforce}\n    rule:%s\n    groups:\n      templates:\n", policyName(service), service, rule)
	for _, template := range templates {
		fmt.Fprintf(&i.policies, "        - {%s}\n", template)
	}
	// An interval that the autoscaler leaves out gets the operator's default.
	fmt.Fprintf(&i.policies, "      scale_out_interval: %ds\n      scale_in_interval: %ds\n", *cmp.Or(c.ScaleOut, new(uint32(300))), *cmp.Or(c.ScaleIn, new(uint32(500))))
	return nil
}

// convertExternal converts a component that asks an HTTP endpoint for its replicas. It returns the YAML that follows "rule:", and the YAML
// fields of each template. A separate command has to poll the endpoint, which a note tells the user.
func (i *Importer) convertExternal(service string, c *component) (rule string, templates []string, err error) {
	endpoint := c.External.Endpoint
	if c.External.MaxReplicas <= 0 {
		return "", nil, fmt.Errorf("external.maxReplicas is %d: write how many replicas may be added", c.External.MaxReplicas)
	}
	address := url.URL{Scheme: "http", Host: net.JoinHostPort(endpoint.Host, endpoint.Port.String()), Path: endpoint.Path}
	tls := ""
	if secret := endpoint.TLSSecret; secret != nil {
		address.Scheme = "https"
		tls = fmt.Sprintf(" --external-http-config FILE, whose tls_config names ca.crt, tls.crt and tls.key of the Secret %s/%s", secret.Namespace, secret.Name)
	}
	i.notes.add(fmt.Sprintf("it also needs tidemark source external %s --tidb --url %s%s", service, &address, tls), service)
	return " external", []string{fmt.Sprintf("name: external, max_replicas: %d", c.External.MaxReplicas)}, nil
}

// convertRules converts a component that scales by CPU thresholds. It returns the YAML that follows "rule:", and the YAML fields of each
// template.
func (i *Importer) convertRules(service string, c *component) (rule string, templates []string, err error) {
	for _, name := range slices.Sorted(maps.Keys(c.Rules)) {
		if name != "cpu" {
			return "", nil, fmt.Errorf("rules has %.40q, which the operator did not accept either: write only cpu", name)
		}
	}
	cpu, ok := c.Rules["cpu"]
	low := *cmp.Or(cpu.Min, new(0.1))
	if !ok || cpu.Max > 1 || low < 0 || low >= cpu.Max {
		return "", nil, errors.New("rules.cpu: write a max_threshold up to 1, and a min_threshold (0.1 by default) below it")
	}
	rule = fmt.Sprintf("\n      threshold:\n        cpu: {max: %s, min: %s}", percent(cpu.Max), percent(low))
	if len(c.Resources) == 0 {
		return rule, []string{"name: default"}, nil // any number of replicas, as large as the cluster's own
	}
	chosen := cpu.Templates
	if len(chosen) == 0 {
		chosen = slices.Sorted(maps.Keys(c.Resources))
	}
	var names []string
	for _, original := range chosen {
		t, ok := c.Resources[original]
		if !ok {
			return "", nil, fmt.Errorf("rules.cpu.resource_types has %.40q: write names from resources", original)
		}
		if t.Count != nil && *t.Count <= 0 {
			i.notes.add(fmt.Sprintf("%.40q is left out, as its count is 0", original), service)
			continue
		}
		fields, err := t.fields()
		if err != nil {
			return "", nil, fmt.Errorf("resources.%.40s.%w", original, err)
		}
		names = append(names, groupName(original, names))
		templates = append(templates, fmt.Sprintf("name: %q%s", names[len(names)-1], fields))
	}
	if len(templates) == 0 {
		return "", nil, errors.New("resources: none of them may have a replica: raise a count")
	}
	return rule, templates, nil
}

// percent formats a share such as 0.8 as "80%". It rounds to four decimals, to hide the error of floating-point numbers.
func percent(share float64) string {
	return strconv.FormatFloat(math.Round(share*1e6)/1e4, 'f', -1, 64) + "%"
}

// fields returns the YAML that follows the name of a template, such as ", cpu: 2, max_replicas: 3". Its errors begin with the name of a
// field.
func (t template) fields() (text string, err error) {
	for _, field := range []struct {
		name   string
		value  json.RawMessage
		parse  func(string) (int64, error)
		format func(int64) string
	}{
		{"cpu", t.CPU, size.ParseCPU, policy.FormatCPU},
		{"memory", t.Memory, size.ParseMemory, size.FormatMemory},
		{"storage", t.Storage, size.ParseMemory, size.FormatMemory},
	} {
		amount, err := field.parse(cmp.Or(strings.Trim(string(field.value), `"`), "0"))
		if err != nil {
			return "", fmt.Errorf("%s: %w", field.name, err)
		}
		if amount > 0 {
			text += ", " + field.name + ": " + field.format(amount)
		}
	}
	if t.Count != nil {
		text += fmt.Sprintf(", max_replicas: %d", *t.Count)
	}
	return text, nil
}

var notInNames = regexp.MustCompile(`[^a-z0-9]+`)

// groupName returns a name that Kubernetes allows, and that is not taken.
func groupName(original string, taken []string) string {
	const longest = 17 // A group's name has at most 20 characters, which leaves room for a suffix such as "-2".
	stem := notInNames.ReplaceAllString(strings.ToLower(original), "-")
	stem = cmp.Or(strings.Trim(stem[:min(len(stem), longest)], "-"), "group")
	name := stem
	for number := 2; slices.Contains(taken, name); number++ {
		name = fmt.Sprintf("%s-%d", stem, number)
	}
	return name
}
