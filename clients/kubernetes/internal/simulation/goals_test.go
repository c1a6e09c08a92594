package simulation

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

const (
	// timeToTakeOver is how long after its start a change of a goal is put down to the new agent.
	timeToTakeOver = 45 * time.Second
	// timeToSetGoal is how long an agent may take to answer an event or a recommendation with a goal.
	timeToSetGoal = 45 * time.Second
)

// goal is what the note of a main container says that its pods should have.
type goal struct {
	isNoted  bool
	size     sim.Size // with the template's amounts for a resource that is not the agent's
	lentCPU  sim.Size
	revision int64
}

func (g goal) String() string {
	return fmt.Sprintf("%s, with %dm lent, from revision %d", g.size, max(g.lentCPU.CPURequest, g.lentCPU.CPULimit), g.revision)
}

func noteKey(workload sim.Object) string {
	return "size.tidemark.dev/" + sim.TemplateOf(workload).Spec.Containers[0].Name
}

// goalOf reads the annotation by itself, so that a fault in the agent's reading cannot hide one in its writing. Without a goal, that is
// the template.
func goalOf(workload sim.Object) goal {
	var note struct {
		Goal *struct {
			Size     corev1.ResourceRequirements `json:"size"`
			LentCPU  corev1.ResourceRequirements `json:"lentCPU"`
			Revision int64                       `json:"revision"`
		} `json:"goal"`
	}
	g := goal{size: sizeOf(&sim.TemplateOf(workload).Spec)}
	if err := json.Unmarshal([]byte(workload.GetAnnotations()[noteKey(workload)]), &note); err != nil || note.Goal == nil {
		return g
	}
	g.isNoted, g.lentCPU, g.revision = true, sim.SizeOf(note.Goal.LentCPU), note.Goal.Revision
	ours := sim.SizeOf(note.Goal.Size)
	if ours.CPURequest > 0 {
		g.size.CPURequest, g.size.CPULimit = ours.CPURequest, ours.CPULimit
	}
	if ours.MemoryRequest > 0 {
		g.size.MemoryRequest, g.size.MemoryLimit = ours.MemoryRequest, ours.MemoryLimit
	}
	return g
}

// goalCheck is the guarantee "Keeps its goal". It judges the first change that a new agent makes to a goal.
type goalCheck struct {
	*trial

	// lastCause is when a pod of a service was last killed, or somebody else than the agent has written to its workload.
	lastCause map[*service]time.Time
	// changedBy has the start of the agent that has last changed a goal.
	changedBy map[*service]time.Time
}

func newGoalCheck(r *trial) *goalCheck {
	return &goalCheck{trial: r, lastCause: map[*service]time.Time{}, changedBy: map[*service]time.Time{}}
}

func (*goalCheck) look() {}

func (c *goalCheck) see(s *service, record sim.Record) {
	if record.Kind == sim.Killed || (isWriteOf(s, record) && !isByAgent(record)) {
		c.lastCause[s] = record.Time
		return
	}
	if !isWriteOf(s, record) || s.losesNotes { // Without a note, a new agent can only derive its goal, and may lose a saving.
		return
	}
	had, has := goalOf(record.Before), goalOf(record.After)
	if had.size == has.size && had.lentCPU == has.lentCPU {
		return
	}
	start := c.agent.lastStart
	isFirstChange := !c.changedBy[s].Equal(start)
	c.changedBy[s] = start
	isTakingOver := !start.Before(c.begin) && record.Time.Sub(start) <= timeToTakeOver
	if isFirstChange && isTakingOver && (had.isNoted || has.isNoted) && !c.hasCause(s, had, start.Add(-timeToSetGoal)) {
		c.report(changesGoal, s, nil, "the goal of %s was %s, and a new agent makes it %s", s.name, had, has)
	}
}

// hasCause reports whether anything but the restart explains that a goal changes. A cause from before the restart counts too, because the
// earlier agent may have ended before it could write its answer.
func (c *goalCheck) hasCause(s *service, had goal, since time.Time) bool {
	if !c.lastEvent.Before(since) || !c.lastCause[s].Before(since) {
		return true
	}
	if s.answers.newest.GetRevision() == had.revision {
		return false
	}
	return !s.answers.newestTime.Before(since) || asksForChange(s.answers.newest)
}

// checkKeepsGoals restarts an agent that has settled. The random restarts come while it is busy, when most changes have another cause.
func (r *trial) checkKeepsGoals() {
	if r.hasFailed() {
		return
	}
	r.restartAgent()
	r.runUntil(timeToTakeOver, r.hasFailed)
}

// TestGoalThatChangesWithoutACauseIsReported plays the agent itself, since the real one should never give the check anything to find.
func TestGoalThatChangesWithoutACauseIsReported(t *testing.T) {
	for name, test := range map[string]struct {
		meanwhile func(*trial)
		size      sim.Size
		isBroken  bool
	}{
		"another goal":                {meanwhile: func(*trial) {}, size: large, isBroken: true},
		"the same goal":               {meanwhile: func(*trial) {}, size: roomy},
		"another goal after an event": {meanwhile: (*trial).countEvent, size: large},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, defaultPolicy, func(w *world) {
				w.stopAgent()
				w.addNode(16 * gi)
				s := installService(w, serviceTraits{name: webDeployment, replicas: 1, size: half, deployer: flux})
				r := &trial{world: w, services: []*service{s}}
				noteGoal := func(size sim.Size, revision int) {
					note := w.encode(fields{"goal": fields{"size": size.Resources(), "revision": revision}})
					require.NoError(w.t, sim.Edit(w.Cluster, sim.Writer{Manager: theAgent}, s.manifest, func(web sim.Object) {
						web.SetAnnotations(map[string]string{noteKey(web): note})
					}))
				}
				r.beginChecks()
				noteGoal(roomy, 1)
				w.run(2 * time.Minute)

				test.meanwhile(r)
				w.agent.lastStart = w.Now()
				noteGoal(test.size, 2)
				w.step()
				isBroken := slices.ContainsFunc(r.violations, func(v violation) bool { return v.rule == changesGoal })
				require.Equal(w.t, test.isBroken, isBroken)
			})
		})
	}
}
