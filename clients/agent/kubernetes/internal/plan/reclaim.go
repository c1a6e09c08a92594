package plan

import (
	"fmt"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
)

// reclaimLentCPU takes extra CPU from the next pod whose ceiling says that others need it.
func (p *planner) reclaimLentCPU() *Action {
	return p.firstAction(func(pod *replica) *Action {
		ceiling, ok := p.Shares.CeilingOf(pod.Replica)
		if !ok || !pod.HasExtraCPU {
			return nil
		}
		keeps := p.fitUnder(pod, ceiling.Most)
		if keeps == pod.CPU {
			return nil
		}
		change := pods.Size{pods.CPU: pod.CPU}.DescribeChange(pods.Size{pods.CPU: keeps})
		return write(GaveWay, NextStepDelay, fmt.Sprintf("took back lent CPU of the pod %s, as %s: %s", pod.Name, ceiling.Why, change), pod.resizeCPU(keeps))
	})
}

// fitUnder returns the CPU that a pod keeps under a ceiling. That is never less than its lasting CPU.
func (p *planner) fitUnder(pod *replica, most pods.Amount) pods.Amount {
	lasting := pod.LastingCPU()
	keeps := pod.CPU.AtMost(most).AtLeast(lasting)
	switch {
	case keeps == pod.CPU:
		return keeps
	case pod.Boost != nil: // Any resize ends a boost, so what was left of it would stay for good.
		return lasting
	case keeps.Limit == 0:
		return keeps
	case pod.IsGuaranteed():
		least := min(keeps.Request, keeps.Limit)
		keeps = pods.Amount{Request: least, Limit: least}
	case keeps.Request >= keeps.Limit && pod.IsGuaranteedBut(pods.CPU): // It would become Guaranteed.
		keeps.Request = lasting.Request
	default: // A limit takes no room on a node, so it stays there.
		keeps.Request = min(keeps.Request, keeps.Limit)
	}
	if p.checkLimitRanges(pod, pods.CPU, keeps) != nil { // such as a ratio of the limit to the request
		return lasting
	}
	return keeps
}

// checkCeiling keeps a pod from temporary CPU that others need.
func (p *planner) checkCeiling(pod *replica, amount pods.Amount) *Action {
	ceiling, ok := p.Shares.CeilingOf(pod.Replica)
	if !ok || !amount.Exceeds(ceiling.Most.AtLeast(pod.CPU)) {
		return nil
	}
	action := constrain(ceiling.Name, "%s", ceiling.Why)
	action.lacksRoom, action.fullNode = true, ceiling.Node()
	return action
}
