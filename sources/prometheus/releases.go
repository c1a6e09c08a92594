package prometheus

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// A release is one version of a workload's pod template. An OOM kill is evidence about the release that had it. So a service (one container
// of a workload) has a label, labelname.Releases, that lists its releases. A release that ran out of memory, which is called a shortage, is
// followed by "=" and the limit at which it did: "5d4f8,7c9b6=1073741824".
//
// One read of history covers hours, and its result is a fleet: the workloads and pods of that span. Within it, a release may be rolled out
// at 10:00, be OOM-killed, and be rolled back at 10:20. The label at the end of the span would not show that order. So this file stores
// each value of the label with its time:
//  1. addShortages notes each kill on the pod that had it.
//  2. readReleaseChanges computes the label at each start and end of a pod, and keeps the values in service.releaseChanges.
//  3. queueReleaseChanges puts a row for each value between the other rows of the service, such as those for new sizes. catalog.sizeBefore
//     returns the service's newest row so far.

// releaseChange is the value of labelname.Releases from a time on.
type releaseChange struct {
	time  time.Time
	label string
}

// release returns the name of the pod's release: the hash in the name of its ReplicaSet, or else a name derived from its images. Labels
// such as pod-template-hash would tell too, but by default kube-state-metrics does not export them.
func (p *pod) release() string { return cmp.Or(p.templateHash, kube.ReleaseOfImages(p.images)) }

// addShortages records each OOM kill on its pod and its workload, with its release and its memory limit. signals also has evictions, which
// are skipped.
func (f *fleet) addShortages(signals []signal) {
	for _, signal := range signals {
		id := f.countedContainer(signal.container) // The kill of an init container may count for a regular one.
		if p := f.pods[id.pod]; p != nil && p.containers[id.name] != nil && signal.kind != evictions {
			c, atKill := p.containers[id.name], signal.timeline.memoryAt(signal.earliest, model.Service{})
			p.shortages = append(p.shortages, kube.Shortage{Release: p.release(), Container: id.name, MemoryLimit: cmp.Or(atKill.Limit, c.MemoryLimit, c.MemoryRequest)})
		}
	}
	for _, w := range f.workloads {
		for _, id := range w.pods {
			w.Shortages = append(w.Shortages, f.pods[id].shortages...)
		}
	}
}

// readReleaseChanges sets releaseChanges for the services that have had several releases within a read of history. For all other
// services, the releases at the end of each read are enough.
func (r *stateReader) readReleaseChanges(ctx context.Context, f *fleet) error {
	var services []*service
	var pods []string
	for _, s := range f.services {
		w := s.workload
		hasSeveralReleases := slices.ContainsFunc(w.pods, func(id podID) bool { return f.pods[id].release() != f.pods[w.pods[0]].release() })
		if f.isHistory && hasSeveralReleases {
			services = append(services, s)
			for _, id := range w.pods {
				pods = append(pods, id.name)
			}
		}
	}
	if err := r.readLifetimes(ctx, f, pods); err != nil {
		return err
	}
	for _, s := range services {
		s.releaseChanges = f.releaseChangesOf(s, r.catalog.sizeBefore(s).Labels[labelname.Releases])
		s.Labels = withReleases(s.Labels, s.releaseChanges[len(s.releaseChanges)-1].label)
	}
	return nil
}

// releaseChangesOf replays the starts and ends of a service's pods. The first change is at the beginning of the read. label is the value
// from before the read. At each start or end, it is updated with the pods that were alive then.
func (f *fleet) releaseChangesOf(s *service, label string) (changes []releaseChange) {
	times := []time.Time{f.from}
	for _, id := range s.workload.pods {
		start, end := f.lifetimeOf(f.pods[id])
		times = append(times, later(start, f.from), later(end, f.from))
	}
	slices.SortFunc(times, time.Time.Compare)
	for _, at := range slices.Compact(times) {
		var then kube.Workload
		for _, id := range s.workload.pods {
			p := f.pods[id]
			if start, end := f.lifetimeOf(p); !at.Before(start) && (at.Before(end) || p.live) {
				then.Pods, then.Shortages = append(then.Pods, kube.Pod{Release: p.release(), Created: start}), append(then.Shortages, p.shortages...)
			}
		}
		label = then.ReleasesLabel(s.Workload.GetContainer(), map[string]string{labelname.Releases: label})
		if len(changes) == 0 || label != changes[len(changes)-1].label {
			changes = append(changes, releaseChange{at, label})
		}
	}
	return changes
}

// isRolledBack reports whether a release has given way to earlier ones within a read of history. Call it before any row of the service is
// queued, which uses s.releaseChanges up.
func (s *service) isRolledBack(release string) bool {
	var order, last []string // the releases in the order in which they first ran, and those at the end of the read
	for _, change := range s.releaseChanges {
		last = nil
		for _, r := range labelname.ParseReleases(change.label) {
			order, last = append(order, r.Name), append(last, r.Name)
		}
	}
	position := slices.Index(order, release)
	return position >= 0 && !slices.ContainsFunc(last, func(name string) bool { return slices.Index(order, name) >= position })
}

// queueReleaseChanges queues the changes of the label that come before a row, and returns that row with the label of its time. The row is
// the state of a service from the time since on, and the caller queues it next.
//
// Each earlier change becomes a copy of the service's previous row, with the new label. The first entry of s.releaseChanges is always the
// one in force, so an entry is removed when its successor is reached.
func (r *stateReader) queueReleaseChanges(s *service, row model.Service, since time.Time) model.Service {
	for len(s.releaseChanges) > 1 && !s.releaseChanges[1].time.After(since) {
		s.releaseChanges = s.releaseChanges[1:]
		if change, before := s.releaseChanges[0], r.catalog.sizeBefore(s); before.Exists() && change.time.Before(since) {
			before.Labels, before.Origin = withReleases(before.Labels, change.label), "" // Origin says who set a size, and none is set here.
			r.queueAnyRow(s, before, change.time)
		}
	}
	if len(s.releaseChanges) > 0 {
		row.Labels = withReleases(row.Labels, s.releaseChanges[0].label)
	}
	return row
}

// withReleases returns labels with another value of labelname.Releases. It copies them, because services share their labels.
func withReleases(labels map[string]string, releases string) map[string]string {
	changed := map[string]string{}
	maps.Copy(changed, labels)
	changed[labelname.Releases] = releases
	if releases == "" {
		delete(changed, labelname.Releases)
	}
	return changed
}
