package karpentertest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// The actors of records that tests look for.
const (
	Agent     = "tidemark-agent"
	Karpenter = "karpenter"
)

var nodeClaims = schema.GroupVersionResource{Group: "karpenter.sh", Version: "v1", Resource: "nodeclaims"}

// journal collects what happens in each pool, from watches, the kubelets and the API server's audit log.
type journal struct {
	audit   *os.File
	unread  []byte // the beginning of a line of the audit log
	story   *os.File
	evicted map[types.UID]bool // only readAudit uses it

	mu      sync.Mutex
	records map[string][]sim.Record // by pool
	// pods has the last version of each pod before its deletion began, by namespace and name.
	pods map[string]*corev1.Pod
}

func startJournal(tb testing.TB, c *Cluster, factory informers.SharedInformerFactory) *journal {
	audit, err := os.Open(filepath.Join(filepath.Dir(c.Kubeconfig), "audit.log"))
	require.NoError(tb, err)
	tb.Cleanup(func() { audit.Close() })
	story, err := os.Create(filepath.Join(c.logs, "story.log"))
	require.NoError(tb, err)
	tb.Cleanup(func() { story.Close() })
	j := &journal{audit: audit, story: story, evicted: map[types.UID]bool{}, records: map[string][]sim.Record{}, pods: map[string]*corev1.Pod{}}

	core, custom := factory.Core().V1(), dynamicinformer.NewDynamicSharedInformerFactory(dynamic.NewForConfigOrDie(c.Config), 0)
	for informer, handler := range map[cache.SharedIndexInformer]cache.ResourceEventHandlerFuncs{
		core.Pods().Informer():                    {AddFunc: j.seeNewPod, UpdateFunc: j.seeChangedPod},
		core.Nodes().Informer():                   {AddFunc: j.seeNewNode, DeleteFunc: j.seeRemovedNode},
		core.Events().Informer():                  {AddFunc: j.seeEvent},
		custom.ForResource(nodeClaims).Informer(): {AddFunc: j.seeNodeClaim},
	} {
		_, err := informer.AddEventHandler(handler)
		require.NoError(tb, err)
	}
	custom.Start(tb.Context().Done())
	tb.Cleanup(custom.Shutdown)
	Repeat(tb, 200*time.Millisecond, j.readAudit)
	return j
}

func (j *journal) add(pool string, record sim.Record) {
	j.mu.Lock()
	defer j.mu.Unlock()
	record.Time = time.Now()
	j.records[pool] = append(j.records[pool], record)
	fmt.Fprintf(j.story, "%s %s: %s\n", record.Time.Format(time.TimeOnly), pool, record.Text)
}

func (j *journal) of(pool string) []sim.Record {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clip(j.records[pool])
}

func (j *journal) remember(pod *corev1.Pod) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if pod.DeletionTimestamp == nil {
		j.pods[path.Join(pod.Namespace, pod.Name)] = pod
	}
}

func (j *journal) lastPod(namespace, name string) *corev1.Pod {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.pods[path.Join(namespace, name)]
}

func (j *journal) seeNewPod(object any) {
	pod := object.(*corev1.Pod)
	j.remember(pod)
	j.add(pod.Namespace, sim.Record{Kind: sim.Created, Pod: pod, Text: fmt.Sprintf("the pod %s is created with %s", pod.Name, sim.DescribeSize(pod))})
}

func (j *journal) seeChangedPod(old, object any) {
	before, pod := old.(*corev1.Pod), object.(*corev1.Pod)
	j.remember(pod)
	add := func(kind sim.RecordKind, what string) {
		j.add(pod.Namespace, sim.Record{Kind: kind, Pod: pod, Before: before, After: pod, Text: "the pod " + pod.Name + " " + what})
	}
	if before.Spec.NodeName != pod.Spec.NodeName {
		add(sim.Scheduled, "gets the node "+pod.Spec.NodeName)
	}
	if size := sim.DescribeSize(pod); size != sim.DescribeSize(before) {
		add(sim.Wrote, "is resized to "+size)
	}
	if isPreempted(pod) && !isPreempted(before) {
		add(sim.Preempted, "is preempted")
	}
}

