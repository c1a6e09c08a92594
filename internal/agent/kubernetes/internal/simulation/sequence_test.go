package simulation

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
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
)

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
	return s
}

// trial is one play of a sequence.
type trial struct {
	*world

	fleet    *fleet
	services []*service
	checks   []check
	plain    *trial // the same sequence without restarts, if this one has some

	begin      time.Time
	opening    string    // describes the cluster at the beginning
	lastEvent  time.Time // or the last eviction by somebody else than the agent
	lastWrite  time.Time // by the agent
	seen       int       // how much of the journal the checks have seen
	violations []violation
	// isFatal reports whether a violation ends the trial.
	isFatal func(violation) bool
	// These are from the moment when the agent has settled: the story, and whether a service was killed and is well again.
	endStory   string
	hasRescued bool
	// neighbours has the sizes of those that came during the trial. Each asks for what is free in that second.
	neighbours []sim.Size
}

// play returns a trial that is over. If it gets an earlier one to compare the end with, the agent restarts at random.
func (s sequence) play(t *testing.T, plain *trial, isFatal func(violation) bool) *trial {
	r := &trial{fleet: &s.fleet, plain: plain, isFatal: isFatal}
	simulate(t, s.fleet.policyFile(), func(w *world) {
		r.world, r.services = w, s.fleet.build(w)
		r.begin, r.opening, r.seen = w.Now().Add(time.Second), s.fleet.describeCluster(w), len(w.Journal())
		r.checks = newChecks(r)
		w.afterStep = append(w.afterStep, r.check)
		if plain != nil {
			r.restartAtRandom(dice{rand.New(rand.NewPCG(s.restartSeed, 0))})
		}
		for _, e := range s.events {
			if r.runUntil(e.wait, r.hasFailed) {
				return
			}
			r.lastEvent = w.Now()
			e.happen(r)
		}
		r.checkSettles()
		r.noteEnd()
		r.checkForgetsNothing()
		r.checkLeaves(s.optsOut)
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

// story tells what has happened, up to a violation.
func (r *trial) story(v violation) string {
	story := fmt.Sprintf("%s\n\n%s%s", v, r.opening, v.story)
	if v.rule == dependsOnState {
		story += "\nWithout restarts:\n" + r.plain.endStory
	}
	return story
}

// verdict is what the two trials of a sequence have shown.
type verdict struct {
	violations []violation // of both
	story      string      // of the fatal one, or empty
	trial      *trial      // without restarts
}

// judge plays a sequence without restarts of the agent, and then with them.
func (s sequence) judge(t *testing.T, isFatal func(violation) bool) verdict {
	plain := s.play(t, nil, isFatal)
	last := plain
	if !plain.hasFailed() {
		last = s.play(t, plain, isFatal)
	}
	v := verdict{violations: slices.Concat(plain.violations, last.violations), trial: plain}
	if i := slices.IndexFunc(last.violations, isFatal); i >= 0 {
		v.story = last.story(last.violations[i])
	}
	return v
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

// TestGuarantees plays random sequences, and fails if one breaks a guarantee.
func TestGuarantees(t *testing.T) {
	testenv.Slow(t)
	require.Less(t, *firstSeed, *firstSeed+*sequences, "-seed and -sequences select no sequence")
	var played, rescues int
	for seed := *firstSeed; seed < *firstSeed+*sequences; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			s := drawSequence(seed)
			v := s.judge(t, func(violation) bool { return true })
			played++
			if v.trial.hasRescued {
				rescues++
			}
			if v.story == "" {
				return
			}
			if !*skipsShrink {
				v.story = s.shrink(t, v)
			}
			t.Errorf("%s\nTo play this sequence again, pass -seed %d -sequences 1.", v.story, seed)
		})
	}
	t.Logf("%d sequences, %d with a rescue that has worked", played, rescues)
	if played >= 20 {
		assert.Greater(t, 3*rescues, played, "a third of the sequences should end with a rescue that has worked, or they prove little")
	}
}
