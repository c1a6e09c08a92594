package backtest

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// Result is how well one way of sizing has done for the services of one recording, in a replay of their usage. Numbers about a resource
// that was not recorded are nil.
type Result struct {
	Source      string         `json:"source"`      // the name of the recording
	Recommender string         `json:"recommender"` // the name of the way of sizing
	Params      map[string]any `json:"params"`
	Services    int            `json:"services"`
	ServiceDays float64        `json:"service_days"`

	// Slack is the share of the request that was idle. It is first averaged over the samples of each service. These fields are the mean and
	// the median of that over the services.
	CPUSlack          *float64 `json:"cpu_slack"`
	MemorySlack       *float64 `json:"mem_slack"`
	CPUSlackMedian    *float64 `json:"cpu_slack_median"`
	MemorySlackMedian *float64 `json:"mem_slack_median"`
	MemoryLimitSlack  *float64 `json:"mem_limit_slack"` // like MemorySlack, but of the limit if there is one

	// The minutes per service and day in which demand was above the request, and the OOM kills per 1000 service-days.
	CPUShortMinutes    *float64 `json:"cpu_under_min_per_day"`
	MemoryShortMinutes *float64 `json:"mem_under_min_per_day"`
	Kills              *float64 `json:"oom_per_1000_days"`

	// How often the size changed, per service and day, and how often that changed CPU or memory.
	Resizes       float64 `json:"resizes_per_day"`
	CPUResizes    float64 `json:"cpu_resizes_per_day"`
	MemoryResizes float64 `json:"mem_resizes_per_day"`

	// A descent is a fall of the demand to below half of the request, for at least a day. The hours are the median time from a descent to
	// the scale-down. They are nil if there was no descent, or if at least half of them led to no scale-down.
	CPUScaleDownHours    *float64 `json:"cpu_scale_down_hours"`
	MemoryScaleDownHours *float64 `json:"mem_scale_down_hours"`
	CPUDescents          Descents `json:"cpu_descents"`
	MemoryDescents       Descents `json:"mem_descents"`

	// What all services requested and used in total.
	CoreHours         float64 `json:"core_hours"`
	UsedCoreHours     float64 `json:"used_core_hours"`
	GibibyteHours     float64 `json:"gib_hours"`
	UsedGibibyteHours float64 `json:"used_gib_hours"`

	Worst []ServiceResult `json:"worst"` // the services that had too little for longest
	All   []ServiceResult `json:"-"`     // in the order of the recording, without their samples and sizes over time
	Fleet map[int64]Hour  `json:"-"`     // all services together, by the hour since 1970
}

// Descents counts the lasting falls of demand, and those among them after which the service was not scaled down.
type Descents struct {
	Number     int `json:"number"`
	Unfollowed int `json:"unfollowed"`
}

// ServiceResult is how well one service was sized; see Result.
type ServiceResult struct {
	Service            string   `json:"service"`
	Days               float64  `json:"days"`
	ShortMinutes       float64  `json:"under_min_per_day"` // of any resource
	CPUSlack           *float64 `json:"cpu_slack"`
	MemorySlack        *float64 `json:"mem_slack"`
	CPUShortMinutes    *float64 `json:"cpu_under_min_per_day"`
	MemoryShortMinutes *float64 `json:"mem_under_min_per_day"`
	Kills              int64    `json:"ooms"`
	Resizes            float64  `json:"resizes_per_day"`
	Track              Track    `json:"-"`
}

const daySeconds = 24 * 3600

func newServiceResult(track Track, s *score) ServiceResult {
	days := float64(s.seconds) / daySeconds
	result := ServiceResult{
		Service: track.Service, Days: days, ShortMinutes: float64(s.shortSeconds) / 60 / days, Kills: s.kills,
		Resizes: float64(s.resizes) / days, Track: track,
	}
	cpu, memory := s.resources[size.CPU], s.resources[size.Memory]
	if cpu.samples > 0 {
		result.CPUSlack, result.CPUShortMinutes = new(cpu.meanSlack()), new(cpu.shortMinutes())
	}
	if memory.samples > 0 {
		result.MemorySlack, result.MemoryShortMinutes = new(memory.meanSlack()), new(memory.shortMinutes())
	}
	return result
}

