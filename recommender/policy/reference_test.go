package policy

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

func TestReferenceListsEveryProfileAndField(t *testing.T) {
	page := "<!-- Generated from recommender/policy by: make docs -->\n\n# Policy fields\n\n" +
		"[Policies](../guides/policies.md) explains which policy a service gets, and [sizing](../concepts/sizing.md) what the parameters do.\n\n" +
		"## Profiles\n\n| Profile | Rule | Parameters |\n|---|---|---|\n"
	for _, profile := range profiles {
		name, fields, _ := parameters(profile.rule)
		var values []string
		for _, field := range leaves("", fields) {
			values = append(values, fmt.Sprintf("`%s: %v`", field.Name, field.To))
		}
		page += fmt.Sprintf("| `%s` | `%s` | %s |\n", profile.name, name, strings.Join(values, ", "))
	}
	_, fields, _ := strings.Cut(Example, "\n\n")
	page += "\n## All fields\n\nThe values under `defaults` are the built-in ones. `tidemark policy init` prints this file with its settings commented out.\n\n" +
		"```yaml\n" + regexp.MustCompile(`(?m)^( *)#([^ \n])`).ReplaceAllString(fields, "$1$2") + "```\n"
	doctest.Generated(t, "docs/reference/policy-fields.md", page)
}
