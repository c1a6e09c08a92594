package watch

import (
	"context"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiwatch "k8s.io/apimachinery/pkg/watch"
)

// This file measures an informer's lag: for how long it may have missed changes.
//
// A watch stream that hangs looks like that of a resource which nobody changes. So an informer that measures its lag asks the API server to
// end each stream after streamLength. A stream that is silent for longestSilence should have been ended by then, and is called stuck.
//
// The lag begins with each request to list or to watch, and whenever a stream ends, sends an error or is silent for too long. What ends the
// lag depends on the stream:
//   - An ordinary stream ends the lag as soon as it is open (endUnlessStuck).
//   - After a stuck stream, the next one may hang too, so being open is not enough. The lag lasts until that stream sends an event, or
//     until the API server has ended it on time and a further stream is open.
//   - A stream that first lists all existing objects (isListing) ends the lag when that list is complete.
const (
	streamLength   = 30 * time.Second
	longestSilence = streamLength + 5*time.Second
	listTimeout    = time.Minute // for one page of a list; the API server has the same timeout
)

// lag records since when an informer may have missed changes.
type lag struct {
	mu       sync.Mutex
	since    time.Time // zero while the informer is up to date
	wasStuck bool      // the last stream was stuck, so opening a new one does not end the lag
}

// Lag returns for how long the informer may have missed changes, because it is starting, fails or gets no answer. It is 0 while the
// informer is up to date, and always without Config.MeasuresLag. A stream that hangs is noticed after 35 to 70 seconds.
func (i *Informer) Lag() time.Duration {
	i.lag.mu.Lock()
	defer i.lag.mu.Unlock()
	if i.lag.since.IsZero() {
		return 0
	}
	return time.Since(i.lag.since)
}

func (l *lag) begin() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.since.IsZero() {
		l.since = time.Now()
	}
}

func (l *lag) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = time.Time{}
}

func (l *lag) endUnlessStuck() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.wasStuck {
		l.since = time.Time{}
	}
}

func (l *lag) setStuck(isStuck bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wasStuck = isStuck
}

// watchWithLag is like watch, but it gives up on requests and streams that hang, and keeps the lag up to date.
func (i *Informer) watchWithLag(ctx context.Context, options metav1.ListOptions) (apiwatch.Interface, error) {
	i.lag.begin()
	isListing := options.SendInitialEvents != nil
	// A stream with SendInitialEvents begins with all existing objects. In a large cluster that may take longer than streamLength, so such
	// a stream gets no timeout.
	if !isListing {
		options.TimeoutSeconds = new(int64(streamLength.Seconds()))
	}
	ctx, cancel := context.WithCancel(ctx)
	unanswered := time.AfterFunc(longestSilence, cancel)
	events, err := i.watch(ctx, options)
	unanswered.Stop()
	if err != nil {
		cancel()
		return nil, err
	}
	if !isListing {
		i.lag.endUnlessStuck()
	}
	// The events pass through a goroutine, which notices when the stream is silent.
	forwarded := make(chan apiwatch.Event)
	proxy := apiwatch.NewProxyWatcher(forwarded)
	go func() {
		i.forward(options, events, forwarded, proxy.StopChan())
		events.Stop()
		cancel()
		close(forwarded)
	}()
	return proxy, nil
}

// forward passes on the events of a stream until the stream ends, is silent for too long, or is stopped. Each event shows that the informer
// is up to date, unless it is an error or one of the existing objects with which a stream may begin.
func (i *Informer) forward(options metav1.ListOptions, events apiwatch.Interface, to chan<- apiwatch.Event, stopped <-chan struct{}) {
	isListing := options.SendInitialEvents != nil
	for {
		select {
		case <-stopped:
			return
		case <-time.After(longestSilence):
			if options.SendInitialEvents == nil { // The stream has a timeout, so the API server should have ended it by now.
				i.lag.setStuck(true)
			}
			i.lag.begin()
			return
		case event, ok := <-events.ResultChan():
			i.lag.setStuck(false)
			if !ok {
				i.lag.begin()
				return
			}
			isListing = isListing && !endsList(event)
			if event.Type == apiwatch.Error {
				i.lag.begin()
			} else if !isListing {
				i.lag.end()
			}
			select {
			case to <- event:
			case <-stopped:
				return
			}
		}
	}
}

// endsList reports whether an event follows the last of the objects with which a stream begins.
func endsList(event apiwatch.Event) bool {
	object, err := meta.Accessor(event.Object)
	return err == nil && event.Type == apiwatch.Bookmark && object.GetAnnotations()[metav1.InitialEventsAnnotationKey] == "true"
}
