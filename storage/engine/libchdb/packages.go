// Package libchdb downloads the library of the embedded ClickHouse, which its makers publish as npm packages.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package libchdb

import (
	_ "embed"
	"fmt"
	"runtime"
	"strings"
)

const (
	// File is the library's name, also on macOS.
	File = "libchdb.so"
	// Host is the platform of this program.
	Host = runtime.GOOS + "_" + runtime.GOARCH
)

// packages has a line for each platform: the platform, and the name, version and checksum of its package. Comments begin with "#".
//
//go:embed packages.txt
var packages string

// Package is an npm package that contains the library.
type Package struct {
	Name, Version string
	Integrity     string // the tarball's checksum, as in package-lock.json
}

func (p Package) String() string { return p.Name + "@" + p.Version }

// For returns the package of a platform, such as linux_amd64.
func For(platform string) (Package, error) {
	var known []string
	for line := range strings.Lines(packages) {
		fields := strings.Fields(line)
		if len(fields) != 4 || fields[0] == "#" {
			continue
		}
		if fields[0] == platform {
			return Package{Name: fields[1], Version: fields[2], Integrity: fields[3]}, nil
		}
		known = append(known, fields[0])
	}
	return Package{}, fmt.Errorf("the engine is not available for %s, only for %s", platform, strings.Join(known, ", "))
}
