package recommender

import (
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// Policy says how a class of services is sized. A service is one container of a workload. The package policy builds a Policy from the
// policy file and from the settings of the service's team. A field that is 0 or empty sets no limit.
//
// An agent is the program that applies sizes in the cluster. A request "follows the load" if it is resized often and in place.
type Policy struct {
	Name string
	Rule Rule // computes what a service needs from its usage

	Min, Max      size.Size   // memory that a service has and needs is not taken away, even above Max
	MinHours      []Minimum   // higher minimums at certain hours
	Step          size.Size   // sizes are multiples of it
	Catalogue     []size.Size // the only pairs of CPU and memory there are, smallest first
	MemoryPerCore int64       // bytes; CPU and memory move together, in steps of CPU
	// MemoryPerCoreRange is the least and the most memory for each core, in bytes. If a size is outside that range, whichever of CPU and
	// memory is too small is raised.
	MemoryPerCoreRange [2]int64

	MinChange  Directions[float64]       // smaller changes are not made; a share of the present size
	MaxChange  Directions[float64]       // the largest change at once; one step is always allowed
	CoolDown   Directions[time.Duration] // since the last change
	LowerHours []Hours                   // when a service may be scaled down
	Modes      Modes
	Signals    SignalModes // which events, such as OOM kills, are acted on, and which are only observed
	Disruption Disruption
	PageCache  PageCacheMode

	// MemorySetting is the memory that the container's program is configured to use, such as for its heap. It applies to services whose
	// workload states no setting.
	MemorySetting StatedSetting
	// ForSidecar marks the policy of a container beside the main one. Such a container does not count as stateful when its workload is, and
	// the workload's annotations do not apply to it.
	ForSidecar bool
	// UnnamedSidecar is the name of a sidecar for which nobody has written a policy. Such a sidecar is not scaled down if that would lower
	// one of its limits.
	UnnamedSidecar string
	// MainFollowsLoad says that the rule of a sidecar's main container follows the load, and so restarts no pod. The sidecar's routine
	// changes must then not restart the pod either.
	MainFollowsLoad bool

	// SurgeWindow is how long a service keeps the CPU that it got for a surge of load. 0 means an hour.
	SurgeWindow  time.Duration
	StartupBoost StartupBoost
	// MoveWhenShort lets the agent evict a running replica that stays short of resources for ten minutes, on a node with no room to raise
	// it.
	MoveWhenShort bool

	// NodeLabel is the label by which a DaemonSet's nodes are divided for sizing, instead of by node pool. Decide does not read it: only
	// the programs that report usage do.
	NodeLabel string

	Groups Groups // if it lists any, the service keeps its size, and grows by separate groups of replicas beside it

	Limits             LimitsMode
	SetMissingRequests bool // give a container a request that it does not have, which may change its pod's QoS class

	// SoftMax is true, by resource (CPU, memory, replicas), where Max is only a default. Such a maximum stops growth, but scales no larger
	// service down.
	SoftMax [3]bool
	// FineStep is a smaller step that replaces Step in three cases: for a request that follows the load, as that is cheap to change; for a
	// request that grows but needs less than one Step; and for CPU that falls to only a few steps. It is 0 where somebody chose Step.
	FineStep size.Size
	// FineMinChange replaces MinChange.Down for CPU that is resized in place. It is 0 where somebody chose MinChange.Down.
	FineMinChange float64
	// ModeMessages explains, by resource, a mode that nobody chose, and says how to get another mode.
	ModeMessages [3]string
	// Remarks say how the policy has come about, and are added to the reasons of each decision. One that reports a mistake, such as
	// TEAM_SETTING_INVALID, holds scale-downs.
	Remarks []Reason
	// Central is the policy that the service would have without the settings of its team. A pin, which is a size that a person has chosen,
	// is limited only by this policy. Central is nil if the team has set nothing.
	Central *Policy
}

// StartupBoost is the CPU that a container gets for its start. It has either a factor or an amount. The zero value is no boost.
type StartupBoost struct {
	Factor    float64       // multiplies the request and the limit
	CPUMillis int64         // is added to the request and the limit
	Duration  time.Duration // for which the boost stays after the pod has become ready
}

// LimitsMode says what becomes of a limit when its request moves.
type LimitsMode string

// The modes of limits. An empty one is LimitsKeep.
const (
	LimitsKeep  LimitsMode = "keep"  // the limit only rises, unless the pod is Guaranteed or the memory setting is a share of it
	LimitsRatio LimitsMode = "ratio" // the limit keeps its ratio to the request
)

// PageCacheMode says whether a scale-down may take memory that the page cache uses.
type PageCacheMode string

// The modes of the page cache. An empty one is PageCacheAuto.
const (
	PageCacheAuto   PageCacheMode = "auto"   // PageCacheKeep for stateful services, and otherwise PageCacheIgnore
	PageCacheKeep   PageCacheMode = "keep"   // memory stays above resident memory plus page cache
	PageCacheIgnore PageCacheMode = "ignore" // only resident memory counts
	PageCacheProbe  PageCacheMode = "probe"  // like PageCacheKeep, but tries a little less each day until the service suffers
)

// coupled reports whether CPU and memory move together.
func (p *Policy) coupled() bool {
	return p.MemoryPerCore > 0 || len(p.Catalogue) > 0
}

// relatesResources reports whether a change of CPU may change memory. Unlike coupled, it includes a mere range of memory per core.
func (p *Policy) relatesResources() bool { return p.coupled() || p.MemoryPerCoreRange != [2]int64{} }

// movingWith returns a resource together with those that cannot change without it.
func (p *Policy) movingWith(r size.Resource) []size.Resource {
	if p.coupled() && r != size.Replicas {
		return []size.Resource{size.CPU, size.Memory}
	}
	return []size.Resource{r}
}

// Directions holds one value for changes upwards and one for changes downwards.
type Directions[T any] struct{ Up, Down T }

// Mode says what may be done with a recommendation.
type Mode string

// The modes. An empty one is ModeEnforce.
const (
	ModeEnforce     Mode = "enforce"
	ModeObserveOnly Mode = "observe-only" // computed and shown, but never applied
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
