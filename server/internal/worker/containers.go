package worker

import (
	"context"
	"slices"

	"github.com/tidemark-project/tidemark/internal/evaluation"
	"github.com/tidemark-project/tidemark/internal/labelname"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/storage"
)

// addContainers gives each service whose autoscaler goes by the utilization of requests the other containers of its pods. Each of those
// is a service of its own, but the autoscaler sees only their sums.
func (w *Worker) addContainers(ctx context.Context, histories map[string]*storage.History) error {
	others := map[string][]string{} // by service
	var names []string
	for service, h := range histories {
		if h.Labels[labelname.AutoscaledBy] == "" {
			continue
		}
		main, _ := model.MainService(service, h.Workload)
		others[service] = slices.DeleteFunc(slices.Concat([]string{main}, w.namesWithPrefix(main+":")), func(name string) bool { return name == service })
		names = append(names, others[service]...)
	}
	if len(names) == 0 {
		return nil
	}
	// Those of the batch are read again, as its histories are changed and recycled while it is evaluated.
	slices.Sort(names)
	found := map[string]*storage.History{}
	for part := range slices.Chunk(slices.Compact(names), evaluation.MaxBatchSize) {
		read, err := w.readNow(ctx, part)
		if err != nil {
			return err
		}
		for name, h := range read {
			model.AddFacts(h)
			found[name] = h
		}
	}
	for service, names := range others {
		for _, name := range names {
			if other := found[name]; other != nil && other.Exists() {
				histories[service].Containers = append(histories[service].Containers, &other.History)
			}
		}
	}
	return nil
}
