package kubernetes_test

import (
	"net/http"
	"sync/atomic"
	"testing"
)

// The site's webhook has a timeout of 30 seconds, and gives up an optional read after half of that.
func TestWebhookAnswersForAsLongAsTheAPIServerWaits(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	var hangs atomic.Bool
	l.agent.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if hangs.Load() && r.URL.Path == "/api/v1/namespaces/"+l.namespace {
				<-r.Context().Done()
			}
			return next.RoundTrip(r)
		})
	})
	s := l.newSite().withWebhook().start()
	s.addStatefulSet(1, nil)
	s.resize(s.memoryAdvice("db", 2048, 3072))
	s.awaitIdle()

	hangs.Store(true)
	s.requireSuccessor("3Gi")
}
