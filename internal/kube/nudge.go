package kube

// A resize that is made while a container is down may not reach the pod's cgroup (kubernetes/kubernetes#138760). Any further resize of
// memory while the container runs repairs that. So the agent then adds one page of memory, which is called a nudge. Nudges are not part of
// a service's size, and are removed before sizes are compared.
const (
	NudgeBytes = 4 << 10
	MaxNudges  = 16
)

// WithoutNudges returns a memory request or limit as it was before the agent nudged it. It recognizes nudges of whole mebibytes
// and megabytes. Some running pods and stored sizes have a nudge that took a page away.
func WithoutNudges(bytes int64) int64 {
	for extra := int64(-NudgeBytes); extra <= MaxNudges*NudgeBytes && extra < bytes; extra += NudgeBytes {
		if base := bytes - extra; (base%(1<<20) == 0 || base%1e6 == 0) && (extra == 0 || bytes%1e6 != 0) {
			return base
		}
	}
	return bytes
}

// Nudge returns a slightly different amount of memory. After MaxNudges at most it starts over, so nudges do not add up.
func Nudge(bytes int64) int64 {
	base := WithoutNudges(bytes)
	if bytes != base && WithoutNudges(bytes+NudgeBytes) != base {
		return base
	}
	return bytes + NudgeBytes
}
