package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

var (
	// steady is what the first release of these scenarios runs, and declaredLarge what its manifest gives it.
	steady        = needing(content, 400*mi)
	declaredLarge = sim.Size{CPURequest: 500, MemoryRequest: 2 * gi, MemoryLimit: 2 * gi}
)

// rollbackScenarios are about a service with steady usage, which should look the same before a bad release and after its rollback.
var rollbackScenarios = map[string]scenario{
	"no-trace-of-a-stuck-leak": {defaultPolicy, func(w *world) error {
		web := w.installSteady(deployment("web", 2, declaredLarge))
		return errors.Join(w.expectNoTraceOf(web, leaksAtStart), w.expectNoBlockedRescue(), w.expectRaisesInLabel(2496*mi, 4992*mi, 9984*mi, 16*gi))
	}},
	"no-trace-of-a-leak-in-a-partition": {defaultPolicy, func(w *world) error {
		db := w.installSteady(partitioned(database(2, declaredLarge), 1))
		return errors.Join(w.expectNoTraceOf(db, leaksLater), w.expectNoBlockedRescue(), w.expectRaisesInLabel(2496*mi, 4992*mi, 9984*mi, 16*gi))
	}},
	"no-trace-of-a-leak-in-all-replicas": {defaultPolicy, func(w *world) error {
		return errors.Join(w.expectNoTraceOf(w.installSteady(deployment("web", 2, declaredLarge)), leaksLater), w.expectRaisesInLabel())
	}},
	"no-trace-of-two-leaks-and-their-fix": {defaultPolicy, func(w *world) error {
		web := w.installSteady(deployment("web", 2, declaredLarge))
		before := w.sizesOf(web)
		err := errors.Join(w.expectNoTraceOf(web, leaksAtStart), w.expectNoTraceOf(web, leaksLater))
		w.SetProgramOfImage(fixedImage, steady)
		w.commitImage(web, fixedImage)
		w.run(15 * time.Minute)
		return errors.Join(err, expect(proto.Equal(before, w.sizesOf(web)), "the fix has the size from before"))
	}},
	"canary-whose-raise-a-quota-blocks": {defaultPolicy, func(w *world) error {
		db := w.installOnLargeNodes(1, partitioned(database(3, half), 2))
		w.addMemoryQuota(gi)
		w.SetProgramOfImage(leakyImage, leaksLater)
		w.commitImage(db, leakyImage)
		return w.expectWithin(3*time.Minute, "the rescue counts as blocked", func() bool { return w.recommendation(db).GetSummary().GetRescueBlocked() })
	}},
	"summary-after-a-routine-change": {defaultPolicy, func(w *world) error {
		web := w.installSteady(deployment("web", 2, declaredLarge))
		require.Contains(w.t, w.recommendation(web).GetSummary().GetSentence(), "to 432Mi")
		w.SetProgramOfImage("image:1", needing(steady, 450*mi))
		w.await("its request follows", func() bool { return w.recommendation(web).GetCurrent().GetMemoryBytes() == 480*mi })
		return w.expectSummary(web, "Sized: Its size fits its usage.")
	}},
}

// installSteady installs a workload that has been steady for a week, and lets Tidemark size it.
func (w *world) installSteady(workload sim.Object) sim.Object {
	w.addNode(64 * gi)
	w.SetProgramOfImage("image:1", steady)
	w.tables.setPast(serviceOf(workload), sim.ReplicasOf(workload), steady.CPU, steady.Memory)
	w.install(flux, workload)
	w.run(15 * time.Minute)
	return workload
}

// sizesOf returns a recommendation with only its sizes, among them the one for exports.
func (w *world) sizesOf(workload sim.Object) *tidemarkv1.Recommendation {
	r := w.recommendation(workload)
	return &tidemarkv1.Recommendation{
		Current: r.GetCurrent(), CurrentLimits: r.GetCurrentLimits(), Recommended: r.GetRecommended(), RecommendedLimits: r.GetRecommendedLimits(),
		Provisional: r.GetProvisional(), ManifestMemoryBytes: r.GetManifestMemoryBytes(),
	}
}

// expectNoTraceOf releases a program that leaks, and rolls it back after five minutes.
func (w *world) expectNoTraceOf(workload sim.Object, leak sim.Program) error {
	before := w.sizesOf(workload)
	w.SetProgramOfImage(leakyImage, leak)
	w.commitImage(workload, leakyImage)
	w.run(5 * time.Minute)
	kills := w.records(workload, sim.Killed)
	require.GreaterOrEqual(w.t, kills[len(kills)-1].Limit, int64(16*gi))
	w.commitImage(workload, "image:1")
	w.run(15 * time.Minute)

	after := w.sizesOf(workload)
	found, err := call(w, w.client.SearchServices, &tidemarkv1.SearchServicesRequest{})
	require.NoError(w.t, err)
	row := found.GetServices()[0]
	return errors.Join(
		expect(proto.Equal(before, after), fmt.Sprintf("the sizes are %v again, and not %v", before, after)),
		expect(row.GetPeak().GetMemoryBytes() == steady.Memory, fmt.Sprintf("reports show the steady usage as the peak, and not %v", row.GetPeak())),
		expect(row.GetAttention() != tidemarkv1.Attention_ATTENTION_OUT_OF_MEMORY, "reports do not show it as out of memory"),
	)
}

// expectNoBlockedRescue checks all recommendations so far, because a moment is enough for the Warning RescueBlocked.
func (w *world) expectNoBlockedRescue() error {
	for _, r := range w.tables.recommendationsFrom(0) {
		if r.GetSummary().GetRescueBlocked() {
			return errors.New("a rescue counts as blocked: " + r.GetSummary().GetSentence())
		}
	}
	return nil
}

// expectRaisesInLabel checks the limits that the source has reported as raises for a single release. The history lists those.
func (w *world) expectRaisesInLabel(want ...int64) error {
	var got []int64
	for _, r := range w.tables.recommendationsFrom(0) {
		for _, release := range labelname.ParseReleases(r.GetLabels()[labelname.Releases]) {
			if release.RaisedBytes > 0 && !slices.Contains(got, release.RaisedBytes) {
				got = append(got, release.RaisedBytes)
			}
		}
	}
	return expect(slices.Equal(got, want), fmt.Sprintf("the source reports the raises %v, and not %v", want, got))
}
