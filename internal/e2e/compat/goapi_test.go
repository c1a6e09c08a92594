package compat

import (
	"cmp"
	"go/types"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

const module = "github.com/tidemark-project/tidemark"

var (
	// changedType matches a line of apidiff: the package if a module is compared, the old type and the new type.
	changedType = regexp.MustCompile(`^(?:\.(/\S*?)\.)?[\w(*).]+: changed from (.+) to (.+)$`)
	// typeName matches a word of a type. If that names a type in another package of the module, it has the package.
	typeName = regexp.MustCompile(`(?:(` + regexp.QuoteMeta(module) + `[\w/]*)\.)?(\w+)`)
)

// move is a type with its package in a release and its package now.
type move struct{ from, to, name string }

// findMoves returns the moves that explain a line of apidiff, and false if anything else has changed. The line is about the given
// packages, unless it names one.
func findMoves(line, oldPackage, newPackage string) (moves []move, ok bool) {
	match := changedType.FindStringSubmatch(line)
	if match == nil || typeName.ReplaceAllString(match[2], "$2") != typeName.ReplaceAllString(match[3], "$2") {
		return nil, false
	}
	after := typeName.FindAllStringSubmatch(match[3], -1)
	for i, before := range typeName.FindAllStringSubmatch(match[2], -1) {
		if before[1] != after[i][1] {
			moves = append(moves, move{cmp.Or(before[1], oldPackage+match[1]), cmp.Or(after[i][1], newPackage+match[1]), before[2]})
		}
	}
	return moves, true
}

// goAPI is what other modules can use of a build.
type goAPI struct {
	public   *apidiff.Module
	packages map[string]*types.Package // by path, the internal ones too
	exposed  map[typeID]bool           // the types that public packages declare or lead to
}

type typeID struct{ path, name string }

func loadAPI(t *testing.T, b build) *goAPI {
	loaded, err := packages.Load(&packages.Config{Context: t.Context(), Dir: b.sources, Mode: packages.NeedName | packages.NeedTypes}, "./...")
	require.NoError(t, err)
	require.Zero(t, packages.PrintErrors(loaded))
	api := &goAPI{public: &apidiff.Module{Path: module}, packages: map[string]*types.Package{}, exposed: map[typeID]bool{}}
	for _, p := range loaded {
		api.packages[p.PkgPath] = p.Types
		if isInternal(p.PkgPath) {
			continue
		}
		api.public.Packages = append(api.public.Packages, p.Types)
		for _, name := range p.Types.Scope().Names() {
			api.exposeObject(p.Types.Scope().Lookup(name))
		}
	}
	require.NotEmpty(t, api.exposed)
	return api
}

func isInternal(path string) bool { return strings.Contains(path+"/", "/internal/") }

func (api *goAPI) exposeObject(object types.Object) {
	if field, ok := object.(*types.Var); object.Exported() || ok && field.Embedded() {
		api.expose(object.Type())
	}
}

// expose notes the types of the module that a caller can reach from a type.
func (api *goAPI) expose(reached types.Type) {
	switch reached := types.Unalias(reached).(type) {
	case *types.Named:
		for argument := range reached.TypeArgs().Types() {
			api.expose(argument)
		}
		owner := reached.Obj().Pkg() // nil for error
		if owner == nil || !strings.HasPrefix(owner.Path(), module) {
			return
		}
		id := typeID{owner.Path(), reached.Obj().Name()}
		if api.exposed[id] {
			return
		}
		api.exposed[id] = true
		api.expose(reached.Underlying())
		for method := range reached.Methods() {
			api.exposeObject(method)
		}
	case *types.Struct:
		for field := range reached.Fields() {
			api.exposeObject(field)
		}
	case *types.Interface:
		for method := range reached.Methods() {
			api.exposeObject(method)
		}
	case *types.Signature:
		api.expose(reached.Params())
		api.expose(reached.Results())
	case *types.Tuple:
		for variable := range reached.Variables() {
			api.expose(variable.Type())
		}
	case *types.Map:
		api.expose(reached.Key())
		api.expose(reached.Elem())
	case interface{ Elem() types.Type }:
		api.expose(reached.Elem())
	}
}

// breakingChanges returns the changes that break a program which was written against a release.
//
// apidiff does not look into the types of another package, so each internal type that a public package exposes is compared on its
// own. If a type has moved, apidiff reports every signature that mentions it, although callers still compile. Such a type is compared
// with the type of the same name in its new package.
func breakingChanges(released, current *goAPI) (breaking []string) {
	var moves []move
	for old := range released.exposed {
		for now := range current.exposed {
			hasMoved := old.name == now.name && !current.exposed[old] && !released.exposed[now] && isInternal(now.path)
			if hasMoved || old == now && isInternal(old.path) {
				moves = append(moves, move{old.path, now.path, old.name})
			}
		}
	}
	check := func(change apidiff.Change, from, to string) {
		if change.Compatible {
			return
		}
		found, ok := findMoves(change.Message, from, to)
		if !ok {
			breaking = append(breaking, from+": "+change.Message)
		}
		for _, m := range found {
			if !slices.Contains(moves, m) {
				moves = append(moves, m)
			}
		}
	}
	for _, change := range apidiff.ModuleChanges(released.public, current.public).Changes {
		check(change, module, module)
	}
	for i := 0; i < len(moves); i++ { // A moved type may mention others.
		m := moves[i]
		aboutIt := regexp.MustCompile(`(^|method set of )[(*]*` + m.name + `\b`)
		for _, change := range apidiff.Changes(released.packages[m.from], current.packages[m.to]).Changes {
			if aboutIt.MatchString(change.Message) {
				check(change, m.from, m.to)
			}
		}
	}
	return breaking
}

func TestGoAPIIsCompatible(t *testing.T) {
	compare(t, loadAPI, func(t *testing.T, released, current *goAPI) { assert.Empty(t, breakingChanges(released, current)) })
}

func TestInternalTypesCountOnlyIfAPublicPackageExposesThem(t *testing.T) {
	const public = `package storage; import "` + module + `/internal/model"; type Service = model.Service`
	const internal = `package model
		type Service struct { Name string; Parts map[string][]*Part; cache Cache }
		func (*Service) Owner() (o Owner) { return o }
		type Part struct { Bytes int64 }
		type Owner struct { Team string }
		type Cache struct { Hits int }
		func Helper() {}`
	load := func(t *testing.T, edits ...string) *goAPI {
		edit, sources := strings.NewReplacer(edits...).Replace, t.TempDir()
		require.NoError(t, os.CopyFS(sources, fstest.MapFS{
			"go.mod":                    {Data: []byte("module " + module + "\ngo 1.26")},
			"storage/a.go":              {Data: []byte(edit(public))},
			edit("internal/model/a.go"): {Data: []byte(edit(internal))},
		}))
		return loadAPI(t, build{sources: sources})
	}
	released := load(t)
	for name, test := range map[string]struct {
		edits []string
		want  string
	}{
		"changed field":     {[]string{"Name string", "Name int"}, "Service.Name: changed"},
		"removed method":    {[]string{"Owner()", "owner()"}, "Owner: removed"},
		"field of a field":  {[]string{"Bytes", "Size"}, "Part.Bytes: removed"},
		"field of a result": {[]string{"Team", "Group"}, "Owner.Team: removed"},
		"moved and changed": {[]string{"model", "rows", "Bytes", "Size"}, "Part.Bytes: removed"},
		"moved":             {[]string{"model", "rows"}, "^$"},
		"added field":       {[]string{"Name string", "Name, Kind string"}, "^$"},
		"not exposed":       {[]string{"Hits", "Misses", "Helper", "Other"}, "^$"},
	} {
		t.Run(name, func(t *testing.T) {
			assert.Regexp(t, test.want, strings.Join(breakingChanges(released, load(t, test.edits...)), "\n"))
		})
	}
}

func TestOnlyAMoveExcusesAChangedType(t *testing.T) {
	const before, after = module + "/internal/clickhouse", module + "/internal/model"
	moves, ok := findMoves("./server.Tables.Save: changed from func([]"+before+".Service) error to func([]"+after+".Service) error", module, module)
	assert.True(t, ok)
	assert.Equal(t, []move{{before, after, "Service"}}, moves)
	for _, line := range []string{
		"./server.Tables.Save: changed from func([]" + before + ".Service) to func(" + after + ".Service)",
		"./storage.Service: changed from " + before + ".Service to " + after + ".Row",
		"Service.Name: removed",
	} {
		_, ok := findMoves(line, module, module)
		assert.False(t, ok, line)
	}
}
