package simcluster

import (
	"fmt"
	"path"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The kubelet starts a container that has ended again at once, and after that waits from minBackoff to maxBackoff.
const (
	minBackoff = 10 * time.Second
	maxBackoff = 5 * time.Minute
)

// Program is what runs in a container. The zero value needs next to nothing, and is ready at once.
type Program struct {
	Memory int64 // bytes; with less it is OOM-killed
	CPU    int64 // the millicores that it would use; with less it is throttled
	// Lasts is how long it runs with too little memory. With 0, it is killed before the kubelet has seen it run.
	Lasts time.Duration
	// Starts is how long it runs until it is ready.
	Starts time.Duration
	// Works is how long it has to run without a kill until its Job is complete. With 0, it never ends.
	Works time.Duration `json:",omitempty"`
}

type programRule struct {
	Pattern string
	Image   string `json:",omitempty"` // in place of a pattern
	Program Program
}

// SetProgram says what runs in the containers that match a pattern, such as "shop/db-*/postgres". The last match counts.
func (c *Cluster) SetProgram(pattern string, program Program) {
	c.setRule(programRule{Pattern: pattern, Program: program})
}

// SetProgramOfImage says what runs in the containers with an image, whatever pattern they match.
func (c *Cluster) SetProgramOfImage(image string, program Program) {
	c.setRule(programRule{Image: image, Program: program})
}

func (c *Cluster) setRule(rule programRule) {
	c.programs = slices.DeleteFunc(c.programs, func(other programRule) bool { return other.Pattern == rule.Pattern && other.Image == rule.Image })
	c.programs = append(c.programs, rule)
	for _, s := range c.sandboxes {
		for _, container := range s.containers {
			container.program = c.ProgramOf(s.pod, container.spec.Name)
		}
	}
}

// ProgramOf returns what runs in a container of a pod.
func (c *Cluster) ProgramOf(pod *corev1.Pod, container string) Program {
	for _, rule := range c.programs {
		hasImage := func(spec *corev1.Container) bool { return spec.Name == container && spec.Image == rule.Image }
		if rule.Image != "" && slices.ContainsFunc(containersOf(pod), hasImage) {
			return rule.Program
		}
	}
	for _, rule := range slices.Backward(c.programs) {
		if matches, _ := path.Match(rule.Pattern, pod.Namespace+"/"+pod.Name+"/"+container); matches { // A bad pattern matches nothing.
			return rule.Program
		}
	}
	return Program{}
}

// container is what a kubelet knows of a container.
type container struct {
	spec     *corev1.Container // as the kubelet has allocated it
	size     Size              // of that spec
	program  Program
	runsOnce bool

	run      *run // nil while it is down
	end      *corev1.ContainerStateTerminated
	lastEnd  *corev1.ContainerStateTerminated // the one before
	isFresh  bool                             // the status has yet to go from the end to the wait for the next start
	isDone   bool                             // an init container has succeeded
	restarts int32
	// backoffs are by size, as the kubelet's key includes the resources. So a resize has a container started again at once.
	backoffs map[Size]backoff
}

type backoff struct {
	length  time.Duration
	updated time.Time
}

// run is one start of a container.
type run struct {
	id        string
	started   time.Time
	resources corev1.ResourceRequirements
	size      Size // of those

	cpuSeconds, throttledSeconds float64
}

func (c *container) allocate(spec *corev1.Container) { c.spec, c.size = spec, SizeOf(spec.Resources) }

// isResizing reports whether the container runs with other resources than the kubelet has allocated.
func (c *container) isResizing() bool { return c.run != nil && c.run.size != c.size }

// restartsToResize reports whether its resize policy asks for a restart to get the allocated resources.
func (c *container) restartsToResize() bool {
	return slices.ContainsFunc(c.spec.ResizePolicy, func(policy corev1.ContainerResizePolicy) bool {
		staysAlike := c.run.size.hasMemoryOf(c.size)
		if policy.ResourceName == corev1.ResourceCPU {
			staysAlike = c.run.size.hasCPUOf(c.size)
		}
		return policy.RestartPolicy == corev1.RestartContainer && !staysAlike
	})
}

// memoryInUse returns the working set. A program that has too little shows no sign of that before its kill.
func (c *container) memoryInUse() int64 {
	if c.run == nil {
		return 0
	}
	if limit := c.run.size.MemoryLimit; limit > 0 && c.program.Memory > limit {
		return limit / 2
	}
	return max(c.program.Memory, 4*Mi)
}

// leaveBackoff reports whether the container may start now, and if so doubles its next wait.
func (c *container) leaveBackoff(now time.Time) bool {
	if c.end == nil {
		return true
	}
	last, ended := c.backoffs[c.size], c.end.FinishedAt.Time
	if ended.Sub(last.updated) > 2*maxBackoff {
		last = backoff{}
	}
	if now.Sub(ended) < last.length {
		return false
	}
	c.backoffs[c.size] = backoff{length: min(maxBackoff, max(minBackoff, 2*last.length)), updated: now}
	return true
}

func (c *container) start(id string, now time.Time) {
	if c.end != nil {
		c.restarts++
	}
	c.run = &run{id: id, started: now, resources: c.spec.Resources, size: c.size}
}

func (c *container) stop(reason string, exitCode int32, now time.Time) {
	c.lastEnd, c.isFresh = c.end, true
	c.end = &corev1.ContainerStateTerminated{
		Reason: reason, ExitCode: exitCode, ContainerID: "containerd://" + c.run.id, StartedAt: metav1.NewTime(c.run.started), FinishedAt: metav1.NewTime(now),
	}
	c.run = nil
}

func (c *container) isReady(now time.Time) bool {
	return c.isDone || (c.run != nil && !c.runsOnce && now.Sub(c.run.started) >= c.program.Starts)
}

// status returns what the kubelet reports. Of a container that is down, it reports the allocated resources.
func (c *container) status(now time.Time) corev1.ContainerStatus {
	status := corev1.ContainerStatus{
		Name: c.spec.Name, Ready: c.isReady(now), RestartCount: c.restarts, AllocatedResources: c.spec.Resources.Requests, Resources: &c.spec.Resources,
	}
	switch {
	case c.run != nil:
		status.ContainerID, status.Resources = "containerd://"+c.run.id, new(c.run.resources)
		status.State.Running = &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(c.run.started)}
		status.LastTerminationState.Terminated = c.end
	case c.end == nil:
		status.State.Waiting = &corev1.ContainerStateWaiting{Reason: "PodInitializing"}
	case c.isFresh || c.isDone:
		status.ContainerID, status.State.Terminated, status.LastTerminationState.Terminated = c.end.ContainerID, c.end, c.lastEnd
	default:
		message := fmt.Sprintf("back-off %s restarting failed container", c.backoffs[c.size].length)
		status.State.Waiting = &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff", Message: message}
		status.ContainerID, status.LastTerminationState.Terminated = c.end.ContainerID, c.end
	}
	return status
}
