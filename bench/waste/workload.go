package main

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
)

// CPU is in millicores and memory in bytes.
const (
	mi = 1 << 20
	gi = 1 << 30
)

// The kinds of workloads.
const (
	deployment  = "Deployment"
	rollout     = "Rollout"
	statefulSet = "StatefulSet"
	daemonSet   = "DaemonSet"
	cronJob     = "CronJob"
)

// workload is a manifest and its demand. Neither changes while it is played.
type workload struct {
	seed       uint64 // of its fleet
	name, kind string
	containers []container // the main one first
	pods       []pod       // under an HPA, as many as it may have
	hpa        *hpa        // nil without one

	load     []float64 // by minute; 1 is the usual peak
	releases schedule
	runs     schedule // of a CronJob
}

// schedule is something that recurs. Its times are in minutes.
type schedule struct{ period, offset, length int }

func (s schedule) begins(minute int) bool { return (minute+s.offset)%s.period == 0 }

func (s schedule) covers(minute int) bool { return (minute+s.offset)%s.period < s.length }

// pod is how one replica differs from the others.
type pod struct {
	id           uint64  // seeds its noise
	pool         string  // of its node, in a DaemonSet
	load, memory float64 // as shares of what its containers state
}

// container is a container of a workload's pods.
type container struct {
	kube.Resources // as its owner has declared them

	name, class    string
	image, command string // $SETTING in the command stands for the setting
	settingShare   float64
	isJVM          bool

	idleCPU float64   // of each replica
	cpu     float64   // on top of that at a load of 1: of each replica, or of all together under an HPA
	memory  float64   // resident, at a level of 1
	level   []float64 // of the memory, by minute
	cache   float64   // active page cache, as far as the limit has room for it
}

// usage is what a container asks for in one minute.
type usage struct{ cpu, memory, cache float64 }

func (u usage) workingSet() float64 { return u.memory + u.cache }

// meanDemand returns what a container of a pod asks for without noise, while so many pods are ready.
func (w *workload) meanDemand(c *container, p pod, minute, ready int) usage {
	load := w.load[minute] * p.load
	if w.hpa != nil {
		load /= float64(ready)
	}
	return usage{c.idleCPU + c.cpu*load, c.memory * c.level[minute] * p.memory, c.cache}
}

// demand adds noise to the mean demand, which is the same whoever sizes the pod.
func (w *workload) demand(c *container, p pod, minute, ready int) usage {
	var source rand.PCG
	source.Seed(p.id, uint64(minute))
	uniform := func() float64 { return float64(source.Uint64()>>11) / (1 << 53) }
	u := w.meanDemand(c, p, minute, ready)
	u.cpu *= 0.9 + 0.2*uniform()
	u.memory *= 0.97 + 0.03*uniform()
	return u
}

// declared returns the resources of each container in the manifest.
func (w *workload) declared() (all []kube.Resources) {
	for _, c := range w.containers {
		all = append(all, c.Resources)
	}
	return all
}

// splitBy returns a DaemonSet for each group of pods that have the same key, and any other workload whole.
func (w *workload) splitBy(key func(pod) string) (parts []*workload) {
	if w.kind != daemonSet {
		return []*workload{w}
	}
	for _, p := range w.pods {
		i := slices.IndexFunc(parts, func(part *workload) bool { return key(part.pods[0]) == key(p) })
		if i < 0 {
			i, parts = len(parts), append(parts, new(*w))
			parts[i].pods = nil
		}
		parts[i].pods = append(parts[i].pods, p)
	}
	return parts
}

// engine returns what a source reads from the spec of a container, or nil if that shows no engine.
func (w *workload) engine(c *container) *engines.Spec {
	setting := strconv.Itoa(int(c.settingShare * float64(c.MemoryRequest) / mi))
	command := strings.Fields(strings.ReplaceAll(c.command, "$SETTING", setting))
	spec := corev1.PodSpec{Containers: []corev1.Container{{Name: c.name, Image: c.image, Command: command}}}
	known := engines.BuiltIn()
	noConfigMap := func(string) (*engines.ConfigMap, bool) { return nil, true }
	return known.Match(known.Read(&spec, kube.LongRunning(&spec))[0], w.kind == statefulSet, noConfigMap, nil)
}
