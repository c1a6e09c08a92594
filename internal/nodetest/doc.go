// Package nodetest tests the tidemark binary against a real kubelet, which runs in QEMU. Its tests are skipped unless
// `make test-node` runs them; see docs/testing.md.
package nodetest
