package compat

import (
	"bytes"
	"encoding/json"
	"go/parser"
	"go/token"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// promised are the packages that the manual and its examples show.
var promised = []string{
	"clients/agent", "clients/tidemark", "proto/tidemark/v1", "server", "server/servertest",
	"sources", "sources/kubernetes", "storage", "storage/embedded",
}

func TestPackagesThatAreNotPromisedSayThatTheyMayChange(t *testing.T) {
	_, current := builds(t)
	command := exec.CommandContext(t.Context(), "go", "list", "-find", "-json=ImportPath,Name,Dir,GoFiles", "./...")
	command.Dir = current.sources
	out, err := command.Output()
	require.NoError(t, err)
	var importable []string
	for packages := json.NewDecoder(bytes.NewReader(out)); packages.More(); {
		var p struct {
			ImportPath, Name, Dir string
			GoFiles               []string
		}
		require.NoError(t, packages.Decode(&p))
		folder := strings.TrimPrefix(p.ImportPath, "github.com/tidemark-project/tidemark/")
		if p.Name == "main" || slices.Contains(strings.Split(folder, "/"), "internal") {
			continue
		}
		importable = append(importable, folder)
		var comment []string
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.PackageClauseOnly|parser.ParseComments)
			require.NoError(t, err)
			comment = append(comment, strings.Fields(file.Doc.Text())...)
		}
		mayChange := strings.Contains(strings.Join(comment, " "), "may change in any release")
		assert.Equal(t, !slices.Contains(promised, folder), mayChange, `whether the comment of %s says "may change in any release"`, folder)
	}
	require.Subset(t, importable, promised)
}
