package plan

import (
	"cmp"
	"math"
	"sort"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
)

// fit returns as much of a change as a check allows, for each resource on its own, and a constraint that has cut it. The pod is the one
// that is resized in place, or nil for the size of new pods.
func (p *planner) fit(pod *replica, has, want pods.Size, check func(pods.Resource, pods.Amount) *Action) (gets pods.Size, constraint *Action) {
	for _, r := range pods.Resources {
		var obstacle *Action
		gets[r], obstacle = p.fitAmount(pod, r, has[r], want[r], func(a pods.Amount) *Action { return check(r, a) })
		if obstacle != nil && constraint == nil {
			constraint = cutTo(obstacle, r, gets[r], want[r])
		}
	}
	return gets, constraint
}

// fitAmount is fit for one resource. It returns the obstacle that binds, or nil if nothing is cut.
//
// Request and limit move together as far as they can. Unless they have to be equal, each then goes on alone: a quota of requests
// is no reason to keep the limit of a container that is being killed.
func (p *planner) fitAmount(pod *replica, r pods.Resource, has, want pods.Amount, check func(pods.Amount) *Action) (pods.Amount, *Action) {
	if want == has {
		return want, nil
	}
	obstacle := check(want)
	if obstacle == nil {
		return want, nil
	}
	mayPart := func() bool {
		if pod == nil || !p.mayRaiseLimitAlone(pod, r) {
			return false
		}
		// Under a quota, the limit leaves the request only for the pod that was killed.
		isLastResort := obstacle.lacksRoom && p.isShort(pod) && pod.WasKilledSinceResize()
		return obstacle.isOnFullNode() || isLastResort || has.Limit > has.Request
	}
	fits := func(a pods.Amount) bool {
		if a.Limit > 0 && a.Request > a.Limit {
			return false
		}
		if a.Request == a.Limit && want.Request != want.Limit {
			return false // The pod could become Guaranteed.
		}
		staysEqual := a.Request == a.Limit || want.Request != want.Limit
		if !staysEqual && !mayPart() {
			return false
		}
		nearer := check(a)
		obstacle = cmp.Or(nearer, obstacle) // The last one is the one that binds.
		return nearer == nil
	}
	gets := approach(has, want, p.unit(r), fits)
	gets = approach(gets, pods.Amount{Request: want.Request, Limit: gets.Limit}, p.unit(r), fits)
	if want.Limit > has.Limit && p.target[r].Limit > 0 { // A limit that only keeps its ratio would rise with every step.
		gets = approach(gets, pods.Amount{Request: gets.Request, Limit: want.Limit}, p.unit(r), fits)
	}
	return gets, obstacle
}

// approach returns the furthest amount on the way from one to another that fits. The request moves in whole units and the limit with
// it, so that a second call gets no further.
func approach(from, to pods.Amount, unit int64, fits func(pods.Amount) bool) pods.Amount {
	if from == to || fits(to) {
		return to
	}
	distance := math.Abs(float64(cmp.Or(to.Request-from.Request, to.Limit-from.Limit)))
	at := func(units int) pods.Amount {
		move := func(from, to int64) int64 {
			amount := (float64(from) + float64(to-from)*float64(int64(units)*unit)/distance) / float64(unit)
			if to > from {
				return max(from, int64(amount)*unit)
			}
			return min(from, int64(math.Ceil(amount))*unit)
		}
		return pods.Amount{Request: move(from.Request, to.Request), Limit: move(from.Limit, to.Limit)}
	}
	return at(sort.Search(int(distance)/int(unit), func(units int) bool { return !fits(at(units + 1)) }))
}

// unit returns the step of an amount that is cut.
func (p *planner) unit(r pods.Resource) int64 {
	switch {
	case r == pods.Memory:
		return 1 << 20
	case p.hasWholeCores() && !p.seesExtraCPU: // A kubelet that has pinned the cores grants no extra CPU at all.
		return pods.Core
	default:
		return 1
	}
}

// fitPod cuts a resize of a pod in place. Pods that were OOM-killed come first in p.pods, and get their share before the others.
func (p *planner) fitPod(pod *replica, want pods.Size) (pods.Size, *Action) {
	return p.fit(pod, pod.Size, want, func(r pods.Resource, amount pods.Amount) *Action {
		raise := room.Raise{Resource: r, From: pod.Size[r], To: amount}
		return cmp.Or(p.checkAllowed(pod, r, want[r], amount), p.checkNotRefused(pod, r, amount), p.checkRoom(pod, raise))
	})
}

// fitAllowed returns what fitPod would if nodes and quotas had room.
func (p *planner) fitAllowed(pod *replica, want pods.Size) pods.Size {
	allowed, _ := p.fit(pod, pod.Size, want, func(r pods.Resource, amount pods.Amount) *Action { return p.checkAllowed(pod, r, want[r], amount) })
	return allowed
}

// checkAllowed returns what keeps a pod from an amount, apart from room.
func (p *planner) checkAllowed(pod *replica, r pods.Resource, want, amount pods.Amount) *Action {
	return cmp.Or(p.checkNotFailed(pod, r, want), p.checkLimitRanges(pod, r, amount), p.checkLimitRanges(p.successor(pod), r, amount),
		p.checkInPlace(pod, r, pod.Size[r], amount))
}

// fitNote cuts the size that new pods get from the note to what any pod could be replaced with. The last argument is that of newPodSize.
func (p *planner) fitNote(has, want, asked pods.Size) (pods.Size, *Action) {
	pod := p.model()
	return p.fit(nil, has, want, func(r pods.Resource, amount pods.Amount) *Action {
		tried := want[r]
		if r == pods.Memory && asked[r].Request > 0 && p.findPod(p.isShort) != nil {
			tried = amount // A pod that is short gets what its node has, whatever has failed, and its successor must not have less.
		}
		return cmp.Or(p.checkNotFailed(nil, r, tried), p.checkLimitRanges(pod, r, amount), p.checkInPlace(pod, r, has[r], amount),
			p.checkRoomForAll(p.set.Replicas, room.Raise{Resource: r, From: has[r], To: amount}), p.checkNextNodes(r, has[r], amount, want))
	})
}

// fitSuccessors cuts the size of a template or a field. LimitRanges and ResourceQuotas judge only pods, so the API server would
// refuse a successor only after its predecessor is gone. The pods are all that would be replaced.
func (p *planner) fitSuccessors(replicas []*pods.Replica, has, want pods.Size) (pods.Size, *Action) {
	return p.fit(nil, has, want, func(r pods.Resource, amount pods.Amount) *Action {
		raise := room.Raise{Resource: r, From: has[r], To: amount}
		obstacle := cmp.Or(p.checkLimitRanges(p.model(), r, amount), p.checkRoomForAll(replicas, raise), p.checkSuccessorNodes(r, has, want))
		if p.Workload.NeedsSurge && amount.Exceeds(has[r]) {
			obstacle = cmp.Or(obstacle, p.checkQuotas(replicas, p.set.CountMissing()+1, raise))
		}
		if failure := p.note.Failure(); failure != nil && len(failure.Nodes) == 0 {
			obstacle = cmp.Or(p.checkNotFailed(nil, r, want[r]), obstacle)
		}
		if p.note.IsDenied(r, amount) {
			obstacle = constrain("API server", "new pods were refused with such a size (%s)", p.note.Denial().Reason)
		}
		if amount.Request < has[r].Request {
			obstacle = cmp.Or(obstacle, p.checkProbe(r))
		}
		return obstacle
	})
}
