package kubernetes

import (
	"compress/gzip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The scrape is from a kubelet 1.34.3 with containerd.
func TestRealScrape(t *testing.T) {
	file, err := os.Open("testdata/cadvisor.prom.gz")
	require.NoError(t, err)
	defer file.Close()
	body, err := gzip.NewReader(file)
	require.NoError(t, err)
	result, err := parseScrape(body, time.Now())
	require.NoError(t, err)

	postgres := result.container("containerd://4f4cd25c0384340206666b456abbbe276cf6d49105b362c1ce26cc10d9deb147")
	require.NotNil(t, postgres)
	assert.EqualValues(t, 18_415_616, postgres.memory(), "shared memory counts")
	assert.Equal(t, time.UnixMilli(1798161178495), postgres.time)
	assert.InDelta(t, 1.998063, postgres.cpuSeconds, 0)

	throttled := result.container("containerd://d6536e1e97ba35002ddfc6654a53bf59f7dd0656d29740dbb7eaefad32ce4c1e")
	assert.InDelta(t, 0.7, throttled.throttledPeriods/throttled.periods, 0.01)
	assert.InDelta(t, 128<<20, result["be2675a6-ead7-4861-8b07-470cd56af236"].memoryLimit, 0, "the pod whose resize did not take")
}

func TestCgroupsOfOtherDriversAndRuntimes(t *testing.T) {
	for cgroup, want := range map[string]string{
		"/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod12_ab.slice":   "12-ab",
		"/kubepods.slice/kubepods-pod12_ab.slice/cri-containerd-1f3a.scope":            "1f3a",
		"/system.slice/containerd.service/kubepods-pod12_ab.slice:cri-containerd:1f3a": "1f3a",
		"/kubepods.slice/kubepods-pod12_ab.slice/crio-1f3a.scope":                      "1f3a",
		"/kubepods.slice/kubepods-pod12_ab.slice/crio-conmon-1f3a.scope":               "",
	} {
		assert.Equal(t, want, cgroupOwner(cgroup), cgroup)
	}
}

func TestKillsBelowAContainersCgroupCountForIt(t *testing.T) {
	result, err := parseScrape(strings.NewReader(`container_oom_events_total{id="/kubepods.slice/crio-1f3a.scope/container"} 2
container_oom_events_total{id="/kubepods.slice/crio-1f3a.scope"} 1
container_oom_events_total{id="/kubepods/pod1/crio-2b4c/container"} 4
container_memory_working_set_bytes{id="/kubepods.slice/crio-1f3a.scope"} 100
container_memory_working_set_bytes{id="/kubepods.slice/crio-1f3a.scope/container"} 90
`), time.Now())
	require.NoError(t, err)
	assert.InDelta(t, 3, result["1f3a"].oomEvents, 0)
	assert.InDelta(t, 4, result["2b4c"].oomEvents, 0)
	assert.EqualValues(t, 100, result["1f3a"].memory(), "the parent's usage includes that of its child")
}

func FuzzParseScrape(f *testing.F) {
	f.Add("container_memory_working_set_bytes{id=\"/kubepods/pod1/a\"} 1e6 1798161178495\ncontainer_memory_rss{id=\"/kubepods/pod1/a\"} NaN\n")
	f.Fuzz(func(t *testing.T, body string) {
		result, _ := parseScrape(strings.NewReader(body), time.Now())
		for _, m := range result {
			assert.GreaterOrEqual(t, m.memory(), int64(0))
		}
		assert.Nil(t, result.container(""))
	})
}
