// Package evaluation prepares the input for sizing a service, which is one container of a workload. It finds the service's policy, and
// reads the older usage that this policy may need. The server and the commands that replay its decisions share the package, so that they
// decide alike.
package evaluation

import (
	"context"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
)

// MaxBatchSize is how many services one query can read.
const MaxBatchSize = 500

// PolicyFor returns the policy of a service, which may be a sidecar. A DaemonSet may have a service for each node pool, such as
// "shop/logs@batch". Policies select such a service by the name without the pool, "shop/logs".
func PolicyFor(policies *policy.Set, service string, workload *tidemarkv1.Workload, labels map[string]string) *recommender.Policy {
	service = model.WholeService(service, labels)
	if main, isSidecar := model.MainService(service, workload); isSidecar {
		return policies.ForSidecar(main, workload.GetContainer(), labels)
	}
	return policies.ForMain(service, workload.GetContainer(), labels)
}

// CheckPolicy returns an error if a service may be meant to have another policy than PolicyFor returns, as when a policy selects by a label
// that could not be read. Users who may see only their own services must be shown just the policy.PublicMessage of the error.
func CheckPolicy(policies *policy.Set, service string, workload *tidemarkv1.Workload, labels map[string]string) error {
	main, isSidecar := model.MainService(model.WholeService(service, labels), workload)
	check := policies.UncertainMain
	if isSidecar {
		check = policies.Uncertain
	}
	_, labelsMissing := labels[model.LabelsMissing]
	return check(main, workload.GetContainer(), labels, labelsMissing)
}

// NodeLabels returns, by service, the node label by which the policy of each DaemonSet divides its pods into pools. It leaves out the
// DaemonSets whose policy names no such label.
func NodeLabels(policies *policy.Set, daemonSets []*tidemarkv1.Allocation) map[string]string {
	found := map[string]string{}
	for _, a := range daemonSets {
		if label := PolicyFor(policies, a.GetService(), a.GetWorkload(), a.GetLabels()).NodeLabel; label != "" {
			found[a.GetService()] = label
		}
	}
	return found
}

// MemoryPeaks reads usage that is older than the usual 8 days (recommender.Window). A policy needs that if its memory window, the time
// whose peak the memory has to cover, is longer. The tables of storage.Open implement the interface. With a storage that does not, the
// memory of such services is never scaled down.
type MemoryPeaks interface {
	// MemoryPeaks returns at least the two ten-minute slots with the highest memory usage of each day from start to end, oldest first.
	MemoryPeaks(ctx context.Context, services []string, start, end time.Time) (map[string][]recommender.Slot, error)
}

// AddOlderUsage reads OlderUsage for the services whose memory window is longer than 8 days in any of the policy files.
func AddOlderUsage(ctx context.Context, tables MemoryPeaks, histories map[string]*model.History, sets ...*policy.Set) error {
	byWindow := map[time.Duration][]string{}
	for service, h := range histories {
		var window time.Duration
		for _, set := range sets {
			window = max(window, PolicyFor(set, service, h.Workload, h.Labels).Traits().MemoryWindow)
		}
		if window > recommender.Window {
			byWindow[window] = append(byWindow[window], service)
		}
	}
	for window, services := range byWindow {
		now := histories[services[0]].Now
		peaks, err := tables.MemoryPeaks(ctx, services, now.Add(-window), now.Add(-recommender.Window))
		if err != nil {
			return err
		}
		for _, service := range services {
			histories[service].OlderUsage = peaks[service]
		}
	}
	return nil
}
