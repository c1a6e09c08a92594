package policy

import (
	_ "embed"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/external"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/recommender/threshold"
	"github.com/tidemark-project/tidemark/recommender/twowindow"
	"github.com/tidemark-project/tidemark/recommender/usagerule"
)

// profiles are the rules that a policy can name without parameters. The first one of each kind has the defaults for policies
// that give only some parameters.
var profiles = []struct {
	name string
	rule recommender.Rule
}{
	{"balanced", usagerule.Rule{CPUPercentile: 0.98, CPUWindow: recommender.Window, CPUHeadroom: 0.2, MemoryHeadroom: 0.15}},
	{"lean", usagerule.Rule{CPUPercentile: 0.9, CPUWindow: recommender.Window, CPUHeadroom: 0.15, MemoryHeadroom: 0.15}},
	{"stable", twowindow.Default()},
	{"threshold", threshold.Rule{CPU: threshold.Thresholds{Max: 0.8, Min: 0.2}, Duration: 10 * time.Minute}},
	{"external", external.Rule{MaxAge: external.DefaultMaxAge}},
}

// builtIn has the defaults for all that the file does not give.
var builtIn = recommender.Policy{
	Name:       "default",
	Rule:       profiles[0].rule,
	Min:        size.Size{CPUMillis: 10, MemoryBytes: 32 << 20}, // below a step, so that small services stay small
	Max:        size.Size{CPUMillis: 64_000, MemoryBytes: 256 << 30},
	Step:       size.Size{CPUMillis: 50, MemoryBytes: 64 << 20},
	MinChange:  recommender.Directions[float64]{Down: 0.15},
	CoolDown:   recommender.Directions[time.Duration]{Down: 12 * time.Hour},
	Modes:      recommender.Modes{CPU: recommender.ModeEnforce, Memory: recommender.ModeEnforce, Replicas: recommender.ModeEnforce},
	Disruption: recommender.DisruptionRolling,
	Limits:     recommender.LimitsKeep,
}

// Example is a policy file to begin with. It spells out the defaults and explains every field.
//
//go:embed policy.yaml
var Example string
