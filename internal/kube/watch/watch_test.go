package watch_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

// The tests of sources and agents run informers on a real API server. This one needs a server that fails on demand.
func TestEveryFailureIsNamedAndListsArePaged(t *testing.T) {
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
	}
	for want, failWatch := range map[string]http.HandlerFunc{
		"it may not list and watch pods in the namespace prod: grant it": status(http.StatusForbidden),
		"install its CustomResourceDefinition":                           status(http.StatusNotFound),
		"cannot watch pods in the namespace prod":                        status(http.StatusInternalServerError),
		"the connection timed out or was closed":                         func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		t.Run(want, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Query().Has("watch") {
					failWatch(w, r)
					return
				}
				name, next := "first", "more"
				if r.URL.Query().Has("continue") {
					name, next = "second", ""
				}
				w.Header().Set("Content-Type", "application/json")
				fmt.Fprintf(w, `{"kind": "PodList", "apiVersion": "v1", "metadata": {"resourceVersion": "1", "continue": %q},
					"items": [{"metadata": {"name": %q}, "spec": {"nodeName": "node of %[2]s"}}]}`, next, name)
			}))
			defer server.Close()
			client := kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL}).CoreV1().RESTClient()
			nodes := make(chan string, 2)
			informer := watch.New(watch.Config{
				Client: watch.RESTClient(client, "pods", "prod", ""), Example: &corev1.Pod{}, Subject: watch.Subject("pods", "prod"), Remedy: "grant it",
				Strip: watch.KeepValue(func(pod runtime.Object) string { return pod.(*corev1.Pod).Spec.NodeName }),
				Handler: watch.OnChange(func(before, after string) {
					if before == "" {
						nodes <- after
					}
				}),
				Report: func(error) {}, Logger: slog.New(slog.DiscardHandler),
			})
			go informer.Run(t.Context())
			require.ElementsMatch(t, []string{"node of first", "node of second"}, []string{<-nodes, <-nodes})
			require.EventuallyWithT(t, func(t *assert.CollectT) { assert.ErrorContains(t, informer.Err(), want) }, time.Minute, 10*time.Millisecond)
		})
	}
}

func TestPageOfHugeObjectsDoesNotStopTheList(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.URL.Query().Has("watch"):
			w.WriteHeader(http.StatusBadRequest)
		case r.URL.Query().Get("limit") == "200":
			w.Header().Set("Content-Length", fmt.Sprint(500<<20))
		default:
			fmt.Fprint(w, `{"kind": "ConfigMapList", "apiVersion": "v1", "metadata": {"resourceVersion": "1"}, "items": []}`)
		}
	}))
	defer server.Close()
	client := kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL, WrapTransport: httpguard.Kubernetes}).CoreV1().RESTClient()
	informer := watch.New(watch.Config{
		Client: watch.RESTClient(client, "configmaps", "", ""), Example: &corev1.ConfigMap{},
		Strip: func(object runtime.Object) runtime.Object { return object }, Handler: cache.ResourceEventHandlerFuncs{},
		Report: func(error) {}, Logger: slog.New(slog.DiscardHandler),
	})
	go informer.Run(t.Context())
	require.Eventually(t, informer.HasSynced, time.Minute, 10*time.Millisecond)
}
