// Package node tests the tidemark binary, image and chart against a real kubelet, which runs in QEMU. Its tests are skipped
// unless `make test-node` or `make test-install` runs them; see docs/testing.md.
package node
