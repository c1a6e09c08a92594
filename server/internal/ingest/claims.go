package ingest

import (
	"maps"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
)

// claims decides what to store when several sources report a service of the same name. A source is a program that reports the sizes of
// services, and each stored size is a row.
//
// A service belongs to the source in its newest row, its owner, for as long as that source is alive. What a report from another source does
// depends on what it says (resolveForeignLocked):
//
//   - A deletion is ignored.
//   - A report of a different workload under the same name, as from a second cluster, is ignored too. Its source is remembered as a rival,
//     and the stored row gets a text in its field Conflict. The conflict lasts until one of the two stops using the name or stops
//     reporting.
//   - For the same workload, a source that watches the pods wins over one that does not, and becomes or stays the owner.
//   - If both sources are of the same kind, the reported size is stored, but a running owner stays the owner.
type claims struct {
	components *Components // tells which sources are alive

	mu     sync.Mutex
	rivals map[string]rival // by service
}

type rival struct {
	source   string
	conflict string    // describes the conflict for people; empty if the rival has given up the name
	seen     time.Time // when it last reported the service
}

func newClaims(components *Components) *claims {
	return &claims{components: components, rivals: map[string]rival{}}
}

// resolve returns the row that a service should have after a report.
func (c *claims) resolve(stored, reported model.Service) model.Service {
	c.mu.Lock()
	defer c.mu.Unlock()
	// A report without a source and a workload, as from a script, only adds to what a source has reported.
	if reported.Workload == nil && reported.Source == "" {
		reported.Workload, reported.Source = stored.Workload, stored.Source
		reported.Conflict, reported.ConflictReporter = stored.Conflict, stored.ConflictReporter
		if !reported.Limits.Known {
			reported.Limits = stored.Limits.Scaled(stored.Size, reported.Size)
		}
	}
	row := reported
	if stored.Exists() && stored.Source != reported.Source && c.components.mayBeAlive(stored.Source) {
		row = c.resolveForeignLocked(stored, reported)
	}
	// row.Reporter says who has found the conflict in the row. One that a source has found and reported stays as it is. Otherwise the
	// server sets or clears the conflict, according to whether the service has a rival now.
	if row.Conflict == "" || row.Reporter() == model.ServerReporter {
		row.Conflict, row.ConflictReporter = c.conflictLocked(stored, row.Source), ""
		if row.Conflict != "" {
			row.ConflictReporter = model.ServerReporter
		}
	}
	return row
}

// resolveForeignLocked handles a report about a service that belongs to another source. c.mu must be held. Where it returns the stored row,
// the report is ignored.
func (c *claims) resolveForeignLocked(stored, reported model.Service) model.Service {
	// Only a source that watches the pods through the Kubernetes API reports the workload's UID.
	ownerWatches, reporterWatches := stored.Workload.GetUid() != "", reported.Workload.GetUid() != ""
	switch {
	case !reported.Exists(): // Only the owner can delete the service. A rival's deletion gives up the name.
		if c.rivals[stored.Name].source == reported.Source {
			c.rivals[stored.Name] = rival{source: reported.Source, seen: time.Now()}
		}
		return rewritten(stored)
	case stored.Workload != nil && reported.Workload != nil && !model.SameWorkload(stored.Workload, reported.Workload):
		conflict := model.DescribeConflict(model.ServerReporter,
			stored.Workload, c.components.publicName(stored.Source), reported.Workload, c.components.publicName(reported.Source))
		c.rivals[stored.Name] = rival{source: reported.Source, seen: time.Now(), conflict: conflict}
		return rewritten(stored)
	case ownerWatches && !reporterWatches: // A source that watches the pods sees changes sooner, and in more detail.
		return rewritten(stored)
	case ownerWatches == reporterWatches && c.components.isRunning(stored.Source): // Keep the owner, or two equal sources would flap.
		reported.Source, reported.Workload = stored.Source, stored.Workload
	}
	return reported
}

// conflictLocked returns the text of the collision between a service's owner and a rival, if there is one. c.mu must be held.
func (c *claims) conflictLocked(stored model.Service, owner string) string {
	other, ok := c.rivals[stored.Name]
	switch {
	case ok && other.source != owner:
		return other.conflict
	case !ok && c.components.inGrace() && stored.Reporter() == model.ServerReporter:
		// Rivals are kept only in memory. Shortly after a restart or an outage, the rival may not have reported again yet.
		return stored.Conflict
	default:
		return ""
	}
}

// expire forgets rivals that no longer report the service.
func (c *claims) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.rivals, func(_ string, r rival) bool { return time.Since(r.seen) > model.MaxSilence })
}

// rewritten returns a copy of a stored row that can be stored as a new row. It clears the time, and the origin, which says where that
// particular change of size came from.
func rewritten(stored model.Service) model.Service {
	stored.Time, stored.Origin = time.Time{}, ""
	return stored
}
