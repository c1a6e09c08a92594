// Package recording checks CSV files with recorded usage and sizes for likely mistakes, such as wrong units, or labels that match no
// policy. Two commands read such files: a backtest replays the usage to score a policy, and a scan recommends sizes from it once.
//
// A service is one container of a workload. The files of the flag --services have the requests and labels of each service.
package recording

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/csvfile"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Checks collects warnings about input that can be replayed, but may not mean what its author thinks.
type Checks struct {
	IsScan        bool // the files are for a scan, and not for a backtest
	BothResources bool // CPU and memory come from separate files, and each service should be in both

	policies    *policy.Set
	defaultName string                      // of the policy of services that match none
	services    map[string]backtest.Service // nil without --services

	recorded map[string]bool     // the services that have usage
	warnings map[string][]string // by warning: the services that it is about
	matched  bool                // a service has a policy other than the defaults
}

// NewChecks returns the checks for one run with the given policies.
func NewChecks(policies *policy.Set) *Checks {
	return &Checks{
		policies: policies, defaultName: policy.Default().ForMain("", "", nil).Name, recorded: map[string]bool{}, warnings: map[string][]string{},
	}
}

// ReadServices reads the files of --services, and keeps the services to compare them with their usage.
func (c *Checks) ReadServices(files []string) (map[string]backtest.Service, error) {
	services, err := backtest.Services(files...)
	if err != nil {
		return nil, err
	}
	matchLabelNames(services, c.policies.LabelNames())
	// Setting c.services turns on the warnings about missing requests. A backtest without --services guesses all requests, and needs no
	// such warnings. A scan has nothing to compare its sizes with, so it always warns.
	if len(files) > 0 || c.IsScan {
		c.services = services
	}
	return services, nil
}

// Inspect checks each service of a source as it is read.
func (c *Checks) Inspect(source backtest.Source) backtest.Source {
	return func(yield func(*backtest.Service, error) bool) {
		for service, err := range source {
			if err == nil {
				c.recorded[service.Name] = true
				c.checkPolicy(service)
				c.checkAmounts(service)
			}
			if !yield(service, err) {
				return
			}
		}
	}
}

// Warn adds a warning about a service.
func (c *Checks) Warn(service, warning string) {
	c.warnings[warning] = append(c.warnings[warning], service)
}

func (c *Checks) checkPolicy(service *backtest.Service) {
	if service.Container == "" && len(c.policies.MainContainers(service.Name, service.Labels)) > 0 {
		c.Warn(service.Name, "a policy selects by the main container, which --services does not name in the column container")
	}
	if PolicyFor(c.policies, service).Name != c.defaultName {
		c.matched = true
		return
	}
	var labels []string
	for _, name := range c.policies.LabelNames() {
		labels = append(labels, fmt.Sprintf("%s=%.40q", name, service.Labels[name]))
	}
	if len(labels) > 0 {
		c.Warn(service.Name+" ("+strings.Join(labels, " ")+")", "no policy matches, so the defaults apply")
	}
}

func (c *Checks) checkAmounts(service *backtest.Service) {
	first, last := service.Samples[0], service.Samples[len(service.Samples)-1]
	if last.Time-first.Time+first.Seconds <= 24*3600 && !c.IsScan {
		c.Warn(service.Name, "left out, as the first day of usage is not scored")
		return
	}
	var peak, sum [2]float64
	rises, previous := 0, first
	for _, sample := range service.Samples {
		for r, amount := range [2]float64{size.CPU: sample.CPUMillis, size.Memory: sample.MemoryBytes} {
			peak[r], sum[r] = max(peak[r], amount), sum[r]+amount
		}
		if sample.CPUMillis > previous.CPUMillis {
			rises++
		}
		previous = sample
	}
	if c.BothResources && min(peak[size.CPU], peak[size.Memory]) == 0 {
		c.Warn(service.Name, "usage in only one of --cpu-usage and --memory-usage")
	}
	// Real usage falls about as often as it rises. A series that rises in nine samples of ten is probably a counter of CPU seconds.
	if rises > 20 && rises > len(service.Samples)*9/10 {
		c.Warn(service.Name, "CPU usage keeps rising, as a counter does (it must be a rate, in cores)")
	}
	replicas := float64(max(1, service.Provisioned.Replicas))
	if peak[size.CPU] > 200_000*replicas || service.Provisioned.CPUMillis > 200_000 {
		c.Warn(service.Name, "more than 200 cores (CPU is in cores; write millicores as 500m)")
	}
	if peak[size.Memory] > 0 && peak[size.Memory] < 8<<20 {
		c.Warn(service.Name, "memory usage stays below 8 MiB (memory is in bytes, or has a unit as in 2Gi)")
	}
	if c.services == nil {
		return
	}
	if _, ok := c.services[service.Name]; !ok {
		c.Warn(service.Name, c.withGuess("not in --services", "requests are the peaks"))
		return
	}
	for r, column := range [2]string{size.CPU: "prov_cpu_cores", size.Memory: "prov_mem_bytes"} {
		request := float64(service.Provisioned.Get(size.Resource(r)))
		if request == 0 && peak[r] > 0 {
			c.Warn(service.Name, c.withGuess("no "+column+" in --services", "request is the peak"))
		} else if sum[r]/float64(len(service.Samples)) > 10*request {
			c.Warn(service.Name, "mean usage is over 10 times "+column+" (check the units)")
		}
	}
}

// withGuess extends a warning about a missing request. A backtest guesses such a request from the peak of the first day, and the warning
// says so. A scan guesses nothing.
func (c *Checks) withGuess(warning, guess string) string {
	if c.IsScan {
		return warning
	}
	return warning + ", so the first " + guess + " of the first day"
}

// Warnings returns each warning once. Call it once, after all sources have been read.
func (c *Checks) Warnings() (warnings []string) {
	for name := range c.services {
		if !c.recorded[name] {
			c.Warn(name, "in --services, but without usage")
		}
	}
	for _, warning := range slices.Sorted(maps.Keys(c.warnings)) {
		warnings = append(warnings, warning+": "+phrase.List(slices.Sorted(slices.Values(c.warnings[warning])), 3))
	}
	return warnings
}

// HasMatched reports whether any service has a policy other than the defaults.
func (c *Checks) HasMatched() bool { return c.matched }

// UnusedLabels returns the columns of --services that are read as labels, but that no policy selects by.
func (c *Checks) UnusedLabels() []string {
	unused := map[string]bool{}
	for _, service := range c.services {
		for label := range service.Labels {
			// A column can also hold a team's setting, such as a minimum size. It is used if any policy lets teams make settings.
			if _, _, isSetting := labelname.CutTeamSetting(label); isSetting && c.policies.HasTeams() {
				continue
			}
			if !slices.Contains(c.policies.LabelNames(), label) {
				unused[label] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(unused))
}

// matchLabelNames spells labels as the policies do, so that the column "Cost Center" is the label cost-center.
func matchLabelNames(services map[string]backtest.Service, names []string) {
	for _, service := range services {
		for _, name := range names {
			for _, column := range slices.Sorted(maps.Keys(service.Labels)) {
				if service.Labels[name] == "" && !slices.Contains(names, column) && csvfile.SameName(column, name) {
					service.Labels[name] = service.Labels[column]
					delete(service.Labels, column)
				}
			}
		}
	}
}

// PolicyFor returns the policy of a recorded service.
func PolicyFor(policies *policy.Set, service *backtest.Service) *recommender.Policy {
	return evaluation.PolicyFor(policies, service.Name, &tidemarkv1.Workload{Container: service.Container}, service.Labels)
}
