package kubernetes

import (
	"context"
	"encoding/json"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	utilversion "k8s.io/apimachinery/pkg/util/version"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// In newer versions of Kubernetes, the scheduler may preempt pods of lower priority when a resize does not fit on its node. A scale-up by
// the agent must not cost another workload a pod, so this file tells the package planner, which decides on resizes, whether the cluster has
// such a version.

// versionLifetime is how long the version of the API server is kept.
const versionLifetime = time.Minute

// preemptsForResizes is the first version of Kubernetes whose scheduler by default preempts pods for a resize that does not fit.
var preemptsForResizes = utilversion.MajorMinor(1, 38)

// versionCache keeps the version of the API server. The zero value is empty.
type versionCache struct{ last atomic.Pointer[serverVersion] }

type serverVersion struct {
	*utilversion.Version

	time time.Time
}

// get returns the version of the API server, or nil if it is unknown.
func (c *versionCache) get(ctx context.Context, client kubernetes.Interface) *utilversion.Version {
	if last := c.last.Load(); last != nil && time.Since(last.time) < versionLifetime {
		return last.Version
	}
	var info version.Info
	answer, err := client.Discovery().RESTClient().Get().AbsPath("/version").DoRaw(ctx)
	if err != nil || json.Unmarshal(answer, &info) != nil {
		return nil
	}
	parsed, _ := utilversion.ParseGeneric(info.GitVersion) // It is nil after an error.
	c.last.Store(&serverVersion{parsed, time.Now()})
	return parsed
}

// readPreemption finds out whether a scale-up of the workload's pods could preempt other pods. If the version of the cluster is unknown, it
// assumes so, to be safe. It returns an error only to have the signature of the other reads of constraints.
func (s *step) readPreemption(ctx context.Context) error {
	if !slices.ContainsFunc(s.Pods, func(pod corev1.Pod) bool { return room.MayPreempt(&pod) }) {
		return nil
	}
	server := s.controller.version.get(ctx, s.actuator.Client)
	s.Constraints.ResizesPreempt = server == nil || server.AtLeast(preemptsForResizes)
	return nil
}
