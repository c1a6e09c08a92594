// Command audit fails if a Go test of the repository has run in no suite.
//
//	audit RESULTS [SUITE...]
//
// RESULTS has a folder for each suite that has run, with the output of go test -json. The suites after it were left out on purpose,
// which excuses the tests that belong to them: those that name the suite with testenv.Only, and those in the suite's own folder.
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"log"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/testenv"
)

// All modules of the repository are named after their folder.
const module = "github.com/tidemark-project/tidemark"

func main() {
	log.SetFlags(0)
	if len(os.Args) < 2 {
		log.Fatal("usage: audit RESULTS [SUITE...]")
	}
	if err := audit(os.Stdout, os.DirFS("."), os.DirFS(os.Args[1]), os.Args[2:]); err != nil {
		log.Fatal(err)
	}
}

type testID struct{ Package, Test string }

// record is what all suites together say about a test.
type record struct {
	hasRun             bool
	suite, unsupported string
}

func audit(out io.Writer, sources, results fs.FS, leftOut []string) error {
	records, err := findTests(sources)
	if err != nil {
		return err
	}
	files, err := fs.Glob(results, "*/*.json")
	if err != nil {
		return err
	}
	for _, file := range files {
		if err := readResults(results, file, records); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
	}
	var lost, unsupported []string
	ran, excused := 0, 0
	for id, r := range records {
		name := strings.TrimPrefix(id.Package, module+"/") + " " + id.Test
		switch {
		case r.hasRun:
			ran++
		case slices.Contains(leftOut, cmp.Or(r.suite, suiteOfFolder(id.Package))):
			excused++
		case r.unsupported != "":
			unsupported = append(unsupported, name+": "+r.unsupported)
		default:
			lost = append(lost, name)
		}
	}
	fmt.Fprintf(out, "%d tests and subtests have run, and %d belong to suites that were left out\n", ran, excused)
	for _, line := range slices.Sorted(slices.Values(unsupported)) {
		fmt.Fprintln(out, "cannot run on this machine:", line)
	}
	if len(lost) > 0 {
		slices.Sort(lost)
		return fmt.Errorf("these tests have run in no suite: give each one in internal/testenv/suites.mk and .ci/run\n  %s", strings.Join(lost, "\n  "))
	}
	return nil
}

// suiteOfFolder returns the suite that runs a whole package, or "" if the package is tested with the rest of the main module.
func suiteOfFolder(pkg string) string {
	folder := strings.TrimPrefix(pkg, module+"/")
	if suite, ok := strings.CutPrefix(folder, "internal/e2e/"); ok {
		return suite
	}
	if folder == "deploy/image" {
		return "image"
	}
	if strings.HasPrefix(folder+"/", "bench/") {
		return "bench"
	}
	return ""
}

var testName = regexp.MustCompile(`^(Test|Fuzz)($|[^a-z])`)

// findTests reads the sources, so it also finds the tests of packages and modules that no suite names.
func findTests(sources fs.FS) (map[testID]*record, error) {
	records := map[testID]*record{}
	err := fs.WalkDir(sources, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", ".tools", "build", "node_modules", "testdata"}, entry.Name()):
			return fs.SkipDir
		case !strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(sources, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, declaration := range file.Decls {
			if f, ok := declaration.(*ast.FuncDecl); ok && f.Recv == nil && f.Name.Name != "TestMain" && testName.MatchString(f.Name.Name) {
				records[testID{path.Join(module, path.Dir(name)), f.Name.Name}] = &record{}
			}
		}
		return nil
	})
	return records, err
}

func readResults(results fs.FS, name string, records map[testID]*record) error {
	file, err := results.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	for events := json.NewDecoder(file); events.More(); {
		var event struct {
			testID
			Action, Key, Value string
		}
		if err := events.Decode(&event); err != nil {
			return err
		}
		isSeed := strings.HasPrefix(event.Test, "Fuzz") && strings.Contains(event.Test, "/") // A fuzz target may skip inputs.
		if event.Test == "" || isSeed {
			continue
		}
		r := cmp.Or(records[event.testID], &record{})
		records[event.testID] = r
		switch {
		case event.Action == "pass", event.Action == "fail":
			r.hasRun = true
		case event.Action == "attr" && event.Key == testenv.SuiteAttr:
			r.suite = event.Value
		case event.Action == "attr" && event.Key == testenv.UnsupportedAttr:
			r.unsupported = event.Value
		}
	}
	return nil
}
