package policy

import (
	_ "embed"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/rules/external"
	"github.com/tidemark-project/tidemark/recommender/rules/threshold"
	"github.com/tidemark-project/tidemark/recommender/rules/twowindow"
	"github.com/tidemark-project/tidemark/recommender/rules/usagerule"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// profiles are the preset rules, which a policy chooses by name, as in `rule: lean`. A rule is the method that computes sizes from usage.
// A policy may instead name a kind of rule and set some of its parameters. The other parameters then come from the first profile of that
// kind, unless the file's defaults have a rule of that kind.
var profiles = []struct {
	name string
	rule recommender.Rule
}{
	{"balanced", usagerule.Balanced(byPeak)},
	{"lean", usagerule.Rule{CPUPercentile: 0.8, CPUWindow: recommender.Window, CPUHeadroom: 0.06, CautiousHeadroom: 0.2, Memory: byPeak}},
	{"live", usagerule.Live{CPUWindow: time.Hour, CPUHeadroom: usagerule.LiveHeadroom, Memory: byPeak}},
	{"burstable", usagerule.Live{CPUWindow: time.Hour, CPUHeadroom: usagerule.LiveHeadroom, Memory: byPeak, Burstable: true}},
	{"stable", twowindow.Default()},
	{"threshold", threshold.Rule{CPU: threshold.Thresholds{Max: 0.8, Min: 0.2}, Duration: 10 * time.Minute}},
	{"external", external.Rule{MaxAge: external.DefaultMaxAge}},
}

// byPeak is how the profiles balanced, lean, live and burstable size memory: by its peak usage, plus a share of that as headroom.
var byPeak = usagerule.Memory{Headroom: 0.15, SpikyHeadroom: 0.45, RequestWindow: 24 * time.Hour, RequestHeadroom: 0.05, LimitHeadroom: 0.5}

// builtIn has the value of each field that the policy file does not set. Sizes are rounded to Step, or to FineStep where a request is small
// or cheap to change. SoftMax marks a maximum as only a default, which stops growth but scales no larger service down.
var builtIn = recommender.Policy{
	Name:          "default",
	Rule:          profiles[0].rule,
	Min:           size.Size{CPUMillis: 10, MemoryBytes: 32 << 20}, // so that small services stay small
	Max:           size.Size{CPUMillis: 64_000, MemoryBytes: 256 << 30},
	SoftMax:       [3]bool{size.CPU: true, size.Memory: true},
	Step:          size.Size{CPUMillis: 10, MemoryBytes: 64 << 20},
	FineStep:      size.Size{CPUMillis: 5, MemoryBytes: 16 << 20},
	MinChange:     recommender.Directions[float64]{Down: 0.15},
	FineMinChange: 0.05,
	CoolDown:      recommender.Directions[time.Duration]{Down: 12 * time.Hour},
	Modes:         recommender.Modes{CPU: recommender.ModeEnforce, Memory: recommender.ModeEnforce, Replicas: recommender.ModeEnforce},
	Signals: recommender.SignalModes{
		Kill: recommender.ModeEnforce, Refusal: recommender.ModeEnforce, NearLimit: recommender.ModeEnforce, Pressure: recommender.ModeEnforce,
		CPU: recommender.ModeEnforce,
	},
	SurgeWindow: recommender.DefaultSurgeWindow,
	PageCache:   recommender.PageCacheAuto,
	Disruption:  recommender.DisruptionRolling,
	Limits:      recommender.LimitsKeep,
	Groups:      recommender.Groups{Interval: recommender.Directions[time.Duration]{Up: 300 * time.Second, Down: 500 * time.Second}},
}

// setBuiltInMax gives a policy the built-in maximum of each resource for which the file has none. If the policy's minimum is above that
// maximum, the maximum becomes twice the minimum, which leaves room to scale up. places says which fields the file sets, and path is the
// policy's position in the file, such as policies[0].
func setBuiltInMax(places map[string]yamlfile.Place, path string, p *recommender.Policy) {
	resources := []size.Resource{size.CPU, size.Memory}
	largest := size.Size{CPUMillis: size.MaxCPUMillis, MemoryBytes: size.MaxMemoryBytes}
	isLarge := func(r size.Resource) bool { return p.Min.Get(r) > builtIn.Max.Get(r) }
	coupled := len(p.Catalogue) > 0 || p.MemoryPerCore > 0 // CPU and memory can change only together.
	for _, r := range resources {
		if _, given := findPlace(places, path, "max."+strings.ToLower(r.String())); given {
			p.SoftMax[r] = false
		}
		switch {
		case !p.SoftMax[r]: // The file sets the maximum, in this policy or in the defaults.
		case isLarge(r):
			p.Max.Set(r, min(2*p.Min.Get(r), largest.Get(r)))
		case coupled && slices.ContainsFunc(resources, isLarge):
			// The large minimum of the other resource may need more of this one than its built-in maximum. So this one gets no maximum (0),
			// and is bounded through the maximum of the other.
			p.Max.Set(r, 0)
		default:
			p.Max.Set(r, builtIn.Max.Get(r))
		}
	}
}

// dropFineSteps turns the built-in fine step of a resource off if the file sets a step for it. Whoever writes a step expects all sizes to
// be multiples of it. In the same way, a smallest scale-down that the file sets applies to CPU too.
func dropFineSteps(places map[string]yamlfile.Place, path string, p *recommender.Policy) {
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if _, given := findPlace(places, path, "step."+strings.ToLower(r.String())); given {
			p.FineStep.Set(r, 0)
		}
	}
	if _, given := findPlace(places, path, "min_change.down"); given {
		p.FineMinChange = 0
	}
}

// Example is a policy file to begin with. It spells out the defaults and explains every field.
//
//go:embed policy.yaml
var Example string
