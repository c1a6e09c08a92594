package recommender

import (
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// Policy says how a class of services is sized. What is 0 or empty limits nothing.
type Policy struct {
	Name string
	Rule Rule

	Min, Max      size.Size   // memory that a service has and needs is not taken away, even above Max
	Step          size.Size   // sizes are multiples of it
	Catalogue     []size.Size // the only pairs of CPU and memory there are, smallest first
	MemoryPerCore int64       // bytes; CPU and memory move together, in steps of CPU

	MinChange  Directions[float64]       // smaller changes are not made; a share of the present size
	MaxChange  Directions[float64]       // the largest change at once; one step is always allowed
	CoolDown   Directions[time.Duration] // since the last change
	LowerHours []Hours                   // when a service may be lowered
	Modes      Modes
	Signals    SignalModes
	Disruption Disruption

	Groups Groups // with templates, the service keeps its size and gets more replicas beside it

	Limits             LimitsMode
	SetMissingRequests bool // give a container a request that it does not have, which may change its pod's QoS class

	// SoftMax is true, by resource, where nobody chose Max. Such a maximum stops growth, but scales no larger service down.
	SoftMax [3]bool
}

// LimitsMode says what becomes of a limit that is above its request.
type LimitsMode string

// The modes of limits. An empty one is LimitsKeep.
const (
	LimitsKeep  LimitsMode = "keep"  // it only rises: for lack of memory, under throttling, or to stay above the request
	LimitsRatio LimitsMode = "ratio" // it keeps its ratio to the request
)

// coupled reports whether CPU and memory move together.
func (p *Policy) coupled() bool {
	return p.MemoryPerCore > 0 || len(p.Catalogue) > 0
}

// Directions holds one value for changes upwards and one for changes downwards.
type Directions[T any] struct{ Up, Down T }

// Mode says what may be done with a recommendation.
type Mode string

// The modes. An empty one is ModeEnforce.
const (
	ModeEnforce     Mode = "enforce"
	ModeObserveOnly Mode = "observe-only" // computed and shown, never a target
	ModeUpOnly      Mode = "up-only"
	ModeOff         Mode = "off" // not sized
)

// Modes holds the mode of each resource.
type Modes struct{ CPU, Memory, Replicas Mode }

// Of returns the mode of one resource.
func (m Modes) Of(r size.Resource) Mode {
	return [...]Mode{m.CPU, m.Memory, m.Replicas}[r]
}

// Disruption says what a change may do to a service.
type Disruption string

// The classes of disruption. An empty one is DisruptionRolling.
const (
	DisruptionNone    Disruption = "none"    // change in place only
	DisruptionRolling Disruption = "rolling" // restart one replica after the other, as long as others serve
	DisruptionRestart Disruption = "restart" // restart also a single replica
)

// Hours are a time of the day on some days of the week.
type Hours struct {
	Days     [7]bool       // the days on which it begins, Sunday first
	From, To time.Duration // since midnight; if To is not after From, it ends on the next day
	Zone     *time.Location
}

// Contain reports whether the time lies within the hours.
func (h Hours) Contain(t time.Time) bool {
	t = t.In(h.Zone)
	clock := time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute
	today, yesterday := h.Days[t.Weekday()], h.Days[(t.Weekday()+6)%7]
	if h.From < h.To {
		return today && h.From <= clock && clock < h.To
	}
	return today && h.From <= clock || yesterday && clock < h.To
}

// next returns the first time from t on that lies within the hours. t is a full minute.
func (h Hours) next(t time.Time) time.Time {
	const day = 24 * time.Hour
	t = t.In(h.Zone)
	for end := t.Add(15 * day); t.Before(end) && !h.Contain(t); { // daylight saving time may skip one week's hours
		clock := time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute
		_, clockChange := t.ZoneBounds()
		next := t.Add(day - (clock-h.From+day)%day)
		if clockChange.After(t) && clockChange.Before(next) {
			next = clockChange
		}
		t = next
	}
	return t
}
