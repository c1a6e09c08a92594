package sdk

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

const module = "github.com/tidemark-project/tidemark/"

func TestInternalTypesInTheAPIHavePublicNames(t *testing.T) {
	testenv.Only(t, "sdk")
	reached, aliased := reachable{}, map[*types.TypeName]bool{}
	for _, pkg := range publicPackages(t) {
		for _, name := range pkg.Scope().Names() {
			object := pkg.Scope().Lookup(name)
			reached.addObject(object, pkg.Path())
			_, isType := object.(*types.TypeName)
			if named, ok := types.Unalias(object.Type()).(*types.Named); ok && isType && object.Exported() {
				aliased[named.Obj()] = true
			}
		}
	}
	checked := 0
	for name, path := range reached {
		if isInternal(name.Pkg().Path()) {
			checked++
			assert.True(t, aliased[name], "%s exposes %s, which needs a public alias", path, name.Type())
		}
	}
	require.Positive(t, checked, "the rows of package storage are internal types")
}

func isInternal(path string) bool { return strings.Contains(path+"/", "/internal/") }

// publicPackages returns the packages that another module can import.
func publicPackages(t *testing.T) []*types.Package {
	t.Helper()
	list := project(doctest.Path(".")).shell(t, `go list -export -f '{{.ImportPath}} {{.Export}}' \
		$(go list -f '{{if ne .Name "main"}}{{.ImportPath}}{{end}}' ./... | grep -v /internal/)`)
	list.Stderr = t.Output()
	output, err := list.Output()
	require.NoError(t, err)

	files := map[string]string{}
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	var packages []*types.Package
	for line := range strings.Lines(string(output)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
		pkg, err := compiled.Import(path)
		require.NoError(t, err)
		packages = append(packages, pkg)
	}
	return packages
}

// reachable holds the module's types that a user can come across, each with a path that leads to it.
type reachable map[*types.TypeName]string

func (r reachable) addObject(object types.Object, path string) {
	variable, ok := object.(*types.Var)
	if object.Exported() || ok && variable.Embedded() {
		r.add(object.Type(), path+"."+object.Name())
	}
}

func (r reachable) add(t types.Type, path string) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		for argument := range t.TypeArgs().Types() {
			r.add(argument, path)
		}
		name := t.Obj()
		if r[name] != "" || name.Pkg() == nil || !strings.HasPrefix(name.Pkg().Path(), module) {
			return
		}
		r[name] = path
		r.add(t.Underlying(), path)
		for method := range t.Methods() {
			r.addObject(method, path)
		}
	case *types.Struct:
		for field := range t.Fields() {
			r.addObject(field, path)
		}
	case *types.Interface:
		for method := range t.Methods() {
			r.addObject(method, path)
		}
	case *types.Signature:
		r.add(t.Params(), path)
		r.add(t.Results(), path)
	case *types.Tuple:
		for variable := range t.Variables() {
			r.add(variable.Type(), path)
		}
	case *types.Map:
		r.add(t.Key(), path)
		r.add(t.Elem(), path)
	case interface{ Elem() types.Type }: // pointer, slice, array or channel
		r.add(t.Elem(), path)
	}
}
