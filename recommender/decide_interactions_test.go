package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// In these cases two features meet, such as a pin and a catalogue. The properties reach each of them only once in thousands of services.

// newSteady returns a service of a size that has used half a core and 900Mi for 8 days, under the default policy with some settings.
func newSteady(t *testing.T, current size.Size, defaults string) *container {
	c := &container{History: *steady(current, 500, 900*mib), policy: *defaultsWith(t, defaults)}
	throttle(&c.History, 0, 0)
	return c
}

const families = "catalogue: [{cpu: 1, memory: 2Gi}, {cpu: 4, memory: 32Gi}, {cpu: 8, memory: 16Gi}, {cpu: 32, memory: 64Gi}]"

func TestCapThatCutsARaiseSaysSo(t *testing.T) {
	c := newContainer(1024, 1024)
	c.kill()
	for _, limit := range []int64{2048, 4096, 7680} {
		c.resize(size.Size{CPUMillis: 100, MemoryBytes: limit * mib, Replicas: 1}, size.Limits{Known: true, MemoryBytes: limit * mib}, "")
		c.Changes[len(c.Changes)-1].MemoryCause = reason.KilledForMemory
		c.wait(time.Hour)
		c.kill()
	}
	d := c.decide()
	require.Equal(t, 8*gib, d.TargetLimits.MemoryBytes)
	require.Equal(t, recommender.StateLimited, d.State)
	require.Contains(t, reasons(d), "gets no more than 8 GiB")
}

func TestRevertGoesToAnEarlierSizeThatTheCatalogueLacks(t *testing.T) {
	c := newSteady(t, has(9, 9, 1), families)
	c.MissingSeries = [2]string{"a", "b"} // Nothing else moves the service.
	c.pin(recommender.Pin{Size: pair(1, 2), Forced: c.Now}, time.Hour)
	require.Equal(t, has(1, 2, 1), c.follow().Target)
	c.idle(2 * time.Hour)
	require.Equal(t, has(9, 9, 1), c.follow().Target)
	require.Equal(t, has(9, 9, 1), c.follow().Target)
}

func TestRevertDoesNotTakeAwayARaiseThatOnlyWaits(t *testing.T) {
	c := newSteady(t, has(1, 1, 1), "cool_down: {up: 5h}")
	resized(&c.History, has(2, 1, 1), map[time.Duration]size.Size{time.Hour: has(0.4, 1, 1)})
	c.Limits.Known = true
	c.pin(recommender.Pin{Size: size.Size{CPUMillis: 4000}, AtLeast: true}, time.Hour)
	c.follow()
	inLast(1, func(s *recommender.Slot) { s.CPUMillis = 300 })(c)
	c.idle(2 * time.Hour)
	require.GreaterOrEqual(t, c.decide().Target.CPUMillis, int64(500))
}

func TestCatalogueTakesNothingFromAServiceThatNeedsMore(t *testing.T) {
	c := newSteady(t, has(8, 32, 1), families+", max: {cpu: 8, memory: 32Gi}")
	c.policy.Rule = fixed(has(16, 32, 1))
	require.Equal(t, c.Current, c.decide().Target)
}

func TestPartOfAChangeLeavesAloneWhatTheWholeChangeDoes(t *testing.T) {
	c := newSteady(t, has(2, 16, 1), families+", max_change: {up: 30%}, mode: {memory: off}")
	c.policy.Rule = fixed(has(5, 16, 1))
	require.Equal(t, has(8, 16, 1), c.decide().Target)
}

func TestPinWithoutForceLowersNoLimitBelowAFloor(t *testing.T) {
	c := newPlainService()
	c.policy.Rule = rules["burstable"]
	c.addIncident(recommender.IncidentThrashing, "", 2*gib)
	c.idle(time.Hour)
	c.pin(recommender.Pin{Size: memoryOf(1024)}, 0)
	require.Equal(t, 2*gib, c.decide().TargetLimits.MemoryBytes)
}

