// Package compat checks that this build opens the data of every release, and keeps what the last release has offered, unless the
// changelog names the break. It has only tests, which run the binaries side by side. Run them with "make test-compat".
package compat
