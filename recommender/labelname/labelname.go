// Package labelname declares the labels that sources give to services, and matches Kubernetes label names with those that
// kube-state-metrics exports. A service is one container of a workload, and a source is a program that reports services to Tidemark, such
// as one that reads Prometheus.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package labelname

import (
	"regexp"
	"strings"
)

// OwnPrefix begins the names of Tidemark's labels.
const OwnPrefix = "tidemark.dev/"

var (
	notInPrometheusNames = regexp.MustCompile(`[^a-zA-Z0-9_]`)
	wordBoundary         = regexp.MustCompile(`([a-z0-9])([A-Z])`)
)

// ViaPrometheus returns the name that a label has after passing through kube-state-metrics and the Prometheus source:
// app.kubernetes.io/name becomes app_kubernetes_io_name, and costCenter becomes cost_center.
func ViaPrometheus(name string) string {
	return Restore(strings.ToLower(wordBoundary.ReplaceAllString(notInPrometheusNames.ReplaceAllString(name, "_"), "${1}_${2}")))
}

// Restore undoes that rewriting for Tidemark's own labels: tidemark_dev_min_cpu becomes tidemark.dev/min-cpu. In other names, an underscore
// may stand for a dot, a slash or a dash, so they stay as they are.
func Restore(exported string) string {
	if own, ok := strings.CutPrefix(exported, "tidemark_dev_"); ok {
		return OwnPrefix + strings.ReplaceAll(own, "_", "-")
	}
	return exported
}
