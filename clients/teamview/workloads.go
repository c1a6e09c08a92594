package teamview

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"k8s.io/client-go/tools/cache"
)

// This file groups the server's recommendations by workload. The server has one recommendation for each service, which is one container of
// a workload. The type container holds one such recommendation. A Sizing, the custom resource that teams read, shows all containers of the
// workload together.
//
// Two goroutines share this state. The watch on the server calls set and remove, and queues the Sizings that they return. The controller
// that writes Sizings then takes a copy of the workload with get, and reports back with recordShown and recordOverwritten.
//
// The controller saves writes: it works through a queue, and leaves a small difference for a routine write some hours later. set makes two
// separate exceptions. urgentUntil moves a Sizing to the front of the queue. needsExact has even a small difference written.

// urgentFor is how long a Sizing has priority in the write queue. It gets priority after an OOM kill, and after each update while one of
// its containers needs an urgent scale-up (container.isUrgent). The update that ends this need counts too, so that the end is shown as
// quickly as the beginning.
const urgentFor = time.Minute

// workloads holds the latest recommendations, by the namespace and the name of their Sizing. It is safe for concurrent use.
type workloads struct {
	mu       sync.Mutex
	byKey    map[cache.ObjectName]*workload
	services map[string]cache.ObjectName // the key in byKey of each service
}

type workload struct {
	containers  []*container // the main one first; the slice is replaced, and never changed
	urgentUntil time.Time    // until then, the Sizing has priority in the write queue
	needsExact  bool         // write even a small difference at once, which would otherwise wait for hours
	overwritten string       // the resourceVersion before the last write of the status; a cache that still has it is stale
}

// set adds or replaces a service, and returns the Sizings that it affects.
func (ws *workloads) set(c *container) (changed []cache.ObjectName) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	key := cache.NewObjectName(c.workload.GetNamespace(), sizingName(c.Service, c.workload))
	// The service may have belonged to another workload until now.
	if ws.services[c.Service] != key {
		changed = ws.removeLocked(c.Service)
	}
	w := cmp.Or(ws.byKey[key], &workload{})
	ws.byKey[key], ws.services[c.Service] = w, key
	old := cmp.Or(w.take(c.Service), c) // A new service is compared with itself.
	w.containers = append(w.containers, c)
	slices.SortFunc(w.containers, compareContainers)

	// killedAt is the highest memory limit at which the container was OOM-killed, so an increase means a new OOM kill.
	if c.isUrgent || old.isUrgent || c.killedAt > old.killedAt {
		w.urgentUntil = time.Now().Add(urgentFor)
	}
	if c.settings != old.settings {
		w.needsExact = true // Somebody has changed a setting, and looks for its effect.
	}
	return append(changed, key)
}

func compareContainers(a, b *container) int {
	switch {
	case a.isSidecar == b.isSidecar:
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Service, b.Service))
	case a.isSidecar:
		return 1
	default:
		return -1
	}
}

// take removes the container of a service and returns it, or nil.
func (w *workload) take(service string) (taken *container) {
	var others []*container
	for _, c := range w.containers {
		if c.Service == service {
			taken = c
		} else {
			others = append(others, c)
		}
	}
	w.containers = others
	return taken
}

// remove forgets a service, and returns the Sizings that it affects.
func (ws *workloads) remove(service string) []cache.ObjectName {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return ws.removeLocked(service)
}

// removeLocked is remove. ws.mu must be held.
func (ws *workloads) removeLocked(service string) []cache.ObjectName {
	key, ok := ws.services[service]
	if !ok {
		return nil
	}
	delete(ws.services, service)
	ws.byKey[key].take(service)
	if len(ws.byKey[key].containers) == 0 {
		delete(ws.byKey, key)
	}
	return []cache.ObjectName{key}
}

// get returns a copy of a workload, which has no containers if it is unknown.
func (ws *workloads) get(key cache.ObjectName) workload {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return *cmp.Or(ws.byKey[key], &workload{})
}

// recordShown records that the Sizing in the cluster now matches shown, a copy that get has returned. It clears needsExact, unless a newer
// recommendation has arrived since that copy was made.
func (ws *workloads) recordShown(key cache.ObjectName, shown workload) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w := ws.byKey[key]; w != nil && slices.Equal(w.containers, shown.containers) {
		w.needsExact = false
	}
}

// recordOverwritten notes that the controller has just replaced a version of a Sizing. The controller does not write that Sizing again
// while the informer's cache still has the old version, because the write would meet a conflict.
func (ws *workloads) recordOverwritten(old *sizing) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w := ws.byKey[old.key]; w != nil {
		w.overwritten = old.version
	}
}
