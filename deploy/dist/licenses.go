package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/ClickHouse/ch-go"
	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/storage/engine"
)

const preface = `Third-party software in Tidemark

libchdb.so is an unmodified build of chDB, which is based on ClickHouse. Both are under the Apache License 2.0 (see LICENSE).
Their source, with that of their libraries, is at https://github.com/chdb-io/chdb-core. The entries for libchdb.so are the
engine's own list, system.licenses. It names some libraries under the LGPL, and not every build contains all of them.
`

var licenseFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|patents)([-_.]\w+)?$`)

// licenses maps each text to the components that have it, so that it is printed once.
type licenses map[string][]string

func (l licenses) add(component, text string) {
	text = strings.Trim(text, "\r\n")
	if !slices.Contains(l[text], component) {
		l[text] = append(l[text], component)
		slices.Sort(l[text])
	}
}

func (l licenses) addFile(component, path string) error {
	text, err := os.ReadFile(path)
	if err == nil {
		l.add(component, string(text))
	}
	return err
}

func writeLicenses(out io.Writer, platform string) error {
	l := licenses{}
	err := errors.Join(l.addModules(platform), l.addEngine(),
		l.addFile("console", "server/internal/console/dist/assets/licenses.txt"),
		l.addFile("backtest report: uPlot", "recommender/backtest/html/uplot/LICENSE"))
	if err != nil {
		return err
	}
	fmt.Fprint(out, preface)
	byComponent := func(a, b string) int { return strings.Compare(l[a][0]+a, l[b][0]+b) }
	for _, text := range slices.SortedFunc(maps.Keys(l), byComponent) {
		fmt.Fprintf(out, "\n%s\n%s\n%[1]s\n\n%[3]s\n", strings.Repeat("=", 80), strings.Join(l[text], "\n"), text)
	}
	return nil
}

// addModules adds the license files of each package in the program, from its directory up to the root of its module.
func (l licenses) addModules(platform string) error {
	const format = "{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}}\t{{.Dir}}\t{{$.Dir}}{{end}}{{end}}"
	goos, goarch, _ := strings.Cut(platform, "_")
	list := exec.Command("go", "list", "-deps", "-f", format, "./cmd/tidemark")
	list.Env, list.Stderr = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+goos, "GOARCH="+goarch), os.Stderr
	packages, err := list.Output()
	if err != nil {
		return fmt.Errorf("go list: %w", err)
	}
	for line := range strings.Lines(string(packages)) {
		fields := strings.Split(strings.TrimSpace(line), "\t")
		module, root := fields[0], fields[1]
		if strings.HasPrefix(module, "golang.org/x/sys ") {
			module += ", and the standard library" // the same files, which Linux distributions move out of GOROOT
		}
		found := false
		for directory := fields[2]; len(directory) >= len(root); directory = filepath.Dir(directory) {
			entries, _ := os.ReadDir(directory)
			for _, entry := range entries {
				if licenseFile.MatchString(entry.Name()) && !entry.IsDir() && filepath.Ext(entry.Name()) != ".go" {
					found = true
					err = errors.Join(err, l.addFile("Go: "+module, filepath.Join(directory, entry.Name())))
				}
			}
		}
		if !found {
			return fmt.Errorf("%s has no license file", module)
		}
	}
	return err
}

// addEngine asks the engine, because its package has no license files.
func (l licenses) addEngine() error {
	embedded, err := engine.Open(engine.Config{})
	if err != nil {
		return err
	}
	defer embedded.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go func() { _ = embedded.Serve(listener) }()
	client, err := ch.Dial(context.Background(), ch.Options{Address: listener.Addr().String()})
	if err != nil {
		return err
	}
	defer client.Close()
	var names, texts proto.ColStr
	return client.Do(context.Background(), ch.Query{
		Body:   "SELECT concat('libchdb.so: ', library_name, ' (', license_type, ')') AS name, license_text FROM system.licenses",
		Result: proto.Results{{Name: "name", Data: &names}, {Name: "license_text", Data: &texts}},
		OnResult: func(context.Context, proto.Block) error {
			for i := range names.Rows() {
				l.add(names.Row(i), texts.Row(i))
			}
			return nil
		},
	})
}