func isPreempted(pod *corev1.Pod) bool {
	target := kube.Condition(pod, corev1.DisruptionTarget)
	return target != nil && target.Reason == corev1.PodReasonPreemptionByScheduler
}

func (j *journal) seeNodeClaim(object any) {
	claim := object.(sim.Object)
	j.add(claim.GetLabels()[poolLabel], sim.Record{Kind: sim.NodeOrdered, Actor: Karpenter, Text: "karpenter orders the node " + claim.GetName()})
}

func (j *journal) seeNewNode(object any) {
	node := object.(*corev1.Node)
	text := fmt.Sprintf("the node %s arrives, of the type %s", node.Name, node.Labels[corev1.LabelInstanceTypeStable])
	j.add(node.Labels[poolLabel], sim.Record{After: node, Text: text})
}

func (j *journal) seeRemovedNode(object any) {
	if node, ok := object.(*corev1.Node); ok {
		j.add(node.Labels[poolLabel], sim.Record{Text: fmt.Sprintf("the node %s is gone", node.Name)})
	}
}

// seeEvent keeps the Events that explain a story: those of Tidemark, and those about refused pods.
func (j *journal) seeEvent(object any) {
	event := object.(*corev1.Event)
	if strings.Contains(event.Source.Component+event.ReportingController, "tidemark") || event.Reason == "FailedCreate" {
		j.add(event.Namespace, sim.Record{Text: fmt.Sprintf("Event %s of %s: %s", event.Reason, event.InvolvedObject.Name, event.Message)})
	}
}

// auditEvent is a line of the audit log.
type auditEvent struct {
	Verb, RequestURI, UserAgent string

	User           struct{ Username string }
	ObjectRef      struct{ Resource, Subresource, Namespace, Name string }
	ResponseStatus struct{ Code int }
	RequestObject  policyv1.Eviction
	Annotations    map[string]string
}

func (e *auditEvent) isDryRun() bool {
	if options := e.RequestObject.DeleteOptions; options != nil && len(options.DryRun) > 0 {
		return true
	}
	return strings.Contains(e.RequestURI, "dryRun=")
}

// actor returns the name of the service account, or else that of the program.
func (e *auditEvent) actor() string {
	if account, ok := strings.CutPrefix(e.User.Username, "system:serviceaccount:"); ok {
		_, name, _ := strings.Cut(account, ":")
		return name
	}
	program, _, _ := strings.Cut(e.UserAgent, "/")
	return program
}

func (j *journal) readAudit(context.Context) error {
	more, err := io.ReadAll(j.audit)
	if err != nil {
		return err
	}
	j.unread = append(j.unread, more...)
	for {
		line, rest, isWhole := bytes.Cut(j.unread, []byte("\n"))
		if !isWhole {
			return nil
		}
		j.unread = rest
		var event auditEvent
		if err := json.Unmarshal(line, &event); err != nil {
			return fmt.Errorf("read the audit log: %w", err)
		}
		if event.ResponseStatus.Code < http.StatusBadRequest && !event.isDryRun() {
			j.seeWrite(&event)
		}
	}
}

func (j *journal) seeWrite(event *auditEvent) {
	object, actor := event.ObjectRef, event.actor()
	for key, webhook := range event.Annotations {
		if strings.HasPrefix(key, "failed-open.") {
			j.add(object.Namespace, sim.Record{Text: fmt.Sprintf("the webhook %s has not answered for %s", webhook, event.RequestURI)})
		}
	}
	if actor == "kube-controller-manager" {
		return // The watch shows its new pods.
	}
	record := sim.Record{Kind: sim.Wrote, Actor: actor, Text: actor + " writes " + path.Join(object.Resource, object.Name, object.Subresource)}
	if object.Resource == "pods" {
		record.Pod = j.lastPod(object.Namespace, object.Name)
		if object.Subresource == "eviction" || event.Verb == "delete" {
			record.Kind, record.Text = sim.Evicted, actor+" evicts the pod "+object.Name
		}
	}
	if record.Kind == sim.Evicted && record.Pod != nil {
		if j.evicted[record.Pod.UID] {
			return // The API server also accepts the eviction of a pod that is terminating already.
		}
		j.evicted[record.Pod.UID] = true
	}
	j.add(object.Namespace, record)
}
