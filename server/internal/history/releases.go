package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model/sentence"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// While a new release is OOM-killed beside an earlier one that runs well, only the pods of the new release get more memory. The size of the
// service stays that of the earlier pods, so its stored sizes do not show those raises. This file finds them in what sources have reported
// of each release: the limit at which it ran short, and the limit to which it was raised.

// spreadTime is how long a raise that is meant for all replicas may take to reach them.
const spreadTime = 2 * time.Minute

// releaseRaises returns the raises within the period of a query that reached only the replicas of one release, oldest first.
func releaseRaises(q query, service string, h *recommender.History) (raises []*tidemarkv1.ReleaseRaise) {
	highest := map[string]int64{} // by release: the highest limit that it is known to have had
	for _, report := range h.Releases {
		mayBeListed := len(report.Releases) > 1 && !report.Time.Before(q.start) && !report.Time.After(q.end)
		for _, release := range report.Releases {
			// A source may miss a raise, and then first shows its limit as that of the next OOM kill.
			for _, limit := range []int64{release.ShortBytes, release.RaisedBytes} {
				before := highest[release.Name]
				highest[release.Name] = max(before, limit)
				if !mayBeListed || before == 0 || limit <= before {
					continue
				}
				ofService := highestCapacity(h.Changes, report.Time, report.Time.Add(spreadTime))
				if limit <= ofService {
					continue // All replicas have got that much, which is an ordinary resize.
				}
				raise := &tidemarkv1.ReleaseRaise{
					Service: service, Release: release.Name, ChangeTime: timestamppb.New(report.Time),
					FromBytes: max(before, highestCapacity(h.Changes, report.Time, report.Time)), ToBytes: limit,
				}
				raise.Author, raise.Sentence = authorOf(raise, h.TargetLimits), describeRaise(raise, h.Limits)
				raises = append(raises, raise)
			}
		}
	}
	return raises
}

// highestCapacity returns the highest memory limit that a service had from one time to another. Without a limit, its request counts.
func highestCapacity(changes []recommender.Change, from, to time.Time) (highest int64) {
	for _, change := range changes {
		capacity := cmp.Or(change.Limits.MemoryBytes, change.Size.MemoryBytes)
		switch {
		case !change.Time.After(from):
			highest = capacity
		case !change.Time.After(to):
			highest = max(highest, capacity)
		}
	}
	return highest
}

// authorOf returns Tidemark if it had asked for at least the new limit. A quota or a full node may have allowed less than that.
func authorOf(raise *tidemarkv1.ReleaseRaise, targets []recommender.TargetLimit) tidemarkv1.Author {
	explains := func(target recommender.TargetLimit) bool {
		return target.MemoryBytes >= raise.GetToBytes() && target.Time.Before(raise.GetChangeTime().AsTime().Add(spreadTime))
	}
	if slices.ContainsFunc(targets, explains) {
		return tidemarkv1.Author_AUTHOR_TIDEMARK
	}
	return tidemarkv1.Author_AUTHOR_UNSPECIFIED
}

func describeRaise(raise *tidemarkv1.ReleaseRaise, limits size.Limits) string {
	what := "limit"
	if limits.MemoryBytes == 0 {
		what = "request"
	}
	return fmt.Sprintf("Raised the memory %s from %s to %s only for the pods of the release %s, because they ran short of memory.",
		what, sentence.FormatAmount(size.Memory, raise.GetFromBytes()), sentence.FormatAmount(size.Memory, raise.GetToBytes()), raise.GetRelease())
}

// newestRaises returns at most so many raises, the newest first.
func newestRaises(raises []*tidemarkv1.ReleaseRaise, most int) []*tidemarkv1.ReleaseRaise {
	slices.SortStableFunc(raises, func(a, b *tidemarkv1.ReleaseRaise) int {
		return cmp.Or(b.GetChangeTime().AsTime().Compare(a.GetChangeTime().AsTime()), cmp.Compare(b.GetToBytes(), a.GetToBytes()))
	})
	return raises[:min(len(raises), most)]
}
