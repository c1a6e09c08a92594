package wave

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/testenv/karpentertest"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	workloads, replicas = 16, 3

	slotsPerDay = int(24 * time.Hour / recommender.SlotLength)
	pastSlots   = 7 * slotsPerDay

	// Each replica uses and requests this much, so that CPU decides the nodes.
	memoryUsage, memoryRequest = 200 * sim.Mi, 256 * sim.Mi
)

// workload is a Deployment without a CPU limit.
type workload struct {
	name   string
	demand []int64 // the millicores of a replica, in each slot of the past week and of the day that is played
}

// drawWorkload draws a peak of 0.4 to 1.6 cores, within two hours of when the day begins. The night has 35 to 70 % of that. Noise of 3 to 8 %
// lasts for some slots.
func drawWorkload(number int, random *rand.Rand) *workload {
	between := func(least, most float64) float64 { return least + (most-least)*random.Float64() }
	peak, night, shift, spread := between(400, 1600), between(0.35, 0.7), between(-2, 2)/24, between(0.03, 0.08)
	const persistence = 0.7
	w, noise := &workload{name: fmt.Sprintf("app%02d", number)}, 0.0
	for slot := range pastSlots + slotsPerDay {
		height := (1 + math.Cos(2*math.Pi*(float64(slot)/float64(slotsPerDay)+shift))) / 2
		noise = persistence*noise + math.Sqrt(1-persistence*persistence)*spread*random.NormFloat64()
		w.demand = append(w.demand, int64(peak*(night+(1-night)*height)*(1+noise)))
	}
	return w
}

func slotOf(busiest, total int64, serving int) recommender.Slot {
	return recommender.Slot{
		CPUMillis: busiest, CPUPeakMillis: busiest, CPUTotalMillis: total, CPUReplicas: int32(serving),
		MemoryBytes: memoryUsage, MemoryReplicas: int32(serving), ThrottlingKnown: true, CacheKnown: true,
	}
}

func (w *workload) past() (slots []recommender.Slot) {
	for _, millis := range w.demand[:pastSlots] {
		slots = append(slots, slotOf(millis, replicas*millis, replicas))
	}
	return slots
}

// calmCPU returns what the default policy makes of an owner's four cores after the past week. Both fleets begin with that.
func (w *workload) calmCPU() int64 {
	now, owners := time.Now(), size.Size{CPUMillis: 4000, MemoryBytes: memoryRequest, Replicas: replicas}
	h := &recommender.History{Now: now, Usage: endingAt(now, w.past()), Current: owners, Limits: size.Limits{Known: true}}
	h.Changes = []recommender.Change{{Time: now.Add(-2 * recommender.Window), Size: owners, Limits: h.Limits}}
	return recommender.Decide(policy.Default().ForMain("past/"+w.name, "", nil), h).Recommended.CPUMillis
}

// fleet is a NodePool whose workloads have the profile of its name.
type fleet struct {
	*karpentertest.Pool

	workloads []*workload
	outcome   outcome
}

// outcome has the minutes, moves and evictions of an average replica in the day.
type outcome struct {
	Profile        string  `json:"profile"`
	Bill           float64 `json:"bill"` // the mean monthly price of the nodes
	RequestedCores float64 `json:"requested_cores"`
	UsedCores      float64 `json:"used_cores"`
	ShortMinutes   float64 `json:"short_minutes"`   // it wanted more than its request
	StarvedMinutes float64 `json:"starved_minutes"` // the same, on a node that was used up
	Moves          float64 `json:"moves"`           // by the agent
	Evictions      float64 `json:"evictions"`       // by Karpenter
}

