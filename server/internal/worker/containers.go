package worker

import (
	"context"
	"maps"
	"slices"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/storage"
)

// addContainers adds to the history of a service the histories of the other containers in its pods, if its horizontal autoscaler scales on
// CPU or memory. Each container is a service of its own, such as "shop/web" and its sidecar "shop/web:proxy". But the autoscaler sees only
// the sums of a pod, so the recommender needs them all.
func (w *Worker) addContainers(ctx context.Context, histories map[string]*storage.History) error {
	others := map[string][]string{} // by service: the other containers of its pods
	var names []string
	for service, h := range histories {
		if autoscaler := labelname.ReadAutoscaler(h.Labels); !autoscaler.DependsOnSize() {
			continue
		}
		main, _ := model.MainService(service, h.Workload)
		others[service] = slices.DeleteFunc(slices.Concat([]string{main}, w.namesWithPrefix(main+":")), func(name string) bool { return name == service })
		names = append(names, others[service]...)
	}
	if len(names) == 0 {
		return nil
	}
	// Take the histories that are already in this batch, and read only the rest from ClickHouse.
	found := map[string]*storage.History{}
	names = slices.DeleteFunc(names, func(name string) bool {
		if h := histories[name]; h != nil && found[name] == nil {
			found[name] = new(*h) // A copy, as the histories of a batch are changed while it is evaluated.
		}
		return found[name] != nil
	})
	slices.Sort(names)
	for part := range slices.Chunk(slices.Compact(names), evaluation.MaxBatchSize) {
		read, err := w.readNow(ctx, part)
		if err != nil {
			return err
		}
		maps.Copy(found, read)
	}
	for _, h := range found {
		model.AddFacts(h) // Fill in the fields that follow from the labels and the workload.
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
