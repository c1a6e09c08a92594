package simcluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
)

// Snapshot is a cluster at one moment, in a form that JSON and YAML can hold. It leaves out the fields of Cluster, the backoffs of
// kubelets and controllers, drains, earlier templates of StatefulSets, and nodes that are starting.
type Snapshot struct {
	Time    time.Time                    `json:"time"`
	Objects []*unstructured.Unstructured `json:"objects"`
	// Cgroups are the limits that are in force for whole pods, which no object shows.
	Cgroups  map[types.UID]Size `json:"cgroups"`
	Programs []programRule      `json:"programs"`
	// Version and Serial are the last resource version, and the last number in a name.
	Version int `json:"version"`
	Serial  int `json:"serial"`
}

// Snapshot returns the cluster's present state.
func (c *Cluster) Snapshot() (*Snapshot, error) {
	s := &Snapshot{Time: c.now.UTC(), Cgroups: map[types.UID]Size{}, Programs: slices.Clone(c.programs), Version: c.store.version, Serial: c.store.serial}
	for _, kind := range apiKinds {
		for _, object := range c.store.objects[kind.Kind] {
			fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(withKind(object))
			if err != nil {
				return nil, fmt.Errorf("save the %s %s: %w", kind.Kind, object.GetName(), err)
			}
			s.Objects = append(s.Objects, &unstructured.Unstructured{Object: fields})
		}
	}
	for uid, sandbox := range c.sandboxes {
		s.Cgroups[uid] = sandbox.cgroup
	}
	return s, nil
}

// Restore returns a cluster that goes on where a snapshot was taken. Its containers keep running.
func Restore(s *Snapshot) (*Cluster, error) {
	c := New(s.Time)
	c.programs, c.store.version, c.store.serial = slices.Clone(s.Programs), s.Version, s.Serial
	for _, saved := range s.Objects {
		object := kindNamed(saved.GetKind()).newObject()
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(saved.DeepCopy().Object, object); err != nil {
			return nil, fmt.Errorf("restore the %s %s: %w", saved.GetKind(), saved.GetName(), err)
		}
		c.store.put(object)
	}
	for _, pod := range c.Pods() {
		if cgroup, ok := s.Cgroups[pod.UID]; ok {
			c.sandboxOf(pod).restore(cgroup)
		}
	}
	return c, nil
}

// restore takes the state of the containers from the status of their pod. A spec that differs from that is allocated anew.
func (s *sandbox) restore(cgroup Size) {
	granted := s.pod.DeepCopy()
	statuses := slices.Concat(s.pod.Status.InitContainerStatuses, s.pod.Status.ContainerStatuses)
	for i, spec := range containersOf(granted) {
		spec.Resources = *statuses[i].Resources
		s.containers[i].allocate(spec)
		s.containers[i].restore(&statuses[i])
	}
	s.generation, s.allocated, s.cgroup = 0, wholeSizeOf(granted), cgroup
	s.started, s.isReady = s.pod.Status.StartTime.Time, conditionOf(s.pod, corev1.PodReady).Status == corev1.ConditionTrue
}

func (c *container) restore(status *corev1.ContainerStatus) {
	c.restarts, c.end = status.RestartCount, status.LastTerminationState.Terminated
	if running := status.State.Running; running != nil {
		c.run = &run{id: strings.TrimPrefix(status.ContainerID, "containerd://"), started: running.StartedAt.Time, resources: c.spec.Resources, size: c.size}
	}
	if end := status.State.Terminated; end != nil {
		c.lastEnd, c.end, c.isDone = c.end, end, c.runsOnce && end.ExitCode == 0
	}
}
