// Package compat checks that this build is compatible with every release. It has only tests, which run their binaries side by side.
// Run them with "make test-compat".
package compat
