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

// profiles are the rules that a policy can name without parameters. The first one of each kind has the defaults for policies
// that give only some parameters.
var profiles = []struct {
	name string
	rule recommender.Rule
}{
	{"balanced", usagerule.Balanced(byPeak)},
	{"lean", usagerule.Rule{CPUPercentile: 0.9, CPUWindow: recommender.Window, NoiseHeadroom: 0.75, Memory: byPeak}},
	{"live", usagerule.Live{CPUWindow: time.Hour, CPUHeadroom: usagerule.LiveHeadroom, Memory: byPeak}},
	{"burstable", usagerule.Live{CPUWindow: time.Hour, CPUHeadroom: usagerule.LiveHeadroom, Memory: byPeak, Burstable: true}},
	{"stable", twowindow.Default()},
	{"threshold", threshold.Rule{CPU: threshold.Thresholds{Max: 0.8, Min: 0.2}, Duration: 10 * time.Minute}},
	{"external", external.Rule{MaxAge: external.DefaultMaxAge}},
}

// byPeak is how all profiles that go by usage size memory.
var byPeak = usagerule.Memory{Headroom: 0.15, SpikyHeadroom: 0.45, RequestWindow: 24 * time.Hour, RequestHeadroom: 0.05, LimitHeadroom: 0.5}

// builtIn has the defaults for all that the file does not give.
var builtIn = recommender.Policy{
	Name:      "default",
	Rule:      profiles[0].rule,
	Min:       size.Size{CPUMillis: 10, MemoryBytes: 32 << 20}, // below a step, so that small services stay small
	Max:       size.Size{CPUMillis: 64_000, MemoryBytes: 256 << 30},
	SoftMax:   [3]bool{size.CPU: true, size.Memory: true},
	Step:      size.Size{CPUMillis: 50, MemoryBytes: 64 << 20},
	FineStep:  size.Size{CPUMillis: 5, MemoryBytes: 16 << 20},
	MinChange: recommender.Directions[float64]{Down: 0.15},
	CoolDown:  recommender.Directions[time.Duration]{Down: 12 * time.Hour},
	Modes:     recommender.Modes{CPU: recommender.ModeEnforce, Memory: recommender.ModeEnforce, Replicas: recommender.ModeEnforce},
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

// setBuiltInMax gives a policy the built-in maximum of each resource for which the file has none. A minimum above it raises it to twice
// the minimum, which leaves room to scale up.
func setBuiltInMax(places map[string]yamlfile.Place, path string, p *recommender.Policy) {
	resources := []size.Resource{size.CPU, size.Memory}
	largest := size.Size{CPUMillis: size.MaxCPUMillis, MemoryBytes: size.MaxMemoryBytes}
	isLarge := func(r size.Resource) bool { return p.Min.Get(r) > builtIn.Max.Get(r) }
	coupled := len(p.Catalogue) > 0 || p.MemoryPerCore > 0
	for _, r := range resources {
		if _, given := findPlace(places, path, "max."+strings.ToLower(r.String())); given {
			p.SoftMax[r] = false
		}
		switch {
		case !p.SoftMax[r]: // given here or in the defaults
		case isLarge(r):
			p.Max.Set(r, min(2*p.Min.Get(r), largest.Get(r)))
		case coupled && slices.ContainsFunc(resources, isLarge):
			p.Max.Set(r, 0) // the other resource bounds it
		default:
			p.Max.Set(r, builtIn.Max.Get(r))
		}
	}
}

// dropFineSteps lets the steps that the file gives apply to every rule.
func dropFineSteps(places map[string]yamlfile.Place, path string, p *recommender.Policy) {
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if _, given := findPlace(places, path, "step."+strings.ToLower(r.String())); given {
			p.FineStep.Set(r, 0)
		}
	}
}

// Example is a policy file to begin with. It spells out the defaults and explains every field.
//
//go:embed policy.yaml
var Example string
