package policyimport

import (
	"fmt"
	"slices"
	"strings"
)

// This file prints the policies that `tidemark policy import` has made from VerticalPodAutoscalers. Workloads with the same settings share
// one policy.

// vpaPolicy has the settings for one container, or for all other containers if container is "*". fields is those settings as YAML.
type vpaPolicy struct{ container, fields string }

// withoutVPA is the last policy in the file, for all workloads without a VerticalPodAutoscaler. They would otherwise get the built-in
// policy, which applies its recommendations, so Tidemark would resize workloads that VPA has left alone.
const withoutVPA = `  - name: "without-vpa"
    services: ["*/*"]
    mode: observe-only
`

// vpaPolicies returns the YAML of one policy for each distinct vpaPolicy. Each policy lists the services (workloads, as namespace/name)
// that share it, and is named after the first of them. For the container proxy of shop/cart and of two other workloads, the name is
// "shop.cart.and-2-more.proxy".
//
// A container gets the first policy that matches. So the policies for named containers come first (named), and those for "*" after them
// (others). include_main makes a policy match a pod's main container too, and not only its sidecars.
func (i *Importer) vpaPolicies() string {
	const mostServices = 1000 // the most that one policy may list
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
			// The words are joined by dots, which a workload's name may contain too. So two policies can end up with the same name.
			if uses[name] > 1 {
				name = policyName(name, fmt.Sprint("_", uses[name]))
			}
			fmt.Fprintf(text, "  - name: %q\n    services:%s\n    containers: [%q]\n    include_main: true\n%s", name, yamlList(services), p.container, p.fields)
		}
	}
	return named.String() + others.String() + withoutVPA
}

// yamlList formats the value of a policy's field as a YAML list: on the same line for one item, and otherwise with a line for each.
func yamlList(items []string) (text string) {
	if len(items) == 1 {
		return fmt.Sprintf(" [%q]", items[0])
	}
	for _, item := range items {
		text += fmt.Sprintf("\n      - %q", item)
	}
	return text
}
