package overrideapi

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/api"
)

// Undo takes back Tidemark's last change of each selected service, or all its changes since a time. A service is one container of a
// workload.
//
// It works by making a pin, which keeps a service at a chosen size, here the size from before the change. CPU that was added only
// temporarily, as for a surge of load, does not count as a change.
func (s *Service) Undo(ctx context.Context, request *tidemarkv1.UndoRequest) (*tidemarkv1.UndoResponse, error) {
	base, services, err := s.readTerms(ctx, request.GetTerms(), model.KindUndo)
	if err != nil {
		return nil, err
	}
	base.Forced = request.GetForce()
	since, err := readSince(request.GetSinceTime(), base.Created.Time)
	if err != nil {
		return nil, err
	}
	period, remark := "in the last 90 days", "that takes back the change of "
	if !since.IsZero() {
		period, remark = "since "+recommender.Date(since), "that takes back the changes up to "
	}
	// The past targets, which are the sizes that Tidemark has asked for, show which changes were Tidemark's. To save queries, they are read
	// for 100 services at a time. That relies on pinEach, which visits the services in the sorted order of unread.
	var (
		targets map[string][]recommender.PastTarget
		unread  = names(services)
	)
	readTargets := func(service string) (err error) {
		i, isUnread := slices.BinarySearch(unread, service)
		if isUnread {
			end := min(len(unread), i+100)
			targets, err = s.tables.PastTargets(ctx, unread[i:end])
			unread = unread[end:]
		}
		return err
	}
	options := pinOptions{
		isDryRun: request.GetTerms().GetDryRun(),
		whyNone:  "has had no lasting change by Tidemark " + period + ", or was resized or pinned since: pin a size instead",
	}
	result, err := s.pinEach(ctx, base, services, options,
		func(service string, p *recommender.Policy, h *recommender.History) (choice, error) {
			if err := readTargets(service); err != nil {
				return choice{}, err
			}
			// changed is the time of the change that is undone. whyLeft explains each resource that is left out of the pin, for example
			// because a person has changed it since.
			pin, changed, whyLeft := recommender.Undo(p, h, targets[service], since)
			pin.Restores = true // The service has had this size, so a large amount is not refused as a typo.
			chosen := choice{pin: pin, remark: remark + recommender.Date(changed)}
			for _, r := range size.Resources {
				if whyLeft[r] != "" {
					chosen.left = append(chosen.left, fmt.Sprintf("%s keeps its %s: %s", service, r, whyLeft[r]))
				}
			}
			if !request.GetForce() {
				chosen.pin, chosen.refused = withoutNeeded(service, pin, p, h)
			}
			return chosen, nil
		})
	return &tidemarkv1.UndoResponse{Result: result, SinceTime: request.GetSinceTime()}, err
}

// withoutNeeded removes from an undo each resource whose old amount is below what the service is known to need. It returns a sentence for
// each resource that it has removed.
func withoutNeeded(service string, pin recommender.Pin, p *recommender.Policy, h *recommender.History) (_ recommender.Pin, refused []string) {
	for _, r := range size.Resources {
		amount := pin.Size.Get(r)
		if amount == 0 {
			continue
		}
		lowersLimit := pin.Limits.Get(r) > 0 && pin.Limits.Get(r) < h.Limits.Get(r)
		if amount > h.Current.Get(r) && !lowersLimit {
			continue // The undo raises this resource. Even if that is not enough, refusing it would leave the service with less.
		}
		part := pin // Check this resource alone.
		part.Size = size.Size{}
		part.Size.Set(r, amount)
		if needs, _ := part.Objections(p, h); len(needs) > 0 {
			refused = append(refused, fmt.Sprintf("%s is not pinned to %s, and keeps its %s: %s", service, recommender.Amount(r, amount), r, strings.Join(needs, "; ")))
			pin.Size.Set(r, 0)
			pin.Limits.Set(r, 0)
		}
	}
	return pin, refused
}

// readSince returns how far back an undo goes, or the zero time for only the last change. The limit is 8 days (recommender.Window). The
// history keeps only some of the older changes, so not all of those could be taken back.
func readSince(asked *timestamppb.Timestamp, now time.Time) (time.Time, error) {
	const clockSkew = time.Minute
	switch since := asked.AsTime(); {
	case asked == nil:
		return time.Time{}, nil
	case since.After(now):
		return since, api.FieldError("since_time", describeTime(since)+" is in the future: write an earlier time")
	case now.Sub(since) > recommender.Window+clockSkew:
		return since, api.FieldError("since_time", describeTime(since)+" is more than 8 days ago: write a later time, or pin a size")
	default:
		return since, nil
	}
}
