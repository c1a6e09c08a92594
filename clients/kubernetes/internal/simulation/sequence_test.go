package simulation

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

var (
	firstSeed   = flag.Uint64("seed", 1, "the seed of the first sequence")
	sequences   = flag.Uint64("sequences", 24, "how many sequences TestGuarantees plays")
	skipsShrink = flag.Bool("no-shrink", false, "tell the story of a sequence that fails without shortening it")
	isBrief     = flag.Bool("brief", false, "print one line with all rules that a sequence breaks, in place of its story")
	storyFolder = flag.String("stories", "", "with -brief, the folder in which to save the story of each broken rule")
)

// sequencesForAllMechanisms is how many sequences have to reach each of the mechanisms.
const sequencesForAllMechanisms = 300

// sequence is a cluster and what happens in it. It depends on its seed alone.
type sequence struct {
	fleet  fleet
	events []event
	// optsOut says how the teams turn sizing off in the end: by the opt-out, or else by the mode.
	optsOut bool
	// restartSeed chooses the moments at which the agent restarts, in the trial that has restarts.
	restartSeed uint64
}

func drawSequence(seed uint64) sequence {
	d := dice{rand.New(rand.NewPCG(seed, 0))}
	s := sequence{fleet: drawFleet(d), events: drawEvents(d), optsOut: d.oneIn(2), restartSeed: d.Uint64()}
	if s.fleet.services[0].name == webDeployment && d.oneIn(2) { // People answer an incident with a rollback.
		s.events = append(s.events, event{wait: time.Minute, happen: drawRollback(d)})
	}
	if bend := pick(d, themes...); bend != nil {
		bend(d, &s)
	}
	switch d := (dice{rand.New(rand.NewPCG(seed, 1))}); {
	case seed%seedsPerRollbackTheme == 0:
		themeOfRollback(d, &s)
	case seed%seedsPerReleaseTheme == 0:
		pick(d, releaseThemes...)(d, &s)
	}
	if seed%seedsPerPolicyTheme == 0 {
		themeOfPolicies(dice{rand.New(rand.NewPCG(seed, 2))}, &s)
	}
	return s
}

// trial is one play of a sequence.
type trial struct {
	*world

	fleet    *fleet
	services []*service
	checks   []check
	origins  origins
	absences []absence

	begin             time.Time
	opening           string    // describes the cluster at the beginning
	events            int       // so far, with the evictions by somebody else than the agent
	lastEvent         time.Time // of those
	lastWrite         time.Time // by the agent
	seen, seenAnswers int       // how much of the journal and of the server's recommendations the checks have seen
	violations        []violation
	// isFatal reports whether a violation ends the trial.
	isFatal func(violation) bool

	acted []string // the names of mechanisms
	// hasRescued says that a service was killed, and was well again when the agent had settled.
	hasRescued bool
}

// trialKind says whether the agent restarts at random.
type trialKind int

const (
	withoutRestarts trialKind = iota
	withRestarts
)

// play returns a trial that is over.
func (s sequence) play(t *testing.T, kind trialKind, isFatal func(violation) bool) *trial {
	r := &trial{fleet: &s.fleet, isFatal: isFatal}
	simulate(t, s.fleet.policyFile(), func(w *world) {
		r.world, r.services = w, s.fleet.build(w)
		r.opening = s.fleet.describeCluster(w)
		r.beginChecks()
		if kind == withRestarts {
			r.restartAtRandom(dice{rand.New(rand.NewPCG(s.restartSeed, 0))})
		}
		for _, e := range s.events {
			if r.runUntil(e.wait, r.hasFailed) {
				return
			}
			r.countEvent()
			e.happen(r)
		}
		r.checkSettles()
		r.hasRescued = slices.ContainsFunc(r.services, func(s *service) bool { return r.isWell(s.manifest) && len(r.records(s.manifest, sim.Killed)) > 0 })
		if kind == withRestarts {
			r.checkKeepsGoals()
		}
		r.checkLeaves(s.wayToLeave())
	})
	return r
}

// restartAtRandom restarts the agent about once a minute while it is busy, and has it crash after some of its writes. It stops after a
// few, because an agent may begin a wait anew with each start.
func (r *trial) restartAtRandom(d dice) {
	restarts, crashes := 3, 3
	r.afterStep = append(r.afterStep, func() {
		if restarts > 0 && r.Now().Sub(r.lastWrite) < 90*time.Second && d.oneIn(60) {
			restarts--
			r.restartAgent()
		}
		if writes := r.agent.writes.Load(); crashes > 0 && writes >= r.agent.crashesAt.Load() {
			crashes--
			r.agent.crashesAt.Store(writes + 1 + d.Int64N(8))
		}
	})
}

