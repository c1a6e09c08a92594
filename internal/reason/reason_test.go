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

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

const header = `<!-- Generated from internal/reason by: make docs -->

# Reason codes

A recommendation lists its reasons, the most important first. Each has a code for programs and a message for people.
Codes never change, but new ones may be added. Messages may change in any release.
`

func TestManualAndConsoleListEveryCode(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "reason.go", nil, parser.ParseComments)
	require.NoError(t, err)
	page, meanings, resources := header, map[string]map[string]string{}, map[string]string{}
	for _, declaration := range file.Decls {
		group, ok := declaration.(*ast.GenDecl)
		if !ok || group.Tok != token.CONST {
			continue
		}
		title := strings.TrimSuffix(group.Doc.Text(), ".\n")
		page += fmt.Sprintf("\n## %s\n\n| code | meaning |\n|---|---|\n", title)
		meanings[title] = map[string]string{}
		for _, spec := range group.Specs {
			constant := spec.(*ast.ValueSpec)
			code, meaning := strings.Trim(constant.Values[0].(*ast.BasicLit).Value, `"`), strings.TrimSpace(constant.Comment.Text())
			page += fmt.Sprintf("| `%s` | %s |\n", code, meaning)
			meanings[title][code] = strings.ReplaceAll(meaning, "`", "")
			if resource := reason.Resource(code); resource != "" {
				resources[code] = resource
			}
		}
	}
	list, err := json.MarshalIndent(meanings, "", "  ")
	require.NoError(t, err)
	doctest.Generated(t, "docs/reference/reasons.md", page)
	doctest.Generated(t, "console/src/lib/reasons.json", string(list)+"\n")
	list, err = json.MarshalIndent(resources, "", "  ")
	require.NoError(t, err)
	doctest.Generated(t, "console/src/lib/reason-resources.json", string(list)+"\n")
}
