package kubernetes

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// realScrape returns the answer of a kubelet 1.34.3 with containerd.
func realScrape(t testing.TB) string {
	file, err := os.Open("testdata/cadvisor.prom.gz")
	require.NoError(t, err)
	defer file.Close()
	body, err := gzip.NewReader(file)
	require.NoError(t, err)
	text, err := io.ReadAll(body)
	require.NoError(t, err)
	return string(text)
}

func TestRealScrape(t *testing.T) {
	now := time.Now()
	result, err := parseScrape(strings.NewReader(realScrape(t)), now)
	require.NoError(t, err)
	want, err := parseWithExpfmt(realScrape(t), now)
	require.NoError(t, err)
	require.Equal(t, want, result)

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
		assert.Equal(t, want, string(cgroupOwner([]byte(cgroup))), cgroup)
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

func TestMalformedLineIsNamed(t *testing.T) {
	for _, line := range []string{`{id="/a"`, `{id="/a"}`, `{id="/a"} many`, `{id="/a"} 1 noon`, `{id="/a"} 1 2 3`} {
		_, err := parseScrape(strings.NewReader("unwanted{ anything\ncontainer_memory_rss"+line+"\n"), time.Now())
		require.ErrorContains(t, err, "line 2: expected NAME{", line)
	}
}

func TestLostConnectionIsNoMalformedLine(t *testing.T) {
	body := io.MultiReader(strings.NewReader(`container_memory_rss{id="/`), iotest.ErrReader(io.ErrUnexpectedEOF))
	_, err := parseScrape(body, time.Now())
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
}

func TestLinesOfKnownCgroupsAllocateNothing(t *testing.T) {
	known, lines := scrape{}, bytes.Split([]byte(realScrape(t)), []byte("\n"))
	require.Zero(t, testing.AllocsPerRun(3, func() {
		for _, line := range lines {
			if err := known.addLine(line, time.Time{}); err != nil {
				t.Fatal(err)
			}
		}
	}))
	require.NotEmpty(t, known)
}

// parseWithExpfmt is parseScrape with Prometheus' own parser.
func parseWithExpfmt(body string, now time.Time) (scrape, error) {
	result := scrape{}
	for line := range strings.Lines(body) {
		name, _, hasLabels := strings.Cut(line, "{")
		kind := seriesByName[name]
		if kind == 0 || !hasLabels {
			continue
		}
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(strings.NewReader(line))
		if err != nil {
			return nil, err
		}
		if families[name] == nil {
			return nil, errors.New("the line has a second name")
		}
		metric, labels := families[name].GetMetric()[0], map[string]string{}
		for _, label := range metric.GetLabel() {
			labels[label.GetName()] = escapes.Replace(label.GetValue())
		}
		if kind == majorFaultsSeries && labels["failure_type"] != "pgmajfault" {
			continue
		}
		if err := result.add(kind, []byte(labels["id"]), metric.GetUntyped().GetValue(), metric.GetTimestampMs(), now); err != nil {
			return nil, err
		}
	}
	result.dropConstantPressure()
	return result, nil
}

var escapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// Whatever Prometheus' parser accepts, the scanner reads alike.
func FuzzParseScrape(f *testing.F) {
	for _, seed := range []string{
		`container_memory_working_set_bytes{id="/kubepods/pod1/a"} 1e6 1798161178495`,
		`container_memory_rss{id="/kubepods/pod1/a"} NaN`,
		`container_memory_rss{container="x,id=",pod_id="/b",id="/kubepods-pod1_2.slice",image="} 7"} 5`,
		`container_memory_rss{container="\\",a="\",id=\"/b\"",id="/a\\x2d\n"} 5`,
		"container_cpu_usage_seconds_total{ \"a=b\" = \"id\" , \"id\"=\"/a\", }\t5 \t 6",
		`container_memory_failures_total{container="pgmajfault",failure_type="pgfault",id="/a"} 5`,
		`container_memory_failures_total{id="/a",failure_type="pgmajfault"} 5`,
	} {
		f.Add(seed + "\n")
	}
	f.Fuzz(func(t *testing.T, body string) {
		now := time.Now()
		result, err := parseScrape(strings.NewReader(body), now)
		for _, m := range result {
			require.GreaterOrEqual(t, m.memory(), int64(0))
		}
		require.Nil(t, result.container(""))
		if want, refusal := parseWithExpfmt(body, now); refusal == nil && len(body) < bufio.MaxScanTokenSize {
			require.NoError(t, err)
			require.Equal(t, want, result)
		}
	})
}

func BenchmarkParseScrape(b *testing.B) {
	body := realScrape(b)
	b.SetBytes(int64(len(body)))
	for b.Loop() {
		_, err := parseScrape(strings.NewReader(body), time.Now())
		require.NoError(b, err)
	}
}
