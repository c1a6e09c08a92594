package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

func drawn(seed uint64, name string) *workload {
	fleet := drawFleet(seed, nil)
	return fleet[slices.IndexFunc(fleet, func(w *workload) bool { return w.name == name })]
}

func TestASeedDecidesTheResult(t *testing.T) {
	result := func(seed uint64) string {
		containers := slices.Concat(compare(drawn(seed, "feed")), compare(drawn(seed, "sync")))
		content, err := json.Marshal(newReport(options{seed: seed, seeds: 1}, containers).Classes)
		require.NoError(t, err)
		return string(content)
	}
	first := result(1)
	assert.Equal(t, first, result(1))
	assert.NotEqual(t, first, result(2))
}

func TestSharesAreOfTheWasteOutsideDatabases(t *testing.T) {
	admin := compare(drawn(1, "admin"))
	r := newReport(options{seed: 1, seeds: 1}, slices.Concat(compare(drawn(1, "redis")), admin))
	all := r.AllButDatabases
	assert.Equal(t, "drawn", r.Demand)
	assert.InDelta(t, admin[0].Waste+admin[1].Waste, all.Waste, 1e-9)
	before := all.Untouched.Requests
	assert.InDelta(t, (before-all.Defaults.Requests)/all.Waste, all.Defaults.Removed, 1e-9)
	assert.IsIncreasing(t, []float64{0, all.Used, all.Careful.Requests, before})
	assert.Equal(t, outcome{Requests: before}, all.Untouched, "an untouched fleet loses nothing")
	assert.Greater(t, all.Defaults.Removed, 0.5)
	assert.Greater(t, all.VPA.Removed, 0.5)
}

func TestTablesHaveThePlainRatiosAndTheResultOutsideHPAsAndDaemonSets(t *testing.T) {
	var containers []*row
	for _, class := range classes {
		c := &row{Name: class, Seed: 1, Class: class, Used: 10}
		c.Untouched.Requests, c.Careful.Requests, c.Defaults.Requests, c.VPA.Requests = 120, 20, 30, 15
		containers = append(containers, c)
	}
	var out strings.Builder
	newReport(options{seed: 1, seeds: 1}, containers).print(&out)
	assert.Contains(t, out.String(), "\n| Tidemark | 90 % | 0.25 | 3.00 |")
	assert.Contains(t, out.String(), "\n| **All but databases** | 1000 | 90/105 % |")
	assert.Contains(t, out.String(), "\n| **Of those, outside HPAs and DaemonSets** | 600 | 90/105 % |")
}

func TestOnlyTheChosenWorkloadsArePlayed(t *testing.T) {
	chosen, err := choose(drawFleet(1, nil), []string{"images"})
	require.NoError(t, err)
	assert.Equal(t, []*workload{drawn(1, "images")}, chosen)
	require.ErrorContains(t, run(io.Discard, options{seeds: 1, workloads: []string{"image"}}), `no "image", only postgres, `)
}

func TestHPAFollowsTheControllersRules(t *testing.T) {
	onPod := metric{resource: corev1.ResourceCPU, percent: 50}
	for name, c := range map[string]struct {
		metrics []metric
		cpu     []float64 // of all main containers together, by minute
		want    []int
	}{
		"within the tolerance":                   {[]metric{onPod}, []float64{2200}, []int{2}},
		"beyond it, rounded up":                  {[]metric{onPod}, []float64{2250}, []int{3}},
		"up to the maximum":                      {[]metric{onPod}, []float64{50_000}, []int{10}},
		"down to the minimum after five minutes": {[]metric{onPod}, []float64{6000, 0, 0, 0, 0, 0}, []int{6, 6, 6, 6, 6, 2}},
		"one container":                          {[]metric{{resource: corev1.ResourceCPU, container: "app", percent: 50}}, []float64{2000}, []int{4}},
		"a queue":                                {[]metric{{workPerPod: 250}}, []float64{1100}, []int{5}},
		"memory, which replicas do not relieve":  {[]metric{onPod, {resource: corev1.ResourceMemory, percent: 25}}, []float64{0, 0, 0, 0, 0}, []int{4, 4, 8, 8, 10}},
	} {
		t.Run(name, func(t *testing.T) {
			half := kube.Resources{CPURequest: 1000, MemoryRequest: gi}
			w := &workload{hpa: &hpa{2, 10, c.metrics}, containers: []container{{name: "app", Resources: half}, {name: "proxy", Resources: half}}}
			scaler := newController(w)
			var got []int
			for _, cpu := range c.cpu {
				ready := float64(scaler.ready)
				scaler.scale(w.declared(), []usage{{cpu: cpu, memory: ready * gi / 2, cache: ready * gi / 2}, {}})
				got = append(got, scaler.replicas)
			}
			assert.Equal(t, c.want, got)
		})
	}
}

