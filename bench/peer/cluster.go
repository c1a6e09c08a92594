package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

// cluster is a real API server and its etcd. No controllers run, so that nothing but a contender gives them work.
type cluster struct {
	environment

	command    *exec.Cmd
	stdin      io.Closer
	kubeconfig string
	config     *rest.Config
	client     *kubernetes.Clientset
}

func startCluster(f *fleet, k *kubelets) (*cluster, error) {
	program := os.Getenv("TIDEMARK_KUBE_APISERVER")
	if program == "" {
		return nil, errors.New("TIDEMARK_KUBE_APISERVER is not set: run make bench-peer")
	}
	c := &cluster{command: exec.Command(program, "--no-controllers")}
	c.environment = environment{fleet: f, kubelets: k, backends: map[string]int{}, publish: c.patchStatus, requests: c.countRequests}
	c.command.Env, c.command.Stderr = inheritedEnv("TIDEMARK_KUBERNETES_BIN"), os.Stderr
	stdout, err := c.command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if c.stdin, err = c.command.StdinPipe(); err != nil {
		return nil, err
	}
	if err := c.command.Start(); err != nil {
		return nil, err
	}
	if err := c.connect(stdout); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// connect waits for the line with the kubeconfig, and finds the processes.
func (c *cluster) connect(stdout io.Reader) error {
	line, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		return err
	}
	c.kubeconfig = strings.TrimPrefix(strings.TrimSpace(line), "ready ")
	if c.config, err = clientcmd.BuildConfigFromFlags("", c.kubeconfig); err != nil {
		return err
	}
	c.config.QPS = -1
	if c.client, err = kubernetes.NewForConfig(c.config); err != nil {
		return err
	}
	children, err := descendants(c.command.Process.Pid)
	for _, child := range children {
		log.Printf("%s has the PID %d", child.Comm, child.PID)
		c.backends[child.Comm] = child.PID
	}
	return err
}

func (c *cluster) close() {
	c.stdin.Close()
	_ = c.command.Wait()
}

// populate creates the objects of the fleet, and gives the fleet their UIDs.
func (c *cluster) populate(ctx context.Context) error {
	log.Printf("creating %d nodes, %d workloads and %d pods", len(c.fleet.nodes), len(c.fleet.workloads), len(c.fleet.pods))
	for i, pods := range c.fleet.nodes {
		node := nodeObject(pods[0].node, portOf(c.kubelets.servers[i]))
		if _, err := c.client.CoreV1().Nodes().Create(ctx, node, metav1.CreateOptions{}); err != nil {
			return err
		}
	}
	namespaces := map[string]bool{}
	for _, w := range c.fleet.workloads {
		namespaces[w.namespace] = true
	}
	for name := range namespaces {
		namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
		if _, err := c.client.CoreV1().Namespaces().Create(ctx, namespace, metav1.CreateOptions{}); err != nil {
			return err
		}
	}
	return c.forEachWorkload(ctx, c.createWorkload)
}

func (c *cluster) forEachWorkload(ctx context.Context, create func(context.Context, *workload) error) error {
	began := time.Now()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(16)
	for _, w := range c.fleet.workloads {
		group.Go(func() error { return create(ctx, w) })
	}
	err := group.Wait()
	log.Printf("that took %.1f s", time.Since(began).Seconds())
	return err
}

func (c *cluster) createStatefulSet(ctx context.Context, w *workload) error {
	sets := c.client.AppsV1().StatefulSets(w.namespace)
	set, err := sets.Create(ctx, statefulSetObject(c.fleet, w), metav1.CreateOptions{})
	if err != nil {
		return err
	}
	w.uid, set.Status = string(set.UID), statefulSetStatus(w)
	_, err = sets.UpdateStatus(ctx, set, metav1.UpdateOptions{})
	return err
}

func (c *cluster) createDeployment(ctx context.Context, w *workload) error {
	deployments := c.client.AppsV1().Deployments(w.namespace)
	created, err := deployments.Create(ctx, deploymentObject(c.fleet, w), metav1.CreateOptions{})
	if err != nil {
		return err
	}
	w.uid, created.Status = string(created.UID), deploymentStatus()
	if _, err := deployments.UpdateStatus(ctx, created, metav1.UpdateOptions{}); err != nil {
		return err
	}
	set, err := c.client.AppsV1().ReplicaSets(w.namespace).Create(ctx, replicaSetObject(c.fleet, w), metav1.CreateOptions{})
	if err == nil {
		w.setUID = string(set.UID)
	}
	return err
}

func (c *cluster) createWorkload(ctx context.Context, w *workload) error {
	create, pods := c.createStatefulSet, c.client.CoreV1().Pods(w.namespace)
	if w.kind == deployment {
		create = c.createDeployment
	}
	if err := create(ctx, w); err != nil {
		return err
	}
	for _, p := range w.pods {
		created, err := pods.Create(ctx, podObject(p), metav1.CreateOptions{})
		if err != nil {
			return err
		}
		p.podUID, created.Status = string(created.UID), podStatus(p)
		if _, err := pods.UpdateStatus(ctx, created, metav1.UpdateOptions{}); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) patchStatus(ctx context.Context, p *pod) error {
	patch, err := json.Marshal(map[string]any{"status": podStatus(p)})
	if err != nil {
		return err
	}
	_, err = c.client.CoreV1().Pods(p.namespace).Patch(ctx, p.podName, types.MergePatchType, patch, metav1.PatchOptions{}, "status")
	return err
}

// create posts an object in YAML to the path of its collection.
func (c *cluster) create(ctx context.Context, path, object string) error {
	err := c.client.RESTClient().Post().AbsPath(path).SetHeader("Content-Type", "application/yaml").Body([]byte(object)).Do(ctx).Error()
	if err != nil {
		return fmt.Errorf("post to %s: %w", path, err)
	}
	return nil
}

// countRequests returns how many requests the API server has answered, without those that report OOM kills.
func (c *cluster) countRequests(ctx context.Context) (float64, error) {
	text, err := c.client.RESTClient().Get().AbsPath("/metrics").DoRaw(ctx)
	const requests = "apiserver_request_total"
	all := metricsText(text)
	return all.sum(requests) - all.sum(requests, `resource="pods"`, `subresource="status"`), err
}

// awaitPath returns when the API server serves a path.
func (c *cluster) awaitPath(ctx context.Context, path string) error {
	return await(ctx, time.Minute, func() error { return c.client.RESTClient().Get().AbsPath(path).Do(ctx).Error() })
}
