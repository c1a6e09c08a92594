package simulation

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// The server is asked twice a minute, once an outage has lasted for the agent's first steps and the next report of the source.
const timeToSaySo, askInterval = time.Minute, 30 * time.Second

// reportCheck is the guarantee "Says so".
type reportCheck struct {
	*trial

	outages map[*service]*outage
}

// outage is a time in which a service has a pod that is down, or one that is missing.
type outage struct {
	state   string
	nextAsk time.Time
	// These were wrong at the last asking. Only the second time counts, since an agent that has restarted takes a moment to report again.
	wasApplied, wasWell bool
}

func (*reportCheck) see(*service, sim.Record) {}

func (c *reportCheck) look() {
	if c.Now().Second()%5 != 0 {
		return
	}
	for _, s := range c.services {
		pod, state := c.findPodThatIsOut(s)
		if pod == nil || !c.mayChange(s) {
			delete(c.outages, s)
			continue
		}
		if c.outages[s] == nil || c.outages[s].state != state {
			c.outages[s] = &outage{state: state, nextAsk: c.Now().Add(timeToSaySo)}
		}
		if o := c.outages[s]; !c.Now().Before(o.nextAsk) {
			c.ask(s, pod, o)
		}
	}
}

func (c *reportCheck) ask(s *service, pod *corev1.Pod, o *outage) {
	isApplied, isWell := c.isReportedApplied(s.manifest), c.status(s.manifest) == ""
	if isApplied && o.wasApplied {
		c.report(reportsApplied, s, pod, "%s is reported as applied, while the pod %s is %s", s.name, pod.Name, o.state)
	}
	if isWell && o.wasWell {
		c.report(reportsWell, s, pod, "the status does not name %s, while the pod %s is %s", s.name, pod.Name, o.state)
	}
	o.wasApplied, o.wasWell, o.nextAsk = isApplied, isWell, c.Now().Add(askInterval)
}

// findPodThatIsOut returns a pod that is down or missing for its size, or nil. One whose node is on its way does not count.
func (c *reportCheck) findPodThatIsOut(s *service) (pod *corev1.Pod, state string) {
	for _, pod := range c.pods(s.manifest) {
		if c.lacksMemory(pod) && !servesBetweenKills(c.programOf(pod)) {
			return pod, "down"
		}
	}
	if pod := c.findPodKeptOut(s); pod != nil && (pod.UID == "" || !c.CanAddNodeFor(pod)) {
		return pod, "missing"
	}
	return nil, ""
}
