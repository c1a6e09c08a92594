package plan_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// boost does what the webhook does.
func (c *cluster) boost(pod *corev1.Pod) {
	if c.recommendation.GetStartupBoost() == nil {
		return
	}
	if boost := plan.Boost(c.snapshot(), pod, c.now); boost != nil {
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, kube.BoostPrefix+c.container(), string(c.convert(boost, new(any))))
		has := &pod.Spec.Containers[0].Resources
		*has = pods.Size{pods.CPU: {Request: boost.BoostedRequest, Limit: boost.BoostedLimit}}.ApplyTo(*has)
	}
}

// startBoosted replaces db-0 under a policy with a boost. The new pod stays unready until c.starting is cleared.
func (c *cluster) startBoosted(boost *tidemarkv1.StartupBoost) {
	c.surge(cpuIn(c.template), cpuIn(c.template)).StartupBoost, c.starting = boost, true
	c.drain("db-0")
	c.run(15 * time.Second)
}

var threefold = &tidemarkv1.StartupBoost{Factor: 3}

func TestPodStartsWithTheBoostThatFitsAndCanBeTakenBack(t *testing.T) {
	for name, test := range map[string]struct {
		cluster   func(*cluster)
		boost     *tidemarkv1.StartupBoost
		has, gets cpu
	}{
		"a factor":         {nil, threefold, half, cpu{1500, 1500}},
		"an amount":        {nil, &tidemarkv1.StartupBoost{CpuMillis: 2000}, cpu{500, 1000}, cpu{2500, 3000}},
		"no limit":         {nil, &tidemarkv1.StartupBoost{CpuMillis: 2000}, cpu{500}, cpu{2500}},
		"no request":       {nil, &tidemarkv1.StartupBoost{CpuMillis: 2000}, cpu{}, cpu{}},
		"to whole cores":   {nil, &tidemarkv1.StartupBoost{Factor: 4}, half, cpu{1999, 1999}},
		"from whole cores": {nil, threefold, one, one},
		"CloudNativePG":    {underPostgres, threefold, half, cpu{1500, 1500}},
		"a quota":          {func(c *cluster) { c.cpuQuota = 1800 }, threefold, half, cpu{800, 800}},
		"full nodes":       {func(c *cluster) { c.freeCPU = 900 }, threefold, half, half},
		"a restart":        {func(c *cluster) { c.restartsForCPU = true }, threefold, half, half},
		"a broker":         {func(c *cluster) { c.kind = kafka }, threefold, half, half},
	} {
		t.Run(name, func(t *testing.T) {
			c := clusterWith(t, test.has, test.cluster)
			c.startBoosted(test.boost)
			require.Equal(t, test.gets, cpuIn(*c.pod("db-0").Status.ContainerStatuses[0].Resources))
			c.starting = false
			c.run(10 * time.Second)
			c.requireCPU(test.has)
			require.Empty(t, c.annotations)
		})
	}
}

func TestBoostEndsOnTimeWhateverTheServerSays(t *testing.T) {
	for name, change := range map[string]func(*cluster){
		"a hold":         func(c *cluster) { c.recommendation.Reasons = []*tidemarkv1.Reason{{Code: reason.Hold}} },
		"an outage":      func(c *cluster) { c.agent.Pause = agent.PausedByOutage },
		"another policy": func(c *cluster) { c.recommendation.StartupBoost = nil },
	} {
		t.Run(name, func(t *testing.T) {
			c := clusterWith(t, half, nil)
			c.startBoosted(&tidemarkv1.StartupBoost{Factor: 3, Duration: durationpb.New(time.Minute)})
			change(c)
			c.starting = false
			c.run(55 * time.Second)
			require.Equal(t, cpu{1500, 1500}, cpuOf(c.pod("db-0")))
			require.Equal(t, 10*time.Second, c.step(plan.Watching).Delay)
			c.run(15 * time.Second)
			c.requireCPU(half)
		})
	}
}

func TestBoostOfAPodThatIsNeverReadyEnds(t *testing.T) {
	c := clusterWith(t, half, nil)
	c.startBoosted(threefold)
	c.pod("db-0").Status.StartTime = new(metav1.NewTime(c.now))
	c.run(9 * time.Minute)
	require.Equal(t, cpu{1500, 1500}, cpuOf(c.pod("db-0")))
	c.run(2 * time.Minute)
	c.requireCPU(half)
}

func TestHeldServiceGetsNoBoost(t *testing.T) {
	c := clusterWith(t, half, nil)
	r := c.surge(half, half)
	r.StartupBoost, r.Reasons, c.starting = threefold, []*tidemarkv1.Reason{{Code: reason.Hold}}, true
	c.drain("db-0")
	c.run(15 * time.Second)
	c.requireCPU(half)
}

func TestBoostIsNoPartOfAnotherChange(t *testing.T) {
	for name, test := range map[string]struct {
		change     func(*cluster)
		gets, next cpu
	}{
		"a rescue":                   {func(c *cluster) { c.rescue("db-0", 1100, 1280, rolling) }, half, half},
		"a raise":                    {func(c *cluster) { c.recommend(700, 1024, rolling) }, cpu{700, 700}, cpu{700, 700}},
		"a scale-down":               {func(c *cluster) { c.recommend(300, 512, rolling) }, cpu{300, 300}, cpu{300, 300}},
		"a surge to the same amount": {func(c *cluster) { c.surge(half, cpu{1500, 1500}) }, cpu{1500, 1500}, half},
	} {
		t.Run(name, func(t *testing.T) {
			c := clusterWith(t, half, nil)
			c.startBoosted(threefold)
			test.change(c)
			c.run(time.Minute)
			require.Equal(t, cpu{1500, 1500}, cpuOf(c.pod("db-0")))
			c.starting = false
			c.run(time.Minute)
			c.requireCPU(test.gets)
			require.Equal(t, test.next, c.nextCPU())
			require.Equal(t, plan.Done, c.last.Outcome, c.last.Reason)
		})
	}
}

func TestBoostThatAKubeletKeepsIsNotGivenAgain(t *testing.T) {
	c := clusterWith(t, half, func(c *cluster) { c.kubeletRefuses = refusing(corev1.PodReasonInfeasible) })
	c.startBoosted(threefold)
	c.starting = false
	c.run(time.Minute)
	require.Nil(t, kube.Condition(c.pod("db-0"), corev1.PodResizePending), "it would block a rescue")
	c.startBoosted(threefold)
	c.requireCPU(half)

	c.now = c.now.Add(25 * time.Hour) // What the node can do does not change overnight.
	c.startBoosted(threefold)
	c.requireCPU(half)
}
