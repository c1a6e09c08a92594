// Package teamview shows teams in their own namespaces what the server knows. It keeps a Sizing for each workload, which is a custom
// resource with the present and the recommended size. It also writes Events about wrong settings, and about rescues (urgent scale-ups) that
// are blocked.
//
// The server has no access to the cluster, so a source, which sends it the cluster's data, runs a Reporter. The Kubernetes agent runs one
// too, for the Events alone, as an installation may have no source that reaches the cluster.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package teamview

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

const (
	// requestsPerSecond and requestBurst limit each Kubernetes client of a Reporter. These clients are separate from those of the source or
	// the agent that runs the Reporter.
	requestsPerSecond = 50
	requestBurst      = 200

	attemptTimeout = 15 * time.Second
)

// Reporter writes the Sizings and Events of one cluster. Server, Cluster and Logger are required.
type Reporter struct {
	Server      *tidemark.Client
	Cluster     *rest.Config
	ClusterName string
	Namespaces  []string // by default all
	// Writer is the name of this installation of Tidemark, which tells its Sizings from those of others. It has to be a valid label value.
	// Without it, only Events are written.
	Writer  string
	Monitor *monitor.Monitor
	Logger  *slog.Logger
	// Covers, if set, reports whether Events may be written in a namespace. An agent that selects its namespaces by labels sets it, so its
	// answer may change at any time.
	Covers func(namespace string) bool
}

// follower is a part of a Reporter that keeps one kind of object in step with the server.
type follower interface {
	// follow records an event of the watch on the server's recommendations. It does not block.
	follow(tidemark.Event)
	run(context.Context)
}

// Start reports until the context ends or stop is called. No failure ends it: the monitor gets a warning instead.
func (r *Reporter) Start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		// The watch ends if the server refuses the token. Somebody may correct the token, so it is tried again.
		wait.UntilWithContext(ctx, func(ctx context.Context) {
			if err := r.run(ctx); ctx.Err() == nil {
				r.Logger.WarnContext(ctx, "stopped writing Sizings and Events for teams, retrying in a minute", "error", err)
			}
		}, time.Minute)
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// run watches the server's recommendations, and passes each change to the followers: the writer of Events and, if Writer is set, the writer
// of Sizings.
func (r *Reporter) run(ctx context.Context) error {
	followers, err := r.newFollowers()
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, f := range followers {
		running.Go(func() { f.run(ctx) })
	}
	// The watch includes sidecars (AllContainers), and the separate recommendations for a DaemonSet in each node pool (NodePools).
	// OnlyObserves tells the server that this client resizes nothing.
	request := &tidemarkv1.WatchRecommendationsRequest{Filter: &tidemarkv1.Filter{AllContainers: true, NodePools: true}, OnlyObserves: true}
	for event, err := range r.Server.WatchWith(ctx, request) {
		if err != nil {
			return err
		}
		// A recommendation that must not be shown counts as removed, because an earlier version of it may have been shown.
		if event.Recommendation != nil && !r.mayShow(event.Recommendation) {
			event = tidemark.Event{Removed: event.Recommendation.GetService()}
		}
		for _, f := range followers {
			f.follow(event)
		}
	}
	return nil
}

func (r *Reporter) newFollowers() ([]follower, error) {
	cluster := rest.CopyConfig(r.Cluster)
	cluster.QPS, cluster.Burst = requestsPerSecond, requestBurst
	events, err := newEventWriter(r, cluster)
	if err != nil {
		return nil, err
	}
	if r.Writer == "" {
		return []follower{events}, nil
	}
	sizings, err := newSizingWriter(r, cluster)
	if err != nil {
		events.queue.ShutDown()
		return nil, err
	}
	events.sizings = sizings
	return []follower{events, sizings}, nil
}

// mayShow reports whether a recommendation may be shown in the namespace of its workload. A recommendation is for a service, which is
// normally one container of a workload. The source that reports the service also says which workload that is, and may be wrong.
func (r *Reporter) mayShow(recommendation *tidemarkv1.Recommendation) bool {
	w := recommendation.GetWorkload()
	if w.GetCluster() != r.ClusterName {
		return false
	}
	if len(r.Namespaces) > 0 && !slices.Contains(r.Namespaces, w.GetNamespace()) {
		return false
	}
	if model.IsHiddenKind(w.GetKind()) || model.HasReason(recommendation, reason.WorkloadTaken) {
		// The server has found that the service names a workload that is not its own. Showing it would let one team write into the
		// namespace of another.
		return false
	}
	// A service outside Kubernetes has no workload, and a source may send any text.
	name := sizingName(recommendation.GetService(), w)
	return len(validation.IsDNS1123Label(w.GetNamespace())) == 0 && len(validation.IsDNS1123Subdomain(name)) == 0
}
