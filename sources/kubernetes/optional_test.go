package kubernetes_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// proxy is in front of the API server, and stalls or refuses the requests for some resources.
type proxy struct {
	mu        sync.Mutex
	resources []string
	status    int // of the answers; 0 for none
	resumed   chan struct{}
	reads     []string // the ConfigMaps whose data was asked for
}

func (l *lab) addProxy() *proxy {
	target, err := url.Parse(l.config.Cluster.Host)
	require.NoError(l.t, err)
	forward := httputil.NewSingleHostReverseProxy(target)
	forward.Transport, err = rest.TransportFor(l.config.Cluster)
	require.NoError(l.t, err)
	forward.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	p := &proxy{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		resource := path.Base(r.URL.Path)
		p.mu.Lock()
		isBroken, status, resumed := slices.Contains(p.resources, resource), p.status, p.resumed
		if resource == "configmaps" && !strings.Contains(r.Header.Get("Accept"), "PartialObjectMetadata") {
			p.reads = append(p.reads, strings.TrimPrefix(r.URL.Query().Get("fieldSelector"), "metadata.name="))
		}
		p.mu.Unlock()
		if isBroken && status != 0 {
			w.WriteHeader(status)
			return
		}
		if isBroken {
			select {
			case <-resumed:
			case <-r.Context().Done():
			}
		}
		forward.ServeHTTP(w, r)
	}))
	l.t.Cleanup(server.Close)
	l.config.Cluster = &rest.Config{Host: server.URL}
	return p
}

// breakRequests answers new requests for some resources with a status, or never if that is 0.
func (p *proxy) breakRequests(status int, resources ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resources, p.status, p.resumed = resources, status, make(chan struct{})
}

func (p *proxy) resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resources = nil
	close(p.resumed)
}

func (l *lab) wantRescue() {
	l.t.Helper()
	l.setStates(killed("a", hourAgo, in(0)))
	require.Eventually(l.t, func() bool {
		r, _ := l.stack.Client.GetRecommendation(l.t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/db"})
		return r.GetRecommendation().GetTarget().GetMemoryBytes() > 128*mib
	}, timeout, tick)
}

func (l *lab) wantNoWarning(text string) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		assert.NotContains(t, strings.Join(l.config.Monitor.State().GetWarnings(), "\n"), text)
	}, timeout, tick)
}

func (l *lab) addAutoscaler() {
	hpa := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: "scaler"}}
	hpa.Spec.MaxReplicas = 3
	hpa.Spec.ScaleTargetRef = autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db"}
	_, err := l.Client.AutoscalingV2().HorizontalPodAutoscalers(l.namespace).Create(l.t.Context(), hpa, metav1.CreateOptions{})
	require.NoError(l.t, err)
}

func TestKillIsRescuedWhileOptionalWatchesAreBehind(t *testing.T) {
	t.Parallel()
	resources := []string{"configmaps", "horizontalpodautoscalers", "cronjobs", "jobs"}
	for name, status := range map[string]int{"they hang": 0, "they fail": http.StatusInternalServerError} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			p := l.addProxy()
			l.addMySQL("64M")
			l.addAutoscaler()
			l.start()
			l.wantSetting("prod/db", 64)
			l.wantLabel("prod/db", labelname.Autoscaler, "scaler")
			l.stop()

			p.breakRequests(status, resources...)
			l.start()
			l.wantRescue()
			for _, resource := range resources {
				l.wantWarning(fmt.Sprintf("the watch of %s in the namespace %s is behind", resource, l.namespace))
			}
			labels := l.lastSize("prod/db").GetLabels()
			assert.NotEmpty(t, labels[labelname.CPUDataMissing])
			assert.NotEmpty(t, labels[labelname.MemoryDataMissing])
			assert.Equal(t, "scaler", labels[labelname.Autoscaler])
			l.wantSetting("prod/db", 64)

			p.resume()
			l.wantNoWarning("is behind")
			require.Eventually(t, func() bool {
				labels := l.lastSize("prod/db").GetLabels()
				return !slices.Contains(resources, labels[labelname.CPUDataMissing]) && !slices.Contains(resources, labels[labelname.MemoryDataMissing])
			}, timeout, tick)
		})
	}
}

func TestKillInANewRunOfACronJobDoesNotWaitForItsJob(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addCronJob()
	l.start()
	l.wantStored("prod/export", 0, 128*mib)

	// The Jobs of these pods never appear, as with a watch that hangs.
	for _, job := range []string{"export-by-hand", "other-29978000", "export-29978000"} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: job}, Spec: l.jobSpec().Template.Spec}
		pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "batch/v1", Kind: "Job", Name: job, UID: "1", Controller: new(true)}}
		_, err := l.Client.CoreV1().Pods(l.namespace).Create(t.Context(), pod, metav1.CreateOptions{})
		require.NoError(t, err)
		l.setRun(job, corev1.PodFailed, killed(job, in(-2), in(0)))
	}
	l.wantSamples("prod/export", kills, 128*mib)
	require.Eventually(t, func() bool {
		r, _ := l.stack.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/export"})
		return r.GetRecommendation().GetRecommended().GetMemoryBytes() > 128*mib
	}, timeout, tick)
}

func TestForbiddenWatchesKeepWhatWasKnown(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	p := l.addProxy()
	l.addMySQL("64M")
	l.addAutoscaler()
	l.start()
	l.wantLabel("prod/db", labelname.Autoscaler, "scaler")
	l.stop()

	p.breakRequests(http.StatusForbidden, "configmaps", "horizontalpodautoscalers")
	l.start()
	l.wantRescue()
	l.wantWarning("it may not list and watch configmaps")
	l.wantSetting("prod/db", 0)
	l.wantLabel("prod/db", labelname.Autoscaler, "scaler")
}

func TestMemoryIsHeldWhileAChangedConfigMapCannotBeRead(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	p := l.addProxy()
	l.addMySQL("64M")
	l.start()
	l.wantSetting("prod/db", 64)
	l.measure(in(0), allSeries(nil))
	l.wantLabel("prod/db", labelname.MemoryDataMissing, "")

	p.breakRequests(0, "configmaps")
	l.setConfig("innodb_buffer_pool_size=96M")
	l.wantWarning("the reading of configmaps is behind")
	l.wantLabel("prod/db", labelname.MemoryDataMissing, "configmaps")
	l.wantRescue()

	p.resume()
	l.wantSetting("prod/db", 96)
	l.wantNoWarning("is behind")
	l.wantLabel("prod/db", labelname.MemoryDataMissing, "")
}

func TestOnlyConfigMapsInUseAreReadAndEachVersionOnce(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	p := l.addProxy()
	comments := strings.Repeat("<!-- #\n", 140_000)
	unused := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "unused"}, Data: map[string]string{"text": comments}}
	_, err := l.Client.CoreV1().ConfigMaps(l.namespace).Create(t.Context(), unused, metav1.CreateOptions{})
	require.NoError(t, err)
	l.addMySQL("64M\n" + comments)
	l.start()
	l.wantSetting("prod/db", 64)
	l.wantRescue()
	l.patchStatefulSet("db", `{"spec": {"replicas": 0}}`)
	l.wantStored("prod/db", 0, 128*mib)
	l.patchStatefulSet("db", `{"spec": {"replicas": 1}}`)
	l.wantStored("prod/db", 1, 128*mib)
	l.setConfig("innodb_buffer_pool_size=96M")
	l.wantSetting("prod/db", 96)

	p.mu.Lock()
	defer p.mu.Unlock()
	require.Equal(t, []string{"config", "config"}, p.reads)
}
