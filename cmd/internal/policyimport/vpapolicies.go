package policyimport

import (
	"fmt"
	"slices"
	"strings"
)

// This file prints the policies that `tidemark policy import` has made from VerticalPodAutoscalers. Workloads with the same settings share
// one policy.

// vpaPolicy is the policy for the container of a name, or for all other containers if the name is *. fields is its YAML.
type vpaPolicy struct{ container, fields string }

// withoutVPA is the last policy in the file, for all workloads without a VerticalPodAutoscaler. They would otherwise get the built-in
// policy, whose mode is enforce, so Tidemark would resize workloads that VPA has left alone.
const withoutVPA = `  - name: "without-vpa"
    services: ["*/*"]
    mode: observe-only
`

// vpaPolicies returns one policy for all containers that have the same name and settings. Those for * come last.
func (i *Importer) vpaPolicies() string {
	const mostServices = 1000 // in one list of a policy file
	if len(i.vpas.values) == 0 {
		return ""
	}
	var named, others strings.Builder
	uses := map[string]int{}
	for _, p := range i.vpas.values {
		for services := range slices.Chunk(i.vpas.services[p], mostServices) {
			text, words := &others, []string{services[0]}
			if len(services) > 1 {
				words = append(words, fmt.Sprintf("and-%d-more", len(services)-1))
			}
			if p.container != "*" {
				text, words = &named, append(words, p.container)
			}
			name := policyName(words...)
			uses[name]++
			if uses[name] > 1 { // The names of workloads may have dots.
				name = policyName(name, fmt.Sprint("_", uses[name]))
			}
			fmt.Fprintf(text, "  - name: %q\n    services:%s\n    containers: [%q]\n    include_main: true\n%s", name, yamlList(services), p.container, p.fields)
		}
	}
	return named.String() + others.String() + withoutVPA
}

// yamlList returns what follows the colon of a field of a policy.
func yamlList(items []string) (text string) {
	if len(items) == 1 {
		return fmt.Sprintf(" [%q]", items[0])
	}
	for _, item := range items {
		text += fmt.Sprintf("\n      - %q", item)
	}
	return text
}
