package leader

import (
	coordinationv1 "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// SetClient replaces the connection to the API server. It must be called before Run.
func (e *Elector) SetClient(client coordinationv1.LeasesGetter) {
	e.lock.Interface.(*resourcelock.LeaseLock).Client = client
}
