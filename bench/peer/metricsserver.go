package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	metricsv1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"
	"k8s.io/metrics/pkg/client/clientset/versioned/scheme"
)

const (
	metricsPath = "/apis/metrics.k8s.io/v1beta1"

	metricsDiscovery = `{"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "metrics.k8s.io/v1beta1",
"resources": [{"name": "pods", "namespaced": true, "kind": "PodMetrics", "verbs": ["get", "list"]}]}`

	// Endpoints may not have a loopback address, but an external name may.
	metricsService = `apiVersion: v1
kind: Service
metadata: {name: metrics-server}
spec: {type: ExternalName, externalName: 127.0.0.1}
`
	metricsAPIService = `apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec:
  group: metrics.k8s.io
  version: v1beta1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {namespace: default, name: metrics-server, port: %d}
`
)

// metricsServer plays metrics.k8s.io behind the API server.
type metricsServer struct {
	*httptest.Server

	fleet *fleet
	lists atomic.Int64
}

func startMetricsServer(f *fleet) *metricsServer {
	m := &metricsServer{fleet: f}
	mux := http.NewServeMux()
	mux.HandleFunc(metricsPath+"/pods", m.listPods)
	mux.HandleFunc(metricsPath, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", runtime.ContentTypeJSON)
		_, _ = io.WriteString(w, metricsDiscovery)
	})
	m.Server = startTLSServer(mux)
	return m
}

// register returns when the API server passes requests on.
func (m *metricsServer) register(ctx context.Context, c *cluster) error {
	if err := c.create(ctx, "/api/v1/namespaces/default/services", metricsService); err != nil {
		return err
	}
	if err := c.create(ctx, "/apis/apiregistration.k8s.io/v1/apiservices", fmt.Sprintf(metricsAPIService, portOf(m.Server))); err != nil {
		return err
	}
	return c.awaitPath(ctx, metricsPath)
}

// listPods answers in Protocol Buffers if the client accepts them, as the real one does. JSON would cost the client more.
func (m *metricsServer) listPods(w http.ResponseWriter, r *http.Request) {
	m.lists.Add(1)
	list, now := &metricsv1.PodMetricsList{}, metav1.Now()
	for _, p := range m.fleet.pods {
		list.Items = append(list.Items, metricsv1.PodMetrics{
			ObjectMeta: metav1.ObjectMeta{Namespace: p.namespace, Name: p.podName, Labels: labelsOf(p.workload), CreationTimestamp: now},
			Timestamp:  now, Window: metav1.Duration{Duration: 15 * time.Second},
			Containers: []metricsv1.ContainerMetrics{{Name: containerName, Usage: resourceList(p.cores(now.Time), p.memory(now.Time)+activeFileBytes)}},
		})
	}
	mediaType := runtime.ContentTypeJSON
	if strings.Contains(r.Header.Get("Accept"), runtime.ContentTypeProtobuf) {
		mediaType = runtime.ContentTypeProtobuf
	}
	format, _ := runtime.SerializerInfoForMediaType(scheme.Codecs.SupportedMediaTypes(), mediaType)
	w.Header().Set("Content-Type", mediaType)
	_ = scheme.Codecs.EncoderForVersion(format.Serializer, metricsv1.SchemeGroupVersion).Encode(list, w)
}
