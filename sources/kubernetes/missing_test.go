package kubernetes_test

import (
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// newLimitedLab starts a source for the service prod/db, which has a CPU limit.
func newLimitedLab(t *testing.T, started time.Time) *lab {
	t.Helper()
	l := newLab(t)
	limited := container("db", 128*mib)
	limited.Resources.Limits["cpu"] = resource.MustParse("10")
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}}
	set.Spec.Selector, set.Spec.Template = l.template("db", limited)
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Create(t.Context(), set, metav1.CreateOptions{})
	require.NoError(t, err)
	l.setStates(running("a", started))
	l.start()
	l.wantMemory("prod/db", 128*mib)
	return l
}

func allSeries(changes map[string]float64) map[string]float64 {
	values := map[string]float64{
		"memory_working_set_bytes": mib, "memory_rss": mib, "memory_total_active_file_bytes": 0, "spec_memory_limit_bytes": 128 * mib,
		"oom_events_total": 0, "cpu_usage_seconds_total": 0, "cpu_cfs_periods_total": 0, "cpu_cfs_throttled_periods_total": 0,
		"spec_cpu_period": 1e5, "spec_cpu_quota": 1e6, "memory_usage_bytes": mib,
		"pressure_memory_waiting_seconds_total": 0, "pressure_io_waiting_seconds_total": 1,
	}
	maps.Copy(values, changes)
	return values
}

func TestMissingSeriesIsNamedAndHoldsWhatIsUnsafe(t *testing.T) {
	t.Parallel()
	l := newLimitedLab(t, hourAgo)
	l.wantLabel("prod/db", labelname.CPUDataMissing, "container_cpu_usage_seconds_total") // it is not measured at all
	for series, label := range map[string]string{
		"memory_working_set_bytes":        labelname.MemoryDataMissing,
		"oom_events_total":                labelname.MemoryDataMissing,
		"cpu_usage_seconds_total":         labelname.CPUDataMissing,
		"cpu_cfs_throttled_periods_total": labelname.CPUDataMissing,
		"memory_total_active_file_bytes":  "",
		"memory_rss":                      "",
	} {
		values := allSeries(nil)
		delete(values, series)
		l.measure(in(0), values)
		l.wantWarning("container_" + series + " is missing")
		l.awaitScrapes() // warnings are updated before each one
		l.wantWarningCount(1)
		want := map[string]string{label: "container_" + series}
		l.wantLabel("prod/db", labelname.CPUDataMissing, want[labelname.CPUDataMissing])
		l.wantLabel("prod/db", labelname.MemoryDataMissing, want[labelname.MemoryDataMissing])
	}

	withoutQuota := allSeries(nil)
	for _, series := range []string{"spec_cpu_quota", "cpu_cfs_periods_total", "cpu_cfs_throttled_periods_total"} {
		delete(withoutQuota, series)
	}
	l.measure(in(0), withoutQuota)
	l.wantWarningCount(0) // A limit that is not enforced throttles nothing.
}

func TestHoldForAMissingSeriesLastsThroughSleep(t *testing.T) {
	t.Parallel()
	l := newLimitedLab(t, hourAgo)
	l.measure(in(0), map[string]float64{"memory_working_set_bytes": mib, "cpu_usage_seconds_total": 1})
	l.wantLabel("prod/db", labelname.CPUDataMissing, "container_cpu_cfs_periods_total")
	l.patchStatefulSet("db", `{"spec": {"replicas": 0}}`)
	l.wantStored("prod/db", 0, 128*mib)
	l.stop()
	l.start()
	l.awaitPodEvents()
	l.wantLabel("prod/db", labelname.CPUDataMissing, "container_cpu_cfs_periods_total")
}

func TestCPUAndThrottlingCountFromTheStartOfAContainer(t *testing.T) {
	t.Parallel()
	started := in(-100).Truncate(time.Second)
	l := newLimitedLab(t, started)
	for _, m := range []struct{ after, cpu, periods, throttled float64 }{{10, 20, 100, 100}, {30, 54, 300, 150}, {60, 54, 300, 150}} {
		l.measure(started.Add(time.Duration(m.after)*time.Second), allSeries(map[string]float64{
			"cpu_usage_seconds_total": m.cpu, "cpu_cfs_periods_total": m.periods, "cpu_cfs_throttled_periods_total": m.throttled,
		}))
	}
	l.wantSamples("prod/db", model.MetricCPU, 1.8, 0)
	l.wantSamples("prod/db", model.MetricThrottled, 15, 0)
	l.wantSamples("prod/db", model.MetricStarting, 1, 1)
	l.wantSamples("prod/db", model.MetricMemory, mib, mib, mib)
}
