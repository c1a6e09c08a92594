// Package testenv decides which tests run, and has the harnesses of tests below it. Tests skip through this package, so that
// the command audit can tell a test that waits for its suite from one that never runs. .ci/run lists the suites.
package testenv

import (
	"fmt"
	"os"
	"testing"
)

// The attributes by which a skipped test explains itself to the command audit.
const (
	SuiteAttr       = "suite"
	UnsupportedAttr = "unsupported"
)

// suite returns the name of the suite that make is running, or "" for a plain go test.
func suite() string { return os.Getenv("TIDEMARK_SUITE") }

// Only skips a test unless make runs the named suite, which also provides the test's tools.
func Only(tb testing.TB, name string) {
	tb.Helper()
	if suite() != name {
		tb.Attr(SuiteAttr, name)
		tb.Skipf("it belongs to the suite %s: see .ci/run", name)
	}
}

// Slow skips a test in `make test`, and under -short. It is for tests that run another process, such as a server, or that take
// over about 1.5 seconds of CPU. `make test` does not use -short, because property tests would then try a fifth of their cases.
func Slow(tb testing.TB) {
	tb.Helper()
	if suite() == "quick" || testing.Short() {
		tb.Skip("it is slow: make test-slow runs it")
	}
}

// Long is Slow, and also keeps a test out of the gate, whose time is limited. It is for tests that compute for more than about 15
// seconds. Call it in the test function itself, where `make test-long` looks for it.
func Long(tb testing.TB) {
	tb.Helper()
	Slow(tb)
	if SkipsLong() {
		tb.Attr(SuiteAttr, "long")
		tb.Skip("it is too long for the gate: make test-long runs it")
	}
}

// SkipsLong reports whether this is the gate. A test can then leave out cases or a limit on its time, if a suite outside the gate
// checks those.
func SkipsLong() bool { return os.Getenv("TIDEMARK_SKIP_LONG") != "" }

// Concurrent gives a test to `make test-race`, in a package whose other tests mostly compute or run SQL. The race detector would
// only make those slower, so once a package has such a call, its tests without one never run with the detector. Call it in the test
// function itself, where make looks for it.
func Concurrent(testing.TB) {}

// Require skips a test if an error says that one of its tools is missing. Under make, which provides the tools, the test fails.
func Require(tb testing.TB, missing error) {
	tb.Helper()
	switch {
	case missing == nil:
	case suite() == "":
		tb.Skip(missing)
	default:
		tb.Fatal(missing)
	}
}

// Unsupported skips a test that needs what make cannot provide, such as a feature of the kernel. The audit lists it.
func Unsupported(tb testing.TB, format string, args ...any) {
	tb.Helper()
	reason := fmt.Sprintf(format, args...)
	tb.Attr(UnsupportedAttr, reason)
	tb.Skip(reason)
}
