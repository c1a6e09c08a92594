package main

import (
	"context"
	"fmt"

	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubernetes/pkg/controller/deployment"
	"k8s.io/kubernetes/pkg/controller/replicaset"
	"k8s.io/kubernetes/pkg/controller/statefulset"
)

// startControllers runs the controllers that make the pods of workloads, until the context ends.
func startControllers(ctx context.Context, client kubernetes.Interface) error {
	const workers = 2
	factory := informers.NewSharedInformerFactory(client, 0)
	apps, pods := factory.Apps().V1(), factory.Core().V1().Pods()
	sets := statefulset.NewStatefulSetController(
		ctx, pods, apps.StatefulSets(), factory.Core().V1().PersistentVolumeClaims(), apps.ControllerRevisions(), client)
	replicaSets := replicaset.NewReplicaSetController(ctx, apps.ReplicaSets(), pods, client, replicaset.BurstReplicas)
	deployments, err := deployment.NewDeploymentController(ctx, apps.Deployments(), apps.ReplicaSets(), pods, client)
	if err != nil {
		return fmt.Errorf("make the controller of Deployments: %w", err)
	}
	factory.Start(ctx.Done())
	go sets.Run(ctx, workers)
	go replicaSets.Run(ctx, workers)
	go deployments.Run(ctx, workers)
	return nil
}