func TestPinThatWasNeverReachedTakesNoRescueBack(t *testing.T) {
	c := newSteady(t, has(1, 1, 1), "")
	c.pin(recommender.Pin{Size: memoryOf(512)}, 0)
	c.idle(time.Hour)
	c.addIncident(recommender.IncidentThrashing, "", gib)
	c.killAt(gib)
	rescued := c.follow().Target.MemoryBytes
	require.Equal(t, 1536*mib, rescued)
	c.wait(time.Minute)
	require.Equal(t, rescued, c.decide().Target.MemoryBytes)
}

func TestOrdinaryRaiseJustAfterARollbackStays(t *testing.T) {
	c := newWebService()
	c.run("b")
	c.wait(time.Hour)
	c.kill()
	c.run("b!")
	c.run("a")
	c.resize(size.Size{CPUMillis: c.Current.CPUMillis, MemoryBytes: 2 * gib, Replicas: c.Current.Replicas}, c.Limits.Scaled(c.Current, has(0.1, 2, 3)), "")
	c.Changes[len(c.Changes)-1].MemoryCause = reason.PolicySize
	require.NotEqual(t, reason.RolledBack, c.decide().Adjustments[size.Memory].Cause)
}

func TestLimitAboveItsRequestStaysWithinTheMaximum(t *testing.T) {
	c := newSteady(t, has(1, 1, 1), "step: {cpu: 250m}, max: {cpu: 2020m}")
	c.Limits = size.Limits{Known: true, CPUMillis: 1500}
	c.Changes[0].Limits, c.policy.Rule = c.Limits, fixed(has(2, 1, 1))
	require.EqualValues(t, 2020, c.decide().TargetLimits.CPUMillis)
}

func TestRequestDoesNotCreepDownUnderALimitWithARatio(t *testing.T) {
	c := newSteady(t, has(1, 2, 1), "limits: ratio, min_change: 0%, cool_down: 0s")
	c.policy.Step, c.policy.FineStep = size.Size{}, size.Size{}
	c.Limits = size.Limits{Known: true, MemoryBytes: 10 * gib}
	c.Changes[0].Limits = c.Limits
	c.Signals = []recommender.Signal{{Time: noon.Add(-9 * day), Kill: true, MemoryBytes: 5*gib + 37*mib}}
	c.follow()
	c.idle(time.Hour)
	require.Equal(t, c.Current, c.decide().Target)
}

func TestOverrideLetsNoFloorRaiseCPUThatTheRuleDoesNotSize(t *testing.T) {
	c := newSteady(t, has(1, 1, 1), "rule: threshold")
	guaranteed(&c.History).Pods = recommender.Pods{Known: true, SlowCPUResize: true}
	throttle(&c.History, 6, 400)
	c.pin(recommender.Pin{Size: size.Size{CPUMillis: 1500}, AtLeast: true}, time.Hour)
	require.EqualValues(t, 1500, c.follow().Target.CPUMillis)
	require.EqualValues(t, 1500, c.follow().Target.CPUMillis)
}

func TestPinDuringASurgeIsRefusedOnlyForWhatWouldHoldItBack(t *testing.T) {
	c := newSteady(t, has(0.4, 1, 1), "")
	c.resize(has(2, 1, 1), c.Limits, "")
	c.Changes[1].CPUCause, c.Changes[1].LastingCPU = reason.CPUAtLimit, cpu(400, 0)
	pin := recommender.Pin{Size: size.Size{CPUMillis: 550}}

	needs, _ := pin.Objections(&c.policy, &c.History)
	c.pin(pin, 0)

	require.Empty(t, needs)
	require.EqualValues(t, 550, c.decide().Target.CPUMillis)
}

func TestPinIsNotRoundedBecauseAnotherResourceChangesInSteps(t *testing.T) {
	c := newSteady(t, has(1, 1, 1), "step: {cpu: 250m}, max_change: {up: 5%}")
	c.policy.Rule = fixed(has(1, 2, 1))
	c.pin(recommender.Pin{Size: size.Size{CPUMillis: 1037}}, 0)
	require.EqualValues(t, 1037, c.decide().Target.CPUMillis)
}

