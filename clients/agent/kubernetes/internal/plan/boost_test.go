package plan_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// startBoosted replaces the first replica under a policy with a boost. The new pod stays unready until finishStart.
func (s *service) startBoosted(boost *tidemarkv1.StartupBoost) {
	s.surge(cpuIn(s.template()), cpuIn(s.template())).StartupBoost = boost
	s.holdStart()
	s.drain(0)
	s.run(15 * time.Second)
}

var threefold = &tidemarkv1.StartupBoost{Factor: 3}

func TestPodStartsWithTheBoostThatFitsAndCanBeTakenBack(t *testing.T) {
	for name, test := range map[string]struct {
		setup     func(*setup)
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
		"a quota":          {withCPUQuota(1800), threefold, half, cpu{800, 800}},
		"full nodes":       {func(c *setup) { c.freeCPU = 900 }, threefold, half, half},
		"a restart":        {restartsForCPU, threefold, half, half},
		"a broker":         {ofKind(kafka), threefold, half, half},
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, test.has, test.setup)
			db.startBoosted(test.boost)
			require.Equal(t, test.gets, cpuIn(granted(db.pod(0))))
			db.finishStart()
			db.run(10 * time.Second)
			db.requireCPU(test.has)
			require.Empty(t, db.object().GetAnnotations())
		})
	}
}

func TestBoostEndsOnTimeWhateverTheServerSays(t *testing.T) {
	for name, change := range map[string]func(*service){
		"a hold":         (*service).hold,
		"an outage":      func(db *service) { db.agent.Pause = agent.PausedByOutage },
		"another policy": func(db *service) { db.recommendation.StartupBoost = nil },
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half)
			db.startBoosted(&tidemarkv1.StartupBoost{Factor: 3, Duration: durationpb.New(time.Minute)})
			change(db)
			db.finishStart()
			db.run(55 * time.Second)
			require.Equal(t, cpu{1500, 1500}, cpuOf(db.pod(0)))
			require.Equal(t, 10*time.Second, db.step(plan.Watching).Delay)
			db.run(15 * time.Second)
			db.requireCPU(half)
		})
	}
}

func TestBoostOfAPodThatIsNeverReadyEnds(t *testing.T) {
	db := serviceWith(t, half)
	db.startBoosted(threefold)
	db.run(9 * time.Minute)
	require.Equal(t, cpu{1500, 1500}, cpuOf(db.pod(0)))
	db.run(2 * time.Minute)
	db.requireCPU(half)
}

func TestHeldServiceGetsNoBoost(t *testing.T) {
	db := serviceWith(t, half)
	db.surge(half, half).StartupBoost = threefold
	db.hold()
	db.holdStart()
	db.drain(0)
	db.run(15 * time.Second)
	db.requireCPU(half)
}

func TestBoostIsNoPartOfAnotherChange(t *testing.T) {
	for name, test := range map[string]struct {
		change     func(*service)
		gets, next cpu
	}{
		"a rescue":                   {func(db *service) { db.rescue(0, 1100, 1280, rolling) }, half, half},
		"a raise":                    {func(db *service) { db.recommend(700, 1024, rolling) }, cpu{700, 700}, cpu{700, 700}},
		"a scale-down":               {func(db *service) { db.recommend(300, 512, rolling) }, cpu{300, 300}, cpu{300, 300}},
		"a surge to the same amount": {func(db *service) { db.surge(half, cpu{1500, 1500}) }, cpu{1500, 1500}, half},
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half)
			db.startBoosted(threefold)
			test.change(db)
			db.run(time.Minute)
			require.Equal(t, cpu{1500, 1500}, cpuOf(db.pod(0)))
			db.finishStart()
			db.run(time.Minute)
			db.requireCPU(test.gets)
			require.Equal(t, test.next, db.nextCPU())
			require.Equal(t, plan.Done, db.last.Outcome, db.last.Reason)
		})
	}
}

func TestBoostThatAKubeletKeepsIsNotGivenAgain(t *testing.T) {
	db := serviceWith(t, half, refusing(corev1.PodReasonInfeasible))
	db.startBoosted(threefold)
	db.finishStart()
	db.run(time.Minute)
	require.Nil(t, kube.Condition(db.pod(0), corev1.PodResizePending), "it would block a rescue")
	db.startBoosted(threefold)
	db.requireCPU(half)

	db.Step(db.Now().Add(25 * time.Hour)) // What the node can do does not change overnight.
	db.startBoosted(threefold)
	db.requireCPU(half)
}
