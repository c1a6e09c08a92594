package plan_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// rescued has the second replica run again with 1280 MiB.
func rescued(db *service) {
	rescue(db)
	db.run(time.Minute)
	db.confirm()
}

func TestFieldFollowsARescueOnlyWhereAnOrdinaryChangeWouldChangeIt(t *testing.T) {
	for name, test := range map[string]struct {
		setup  func(*setup)
		change func(*service)
	}{
		"no switchover": {func(c *setup) { c.switchover = false }, func(*service) {}},
		"Flux":          {func(c *setup) { c.manager = "kustomize-controller" }, func(*service) {}},
		"no restarts":   {nil, func(db *service) { db.recommendation.Disruption = none }},
		"observe-only":  {nil, func(db *service) { db.recommendation.Reasons = reasons(reason.ObserveOnly) }},
		"a hold":        {nil, (*service).hold},
		"a pause":       {nil, func(db *service) { db.agent.Pause = agent.PausedByOutage }},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, underPostgres, test.setup)
			rescued(db)
			test.change(db)
			db.runLong(20 * time.Minute)
			require.Zero(t, db.disruptions())
			require.EqualValues(t, 1280, db.nextMemory())
		})
	}
}

func TestUrgentCPUComesInPlaceAndThenReachesTheField(t *testing.T) {
	db := newService(t, underPostgres)
	db.recommend(2000, 1024, rolling).Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Cause: reason.ScaleDownReverted, Urgent: true}}
	db.run(time.Minute)
	require.Zero(t, db.disruptions())
	db.requireCPU(cpu{2000})
	require.Equal(t, cpu{500}, cpuIn(db.template()))

	db.confirm()
	db.runLong(15 * time.Minute)
	require.Equal(t, cpu{2000}, cpuIn(db.template()))
}

func TestRescuedSizeOutlastsARevertOfTheFieldButNotAPersonsChange(t *testing.T) {
	for memory, want := range map[int64]int64{1024: 1280, 1200: 1200} {
		db := newService(t, underPostgres)
		rescued(db)
		db.runLong(15 * time.Minute)
		require.EqualValues(t, 1280, memoryOf(db.template()))
		db.setTemplate(resources(500, 0, memory, memory))
		db.runLong(30 * time.Minute)
		require.Equal(t, []int64{want, want, want}, db.memory())
		require.Equal(t, memory, memoryOf(db.template()), "the agent does not fight over the field")
	}
}

func TestStablePodOfACanaryGetsTheRescuedMemory(t *testing.T) {
	db := newService(t, ofKind(postgres))
	rescue(db)
	db.run(time.Minute)
	db.release() // Pods of two templates run.
	db.run(tick)
	gets := db.describe().Admit(&corev1.Container{Name: container, Resources: resources(200, 0, 900, 900)})
	require.Equal(t, pods.SizeOf(resources(200, 0, 1280, 1280)), pods.SizeOf(gets))
}

func TestTwoStuckBrokersDoNotTakeTurns(t *testing.T) {
	db := newService(t, ofKind(kafka), onNodes(4096, 4096, 4096), refusing(corev1.PodReasonDeferred))
	db.need(0, 1100)
	db.rescue(1, 1100, 1280, none)
	db.recommendation.Target.CpuMillis = 900
	db.run(2 * time.Minute)
	writes := len(db.writes)
	db.runLong(30 * time.Minute)
	require.Len(t, db.writes, writes)
}

func TestDecreaseThatTheOperatorRefusesDoesNotHoldUpARaise(t *testing.T) {
	db := newService(t, func(c *setup) { c.kind, c.resources, c.sharedBuffers = kafka, resources(500, 0, 1024, 2048), 800 })
	db.recommend(500, 900, none)
	db.run(time.Minute)
	db.recommend(900, 512, none).Current.MemoryBytes = 900 * mi
	db.run(time.Minute)
	require.Equal(t, pods.SizeOf(resources(900, 0, 900, 2048)), pods.SizeOf(asked(db.pod(2))))
	require.Contains(t, db.last.Reason, "the operator does not accept that")
}
