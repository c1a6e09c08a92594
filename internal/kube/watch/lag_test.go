package watch_test

import (
	"context"
	"io"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	apiwatch "k8s.io/apimachinery/pkg/watch"

	"github.com/tidemark-project/tidemark/internal/kube/watch"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
)

func TestMain(m *testing.M) {
	utilruntime.ErrorHandlers = nil // They compare the clock of synctest with the real one, and sleep for the difference.
	m.Run()
}

// quietStream is a watch of a resource without objects. Like the API server, it ends at its timeout, unless it hangs.
type quietStream struct {
	options metav1.ListOptions
	hangs   *atomic.Bool
	closed  chan struct{}
}

func (s *quietStream) Decode() (apiwatch.EventType, runtime.Object, error) {
	if s.options.SendInitialEvents != nil && !s.hangs.Load() {
		s.options.SendInitialEvents = nil
		end := metav1.ObjectMeta{ResourceVersion: "1", Annotations: map[string]string{metav1.InitialEventsAnnotationKey: "true"}}
		return apiwatch.Bookmark, &corev1.Pod{ObjectMeta: end}, nil
	}
	select {
	case <-time.After(time.Duration(*s.options.TimeoutSeconds) * time.Second):
	case <-s.closed:
	}
	if s.hangs.Load() {
		<-s.closed
	}
	return "", nil, io.EOF
}

func (s *quietStream) Close() { close(s.closed) }

func TestAWatchThatHangsLagsAndAQuietOneDoesNot(t *testing.T) {
	for name, answers := range map[string]bool{"the stream hangs": true, "the request hangs": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var hangs atomic.Bool
				client := watch.Client{
					List: func(ctx context.Context, _ metav1.ListOptions) (runtime.Object, error) {
						if hangs.Load() {
							<-ctx.Done()
						}
						return &corev1.PodList{ListMeta: metav1.ListMeta{ResourceVersion: "1"}}, ctx.Err()
					},
					Watch: func(ctx context.Context, options metav1.ListOptions) (apiwatch.Interface, error) {
						if hangs.Load() && !answers {
							<-ctx.Done()
							return nil, ctx.Err()
						}
						return apiwatch.NewStreamWatcher(&quietStream{options, &hangs, make(chan struct{})}, nil), nil
					},
				}
				informer := watch.New(watch.Config{
					Client: client, Example: &corev1.Pod{}, MeasuresLag: true, Report: func(error) {}, Logger: slog.New(slog.DiscardHandler),
					Strip: watch.KeepValue(func(runtime.Object) int { return 0 }), Handler: watch.OnChange(func(_, _ int) {}),
				})
				go informer.Run(t.Context())
				lagsFor := func(seconds int, want bool) {
					for range seconds {
						time.Sleep(time.Second)
						synctest.Wait()
						require.Equal(t, want, informer.Lag() > 0)
					}
				}
				lagsFor(600, false)
				hangs.Store(true)
				time.Sleep(70 * time.Second)
				lagsFor(600, true)
				hangs.Store(false)
				time.Sleep(3 * time.Minute)
				lagsFor(600, false)
			})
		})
	}
}
