// Package sdk uses Tidemark from projects outside the repository, by the commands in docs/api/clients.md.
// "make test-sdks" runs it.
package sdk
