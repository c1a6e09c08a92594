package kubernetes

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
)

// A node can attach only a limited number of volumes. Before the agent moves a pod with a volume to another node, the package planner,
// which decides on evictions, checks that the node can attach one more. This file reads those limits from the CSINodes.

// volumeLimitsLifetime is how long the limits are cached. While a pod may have to move, the list of nodes is renewed every few seconds. The
// limits are renewed as often, or a node that has just been added would seem to have no limit.
const volumeLimitsLifetime = planner.DownInterval

// readVolumeLimits returns how many volumes a volume's CSI driver can attach, for each node that has such a limit.
func (k *Controller) readVolumeLimits(ctx context.Context, volume *corev1.PersistentVolume) (map[string]int32, error) {
	driver := driverOf(volume)
	if driver == "" {
		return nil, nil
	}
	if limits, ok := k.volumeLimits.Get(driver); ok {
		return limits.(map[string]int32), nil
	}
	list, err := k.actuator.Client.StorageV1().CSINodes().List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if apierrors.IsForbidden(err) {
		return nil, errors.New("grant it list on csinodes, as the chart does")
	}
	if err != nil {
		return nil, err
	}
	limits := map[string]int32{}
	for _, node := range list.Items {
		for _, installed := range node.Spec.Drivers {
			if installed.Name == driver && installed.Allocatable != nil && installed.Allocatable.Count != nil {
				limits[node.Name] = *installed.Allocatable.Count
			}
		}
	}
	k.volumeLimits.Set(driver, limits, volumeLimitsLifetime)
	return limits, nil
}

// driverOf returns the CSI driver that attaches a volume, or "". Kubernetes hands the in-tree volume types of AWS, GCE and Azure to the CSI
// driver of that cloud.
func driverOf(volume *corev1.PersistentVolume) string {
	switch source := volume.Spec; {
	case source.CSI != nil:
		return source.CSI.Driver
	case source.AWSElasticBlockStore != nil:
		return "ebs.csi.aws.com"
	case source.GCEPersistentDisk != nil:
		return "pd.csi.storage.gke.io"
	case source.AzureDisk != nil:
		return "disk.csi.azure.com"
	default:
		return ""
	}
}
