package main

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// scanSizes returns the recommended requests and limits of each service.
func scanSizes(t *testing.T, address string) map[string]string {
	t.Helper()
	status, lines, stderr := scanning(t, "scan", "--prometheus-url", address, "-o", "json")
	require.Zero(t, status, stderr)
	sizes := map[string]string{}
	for line := range strings.Lines(lines) {
		var service tidemarkv1.ServiceSummary
		require.NoError(t, protojson.Unmarshal([]byte(line), &service))
		r := service.GetRecommendation()
		sizes[r.GetService()] = formatSize(r.GetRecommended()) + " " + formatLimitChanges(r.GetRecommendedLimits(), nil)
	}
	return sizes
}

// strictProxy rejects unknown parameters, as Google's managed service does.
func strictProxy(t *testing.T, target *url.URL, rejected *atomic.Int64) string {
	forward := httputil.NewSingleHostReverseProxy(target)
	strict := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		if request.URL.RawQuery != "" { // The parameters of Prometheus are in the body.
			rejected.Add(1)
			http.Error(response, `{"error": {"code": 400, "message": "Cannot bind query parameter."}}`, http.StatusBadRequest)
			return
		}
		forward.ServeHTTP(response, request)
	}))
	t.Cleanup(strict.Close)
	return strict.URL
}

func TestAllStoresGiveTheSameSizes(t *testing.T) {
	testenv.Long(t)
	const gib, history = 1 << 30, 4 * 24 * time.Hour
	now := time.Now()
	workload := func(name string, at func(*prometheustest.Workload, time.Time)) prometheustest.Workload {
		return prometheustest.Workload{
			Namespace: "shop", Name: name, Kind: "Deployment", Replicas: 1, Started: now.AddDate(0, 0, -30), At: at,
			CPU: 4, Memory: 8 * gib, MemoryLimit: 8 * gib, UsedCPU: 0.9, UsedMemory: gib, MeasureEvery: 2 * time.Minute, DescribeEvery: 2 * time.Minute,
		}
	}
	cluster := prometheustest.NewCluster(
		workload("calm", nil),
		workload("released", func(w *prometheustest.Workload, at time.Time) {
			if release := now.Add(-30 * time.Hour); at.After(release) {
				w.Revision, w.Started = 1, release
			}
		}),
		workload("killed", func(w *prometheustest.Workload, at time.Time) {
			if kill := now.Add(-20 * time.Hour); at.After(kill) {
				w.Killed, w.Restarts = kill, 1
			}
		}),
		workload("restarted", func(w *prometheustest.Workload, at time.Time) { // for a reason that nobody tells
			if at.After(now.Add(-20 * time.Hour)) {
				w.Restarts = 1
			}
		}),
	)
	prometheus := prometheustest.Start(t, cluster, prometheustest.Config{History: history}).URL
	victoria := prometheustest.StartVictoriaMetrics(t, cluster, history)
	var rejected atomic.Int64
	sizes := scanSizes(t, strictProxy(t, prometheus, &rejected))
	require.EqualValues(t, 1, rejected.Load())
	require.Equal(t, sizes, scanSizes(t, victoria.String()))
	require.Equal(t, sizes["shop/calm"], sizes["shop/released"])
	for service, memory := range map[string]string{"shop/calm": "1.19Gi", "shop/killed": "9.63Gi", "shop/restarted": "8Gi"} {
		require.Contains(t, sizes[service], "/"+memory, service)
	}
}
