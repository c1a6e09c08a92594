package tidemark

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v7"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file turns the server's stream of recommendations into an iterator that survives lost connections. There is one recommendation for
// each service, which is one container of a workload, and its revision is a number that grows with every change.
//
// The four Watch methods differ only in their arguments, and all end in WatchCovering. That opens one gRPC stream after the other, while
// the type watch keeps the state between them. A stream has these parts:
//
//  1. It catches up. Given the resume token of an earlier stream, the server may send only the changes since then. Otherwise it sends
//     SnapshotBegin, and then all recommendations.
//  2. The message Synced says that it has caught up, and has the next resume token.
//  3. Changes follow as they happen, until the stream breaks. The caller then gets one Interrupted event, and a Synced event once a new
//     stream has caught up.
//
// The client remembers the revision of each service that it has yielded, so a new snapshot yields only the differences. Suppose that it
// knows a and b at revision 5, and c at revision 6. If a snapshot has a at 5 and b at 7, the caller gets b, and then c as Removed.

// maxSilence is how long a stream may receive nothing. The server sends a message every ten seconds.
const maxSilence = 30 * time.Second

var (
	errSilent      = errors.New("the server has stopped sending")
	errEnded       = errors.New("the server ended the stream")
	errNewCoverage = errors.New("the coverage has changed")
)

// Event is a change that Watch yields. Exactly one of its fields is set.
type Event struct {
	// Recommendation is new, or has changed.
	Recommendation *tidemarkv1.Recommendation
	// Removed is the name of a service that was deleted or no longer matches the filter.
	Removed string
	// Synced is true when all current recommendations have been yielded, at first and after each interruption.
	Synced bool
	// Interrupted is why the connection was lost. The watch continues as soon as the server can be reached.
	Interrupted error
}

// Watch yields the current recommendation of every service that matches the filter, and then every change. A nil filter selects
// all services. It reconnects after restarts and network failures. A slow loop skips intermediate changes of a service, and never
// gets an older revision after a newer one.
//
// The loop ends only with an error: that of ctx, or one that retries cannot fix, such as a missing permission.
func (c *Client) Watch(ctx context.Context, filter *tidemarkv1.Filter) iter.Seq2[Event, error] {
	return c.WatchWith(ctx, &tidemarkv1.WatchRecommendationsRequest{Filter: filter})
}

// WatchWithRestarts is like Watch, for a caller that respects Recommendation.NeedsRestart or that applies nothing.
//
// Watch has to assume that its caller restarts pods to apply any change. So it leaves out two changes that are not always worth a restart,
// and WatchWithRestarts includes both:
//
//   - A scale-down that cannot be applied without a restart.
//   - Temporary CPU for a Kubernetes workload, which is extra CPU for a surge of load.
func (c *Client) WatchWithRestarts(ctx context.Context, filter *tidemarkv1.Filter) iter.Seq2[Event, error] {
	return c.WatchWith(ctx, &tidemarkv1.WatchRecommendationsRequest{Filter: filter, HeedsNeedsRestart: true})
}

// WatchWith is like Watch, for a request that also says what the caller can apply, such as AppliesTemporaryCpu. The request's resume token
// is ignored, as the client keeps its own.
//
// A caller that applies nothing can set OnlyObserves. The same revision is then yielded again when an agent (a program that applies
// recommendations) reports its outcome, and it may also be yielded again after an interruption.
func (c *Client) WatchWith(ctx context.Context, request *tidemarkv1.WatchRecommendationsRequest) iter.Seq2[Event, error] {
	return c.WatchCovering(ctx, request, nil)
}

// WatchCovering is like WatchWith, for an agent whose namespaces change. The coverage is the cluster and the namespaces in which the agent
// applies recommendations. WatchCovering calls coverage every second, from another goroutine, and tells the server whenever the result
// changes. With a nil function, the coverage in the request applies.
func (c *Client) WatchCovering(
	ctx context.Context, request *tidemarkv1.WatchRecommendationsRequest, coverage func() *tidemarkv1.Coverage,
) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		w := watch{client: c, request: request, coverage: coverage, revisions: make(map[string]int64), delays: backoff.ExponentialBackOff{
			InitialInterval: 100 * time.Millisecond, Multiplier: 2, MaxInterval: 5 * time.Second, RandomizationFactor: 0.5,
		}}
		for {
			var broken error
			for event, err := range w.stream(ctx) {
				if err != nil {
					broken = err
					break
				}
				if !yield(event, nil) {
					return
				}
			}
			if ctx.Err() != nil {
				yield(Event{}, ctx.Err())
				return
			}
			if errors.Is(broken, errNewCoverage) {
				continue
			}
			if w.isPermanent(broken) {
				yield(Event{}, fmt.Errorf("watch recommendations: %w", broken))
				return
			}
			// Only the first failure of an outage is yielded.
			if !w.interrupted && !yield(Event{Interrupted: broken}, nil) {
				return
			}
			w.interrupted = true
			ctxtime.Sleep(ctx, w.delays.NextBackOff())
		}
	}
}

