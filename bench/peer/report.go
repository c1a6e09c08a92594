package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
)

// report is the result. A ratio is left out until both of its contenders have done all their work.
type report struct {
	OwnCPUOverVPA         float64 `json:"own_cpu_over_vpa,omitempty"`
	AllCPUOverVPA         float64 `json:"all_cpu_over_vpa,omitempty"`
	BytesOverVPA          float64 `json:"bytes_over_vpa,omitempty"`
	CPUOverRelease        float64 `json:"cpu_over_release,omitempty"`
	KillMedianOverRelease float64 `json:"kill_median_over_release,omitempty"`
	BytesOverRelease      float64 `json:"bytes_over_release,omitempty"`
	// WholeCPUOverVPA counts all parts of both, and what they add to the control plane. WholeBytesOverVPA counts only the parts.
	WholeCPUOverVPA   float64 `json:"whole_cpu_over_vpa,omitempty"`
	WholeBytesOverVPA float64 `json:"whole_bytes_over_vpa,omitempty"`

	CPUs        int                 `json:"cpus"`
	PodsPerNode int                 `json:"pods_per_node"`
	Launcher    string              `json:"launcher,omitempty"`
	Idle        map[string]cost     `json:"idle_control_plane,omitempty"`
	Contenders  map[string]*figures `json:"contenders"`

	file     string
	failures error
}

// figures are the result of one contender.
type figures struct {
	Workloads int       `json:"workloads"`
	Began     time.Time `json:"began"`
	Seconds   float64   `json:"seconds"`

	// Own is the sum of Parts.
	Own            cost            `json:"own"`
	Parts          map[string]cost `json:"parts"`
	StartPeakBytes int64           `json:"start_peak_anonymous_bytes"`
	// Added is what the API server and etcd, or Prometheus, cost beyond their baseline. Noise can make it negative.
	Added        map[string]cost `json:"added"`
	AllCores     float64         `json:"all_cores"`
	Scraping     cost            `json:"prometheus_scraping,omitzero"`
	StandInCores float64         `json:"stand_in_cores"`

	// Kills end with the raise of the target, or with that of the killed pod if the contender resizes pods.
	Kills       []float64 `json:"kill_seconds"`
	KillMedian  float64   `json:"kill_median_seconds"`
	KillLongest float64   `json:"kill_longest_seconds"`

	AdmissionMedian float64 `json:"admission_median_seconds,omitempty"`
	// ResizesPerDay is how often a pod is resized without an OOM kill, if the contender resizes pods.
	ResizesPerDay *float64 `json:"resizes_per_day,omitempty"`

	// PerMinute has the rates of counters that show how much work was done.
	PerMinute map[string]float64 `json:"per_minute"`
	Notes     []string           `json:"notes,omitempty"`
	// Undone says why the figures cannot be trusted.
	Undone string `json:"undone,omitempty"`
}

// add measures a contender and saves the report. A failure is kept for the end, so that the other contenders still run.
func (r *report) add(ctx context.Context, name string, measure func() (*figures, error)) {
	if ctx.Err() != nil {
		return
	}
	log.SetPrefix(name + " ")
	defer log.SetPrefix("")
	f, err := measure()
	if f == nil {
		f = &figures{}
	}
	if err != nil {
		log.Print(err)
		f.Undone = err.Error()
		r.failures = errors.Join(r.failures, fmt.Errorf("%s: %w", name, err))
	}
	log.Printf("%.3f cores of its own and %.3f in all, %d MB, and a median of %.3f s from a kill to the raise",
		f.Own.Cores, f.AllCores, f.Own.PeakBytes/1e6, f.KillMedian)
	r.Contenders[name] = f
	r.compareRecommenders()
	r.compareWholes()
	r.failures = errors.Join(r.failures, testbed.Save(r.file, r))
}

func (r *report) compareWholes() {
	ours, vpa := r.Contenders[wholeTidemark], r.Contenders[wholeVPA]
	if ours.isComplete() && vpa.isComplete() {
		r.WholeCPUOverVPA = ours.AllCores / vpa.AllCores
		r.WholeBytesOverVPA = float64(ours.Own.PeakBytes) / float64(vpa.Own.PeakBytes)
	}
}

func (r *report) compareRecommenders() {
	ours := r.Contenders[thisBuild]
	if !ours.isComplete() {
		return
	}
	if vpa := r.Contenders[vpaRecommender]; vpa.isComplete() {
		r.OwnCPUOverVPA = ours.Own.Cores / vpa.Own.Cores
		r.AllCPUOverVPA = ours.AllCores / vpa.AllCores
		r.BytesOverVPA = float64(ours.Own.PeakBytes) / float64(vpa.Own.PeakBytes)
	}
	if release := r.Contenders[lastRelease]; release.isComplete() {
		r.CPUOverRelease = ours.Own.Cores / release.Own.Cores
		r.KillMedianOverRelease = ours.KillMedian / release.KillMedian
		r.BytesOverRelease = float64(ours.Own.PeakBytes) / float64(release.Own.PeakBytes)
	}
}

func (f *figures) isComplete() bool { return f != nil && f.Undone == "" }
