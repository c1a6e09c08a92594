package kubernetes

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file compares each version of a pod with the previous one, to find the OOM kills, crashes and evictions that are new. These become
// signals: events for which the server evaluates the container's size at once. A run is one start of a container, until it ends.
//
// The hard part is to tell at which memory limit a kill happened if the pod was being resized, because the pod's status lags the node. So
// each pod has a history of its limits, with one revision for each resize. A revision has the limit of each container, and the earliest
// time at which it may have been in force (since). It is confirmed once something shows that it has reached the pod's cgroup. Limits may
// include nudges: a few pages that Tidemark's agent adds to make the kubelet apply a limit again.
//
// A container c has three memory limits, which differ during a resize:
//
//   - c.MemoryLimit is the one in the pod's spec.
//   - c.acceptedMemoryLimit is the same, unless the kubelet has deferred or refused the resize. It is then the old limit.
//   - c.reported.MemoryLimit is the one in the pod's status.

const (
	// exitKilled is the exit code of a process that got SIGKILL.
	exitKilled = 137
	// The kubelet needs between these times to resize a running container.
	fastResize, slowResize = time.Second, 5 * time.Second
)

// replica is the latest version of a pod, with what the source has learned from its earlier versions.
type replica struct {
	*pod // the latest version

	job              *controller      // the Job that has made the pod, if that has a controller; kept after the Job is deleted
	states           []containerState // in the order of the pod's containers, which never changes
	limits           limitHistory
	sawEviction      bool      // its eviction has been reported
	fastScrapesUntil time.Time // its node is scraped more often until then
	// onlyBoosted says that the pod was first seen with a startup boost (extra CPU for its start) and without any resize, and that nothing
	// but the boost has changed since. A resize of such a pod has only ended the boost, so it does not tell who has chosen the pod's size.
	onlyBoosted bool
}

// containerState is what the source has learned about one container of a pod.
type containerState struct {
	resources          kube.Resources // after the last complete resize, without a startup boost
	cpu                cpuState
	lastKill           time.Time // when the last reported OOM kill happened
	killLimit          int64     // the limit of the last OOM kill; 0 if that is unknown
	confirmedKillLimit int64     // killLimit, if the pod's cgroup has shown that a resize to it took effect
	shortageLimit      int64     // the highest limit at which it has run out of memory, or was about to
	lastCrash          time.Time // when the last reported crash happened
	lastStart          time.Time // when it was last seen to start
	// staleLimit is an old limit that has stayed in force in the pod's cgroup: a run was killed at it, although it had started with a
	// higher one in its spec. It is 0 once a higher limit is in force.
	staleLimit int64
	childKills string         // the ID of the last run in which a child process was OOM-killed
	meter      meter          // turns cAdvisor's measurements into usage
	coverage   coverage       // which series cAdvisor lacks for it
	configured *configured    // the memory setting, such as -Xmx, that a ConfigMap has given to its run; or nil
	engine     *matchedEngine // the program that it runs, such as a JVM; nil until that is needed
}

// signal is a sample that calls for an evaluation at once.
type signal struct {
	replica      *replica
	container    int
	metric       string
	time         time.Time
	value        int64         // usually the memory limit at that time, in bytes
	reads        float64       // for thrashing: the reads from disk per second of CPU
	undecidedRun *containerRun // the run that was OOM-killed, until decideLimit has set value; else nil
	seen         time.Time     // when the source queued it
	pool         string        // for a DaemonSet that is sized by node pool, the pod's pool; set when the signal is sent
}

func newReplica(p *pod) *replica {
	r := &replica{pod: p, states: make([]containerState, len(p.containers))}
	for i, c := range p.containers {
		applied := c.reported
		if limit := applied.MemoryLimit; limit > 0 { // during a resize, the status may show the new request beside the old limit
			applied.MemoryRequest = min(applied.MemoryRequest, limit)
		}
		// p.resized is the time of the last resize in place, and is zero if there was none.
		if c.boost.IsIn(applied) {
			r.states[i].cpu.boost, r.onlyBoosted = c.boost, p.resized.IsZero()
		} else if c.boost != nil { // The boost is over, and the last resize is taken to have ended it.
			r.states[i].cpu.boostEnd = p.resized.Add(slowResize)
		}
		r.states[i].setResources(applied, c.boost, time.Now())
	}
	return r
}

