// Package compattest checks that this build is compatible with the last release. It has only tests, which run the binaries of both.
// Run them with "make test-compat".
package compattest
