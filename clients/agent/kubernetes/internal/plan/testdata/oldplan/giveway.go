package plan

import (
	"fmt"
)

// giveWay takes extra CPU from the next pod whose ceiling says that others need it.
func (p *planner) giveWay() *Action {
	return p.firstAction(func(pod *replica) *Action {
		ceiling, ok := p.Shares.ceilingOf(pod)
		if !ok || !pod.hasExtra {
			return nil
		}
		keeps := p.fitUnder(pod, ceiling.most)
		if keeps == pod.cpu {
			return nil
		}
		change := Size{CPU: pod.cpu}.describeChange(Size{CPU: keeps})
		return write(GaveWay, NextStepDelay, fmt.Sprintf("took back lent CPU of the pod %s, as %s: %s", pod.Name, ceiling.why, change), pod.resizeCPU(keeps))
	})
}

// fitUnder returns the CPU that a pod keeps under a ceiling. That is never less than its lasting CPU.
func (p *planner) fitUnder(pod *replica, most Amount) Amount {
	lasting := pod.size[CPU].atMost(pod.cpu)
	keeps := pod.cpu.atMost(most).atLeast(lasting)
	switch {
	case keeps == pod.cpu:
		return keeps
	case pod.boost != nil: // Any resize ends a boost, so what was left of it would stay for good.
		return lasting
	case keeps.Limit == 0:
		return keeps
	case pod.isGuaranteed():
		least := min(keeps.Request, keeps.Limit)
		keeps = Amount{least, least}
	case keeps.Request >= keeps.Limit && pod.isGuaranteedBut(CPU): // It would become Guaranteed.
		keeps.Request = lasting.Request
	default: // A limit takes no room on a node, so it stays there.
		keeps.Request = min(keeps.Request, keeps.Limit)
	}
	if p.checkLimitRanges(pod, CPU, keeps) != nil { // such as a ratio of the limit to the request
		return lasting
	}
	return keeps
}

// checkCeiling keeps a pod from temporary CPU that others need.
func (p *planner) checkCeiling(pod *replica, amount Amount) *Action {
	ceiling, ok := p.Shares.ceilingOf(pod)
	if !ok || !amount.exceeds(ceiling.most.atLeast(pod.cpu)) {
		return nil
	}
	action := constrain(ceiling.name, "%s", ceiling.why)
	action.lacksRoom, action.fullNode = true, ceiling.budget.node
	return action
}
