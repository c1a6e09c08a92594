package kube

// A resize made while a container is down may not reach the pod's cgroup (kubernetes/kubernetes#138760). Any resize of memory
// while it runs repairs that, so the agent then adds one page: a nudge. Nudges are not part of a service's size.
const (
	NudgeBytes = 4 << 10
	MaxNudges  = 16
)

// WithoutNudges returns a memory request or limit as it was before the agent nudged it.
func WithoutNudges(bytes int64) int64 {
	extra := bytes % (1 << 20)
	if extra%NudgeBytes != 0 || extra > MaxNudges*NudgeBytes {
		return bytes
	}
	return bytes - extra
}