func (r *trial) hasFailed() bool { return slices.ContainsFunc(r.violations, r.isFatal) }

// verdict is what the two trials of a sequence have shown.
type verdict struct {
	violations []violation // of both
	story      string      // of the fatal one, or empty
	trial      *trial      // without restarts
}

// judge plays a sequence without restarts of the agent, and then with them.
func (s sequence) judge(t *testing.T, isFatal func(violation) bool) verdict {
	last := s.play(t, withoutRestarts, isFatal)
	v := verdict{violations: last.violations, trial: last}
	if !last.hasFailed() {
		last = s.play(t, withRestarts, isFatal)
		v.violations = slices.Concat(v.violations, last.violations)
	}
	if i := slices.IndexFunc(last.violations, isFatal); i >= 0 {
		v.story = fmt.Sprintf("%s\n\n%s%s", last.violations[i], last.opening, last.violations[i].story)
	}
	return v
}

// saveStories writes a file for each violation. One that depends on the order of goroutines may not come again.
func (v verdict) saveStories(t *testing.T, seed uint64) {
	for i, broken := range v.violations {
		story := fmt.Sprintf("%s\n\n%s%s", broken, v.trial.opening, broken.story)
		require.NoError(t, os.WriteFile(filepath.Join(*storyFolder, fmt.Sprintf("%d-%d.txt", seed, i+1)), []byte(story), 0o600))
	}
}

// listRules returns each rule that was broken once, in the order of the trials.
func (v verdict) listRules() string {
	var rules []string
	for _, broken := range v.violations {
		if !slices.Contains(rules, string(broken.rule)) {
			rules = append(rules, string(broken.rule))
		}
	}
	return strings.Join(rules, "; ")
}

// shrink returns the story of a sequence without the events and the services that a violation does not need.
func (s sequence) shrink(t *testing.T, failed verdict) string {
	first := failed.violations[0]
	isAlike := func(v violation) bool {
		return v.rule == first.rule
	}
	story := failed.story
	try := func(simpler sequence) {
		if again := simpler.judge(t, isAlike); again.story != "" {
			s, story = simpler, again.story
		}
	}
	for i := range slices.Backward(s.events) {
		simpler := s
		simpler.events = slices.Delete(slices.Clone(s.events), i, i+1)
		try(simpler)
	}
	for i := range slices.Backward(s.fleet.services) {
		if simpler := s; len(s.fleet.services) > 1 {
			simpler.fleet.services = slices.Delete(slices.Clone(s.fleet.services), i, i+1)
			try(simpler)
		}
	}
	return story
}

// checkSequence plays the sequence of a seed, and returns its trial without restarts.
func checkSequence(t *testing.T, seed uint64) *trial {
	s := drawSequence(seed)
	if *isBrief {
		// It plays on, so that one rule does not hide another. Only a flood of writes would take too long.
		v := s.judge(t, func(v violation) bool { return v.rule == writesTooOften })
		if len(v.violations) > 0 {
			fmt.Fprintf(os.Stdout, "seed %d: %s\n", seed, v.listRules()) // The log of a test would come only at its end.
			t.Fail()
		}
		if *storyFolder != "" {
			v.saveStories(t, seed)
		}
		return v.trial
	}
	v := s.judge(t, func(violation) bool { return true })
	if v.story == "" {
		return v.trial
	}
	if !*skipsShrink {
		v.story = s.shrink(t, v)
	}
	t.Errorf("%s\nTo play this sequence again, pass -seed %d -sequences 1.", v.story, seed)
	return v.trial
}

// TestGuarantees plays random sequences. It fails if one breaks a guarantee, or if they prove too little.
func TestGuarantees(t *testing.T) {
	testenv.Slow(t)
	require.Less(t, *firstSeed, *firstSeed+*sequences, "-seed and -sequences select no sequence")
	gcPercent := debug.SetGCPercent(800) // A trial makes much garbage, and keeps little.
	defer debug.SetGCPercent(gcPercent)

	var played, rescues int
	acted := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*sequences; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			r := checkSequence(t, seed)
			played++
			if r.hasRescued {
				rescues++
			}
			for _, name := range r.acted {
				acted[name]++
			}
		})
	}
	t.Logf("%d sequences, %d with a rescue that has worked", played, rescues)
	if played >= 20 {
		assert.Greater(t, 3*rescues, played, "a third of the sequences should end with a rescue that has worked, or they prove little")
	}
	for _, name := range slices.Sorted(maps.Keys(mechanisms)) {
		t.Logf("%4d with %s", acted[name], name)
		if played >= sequencesForAllMechanisms {
			assert.Positive(t, acted[name], "no sequence has reached this mechanism: %s", name)
		}
	}
}
