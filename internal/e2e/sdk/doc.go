// Package sdk uses Tidemark from projects outside the repository, by the commands in docs/sdks.md and docs/embedding.md.
// "make test-sdks" runs it.
package sdk
