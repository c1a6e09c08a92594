package prometheus

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// A release is one version of a workload's pod template. An OOM kill is evidence about the release that had it, so a service has a label
// (labelname.Releases) that lists its releases, with the limits at which they ran out of memory.
//
// One read of history covers hours. Within it, a release may be rolled out, be OOM-killed and be rolled back. This file finds out in which
// order that happened, and stores each value of the label with its time.

// releaseChange is the value of labelname.Releases from a time on.
type releaseChange struct {
	time  time.Time
	label string
}

// release returns the name of the pod's release. By default, kube-state-metrics does not export the labels that have it.
func (p *pod) release() string { return cmp.Or(p.templateHash, kube.ReleaseOfImages(p.images)) }

// addShortages records the OOM kills among some signals on their pods and workloads, each with its release and its memory limit.
func (f *fleet) addShortages(signals []signal) {
	for _, signal := range signals {
		id := f.countedContainer(signal.container)
		if p := f.pods[id.pod]; p != nil && p.containers[id.name] != nil && signal.kind != evictions {
			c, had := p.containers[id.name], signal.timeline.memoryAt(signal.earliest, model.Service{})
			p.shortages = append(p.shortages, kube.Shortage{Release: p.release(), Container: id.name, MemoryLimit: cmp.Or(had.Limit, c.MemoryLimit, c.MemoryRequest)})
		}
	}
	for _, w := range f.workloads {
		for _, id := range w.pods {
			w.Shortages = append(w.Shortages, f.pods[id].shortages...)
		}
	}
}

// readReleaseChanges sets releaseChanges for the services that have had several releases within a read of history, if one of those has run
// out of memory. For all other services, the releases at the end of each read are enough.
func (r *stateReader) readReleaseChanges(ctx context.Context, f *fleet) error {
	var services []*service
	var pods []string
	for _, s := range f.services {
		w := s.workload
		isMixed := slices.ContainsFunc(w.pods, func(id podID) bool { return f.pods[id].release() != f.pods[w.pods[0]].release() })
		wasShort := len(w.Shortages) > 0 || strings.Contains(r.catalog.sizeBefore(s).Labels[labelname.Releases], "=")
		if f.isHistory && isMixed && wasShort {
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

// releaseChangesOf replays the starts and ends of a service's pods. The first change is at the beginning of the read.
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

// queueReleaseChanges queues the changes of a service's releases before a time, and returns a row with the releases of that time.
func (r *stateReader) queueReleaseChanges(s *service, row model.Service, since time.Time) model.Service {
	for len(s.releaseChanges) > 1 && !s.releaseChanges[1].time.After(since) {
		s.releaseChanges = s.releaseChanges[1:]
		if change, before := s.releaseChanges[0], r.catalog.sizeBefore(s); before.Exists() && change.time.Before(since) {
			before.Labels, before.Origin = withReleases(before.Labels, change.label), ""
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
