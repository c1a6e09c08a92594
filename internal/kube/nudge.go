package kube

// A resize that is made while a container is down may not reach the pod's cgroup (kubernetes/kubernetes#138760). Any further resize of
// memory while the container runs repairs that. So Tidemark's agent, which resizes pods, then adds one page of memory, which is called a
// nudge. Nudges are not part of the size that Tidemark reports for a container, and are removed before sizes are compared.
const (
	NudgeBytes = 4 << 10
	MaxNudges  = 16
)

// WithoutNudges returns a memory request or limit as it was before the agent nudged it. It assumes that the original amount was a whole
// number of mebibytes or megabytes, and looks for one up to MaxNudges pages below. If there is none, it returns the amount unchanged. It
// also looks one page above, because some running pods and stored sizes have a nudge that took a page away.
func WithoutNudges(bytes int64) int64 {
	for extra := int64(-NudgeBytes); extra <= MaxNudges*NudgeBytes && extra < bytes; extra += NudgeBytes {
		base := bytes - extra
		isRound := base%(1<<20) == 0 || base%1e6 == 0
		// A whole number of megabytes is what a person wrote, even if it happens to be a few pages away from whole mebibytes.
		if isRound && (extra == 0 || bytes%1e6 != 0) {
			return base
		}
	}
	return bytes
}

// Nudge returns an amount of memory with one more page. If WithoutNudges could not undo that any more, as after MaxNudges, it returns the
// original amount instead. That is a change too, and keeps nudges from adding up.
func Nudge(bytes int64) int64 {
	base := WithoutNudges(bytes)
	if bytes != base && WithoutNudges(bytes+NudgeBytes) != base {
		return base
	}
	return bytes + NudgeBytes
}
