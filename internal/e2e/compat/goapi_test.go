package compat

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

const module = "github.com/tidemark-project/tidemark"

// changedType matches a line of apidiff: package, name, old type and new type.
var changedType = regexp.MustCompile(`^- \.(\S+)\.(\w+): changed from (.+) to (.+)\n`)

func TestGoAPIIsCompatible(t *testing.T) {
	since(t, first, func(t *testing.T, released, current build) {
		apidiff := func(mode, from, to string) string {
			const tool = "apidiff"
			exported := filepath.Join(t.TempDir(), "api")
			released.tool(t, tool, mode, "-w", exported, from)
			return current.tool(t, tool, mode, "-incompatible", exported, to)
		}
		// apidiff does not follow an alias into another package. It reports the type and every signature that mentions it, although
		// callers still compile. So a type that has moved is compared with its new package.
		moved := map[[2]string][]string{} // names by old and new package
		for line := range strings.Lines(apidiff("-m", module, module)) {
			match := changedType.FindStringSubmatch(line)
			if match == nil {
				t.Error(line)
				continue
			}
			name, from, to := match[2], match[3], match[4]
			if home, ok := strings.CutSuffix(to, "."+name); ok && from == name {
				packages := [2]string{module + match[1], home}
				moved[packages] = append(moved[packages], name)
			} else if from != to {
				t.Error(line)
			}
		}
		for packages, names := range moved {
			aboutThem := regexp.MustCompile(`(?m)^- [(*]*(` + strings.Join(names, "|") + `)\b.*`)
			assert.Empty(t, aboutThem.FindAllString(apidiff("-m=false", packages[0], packages[1]), -1), packages[1])
		}
	})
}