// update takes a new version of the pod, and returns the OOM kills, crashes and the eviction that it shows for the first time.
func (r *replica) update(p *pod, now time.Time) []*signal {
	previous := r.pod
	r.pod = p
	r.limits.record(p, now)
	hasSameLimit := func(a, b container) bool { return a.acceptedMemoryLimit == b.acceptedMemoryLimit }
	if !slices.EqualFunc(p.containers, previous.containers, hasSameLimit) { // Find out soon whether the resize is applied.
		r.fastScrapesUntil = now.Add(2 * slowResize)
	}
	r.postponeResize(previous, now)
	r.confirmResizes(previous, now)
	var signals []*signal
	for i, c := range p.containers {
		before, state := &previous.containers[i], &r.states[i]
		if c.CPU() != before.CPU() {
			state.cpu.patched = now
		}
		// The resources in the spec count only once the kubelet has applied them. That is so if no resize is in progress, if the pod was
		// never resized and so was created with them, or if the status shows them.
		if !p.resizing || p.resized.IsZero() || c.reported == c.Resources {
			earlier := state.resources
			state.setResources(c.Resources, c.boost, now)
			r.onlyBoosted = r.onlyBoosted && state.resources == earlier // Both are without the boost.
		}
		for _, killed := range c.kills {
			// Once a child process was OOM-killed, the container is marked as OOMKilled however it ends later. That kill has been reported
			// already, so such an end counts only if the container itself got SIGKILL.
			isSameKill := killed.id != "" && killed.id == state.childKills && killed.exitCode != exitKilled
			if isNewEnd(killed, before.kills, state.lastKill) && !isSameKill {
				state.lastKill = slices.MaxFunc([]time.Time{state.lastKill, killed.finished}, time.Time.Compare)
				signals = append(signals, r.kill(i, killed, before))
			}
		}
		for _, crashed := range c.crashes {
			if isNewEnd(crashed, before.crashes, state.lastCrash) {
				state.lastCrash = slices.MaxFunc([]time.Time{state.lastCrash, crashed.finished}, time.Time.Compare)
				signals = append(signals, r.crash(i, crashed)...)
			}
		}
		if c.running.started.After(state.lastStart) {
			// All containers of the pod were restarted together, and the status does not say why. Unless the cause has been reported, the
			// restart counts as a crash of unknown cause.
			if c.hidesEnd && !r.sawWhyRunEnded(i) {
				signals = append(signals, &signal{replica: r, container: i, metric: model.MetricCrash, time: c.running.started, value: model.UnknownCause})
			}
			state.lastStart = c.running.started
		}
		if !p.evicted.IsZero() && !r.sawEviction {
			signals = append(signals, &signal{replica: r, container: i, metric: model.MetricMemoryEviction, time: p.evicted, value: c.evictedUsage})
		}
	}
	r.forgetStaleLimits()
	r.sawEviction = !p.evicted.IsZero()
	return signals
}

// isNewEnd reports whether the end of a run has yet to be reported. previous are the ends in the previous version of the pod, and latest is
// the time of the last end that was reported.
//
// An end is normally new if it is after latest. But if the node's clock was ahead at that time, all later ends are dated before it. An end
// is then new if the previous version did not show it.
func isNewEnd[Run interface{ end() time.Time }](run Run, previous []Run, latest time.Time) bool {
	if run.end().After(latest) {
		return true
	}
	wasShown := slices.ContainsFunc(previous, func(other Run) bool { return other.end().Equal(run.end()) })
	return model.IsAhead(latest) && !model.IsAhead(run.end()) && !wasShown
}

// sawWhyRunEnded reports whether the container has crashed, or any container of its pod was OOM-killed, since the container was last seen
// to start.
func (r *replica) sawWhyRunEnded(container int) bool {
	started := r.states[container].lastStart
	for i := range r.states {
		if killed := r.states[i].lastKill; !killed.IsZero() && !killed.Before(started) {
			return true
		}
	}
	return r.states[container].lastCrash.After(started)
}