// isPermanent reports whether the same call would always fail.
func (w *watch) isPermanent(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.Unauthenticated, codes.PermissionDenied:
		return true
	case codes.Unimplemented:
		// gRPC also gives this code to the 404 of a proxy that has lost its route to the server. If the watch has worked before, the
		// method exists, and the error will pass.
		return !w.wasSynced
	default:
		return false
	}
}

// watch is what Watch keeps from one stream to the next.
type watch struct {
	client   *Client
	request  *tidemarkv1.WatchRecommendationsRequest // without a token
	coverage func() *tidemarkv1.Coverage             // may be nil

	token       string           // the resume token of the last Synced message
	revisions   map[string]int64 // the last yielded revision of each service that still exists
	missing     map[string]int64 // the known services that the present snapshot has not named yet; nil outside a snapshot
	interrupted bool             // no stream has been synced since the last one broke
	wasSynced   bool             // any stream has been synced
	delays      backoff.ExponentialBackOff
}

// stream yields the events of one stream, and finally the error that ended it.
func (w *watch) stream(ctx context.Context) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		w.missing = nil
		synced := false

		request := proto.CloneOf(w.request)
		request.ResumeToken = w.token
		if w.coverage != nil {
			request.Coverage = w.coverage()
		}
		// After an interruption, the call waits for the connection instead of failing, so the watch resumes as soon as the server is back.
		stream, err := w.client.WatchRecommendations(ctx, request, grpc.WaitForReady(w.interrupted))
		if err != nil {
			yield(Event{}, err)
			return
		}
		silence := time.AfterFunc(maxSilence, func() { cancel(errSilent) })
		defer silence.Stop()
		for {
			message, err := stream.Recv()
			if err != nil {
				yield(Event{}, streamError(ctx, err))
				return
			}
			silence.Stop() // The time that the caller's loop takes is not silence of the server.
			for _, event := range w.receive(message) {
				if !yield(event, nil) {
					return
				}
			}
			// The stream has caught up. Only from now on may a change of the coverage end it.
			if message.GetSynced() != nil && !synced {
				go w.renewForCoverage(ctx, request.GetCoverage(), cancel)
				// The caller gets a Synced event for the first stream, and after an interruption. It gets none for a stream that was only
				// reopened to send a new coverage, because it was not told that the previous stream had ended.
				isNews := !w.wasSynced || w.interrupted
				synced, w.wasSynced, w.interrupted = true, true, false
				w.delays.Reset()
				if isNews && !yield(Event{Synced: true}, nil) {
					return
				}
			}
			silence.Reset(maxSilence)
		}
	}
}

// renewForCoverage ends a stream when the coverage differs from the one in the stream's request. The next stream sends the new coverage,
// and resumes where this one has ended.
func (w *watch) renewForCoverage(ctx context.Context, sent *tidemarkv1.Coverage, cancel context.CancelCauseFunc) {
	if w.coverage == nil {
		return
	}
	for proto.Equal(sent, w.coverage()) {
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return
		}
	}
	cancel(errNewCoverage)
}

// streamError returns why a stream ended.
func streamError(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); errors.Is(cause, errSilent) || errors.Is(cause, errNewCoverage) {
		return cause
	}
	if errors.Is(err, io.EOF) {
		return errEnded
	}
	return err
}

// receive returns the events of a message, except those that were yielded before.
func (w *watch) receive(message *tidemarkv1.WatchRecommendationsResponse) []Event {
	switch event := message.GetEvent().(type) {
	case *tidemarkv1.WatchRecommendationsResponse_Recommendation:
		service, revision := event.Recommendation.GetService(), event.Recommendation.GetRevision()
		delete(w.missing, service)
		known, ok := w.revisions[service]
		// An agent's report changes a recommendation without a new revision. Only a watch with OnlyObserves wants those updates.
		mayHaveNewReport := revision == known && w.request.GetOnlyObserves()
		if ok && revision <= known && !mayHaveNewReport {
			return nil
		}
		w.revisions[service] = revision
		return []Event{{Recommendation: event.Recommendation}}

	case *tidemarkv1.WatchRecommendationsResponse_Removed:
		delete(w.missing, event.Removed)
		return w.remove(event.Removed)

	case *tidemarkv1.WatchRecommendationsResponse_SnapshotBegin:
		// Every known service counts as missing until the snapshot names it. Those that are still missing at Synced have been removed.
		w.missing = maps.Clone(w.revisions)

	case *tidemarkv1.WatchRecommendationsResponse_Synced:
		w.token = event.Synced.GetResumeToken()
		gone := slices.Sorted(maps.Keys(w.missing))
		w.missing = nil
		return w.remove(gone...)
	}
	return nil
}

// remove forgets services and returns an event for each that was known.
func (w *watch) remove(services ...string) []Event {
	var events []Event
	for _, service := range services {
		if _, ok := w.revisions[service]; ok {
			delete(w.revisions, service)
			events = append(events, Event{Removed: service})
		}
	}
	return events
}
