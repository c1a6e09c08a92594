package testbed

import (
	"context"
	"fmt"
	"net/http"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/prometheus/procfs"
)

// Usage is what a process uses, as Linux counts it.
type Usage struct {
	CPUSeconds    float64 // since its start
	ResidentBytes int64
	PeakBytes     int64 // the highest ResidentBytes since its start
	// AnonymousBytes is ResidentBytes without the pages of files, which the kernel can take back.
	AnonymousBytes int64
	WrittenBytes   int64 // to disks, since its start
}

// UsageOf returns the usage of a running process.
func UsageOf(pid int) (Usage, error) {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return Usage{}, err
	}
	stat, err := process.Stat()
	if err != nil {
		return Usage{}, err
	}
	if stat.State == "Z" {
		return Usage{}, fmt.Errorf("the process %d has ended", pid)
	}
	status, err := process.NewStatus()
	if err != nil {
		return Usage{}, err
	}
	disk, err := process.IO()
	return Usage{
		CPUSeconds: stat.CPUTime(), ResidentBytes: int64(status.VmRSS), PeakBytes: int64(status.VmHWM), AnonymousBytes: int64(status.RssAnon),
		WrittenBytes: int64(disk.WriteBytes),
	}, err
}

// Metrics returns the counters and gauges that a process serves at an address, each summed over its labels.
func Metrics(ctx context.Context, address string) (map[string]float64, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	// Each compressor that the program keeps in a pool would add 0.8 MB to the heap that is being measured.
	request.Header.Set("Accept-Encoding", "identity")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(response.Body)
	sums := map[string]float64{}
	for name, family := range families {
		for _, metric := range family.GetMetric() {
			sums[name] += metric.GetCounter().GetValue() + metric.GetGauge().GetValue()
		}
	}
	return sums, err
}