// resizer is a sizer that changes the main container once.
type resizer func(*kube.Resources)

func (r resizer) resize(p *play) {
	if p.minute == installed {
		r(&p.sizes[0])
	}
}

func (resizer) observe(*play) {}

func (r resizer) play(w *workload) []tally {
	return contender{whole, func(*workload) sizer { return r }}.play(w)
}

func TestHPAAnswersALowerRequestWithMoreReplicas(t *testing.T) {
	w := drawn(1, "storefront")
	untouched := contender{parts: whole}.play(w)
	lowered := resizer(func(r *kube.Resources) { r.CPURequest = r.CPURequest * 3 / 4 }).play(w)
	assert.InEpsilon(t, 1.3, lowered[0].pods/untouched[0].pods, 0.1)

	main, sidecar := outcomeOf(lowered, untouched, 0), outcomeOf(lowered, untouched, 1)
	assert.Greater(t, main.Requests, untouched[0].requests, "each further pod costs memory and a sidecar")
	assert.InDelta(t, untouched[1].requests, sidecar.Requests, 1e-6)
	assert.InDelta(t, lowered[0].requests+lowered[1].requests, main.Requests+sidecar.Requests, 1e-6)
}

func TestTooSmallASizeCountsAsHarm(t *testing.T) {
	starved := resizer(func(r *kube.Resources) { *r = kube.Resources{CPURequest: 1, MemoryRequest: mi, MemoryLimit: mi} }).play(drawn(1, "auth"))
	o := outcomeOf(starved, starved, 0)
	assert.InDelta(t, day, o.ShortMinutes, 1e-6)
	assert.Equal(t, 1, o.Kills)
}

func TestMinutesAreThoseOfAnAveragePod(t *testing.T) {
	shortMinutes := func(w *workload, cpuRequest int64) float64 {
		tallies := contender{pools, func(*workload) sizer { return resizer(func(r *kube.Resources) { r.CPURequest = cpuRequest }) }}.play(w)
		return outcomeOf(tallies, tallies, 0).ShortMinutes
	}
	daemons := drawn(1, "trace-agent")
	daemons.pods[0].load = 1e6
	assert.InDelta(t, day/float64(len(daemons.pods)), shortMinutes(daemons, 1000), 1e-6, "one pod of a DaemonSet is always short")
	assert.InDelta(t, 40, shortMinutes(drawn(1, "nightly"), 1), 1e-6, "a CronJob is short only while it runs")
}

func TestCarefulSizingCoversASidecarOfFewerReplicas(t *testing.T) {
	for _, name := range []string{"storefront", "profile", "search"} {
		careful := contender{parts: sizeCarefully}.play(drawn(1, name))
		assert.Less(t, outcomeOf(careful, careful, 1).ShortMinutes, 0.02*day, "%s has a request above the 98th percentile", name)
	}
}

func TestTidemarkRescuesAKilledContainer(t *testing.T) {
	w := drawn(1, "auth")
	for minute := settled; minute < end; minute++ {
		w.containers[0].level[minute] *= 2
	}
	killed := contender{pools, newTidemark}.play(w)[0].killed
	assert.True(t, killed[settled-installed])
	assert.NotContains(t, killed[settled-installed+hour:], true)
}

// watched is a sizer that shows each minute to a function.
type watched struct {
	sizer

	see func(*play)
}

func (w watched) observe(p *play) {
	w.sizer.observe(p)
	w.see(p)
}

