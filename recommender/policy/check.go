package policy

import (
	"cmp"
	"fmt"
	"math"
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

// This file finds contradictions within a policy, such as a minimum above the maximum. A policy restricts sizes in one of three ways: by a
// catalogue, which is a list of fixed sizes, by a fixed amount of memory for each core, or by steps to which amounts are rounded. Its rule
// is the method that computes sizes from usage. A maximum of 0 means none.

// checker finds mistakes in a policy whose values could all be read.
type checker struct {
	*yamlfile.Reader // collects the problems; its Places say where the file sets each field, and whether the value was unreadable (Wrong)

	path   string // of the policy, such as policies[0]
	policy *recommender.Policy
	failed *bool // if it is not nil, a problem sets it to true and is not reported
}

// fitsTogether reports whether a policy that a team's annotations have changed still passes the given checks. It reports no problems.
func fitsTogether(policy *recommender.Policy, checks ...func(checker)) bool {
	c := checker{Reader: &yamlfile.Reader{}, policy: policy, failed: new(bool)}
	for _, check := range checks {
		check(c)
	}
	return !*c.failed
}

// check finds what is wrong with a policy, and puts its catalogue in order.
func check(r *yamlfile.Reader, path string, policy *recommender.Policy) {
	c := checker{Reader: r, path: path, policy: policy}
	for field, text := range unused(policy) {
		c.require(false, text, field)
	}
	// If a minimum is above its maximum, no size can lie between them, and further messages would only repeat that.
	if crossed := c.checkBounds(); !crossed {
		c.checkCatalogueEntries()
		c.checkSizes()
	}
	slices.SortFunc(policy.Catalogue, func(a, b size.Size) int {
		return cmp.Or(cmp.Compare(a.CPUMillis, b.CPUMillis), cmp.Compare(a.MemoryBytes, b.MemoryBytes))
	})
	c.checkGroups()
	c.checkMinHours()
	c.require(policy.MinChange.Down < 1, "no scale-down reaches 100%: write less, or mode: up-only", "min_change.down")
	c.require(policy.SurgeWindow >= recommender.MinSurgeWindow && policy.SurgeWindow <= recommender.MaxSurgeWindow, "must be from 1m to 1d", "surge_window")
	c.require(policy.StartupBoost.Factor == 0 || policy.StartupBoost.CPUMillis == 0,
		"a boost has either a factor or an amount: write factor: 1 or cpu: 0", "startup_boost.cpu", "startup_boost.factor")
	c.require(policy.StartupBoost.Duration <= recommender.StartTime, "must be at most 30m, after which usage counts as load", "startup_boost.duration")
	c.checkRule()
}

// checkSizes checks that some size lies between the bounds.
func (c checker) checkSizes() {
	switch {
	case len(c.policy.Catalogue) > 0:
		c.checkCatalogue()
	case c.policy.MemoryPerCore > 0:
		c.checkRatio()
	default:
		c.checkSteps()
	}
}

func (c checker) checkRule() {
	switch rule := c.policy.Rule.(type) {
	case usagerule.Rule:
		c.require(rule.CPUPercentile >= 0.5 && rule.CPUPercentile <= 1, "must be from 50% to 100%", "rule.usage.cpu_percentile")
		c.checkWindow(rule.CPUWindow, "rule.usage.cpu_window")
		c.checkMemory(rule.Memory, "rule.usage")
	case usagerule.Live:
		c.checkLive(rule, liveName(rule))
	case twowindow.Rule:
		c.checkTwoWindow(rule)
	case threshold.Rule:
		c.checkThreshold(rule)
	case external.Rule:
		c.require(rule.MaxAge > 0, "must be above 0, as older advice is not followed", "rule.external.max_age")
	}
}

func (c checker) checkMemory(m usagerule.Memory, path string) {
	isInRange := m.RequestWindow >= recommender.MinMemoryWindow && m.RequestWindow <= recommender.Window
	c.require(isInRange || m.RequestWindow == 0, "must be from 3h to 8d, or 0s for a request that covers the whole memory_window", path+".request_window")
	c.require(m.LimitHeadroom >= 0.1 && m.LimitHeadroom <= 0.5,
		"must be from 10% to 50%: for more room, set a higher limit, which stays", path+".limit_headroom")
}

func (c checker) checkLive(rule usagerule.Live, name string) {
	c.checkWindow(rule.CPUWindow, "rule."+name+".cpu_window")
	c.checkMemory(rule.Memory, "rule."+name)
	c.require(len(c.policy.Catalogue) == 0 && c.policy.MemoryPerCore == 0 && c.policy.MemoryPerCoreRange == [2]int64{},
		"the rule "+name+" moves CPU alone: remove catalogue and memory_per_core, or choose another rule", "rule."+name, "catalogue", "memory_per_core")
}

// require reports a problem unless ok is true. The problem is placed at the first of the fields that the policy itself sets. If the policy
// inherits all of them, nothing is reported, because the check of the defaults has reported it already.
func (c checker) require(ok bool, text string, fields ...string) {
	if ok {
		return
	}
	if c.failed != nil {
		*c.failed = true
		return
	}
	var found []string
	for _, field := range fields {
		where, given := findPlace(c.Places, c.path, field)
		if where.Wrong {
			return // The value could not be read. That has been reported, and is probably the cause.
		}
		if given {
			found = append(found, field)
		}
	}
	if len(found) > 0 {
		where, _ := findPlace(c.Places, c.path, found[0])
		c.FailAt(where, c.path+"."+found[0], text)
	}
}

// unused returns the fields that have no effect, and what to do about each.
func unused(p *recommender.Policy) map[string]string {
	if len(p.Catalogue) > 0 {
		const text = "has no effect beside a catalogue: remove it, or write catalogue: []"
		return map[string]string{"step.cpu": text, "step.memory": text, "memory_per_core": text}
	}
	if p.MemoryPerCore > 0 {
		return map[string]string{"step.memory": "has no effect beside memory_per_core: remove it, or write memory_per_core: 0"}
	}
	return nil
}

// checkBounds reports a problem for each minimum that is above its maximum, and returns true if there is one.
func (c checker) checkBounds() bool {
	crossed := false
	for _, r := range size.Resources {
		name := strings.ToLower(r.String())
		low, high := c.policy.Min.Get(r), c.policy.Max.Get(r)
		ok := low <= high || high == 0
		c.require(ok, fmt.Sprintf("the minimum %s (%s) is above the maximum %s (%s): change one of them",
			r.Format(low), source(c.Places, c.path, "min."+name), r.Format(high), source(c.Places, c.path, "max."+name)),
			"min."+name, "max."+name)
		crossed = crossed || !ok
	}
	return crossed
}

// checkMinHours checks the minimums that apply only during certain hours. Groups are further sets of replicas beside a service.
func (c checker) checkMinHours() {
	for i, minimum := range c.policy.MinHours {
		item := fmt.Sprintf("min_hours[%d]", i)
		isWrong := slices.ContainsFunc([]string{"cpu", "memory", "replicas"}, func(name string) bool { return c.Places[c.path+"."+item+"."+name].Wrong })
		c.require(minimum.Size != size.Size{} || isWrong, "asks for nothing: write cpu, memory or replicas", item)
		c.require(len(c.policy.Groups.Templates) == 0 || minimum.Size.CPUMillis+minimum.Size.MemoryBytes == 0,
			"a service with groups keeps its CPU and memory: write only replicas in min_hours, or min_hours: []", item, "groups.templates")
		for _, r := range size.Resources {
			name, low, high := strings.ToLower(r.String()), minimum.Size.Get(r), c.policy.Max.Get(r)
			c.require(low <= high || high == 0, fmt.Sprintf("the minimum %s of %s is above the maximum %s (%s): change one of them",
				r.Format(low), item, r.Format(high), source(c.Places, c.path, "max."+name)), item+"."+name, "max."+name)
		}
	}
}

// bounds are the fields at which a problem may be placed if no size lies between the minimum and the maximum.
var bounds = []string{"min.cpu", "min.memory", "max.cpu", "max.memory"}

func (c checker) between() string {
	return fmt.Sprintf("lies between the minimum %s and the maximum %s", c.policy.Min, c.policy.Max)
}

func (c checker) checkCatalogueEntries() {
	for i, entry := range c.policy.Catalogue {
		field := fmt.Sprintf("catalogue[%d]", i)
		c.require(entry.CPUMillis > 0 && entry.MemoryBytes > 0, "must have cpu and memory above 0", field)
		c.require(!slices.Contains(c.policy.Catalogue[:i], entry), "is a duplicate: list each size once", field)
	}
}

// checkCatalogue checks that at least one size of the catalogue lies between the minimum and the maximum.
func (c checker) checkCatalogue() {
	low, high := c.policy.Min, c.policy.Max
	inside := false
	for _, entry := range c.policy.Catalogue {
		cpuFits := low.CPUMillis <= entry.CPUMillis && (entry.CPUMillis <= high.CPUMillis || high.CPUMillis == 0)
		memoryFits := low.MemoryBytes <= entry.MemoryBytes && (entry.MemoryBytes <= high.MemoryBytes || high.MemoryBytes == 0)
		inside = inside || (cpuFits && memoryFits)
	}
	c.require(inside, "no size of the catalogue "+c.between()+": change one of them", append([]string{"catalogue"}, bounds...)...)
}

// checkRatio checks a policy with a fixed amount of memory for each core. Each size is then a number of CPU steps with the memory that goes
// with them. At least one such number has to satisfy the bounds of both resources.
func (c checker) checkRatio() {
	low, high, ratio := c.policy.Min, c.policy.Max, c.policy.MemoryPerCore
	if high.CPUMillis == 0 {
		high.CPUMillis = size.MaxCPUMillis
	}
	if high.MemoryBytes == 0 {
		high.MemoryBytes = size.MaxMemoryBytes
	}
	step := float64(max(c.policy.Step.CPUMillis, 1))
	memoryStep := step / 1000 * float64(ratio)
	fewestSteps := math.Ceil(max(float64(low.CPUMillis)/step, float64(low.MemoryBytes)/memoryStep, 1))
	mostSteps := math.Floor(min(float64(high.CPUMillis)/step, float64(high.MemoryBytes)/memoryStep))
	c.require(fewestSteps <= mostSteps,
		fmt.Sprintf("no size with %s for each core %s: change one of them", size.FormatMemory(ratio), c.between()),
		append([]string{"memory_per_core", "step.cpu"}, bounds...)...)
}

func (c checker) checkSteps() {
	for _, r := range size.Resources {
		name := strings.ToLower(r.String())
		step, high := c.policy.Step.Get(r), c.policy.Max.Get(r)
		c.require(step <= high || high == 0,
			fmt.Sprintf("the step %s is above the maximum %s: change one of them", r.Format(step), r.Format(high)), "step."+name, "max."+name)
	}
}

func (c checker) checkTwoWindow(rule twowindow.Rule) {
	const prefix = "rule.two_window."
	c.checkWindow(rule.SmallWindow, prefix+"small_window")
	c.checkWindow(rule.LargeWindow, prefix+"large_window")
	c.require(rule.SmallWindow < rule.LargeWindow, "the small window must be shorter than the large one", prefix+"small_window", prefix+"large_window")
	c.require(rule.MinCPUUse < rule.MaxCPUUse && rule.MaxCPUUse <= 1, "min_cpu_use must be below max_cpu_use, and that at most 100%",
		prefix+"min_cpu_use", prefix+"max_cpu_use")
}

func (c checker) checkThreshold(rule threshold.Rule) {
	const prefix = "rule.threshold."
	c.checkWindow(rule.Duration, prefix+"for")
	c.require(rule.CPU.Max > 0 || rule.Memory.Max > 0, "adds no replica: write cpu: {max: 80%}, memory: {max: 80%}, or both", prefix+"cpu.max", prefix+"memory.max")
	for name, t := range map[string]threshold.Thresholds{"cpu": rule.CPU, "memory": rule.Memory} {
		c.require(t.Min < t.Max || t.Max == 0, "min must be below max, or the number of replicas would flap", prefix+name+".min", prefix+name+".max")
	}
	for i, template := range rule.Templates {
		field := fmt.Sprintf("%stemplates[%d]", prefix, i)
		c.require(template.Name != "" && template.CPUMillis > 0 && template.MemoryBytes > 0, "must have a name, cpu and memory", field)
		c.require(!slices.ContainsFunc(rule.Templates[:i], func(t threshold.Template) bool { return t.Name == template.Name }),
			"has the name of another one: give each template its own", field)
	}
}

// checkWindow checks the length of a window of usage.
func (c checker) checkWindow(length time.Duration, field string) {
	c.require(length > 0 && length%recommender.SlotLength == 0 && length <= recommender.Window, "must be a multiple of 10m, up to 8d", field)
}

// checkMatch checks the name and the selectors of a policy. A service gets the first policy that matches it, so a policy never applies if
// an earlier one matches all its services. checkMatch also sets e.isOnlyByName for a policy without selectors, which teams can choose by
// name.
func checkMatch(r *yamlfile.Reader, n yamlfile.Node, e *entry, earlier []*entry) {
	if r.Places[n.Path].Wrong {
		return
	}
	if _, named := r.Places[n.Path+".name"]; !named {
		r.Failf(n, "has no name: write name: gold, or any other that says what it is for")
	}
	wrongMatch := r.Places[n.Path+".services"].Wrong || r.Places[n.Path+".labels"].Wrong || r.Places[n.Path+".containers"].Wrong
	e.isOnlyByName = e.selectors() == 0 && !wrongMatch
	c := checker{Reader: r, path: e.path, policy: &e.policy}
	c.require(e.policy.Name != builtIn.Name, "is reserved for the defaults: choose another one", "name")
	c.require(!e.includesMain || len(e.containers) > 0 || wrongMatch, "needs containers: without those, a policy is for main containers anyway", "include_main")
	c.require(!e.includesMain || len(e.policy.Groups.Templates) == 0, "cannot be combined with groups, which belong to a whole workload", "include_main")
	// Comparing every selector with every other one is quadratic, and YAML aliases let a small file have very many.
	const maxCompared = 5000
	compared := e.selectors()
	for _, other := range earlier {
		compared += other.selectors()
	}
	for _, other := range earlier {
		line := r.Places[other.path].Line
		c.require(e.policy.Name != other.policy.Name, fmt.Sprintf("is the name of the policy in line %d, too: choose another one", line), "name")
		if compared <= maxCompared && other.covers(e) {
			r.Failf(n, "never applies: policy %s in line %d comes first and matches all its services: move this one up, or narrow that one",
				other.policy.Name, line)
			return
		}
	}
}