// postponeResize corrects the time from which the latest resize may be in force (latest.since), because of this race:
//
//   - A container is resized from 1Gi to 2Gi, and is OOM-killed at 1Gi before the kubelet has applied that.
//   - The kubelet takes seconds to notice the kill, so its next status still shows the container as running with 1Gi.
//   - The kubelet then raises the pod's cgroup, which confirms the resize.
//
// The kill is later than the change of the spec, so it would count at 2Gi, and the memory would be raised again for nothing. To prevent
// that, a new status that shows a running container with the old limit moves latest.since a few seconds into the future.
func (r *replica) postponeResize(previous *pod, now time.Time) {
	latest := r.limits.latest()
	if len(r.limits.revisions) == 1 { // No resize has been seen.
		return
	}
	for i, c := range r.containers {
		before, isRunning := previous.containers[i], c.running != containerRun{}
		// isActuating says that the kubelet has allocated the new memory, and is applying it right now.
		statusChanged := c.running != before.running || c.isActuating != before.isActuating
		switch {
		case isRunning && statusChanged && c.reported.MemoryLimit < latest.containerLimits[i]:
			latest.lastSeenUnapplied, latest.since = now, now.Add(slowResize)
		case !isRunning && c.hasStarted && !before.hasStarted: // the kubelet finishes creating a container with the old spec
			latest.since = now
		// The run has ended. The next one may start within a second and have the new limit, so the postponement is over.
		case !isRunning && c.running != before.running && latest.since.After(now):
			latest.since = now
		}
	}
}

// confirmResizes confirms new memory limits if the status shows that the kubelet has resized the memory of a running container. Any one
// container is enough, because such a resize updates the pod's cgroup with the limits of all containers.
func (r *replica) confirmResizes(previous *pod, now time.Time) {
	for i, c := range r.containers {
		before := previous.containers[i]
		hasChanged := c.reported.MemoryLimit != before.reported.MemoryLimit || c.reported.MemoryRequest != before.reported.MemoryRequest
		switch {
		case c.running == containerRun{}: // The status of a container that is down proves nothing.
		case c.running == before.running && hasChanged:
			r.limits.confirmReported(r.pod, now)
		case c.acceptedMemoryLimit < c.reported.MemoryLimit:
			// The kubelet refuses to lower the limit of a container that has just started, and then leaves the pod's cgroup alone.
		// The kubelet has just begun to apply the new memory. Confirm now, as the container may be killed before a status shows the result.
		case c.isActuating && !before.isActuating:
			r.limits.latest().confirmed = now
		}
	}
}

// kill returns the signal for a run that has ended in an OOM kill. before is the container in the previous version of the pod, which did
// not show the kill yet.
func (r *replica) kill(container int, killed containerRun, before *container) *signal {
	kill := &signal{replica: r, container: container, metric: model.MetricMemoryKill, time: killed.finished}
	// If the previous status showed this run with the latest limit, the kill happened at that limit. The exception is a run that was dead
	// by then, since the kubelet can take seconds to notice a kill. So the run must have ended after the last status that still showed the
	// old limit.
	latest := r.limits.latest()
	isSameRun := before.running.id == killed.id && before.running.started.Equal(killed.started)
	wasSeen := isSameRun && killed.finished.After(latest.lastSeenUnapplied)
	if wasSeen && !latest.confirmed.IsZero() && latest.containerLimits[container] == before.reported.MemoryLimit {
		kill.value = kube.WithoutNudges(before.reported.MemoryLimit)
		r.recordKill(container, kill.value)
		return kill
	}
	// Otherwise look the time up in the history. If a raise was unconfirmed then, the result is the limit before it, and is not certain.
	limit, certain := r.limits.inForceAt(container, killed.finished)
	kill.value = limit
	if certain {
		r.recordKill(container, limit)
	} else {
		// A busy kubelet may not have applied a resize however long ago that was. So mark the signal as undecided. It then waits for a
		// scrape of the pod's cgroup, and decideLimit sets its final value.
		kill.undecidedRun = &killed
	}
	return kill
}

// recordKill notes the limit at which an OOM kill counts. It also notes whether a scrape of the pod's cgroup has shown a resize to that
// limit, which proves that the resize took effect and was too small.
func (r *replica) recordKill(container int, limit int64) {
	state := &r.states[container]
	state.killLimit, state.confirmedKillLimit = limit, 0
	if r.limits.hasScrapedResize(container, limit) {
		state.confirmedKillLimit = limit
	}
}

// crash returns the signals for a run that has failed. If the program has exited because its heap was full, there is also a signal for lack
// of memory. That names the limit at the start of the run, by which the program has sized its heap: a later raise had no chance to help.
func (r *replica) crash(container int, crashed crash) []*signal {
	signals := []*signal{{replica: r, container: container, metric: model.MetricCrash, time: crashed.finished}}
	if crashed.outOfMemory {
		limit := r.limits.inSpecAt(container, crashed.started)
		signals = append(signals, &signal{replica: r, container: container, metric: model.MetricMemoryRefusal, time: crashed.finished, value: limit})
	}
	return signals
}

