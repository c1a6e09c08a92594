package reason_test

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

const header = `<!-- Generated from recommender/reason by: make docs -->

# Reason codes

A recommendation lists its reasons, the most important first. Each has a code for programs and a message for people.
Codes never change, but new ones may be added. Messages may change in any release.
`

func TestManualAndConsoleListEveryCode(t *testing.T) {
	page, meanings := header, map[string]map[string]string{}
	floors := doctest.Read(t, "docs/reference/floors.md")
	for _, group := range reason.Groups {
		var ofFloors []string
		page += fmt.Sprintf("\n## %s\n\n| code | meaning |\n|---|---|\n", group.Title)
		meanings[group.Title] = map[string]string{}
		for _, code := range group.Codes {
			meanings[group.Title][code.Name] = strings.ReplaceAll(code.Meaning, "`", "")
			// The floor of UP_ONLY is for sidecars, and leaves out the mode of that name.
			if strings.Contains(floors, "| `"+code.Name+"` |") && code.Name != reason.UpOnly {
				ofFloors = append(ofFloors, "`"+code.Name+"`")
				continue
			}
			page += fmt.Sprintf("| `%s` | %s |\n", code.Name, code.Meaning)
		}
		if len(ofFloors) > 0 {
			page += "\n[The floors](floors.md) explain " + strings.Join(ofFloors, ", ") + ".\n"
		}
	}
	list, err := json.MarshalIndent(meanings, "", "  ")
	require.NoError(t, err)
	doctest.Generated(t, "docs/reference/reasons.md", page)
	doctest.Generated(t, "console/src/lib/reasons.json", string(list)+"\n")
}

func TestEachCodeIsDescribedOnce(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "reason.go", nil, 0)
	require.NoError(t, err)
	var declared, described []string
	for node := range ast.Preorder(file) {
		if literal, ok := node.(*ast.BasicLit); ok {
			declared = append(declared, strings.Trim(literal.Value, `"`))
		}
	}
	for _, group := range reason.Groups {
		for _, code := range group.Codes {
			described = append(described, code.Name)
		}
	}
	require.Equal(t, declared, described)
}

func TestWhatHoldsAChangeBackIsAWait(t *testing.T) {
	for _, group := range reason.Groups {
		for _, code := range group.Codes {
			if code.Name == reason.NoAgent {
				continue // Its target stands.
			}
			if group.Title == "Why a change waits" || strings.Contains(code.Meaning, "holds ") {
				require.True(t, reason.IsWait(code.Name), code.Name)
			}
		}
	}
}