func TestVPALeavesWhatAnHPACounts(t *testing.T) {
	w := drawn(1, "api") // Its HPA counts the CPU of the main container alone.
	var last []kube.Resources
	w.playWith(watched{newVPA(w), func(p *play) { last = p.sizes }}, make([]tally, 2))
	assert.Equal(t, w.containers[0].CPURequest, last[0].CPURequest)
	assert.Less(t, last[0].MemoryRequest, w.containers[0].MemoryRequest)
	assert.Less(t, last[1].CPURequest, w.containers[1].CPURequest)
}

func TestVPALeavesLimitsAndStaysWithinThem(t *testing.T) {
	w := drawn(1, "auth")
	declared := w.containers[0].Resources
	w.containers[0].cpu = 10 * float64(declared.CPULimit)
	var last kube.Resources
	w.playWith(watched{newVPA(w), func(p *play) { last = p.sizes[0] }}, make([]tally, 1))
	assert.Less(t, last.MemoryRequest, declared.MemoryRequest)
	last.MemoryRequest = declared.MemoryRequest
	assert.Equal(t, declared, last)
}

func TestOwnersOfAVPAMakeTheSameEditsInTheSameMinutes(t *testing.T) {
	for _, name := range []string{"search", "gateway"} { // One has a low target, and the other a high minimum.
		w, edits := drawn(1, name), hpaEdits{}
		hpas := func(newSizer func(*workload) sizer) (all []*hpa) {
			edited := editable(w)
			edited.playWith(watched{newSizer(edited), func(p *play) { all = append(all, p.hpa.clone()) }}, make([]tally, len(w.containers)))
			return all
		}
		advised := hpas(edits.newTidemark)
		assert.NotEqual(t, w.hpa, advised[installed], name)
		assert.True(t, reflect.DeepEqual(advised, hpas(edits.newVPA)), name)
	}
}

func TestHeapThatIsAShareShrinksOnlyAtARelease(t *testing.T) {
	w := drawn(1, "ledger")
	limit := w.containers[0].MemoryLimit
	w.playWith(watched{newTidemark(w), func(p *play) {
		require.False(t, p.sizes[0].MemoryLimit < limit && !p.isRenewed, "minute %d", p.minute)
		limit = p.sizes[0].MemoryLimit
	}}, make([]tally, 1))
	assert.Less(t, limit, w.containers[0].MemoryLimit)
}

func TestEveryEngineOfTheFleetShowsItsSetting(t *testing.T) {
	for _, w := range drawFleet(1, nil) {
		if c := &w.containers[0]; c.command != "" {
			assert.InEpsilon(t, c.settingShare*float64(c.MemoryLimit), w.engine(c).Setting(c.MemoryLimit).Bytes, 0.01, w.name)
		}
	}
}

func TestRecordingsChangeOnlyTheDemand(t *testing.T) {
	folder := t.TempDir()
	require.ErrorContains(t, run(io.Discard, options{seeds: 1, traces: folder}), "google2011-jobs")

	var rows strings.Builder
	rows.WriteString("service,ts_unix,cpu_cores,mem_bytes\n")
	for minute := 0; minute < recordedDays*day; minute += 5 {
		fmt.Fprintf(&rows, "job,%d,%d,%d\n", timeOf(minute).Unix(), 2+2*(minute/hour%2), gi)
	}
	require.NoError(t, os.WriteFile(filepath.Join(folder, "google2011-jobs.csv.gz"), []byte(rows.String()), 0o600))
	recorded, err := readRecordings(folder, "")
	require.NoError(t, err)
	fleet := drawFleet(1, recorded)
	for i, w := range drawFleet(1, nil) {
		assert.Equal(t, w.declared(), fleet[i].declared(), w.name)
		assert.Equal(t, w.hpa, fleet[i].hpa, w.name)
	}
	assert.Equal(t, []float64{0.5, 1}, fleet[0].load[hour-1:hour+1])

	require.NoError(t, os.Rename(filepath.Join(folder, "google2011-jobs.csv.gz"), filepath.Join(folder, "other.csv.gz")))
	other, err := readRecordings(folder, "other")
	require.NoError(t, err)
	assert.Equal(t, recorded, other)
	require.ErrorContains(t, run(io.Discard, options{seeds: 1, recording: "other"}), "TRACES=DIR")
}