// recordShortage notes a signal in the state of its container, if it tells of a shortage of memory.
func (s *signal) recordShortage() {
	if slices.Contains([]string{model.MetricMemoryKill, model.MetricMemoryRefusal, model.MetricMemoryNearLimit}, s.metric) {
		state := &s.replica.states[s.container]
		state.shortageLimit = max(state.shortageLimit, cmp.Or(s.value, state.resources.MemoryLimit, state.resources.MemoryRequest))
	}
}

// decideLimit chooses the limit of an OOM kill that was uncertain when the kill was seen, with what is known by now. If that is less than
// the spec had when the run started, a raise has not reached the pod's cgroup, and the limit is recorded as stale.
func (s *signal) decideLimit() {
	// If the cgroup could not be read, take a resize as applied if the kubelet had enough time for it during the run.
	s.replica.limits.assumeApplied(*s.undecidedRun)
	s.value, _ = s.replica.limits.inForceAt(s.container, s.time)
	if s.value < s.replica.limits.inSpecAt(s.container, s.undecidedRun.started) {
		s.replica.states[s.container].staleLimit = s.value
	}
	s.replica.recordKill(s.container, s.value)
	s.recordShortage()
	s.undecidedRun = nil
}

// forgetStaleLimits drops the stale limits that are no longer in force, and reports whether there were any.
func (r *replica) forgetStaleLimits() (changed bool) {
	for i := range r.states {
		state := &r.states[i]
		if state.staleLimit == 0 {
			continue
		}
		if limit, _ := r.limits.inForceAt(i, time.Now()); limit != state.staleLimit {
			state.staleLimit, changed = 0, true
		}
	}
	return changed
}

// killedContainers returns the containers that have run out of memory, with the limits that they have now. AtOwnersLimit says that the last
// kill was at the present limit, and that this limit is not one that Tidemark's agent has set.
func (r *replica) killedContainers() (killed []kube.KilledContainer) {
	for i, c := range r.containers {
		state := &r.states[i]
		hasFilledHeap := slices.ContainsFunc(c.crashes, func(crashed crash) bool { return crashed.outOfMemory })
		if !state.lastKill.IsZero() || state.childKills != "" || hasFilledHeap {
			limit := cmp.Or(state.staleLimit, state.resources.MemoryLimit)
			isAtLimit := r.resizer == "" || state.killLimit == limit // A pod that was never resized has had no other limit.
			killed = append(killed, kube.KilledContainer{
				Pod: r.name, Container: c.Name, MemoryLimit: limit, ConfirmedLimit: state.confirmedKillLimit, HasStaleLimit: state.staleLimit > 0,
				AtOwnersLimit: isAtLimit && !r.hasAgentsMemory(i),
			})
		}
	}
	return killed
}

// shortages returns the containers that have run out of memory or were about to, each with the highest limit at which that happened.
func (r *replica) shortages() (found []kube.Shortage) {
	for i, c := range r.containers {
		if limit := r.states[i].shortageLimit; limit > 0 {
			found = append(found, kube.Shortage{Release: r.release, Container: c.Name, MemoryLimit: limit})
		}
	}
	return found
}

// hasAgentsMemory reports whether the agent has resized the memory of a container. It is not enough that the agent made the last resize,
// because that may only have ended a startup boost, which changes only CPU.
func (r *replica) hasAgentsMemory(container int) bool {
	first := r.limits.revisions[0]
	// since is zero only for the limits with which the pod was created. Otherwise the pod was resized before the source first saw it.
	hasOriginalLimit := first.since.IsZero() && first.containerLimits[container] == r.containers[container].MemoryLimit
	return r.resizer == kube.AgentFieldManager && !hasOriginalLimit
}

// indexOf returns the position of a container in the pod, or -1.
func (p *pod) indexOf(name string) int {
	for i := range p.containers {
		if p.containers[i].Name == name {
			return i
		}
	}
	return -1
}

// toPod returns the sizes that the pod has. A resize counts when the kubelet has applied it.
func (r *replica) toPod() kube.Pod {
	p := kube.Pod{
		Name: r.name, Release: r.release, Created: r.created, Inits: r.inits, ResizedByAgent: r.resizer == kube.AgentFieldManager, PodFacts: r.facts,
	}
	for i, c := range r.containers {
		c.Resources, c.MemoryUsage = r.states[i].resources, r.states[i].meter.last.memory()
		p.Containers = append(p.Containers, c.Container)
	}
	return p
}
