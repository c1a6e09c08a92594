package kubernetes

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	utilcache "k8s.io/apimachinery/pkg/util/cache"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
)

func TestNoteThatIsRemovedAtEachKillIsWrittenEverMoreRarely(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const annotation, kubeletBackoff = "size.tidemark.dev/app", 5 * time.Minute
		actuator, controller, workload := &Actuator{}, &Controller{noteRemovals: utilcache.NewExpiring()}, &pods.Workload{}
		var writes int
		for range 24 {
			for actuator.notes.get(keyOf(workload).path()) == nil { // An operator removes each note at once.
				s := &step{actuator: actuator, controller: controller}
				s.Workload = workload
				s.countRemovals(annotation, new("{}"))
				writes++
			}
			time.Sleep(kubeletBackoff)
		}
		require.LessOrEqual(t, writes, 10)
	})
}
