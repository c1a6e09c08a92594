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
	KindUndo = "undo" // a pin of the size that a service had before Tidemark changed it
)

var overrideKinds = map[string]tidemarkv1.OverrideKind{
	KindHold: tidemarkv1.OverrideKind_OVERRIDE_KIND_HOLD,
	KindPin:  tidemarkv1.OverrideKind_OVERRIDE_KIND_PIN,
	KindUndo: tidemarkv1.OverrideKind_OVERRIDE_KIND_UNDO,
}

// Override is what a person has set for a time: a hold, which stops all changes of a service, or a pin, which gives it a chosen size. A
// service is one container of a workload. Its name has the form tenant/name, where the tenant is usually a namespace.
//
// A pin is always for one service. A hold may instead be for all services that match a pattern, such as "shop/*".
type Override struct {
	ID, Kind string
	Service  string   // empty if a hold is for all services that match Pattern
	Pattern  string   // the name or pattern of services that the person has given
	Tenants  []string // restricts the services that Pattern matches to these tenants; none means all

	Size    size.Size
	Limits  size.Limits
	AtLeast bool // Size is only a minimum
	Forced  bool // the person has insisted on a Size below what the service was known to need

	Start, End        time.Time // End is zero if there is none; a release does not change it
	Created, Released Signature // Released is zero unless a person has ended the override
}

// Signature says who has made a decision, when and why.
type Signature struct {
	Time                  time.Time
	Author, Token, Reason string // Token is the name of the person's API token, and not its secret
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

// IsValid reports whether the override has a known kind, and the fields that this kind needs. Overrides are read from a database table,
// into which other programs may have written anything.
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

// Covers reports whether the override applies to a service. If the service is a sidecar, main is the service of its pod's main container. A
// hold of the main container covers the sidecar too.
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

// Pin converts a pin or an undo for the recommender.
//
// An undo without an end is meant to be permanent, which Restores tells the recommender. If such an undo raises an amount, that counts as a
// raise by hand. It still does after a person has released (ended) the undo.
func (o *Override) Pin() recommender.Pin {
	pin := recommender.Pin{
		Size: o.Size, Limits: o.Limits, AtLeast: o.AtLeast, Start: o.Start, End: o.Until(),
		Author: Signer(o.Created.Author, o.Created.Token), Reason: o.Created.Reason, Restores: o.Kind == KindUndo && o.End.IsZero(),
	}
	// An undo may start later than it is created. If somebody raises the size in between, the undo must not take that raise back.
	if o.Kind == KindUndo {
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