func deployFleet(tb testing.TB, cluster *karpentertest.Cluster, profile string, t *tables) *fleet {
	f, random := &fleet{Pool: cluster.NewPool(tb, profile), outcome: outcome{Profile: profile}}, rand.New(rand.NewPCG(*seed, 0))
	for i := range workloads {
		w := drawWorkload(i, random)
		f.workloads = append(f.workloads, w)
		t.addUsage(f.serviceOf(w), w.past()...)

		spec := sim.NewPodSpec("main", sim.Size{CPURequest: w.calmCPU(), MemoryRequest: memoryRequest, MemoryLimit: 2 * memoryRequest})
		spec.NodeSelector, spec.TerminationGracePeriodSeconds = f.NodeSelector(), new(int64(1))
		deployment := sim.NewDeployment(f.Name, w.name, replicas, spec)
		deployment.GetObjectKind().SetGroupVersionKind(appsv1.SchemeGroupVersion.WithKind("Deployment"))
		manifest, err := yaml.Marshal(deployment)
		require.NoError(tb, err)
		f.Apply(tb, string(manifest))
	}
	return f
}

func (f *fleet) serviceOf(w *workload) string { return f.Name + "/" + w.name }

func (f *fleet) servingPods(w *workload) []*corev1.Pod {
	return slices.DeleteFunc(f.Pods(), func(pod *corev1.Pod) bool { return pod.Labels[sim.AppLabel] != w.name || !sim.IsServing(pod) })
}

func (f *fleet) isWhole() bool {
	return !slices.ContainsFunc(f.workloads, func(w *workload) bool { return len(f.servingPods(w)) < replicas })
}

func grantedCPU(pod *corev1.Pod) int64 {
	return pod.Status.ContainerStatuses[0].Resources.Requests.Cpu().MilliValue()
}

// load is a replica that serves during one slot.
type load struct {
	workload              *workload
	request, demand, gets int64
}

// play lets a slot of the day pass with the pods and nodes as they are. A workload's demand is spread over the replicas that serve.
func (f *fleet) play(slot int, t *tables) {
	const perReplica = float64(recommender.SlotLength/time.Minute) / (workloads * replicas)
	const perSlot = 1 / float64(slotsPerDay)
	byNode := map[string][]*load{}
	for _, w := range f.workloads {
		serving := f.servingPods(w)
		if len(serving) == 0 {
			f.outcome.ShortMinutes += replicas * perReplica
			f.outcome.StarvedMinutes += replicas * perReplica
		}
		for _, pod := range serving {
			l := &load{workload: w, request: grantedCPU(pod), demand: w.demand[pastSlots+slot] * replicas / int64(len(serving))}
			byNode[pod.Spec.NodeName] = append(byNode[pod.Spec.NodeName], l)
		}
	}
	usage := map[*workload]recommender.Slot{}
	for _, node := range f.Nodes() {
		share(node.Status.Allocatable.Cpu().MilliValue(), byNode[node.Name])
		for _, l := range byNode[node.Name] {
			others := usage[l.workload]
			usage[l.workload] = slotOf(max(others.CPUMillis, l.gets), others.CPUTotalMillis+l.gets, int(others.CPUReplicas)+1)
			f.outcome.RequestedCores += perSlot * float64(l.request) / 1000
			f.outcome.UsedCores += perSlot * float64(l.gets) / 1000
			if l.demand > l.request {
				f.outcome.ShortMinutes += perReplica
			}
			if l.demand > l.gets {
				f.outcome.StarvedMinutes += perReplica
			}
		}
	}
	for _, w := range f.workloads {
		t.addUsage(f.serviceOf(w), usage[w])
	}
	f.outcome.Bill += perSlot * f.Bill()
}

// share divides the CPU of a node as the kernel does: by the requests, and what one does not want goes to the others.
func share(free int64, loads []*load) {
	slices.SortFunc(loads, func(a, b *load) int { return int(a.demand*b.request - b.demand*a.request) })
	var requests int64
	for _, l := range loads {
		requests += l.request
	}
	for _, l := range loads {
		l.gets = min(l.demand, free*l.request/requests)
		free, requests = free-l.gets, requests-l.request
	}
}

// countEvictions completes the outcome.
func (f *fleet) countEvictions(since time.Time) {
	const one = 1.0 / (workloads * replicas)
	for _, record := range f.Journal() {
		switch {
		case record.Kind != sim.Evicted, record.Time.Before(since):
		case record.Actor == karpentertest.Karpenter:
			f.outcome.Evictions += one
		default:
			f.outcome.Moves += one
		}
	}
}