func (s *resourceScore) meanSlack() float64 { return s.slack / float64(s.samples) }

func (s *resourceScore) shortMinutes() float64 {
	return float64(s.shortSeconds) / 60 / (float64(s.seconds) / daySeconds)
}

// compareWorst puts the service first that had too little for longer, or else the one with more slack.
func compareWorst(a, b ServiceResult) int {
	slack := func(s ServiceResult) float64 {
		var sum float64
		for _, slack := range []*float64{s.CPUSlack, s.MemorySlack} {
			if slack != nil {
				sum += *slack
			}
		}
		return sum
	}
	return cmp.Or(cmp.Compare(b.ShortMinutes, a.ShortMinutes), cmp.Compare(slack(b), slack(a)), cmp.Compare(a.Service, b.Service))
}

// summarise fills in the numbers of all services. Sums of floats depend on their order, which is that of the recording.
func (r *Result) summarise(scores []*score) {
	var resources [2]resourceScore
	var slacks [2][]float64
	var limitSlacks []float64
	var resizes, kills int64
	for _, s := range scores {
		r.Services++
		r.ServiceDays += float64(s.seconds) / daySeconds
		resizes += s.resizes
		kills += s.kills
		if memory := &s.resources[size.Memory]; memory.samples > 0 {
			limitSlacks = append(limitSlacks, memory.limitSlack/float64(memory.samples))
		}
		for i := range s.resources {
			if s.resources[i].samples > 0 {
				slacks[i] = append(slacks[i], s.resources[i].meanSlack())
				resources[i].merge(&s.resources[i])
			}
		}
	}
	if r.Services == 0 {
		return
	}
	cpu, memory := &resources[size.CPU], &resources[size.Memory]
	r.Resizes = float64(resizes) / r.ServiceDays
	r.CPUResizes, r.MemoryResizes = float64(cpu.resizes)/r.ServiceDays, float64(memory.resizes)/r.ServiceDays
	if cpu.samples > 0 {
		r.CPUSlack, r.CPUSlackMedian, r.CPUShortMinutes = new(mean(slacks[size.CPU])), new(median(slacks[size.CPU])), new(cpu.shortMinutes())
	}
	if memory.samples > 0 {
		r.MemorySlack, r.MemorySlackMedian = new(mean(slacks[size.Memory])), new(median(slacks[size.Memory]))
		r.MemoryShortMinutes, r.MemoryLimitSlack = new(memory.shortMinutes()), new(mean(limitSlacks))
		r.Kills = new(1000 * float64(kills) / (float64(memory.seconds) / daySeconds))
	}
	r.CPUScaleDownHours, r.CPUDescents = summariseDescents(cpu.descents)
	r.MemoryScaleDownHours, r.MemoryDescents = summariseDescents(memory.descents)
	r.CoreHours, r.UsedCoreHours = cpu.had/1000/3600, cpu.used/1000/3600
	r.GibibyteHours, r.UsedGibibyteHours = memory.had/(1<<30)/3600, memory.used/(1<<30)/3600
}

func (s *resourceScore) merge(other *resourceScore) {
	s.samples += other.samples
	s.seconds += other.seconds
	s.shortSeconds += other.shortSeconds
	s.had += other.had
	s.used += other.used
	s.resizes += other.resizes
	s.descents = append(s.descents, other.descents...)
}

// summariseDescents takes the hours from each descent to its scale-down, which are infinite if none came, and returns their median and
// counts.
func summariseDescents(hours []float64) (*float64, Descents) {
	descents := Descents{Number: len(hours)}
	for _, h := range hours {
		if math.IsInf(h, 1) {
			descents.Unfollowed++
		}
	}
	if len(hours) == 0 || math.IsInf(median(hours), 1) {
		return nil, descents
	}
	return new(median(hours)), descents
}

func mean(values []float64) float64 {
	var sum float64
	for _, value := range values {
		sum += value
	}
	return sum / float64(len(values))
}

// median returns the middle value, or the mean of the middle two.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