func TestRevertDuringASurgeIsNotGivenBack(t *testing.T) {
	c := newSteady(t, has(8, 1, 1), "")
	c.pin(recommender.Pin{Size: size.Size{CPUMillis: 1000}}, time.Hour)
	c.follow()
	c.idle(time.Hour)
	c.resize(has(2, 1, 1), c.Limits, "")
	c.Changes[2].CPUCause, c.Changes[2].LastingCPU = reason.CPUAtLimit, cpu(1000, 0)
	c.policy.Modes.CPU = recommender.ModeUpOnly // Without the pin, it would still have 8 cores.

	require.EqualValues(t, 8000, c.decide().Lasting.Target.RequestMillis)
}

func TestRevertToALargerSizeDoesNotDelayARescue(t *testing.T) {
	c := newSteady(t, has(1, 4, 1), "")
	c.killAt(4 * gib)
	c.wait(time.Hour)
	c.pin(recommender.Pin{Size: memoryOf(2048), Forced: c.Now}, time.Hour)
	c.follow()
	c.idle(2 * time.Hour)
	require.Greater(t, c.decide().Target.MemoryBytes, 4*gib)
}

func TestRequestDoesNotCreepUpUnderALimitAtTheMaximum(t *testing.T) {
	c := newSteady(t, has(1, 1, 1), "rule: burstable, max: {memory: 2Gi}")
	c.Limits = size.Limits{Known: true, MemoryBytes: 2 * gib}
	c.Changes[0].Limits = c.Limits
	c.Usage[10].MemoryBytes = 2 * gib
	c.follow()
	c.idle(time.Hour)
	require.Equal(t, c.Current.MemoryBytes, c.decide().Target.MemoryBytes)
}

func TestMinimumThatTradesMemoryForCPUGivesItBackWithItsLimit(t *testing.T) {
	c := newSteady(t, has(2, 16, 1), "catalogue: [{cpu: 2, memory: 16Gi}, {cpu: 4, memory: 8Gi}]")
	c.Limits = size.Limits{Known: true, CPUMillis: 8000, MemoryBytes: 16 * gib}
	c.Changes[0].Limits = c.Limits
	c.policy.MinHours = []recommender.Minimum{{Hours: daily(12, 13), Size: size.Size{CPUMillis: 4000}}}
	require.Equal(t, has(4, 8, 1), c.follow().Target)
	c.idle(2 * time.Hour)
	require.Equal(t, c.Changes[0].Limits, c.decide().TargetLimits)
}

func TestCoupledResourceIsNotRevertedWhileTheOtherIsPinned(t *testing.T) {
	c := newSteady(t, has(4, 3, 1), "catalogue: [{cpu: 1, memory: 2Gi}, {cpu: 1, memory: 8Gi}, {cpu: 4, memory: 8Gi}]")
	c.Usage[10].MemoryBytes = 3 * gib
	c.pin(recommender.Pin{Size: memoryOf(2048)}, 0)
	require.Equal(t, has(1, 8, 1), c.follow().Target)
	c.policy.Rule = fixed(has(4, 8, 1))
	require.NotEqual(t, reason.PlanEnded, c.decide().Adjustments[size.CPU].Cause)
}

func TestMemoryThatAPinHasTakenComesBackAlthoughItsCPUIsNeeded(t *testing.T) {
	c := newSteady(t, has(1, 8, 1), "catalogue: [{cpu: 1, memory: 8Gi}, {cpu: 2, memory: 2Gi}, {cpu: 4, memory: 8Gi}]")
	c.pin(recommender.Pin{Size: pair(2, 2)}, time.Hour)
	require.Equal(t, has(2, 2, 1), c.follow().Target)
	c.idle(2 * time.Hour)
	c.Usage[len(c.Usage)-1].CPUMillis = 1500
	c.policy.Modes.Memory = recommender.ModeUpOnly // Without the pin, it would still have 8 GiB.
	require.Equal(t, 8*gib, c.decide().Target.MemoryBytes)
}
