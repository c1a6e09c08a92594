package kubernetes_test

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// With a slow API server, an attempt that had to wait for other steps would otherwise run out of time on every try.
func TestWaitForAnotherStepDoesNotShortenAStep(t *testing.T) {
	t.Parallel()
	type beforeRequest struct{}
	s := newLab(t).newSite()
	s.agent.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if call, ok := r.Context().Value(beforeRequest{}).(func(*http.Request)); ok {
				call(r)
			}
			return next.RoundTrip(r)
		})
	})
	s.start().addStatefulSet(1, nil)
	r := s.advice(rolling, 1000, 2, 1, 1)
	results := make(chan error, 2)
	apply := func(beforeFirstRequest func(*http.Request)) {
		var once sync.Once
		call := func(request *http.Request) { once.Do(func() { beforeFirstRequest(request) }) }
		_, err := s.controller.Apply(context.WithValue(t.Context(), beforeRequest{}, call), r)
		results <- err
	}

	var released, deadline time.Time
	apply(func(*http.Request) {
		go apply(func(request *http.Request) { deadline, _ = request.Context().Deadline() })
		time.Sleep(time.Second) // The API server is slow, and the second attempt waits meanwhile.
		released = time.Now()
	})
	require.NoError(t, <-results)
	require.NoError(t, <-results)
	require.GreaterOrEqual(t, deadline.Sub(released), 30*time.Second)
}
