package policy

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/rules/external"
	"github.com/tidemark-project/tidemark/recommender/rules/threshold"
)

// This file reads and checks the field groups of a policy. A group is a set of further replicas beside a service, made from a template that
// may have another size.

const maxTemplates = 20

func groupFields(g *recommender.Groups) yamlfile.Fields {
	template := func(t *recommender.Template) any {
		return yamlfile.Fields{
			{Name: "name", To: (*groupName)(&t.Name)},
			{Name: "cpu", To: (*cpu)(&t.CPUMillis)},
			{Name: "memory", To: (*memory)(&t.MemoryBytes)},
			{Name: "storage", To: (*memory)(&t.StorageBytes)},
			{Name: "max_replicas", To: (*count)(&t.MaxReplicas)},
		}
	}
	return yamlfile.Fields{
		{Name: "templates", To: list[recommender.Template]{to: &g.Templates, value: template}},
		{Name: "scale_out_interval", To: (*duration)(&g.Interval.Up)},
		{Name: "scale_in_interval", To: (*duration)(&g.Interval.Down)},
	}
}

// groupName is the name of a group. It becomes a part of the names of Kubernetes objects, so it has to be a short DNS label.
type groupName string

var validGroupName = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,18}[a-z0-9])?$`)

func (n *groupName) String() string { return string(*n) }

func (n *groupName) Set(text string) error {
	if !validGroupName.MatchString(text) {
		return fmt.Errorf("%.40q is not the name of a group: write up to 20 lower-case letters, digits and dashes, such as high-cpu", text)
	}
	*n = groupName(text)
	return nil
}

// isIdle reports whether a field has no effect on a policy, so that explanations leave it out. Without groups, those are the fields about
// groups. With groups, the service keeps its own CPU and memory, so they are the fields about resizing it. Such a field is no mistake,
// because the defaults may set it for other policies.
func isIdle(p *recommender.Policy, field string) bool {
	if len(p.Groups.Templates) == 0 {
		return strings.HasPrefix(field, "groups.") || field == "rule.threshold.cpu.templates" || field == "rule.threshold.memory.templates"
	}
	top, _, _ := strings.Cut(field, ".")
	return slices.Contains([]string{"catalogue", "memory_per_core", "min_change", "max_change", "cool_down", "page_cache", "memory_setting", "set_missing_requests"}, top) ||
		slices.Contains([]string{"min.cpu", "min.memory", "max.cpu", "max.memory", "mode.cpu", "mode.memory", "rule.threshold.templates"}, field)
}

// checkGroups checks that the templates have distinct names, and that the policy's rule, which is its method of sizing, can size groups.
// c.require reports its message, at the first of the given fields that the policy sets, unless the condition holds.
func (c checker) checkGroups() {
	const field = "groups.templates"
	templates := c.policy.Groups.Templates
	c.require(len(templates) <= maxTemplates, fmt.Sprintf("has too many: write at most %d", maxTemplates), field)
	var names []string
	for i, template := range templates {
		item := fmt.Sprintf("%s[%d]", field, i)
		// A name that could not be read (Wrong) is empty too, but has been reported already.
		c.require(template.Name != "" || c.Places[c.path+"."+item+".name"].Wrong, "has no name: write one such as name: small", item)
		c.require(template.Name == "" || !slices.Contains(names, template.Name), "has the name of another one: give each template its own", item)
		names = append(names, template.Name)
	}
	switch rule := c.policy.Rule.(type) {
	case threshold.Rule:
		c.checkChoice(rule.CPUTemplates, names, "rule.threshold.cpu.templates")
		c.checkChoice(rule.MemoryTemplates, names, "rule.threshold.memory.templates")
		c.require(len(templates) == 0 || len(rule.Templates) == 0, "rule.threshold.templates has no effect beside groups: move those templates to "+field,
			"rule.threshold.templates", field)
	case external.Rule:
		c.require(len(templates) <= 1, "an outside recommender gives the count of one group: write one template", field, "rule")
	default:
		c.require(len(templates) == 0, "only the rules threshold and external can size groups: write rule: threshold, or groups: {templates: []}", field, "rule")
	}
}

// checkChoice checks the templates that the rule threshold is told to add replicas to. Each chosen one must be among the policy's names.
func (c checker) checkChoice(chosen, names []string, field string) {
	for i, name := range chosen {
		remedy := "add it to groups.templates"
		if len(names) > 0 {
			remedy = yamlfile.Suggest(name, names)
		}
		c.require(name == "" || slices.Contains(names, name), fmt.Sprintf("there is no template %q: %s", name, remedy), fmt.Sprintf("%s[%d]", field, i), "groups.templates")
	}
}
