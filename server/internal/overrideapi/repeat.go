package overrideapi

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/server/internal/override"
)

// People can override Tidemark for a time: a hold stops all changes of some services, which are containers of workloads, and a pin gives a
// service a chosen size. An undo is a pin of an earlier size.
//
// The same request may arrive twice, because a response was lost or a script ran again. That must not leave two overrides, because a person
// who ends (releases) one of them would still have the other in force. This file recognizes such a repeat, and keeps or replaces the
// earlier override.

// repeatTime is for how long a request that comes again is taken for a retry.
const repeatTime = 5 * time.Minute

// callOverrides has the overrides that one API call writes to the table, and those that it lists in its response.
type callOverrides struct{ stored, listed []*model.Override }

// add adds a new override to the call. It looks for an earlier override that asks for the same (findRepeated), and there are three cases:
//
//   - There is none. The new override is stored.
//   - There is one, but the new override makes a difference, and replaces it. That is so if it ends later or is newly forced (addsTo), or
//     if another pin has taken over from the earlier one (hasLaterPin). It is also so if the service is in changesTarget: the new pin
//     changes the size that is to be applied, for example because somebody has raised the pinned service by hand.
//   - Otherwise the request is a retry. Nothing is stored, and the response lists the earlier override.
//
// For example, a hold for two hours is sent at 10:00. Sent again at 10:01, it is a retry. Sent again at 11:00, it replaces the first hold,
// and lasts until 13:00.
func (c *callOverrides) add(set *override.Set, o *model.Override, changesTarget map[string]bool) error {
	earlier := findRepeated(set, o)
	switch {
	case earlier == nil:
		if err := checkOverrideLimit(set, o); err != nil {
			return err
		}
	case changesTarget[o.Service], addsTo(o, earlier), hasLaterPin(set, earlier, o.Created.Time):
		renewed := *earlier // End the earlier override, by storing it again as released.
		renewed.Released = o.Created
		renewed.Released.Reason = "renewed"
		c.stored = append(c.stored, &renewed)
	default:
		c.listed = append(c.listed, earlier)
		return nil
	}
	c.stored, c.listed = append(c.stored, o), append(c.listed, o)
	return nil
}

// findRepeated returns the override that a new one asks for again, or nil.
func findRepeated(set *override.Set, o *model.Override) *model.Override {
	candidates, now := set.Of(o.Service, o.Service), o.Created.Time
	if o.Service == "" { // It is a hold for a pattern of names.
		candidates = set.All()
	}
	for _, earlier := range slices.Backward(candidates) {
		if earlier.HasEnded(now) || !isSameDecision(earlier, o) {
			continue
		}
		bothHaveBegun := earlier.HasBegun(now) && o.HasBegun(now)
		delay := o.Start.Sub(earlier.Start)
		beginsAlike := bothHaveBegun || (delay >= 0 && delay <= retrySlack(o))
		if beginsAlike && lastsAsLong(o, earlier) {
			return earlier
		}
	}
	return nil
}

// isSameDecision reports whether two overrides ask for the same, apart from their times. A hold or pin by a colleague, or for another
// reason, is a separate decision that ends separately. An undo takes back the same change, whoever asks for it.
func isSameDecision(earlier, o *model.Override) bool {
	isForSameServices := earlier.Service == o.Service && earlier.Pattern == o.Pattern && slices.Equal(earlier.Tenants, o.Tenants)
	hasSameSize := earlier.Size == o.Size && earlier.Limits == o.Limits && earlier.AtLeast == o.AtLeast
	if earlier.Kind != o.Kind || !isForSameServices || !hasSameSize {
		return false
	}
	isSamePerson := earlier.Created.Author == o.Created.Author && earlier.Created.Token == o.Created.Token
	return o.Kind == model.KindUndo || (isSamePerson && earlier.Created.Reason == o.Created.Reason)
}

// lastsAsLong reports whether o ends no sooner than the earlier override. A zero End means never.
func lastsAsLong(o, earlier *model.Override) bool {
	if earlier.End.IsZero() {
		return o.End.IsZero()
	}
	return o.End.IsZero() || !o.End.Before(earlier.End)
}

// addsTo reports whether an override asks for more than a retry of the earlier one would. It does if it ends noticeably later, or if only
// it is forced, which lets a pin be below what the service is known to need.
func addsTo(o, earlier *model.Override) bool {
	if o.Forced && !earlier.Forced {
		return true
	}
	if earlier.End.IsZero() {
		return false
	}
	return o.End.IsZero() || o.End.Sub(earlier.End) > retrySlack(o)
}

// retrySlack returns how much later than the earlier override a retry may begin or end. A request for "two hours from now" ends a little
// later each time that it is sent. The slack is less for a short override, because a script may be renewing that on purpose.
func retrySlack(o *model.Override) time.Duration {
	if o.End.IsZero() {
		return repeatTime
	}
	return min(repeatTime, o.End.Sub(o.Start)/10)
}

// hasLaterPin reports whether a pin for the same resource has begun after the given pin and is in force, so that it wins.
func hasLaterPin(set *override.Set, pin *model.Override, now time.Time) bool {
	return slices.ContainsFunc(set.Of(pin.Service, pin.Service), func(other *model.Override) bool {
		return competes(pin, other) && other.IsInForce(now) && other.Start.After(pin.Start)
	})
}
