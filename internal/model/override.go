package model

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The kinds of overrides.
const (
	KindHold = "hold"
	KindPin  = "pin"
	KindUndo = "undo" // a pin of an earlier size
)

var overrideKinds = map[string]tidemarkv1.OverrideKind{
	KindHold: tidemarkv1.OverrideKind_OVERRIDE_KIND_HOLD,
	KindPin:  tidemarkv1.OverrideKind_OVERRIDE_KIND_PIN,
	KindUndo: tidemarkv1.OverrideKind_OVERRIDE_KIND_UNDO,
}

// Override is what a person has set for a time: a hold, which stops all changes of a service, or a pin, which gives it a chosen size.
type Override struct {
	ID, Kind string
	Service  string   // empty for the hold of a pattern
	Pattern  string   // the name or pattern of services that the person has given
	Tenants  []string // to which the hold of a pattern is restricted; none means all

	Size            size.Size
	Limits          size.Limits
	AtLeast, Forced bool

	Start, End        time.Time // End is as it was first set, and zero if there is none
	Created, Released Signature // Released is zero until then
}

// Signature says who has made a decision, when and why.
type Signature struct {
	Time                  time.Time
	Author, Token, Reason string
}

// Signer returns the name of a person and of their token, for a sentence. It is empty if neither is known.
func Signer(author, token string) string {
	if author == "" || token == "" {
		return cmp.Or(author, token)
	}
	if author == token {
		return author
	}
	return author + " as " + token
}

// IsValid reports whether a row that anybody may have written can be applied.
func (o *Override) IsValid() bool {
	if o.Kind == KindHold {
		return o.Service != "" || o.Pattern != ""
	}
	if overrideKinds[o.Kind] == 0 {
		return false
	}
	return o.Service != "" && o.Size != size.Size{}
}

// Until returns when the override ends or has ended, or the zero time.
func (o *Override) Until() time.Time {
	released := o.Released.Time
	if released.IsZero() {
		return o.End
	}
	if o.End.IsZero() || released.Before(o.End) {
		return released
	}
	return o.End
}

// HasEnded reports whether the override is over, or a person has released it. A release counts at once, even if the server that recorded it
// had a clock that was ahead.
func (o *Override) HasEnded(now time.Time) bool {
	if !o.Released.Time.IsZero() {
		return true
	}
	return !o.End.IsZero() && !now.Before(o.End)
}

// HasBegun reports whether the start has come. An override that was to start when it was created counts at once, even if the server that
// recorded it had a clock that was ahead.
func (o *Override) HasBegun(now time.Time) bool {
	return !now.Before(o.Start) || o.Start.Equal(o.Created.Time)
}

// IsInForce reports whether the override applies.
func (o *Override) IsInForce(now time.Time) bool { return o.HasBegun(now) && !o.HasEnded(now) }

// Covers reports whether the override is for a service. If the service is a sidecar, main is the service of its main container, and a hold
// of that one covers the sidecar too.
func (o *Override) Covers(service, main string) bool {
	if o.Service != "" {
		holdsItsPod := o.Kind == KindHold && o.Service == main
		return o.Service == service || holdsItsPod
	}
	if len(o.Tenants) > 0 && !slices.Contains(o.Tenants, Tenant(service)) {
		return false
	}
	return nameglob.Match(o.Pattern, service) || nameglob.Match(o.Pattern, main)
}

// Describe returns the end of a sentence about the override: by whom, until when and why.
func (o *Override) Describe() string {
	return recommender.DescribeDecision(Signer(o.Created.Author, o.Created.Token), o.Created.Reason, o.End)
}

// Pin returns the override as the recommender takes it.
func (o *Override) Pin() recommender.Pin {
	pin := recommender.Pin{
		Size: o.Size, Limits: o.Limits, AtLeast: o.AtLeast, Start: o.Start, End: o.Until(),
		Author: Signer(o.Created.Author, o.Created.Token), Reason: o.Created.Reason, Restores: o.Kind == KindUndo && o.End.IsZero(),
	}
	if o.Kind == KindUndo { // An undo may begin later, and must not take back what a person adds until then.
		pin.KeepsRaisesFrom = o.Created.Time
	}
	if o.Forced {
		pin.Forced = o.Created.Time
	}
	return pin
}

// OverrideToAPI returns the message for an override.
func OverrideToAPI(o *Override) *tidemarkv1.Override {
	converted := &tidemarkv1.Override{
		Id: o.ID, Kind: overrideKinds[o.Kind], Service: o.Service, Pattern: o.Pattern, Tenants: slices.Clone(o.Tenants), AtLeast: o.AtLeast,
		Forced: o.Forced, StartTime: timestamppb.New(o.Start), Created: signatureToAPI(o.Created), Released: signatureToAPI(o.Released),
		Limits: LimitsToAPI(o.Limits), EndTime: TimeToAPI(o.End),
	}
	if o.Kind != KindHold {
		converted.Size = SizeToAPI(o.Size)
	}
	return converted
}

func signatureToAPI(s Signature) *tidemarkv1.Signature {
	if s.Time.IsZero() {
		return nil
	}
	return &tidemarkv1.Signature{SignTime: timestamppb.New(s.Time), Author: s.Author, Token: s.Token, Reason: s.Reason}
}
