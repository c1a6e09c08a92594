// Package evaluation finds the policy of a service, and reads what that policy needs beyond the usual history. The server and the
// commands that replay its decisions share it, so that they decide alike.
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

// PolicyFor returns the policy of a service, which may be a sidecar. A node pool of a DaemonSet is selected by the name of the whole.
func PolicyFor(policies *policy.Set, service string, workload *tidemarkv1.Workload, labels map[string]string) *recommender.Policy {
	service = model.WholeService(service, labels)
	if main, isSidecar := model.MainService(service, workload); isSidecar {
		return policies.ForSidecar(main, workload.GetContainer(), labels)
	}
	return policies.ForMain(service, workload.GetContainer(), labels)
}

// CheckPolicy fails if a service may be meant to have another policy than PolicyFor returns. Tenants may read only the error's
// policy.PublicMessage.
func CheckPolicy(policies *policy.Set, service string, workload *tidemarkv1.Workload, labels map[string]string) error {
	main, isSidecar := model.MainService(model.WholeService(service, labels), workload)
	check := policies.UncertainMain
	if isSidecar {
		check = policies.Uncertain
	}
	_, labelsMissing := labels[model.LabelsMissing]
	return check(main, workload.GetContainer(), labels, labelsMissing)
}

// NodeLabels returns the label of nodes that the policy names for each of some DaemonSets, by service. It leaves out those without one.
func NodeLabels(policies *policy.Set, daemonSets []*tidemarkv1.Allocation) map[string]string {
	found := map[string]string{}
	for _, a := range daemonSets {
		if label := PolicyFor(policies, a.GetService(), a.GetWorkload(), a.GetLabels()).NodeLabel; label != "" {
			found[a.GetService()] = label
		}
	}
	return found
}

// MemoryPeaks reads usage that is older than recommender.Window. The tables of storage.Open implement it. With others that do not,
// services with a longer memory window are never scaled down in memory.
type MemoryPeaks interface {
	// MemoryPeaks returns at least the two slots with the highest memory usage of each day from start to end, oldest first.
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
