package simcluster

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

const revisionAnnotation = "deployment.kubernetes.io/revision"

func (c *Cluster) syncDeployments() {
	for _, d := range List[*appsv1.Deployment](c, "") {
		newest := c.ensureReplicaSet(d)
		if !d.Spec.Paused {
			c.rollOut(d, newest)
		}
		status := appsv1.DeploymentStatus{ObservedGeneration: d.Generation}
		for _, set := range c.replicaSetsOf(d) {
			if err := c.syncReplicaSet(set, newest); err != nil {
				status.Conditions = []appsv1.DeploymentCondition{{
					Type: appsv1.DeploymentReplicaFailure, Status: corev1.ConditionTrue, Reason: "FailedCreate", Message: err.Error(),
				}}
			}
			pods := c.podsControlledBy(set)
			status.Replicas += countPods(pods, anyPod)
			status.ReadyReplicas += countPods(pods, IsServing)
			if set.UID == newest.UID {
				status.UpdatedReplicas = countPods(pods, anyPod)
			}
		}
		setStatus(c, d, status, func(d *appsv1.Deployment) *appsv1.DeploymentStatus { return &d.Status })
	}
}

// replicaSetsOf returns the ReplicaSets of a Deployment by their revision.
func (c *Cluster) replicaSetsOf(d *appsv1.Deployment) []*appsv1.ReplicaSet {
	sets := slices.DeleteFunc(List[*appsv1.ReplicaSet](c, d.Namespace), func(set *appsv1.ReplicaSet) bool { return !metav1.IsControlledBy(set, d) })
	slices.SortFunc(sets, func(a, b *appsv1.ReplicaSet) int { return cmp.Compare(revisionOf(a), revisionOf(b)) })
	return sets
}

func revisionOf(set *appsv1.ReplicaSet) int {
	revision, _ := strconv.Atoi(set.Annotations[revisionAnnotation]) // ensureReplicaSet has written it.
	return revision
}

// ensureReplicaSet returns the ReplicaSet of the Deployment's template. It has the highest revision, and gets the Deployment's
// annotations. It never loses one.
func (c *Cluster) ensureReplicaSet(d *appsv1.Deployment) *appsv1.ReplicaSet {
	hash, sets := c.revisionOf(d), c.replicaSetsOf(d)
	set := Get[*appsv1.ReplicaSet](c, d.Namespace, d.Name+"-"+hash)
	if set == nil {
		set = &appsv1.ReplicaSet{
			ObjectMeta: metav1.ObjectMeta{
				Namespace: d.Namespace, Name: d.Name + "-" + hash, OwnerReferences: controlledBy(d),
				Labels: map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: hash}, Annotations: map[string]string{revisionAnnotation: "1"},
			},
			Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(0)), Selector: d.Spec.Selector, Template: d.Spec.Template},
		}
		c.insert(set)
	}
	annotations := maps.Clone(set.Annotations)
	maps.Copy(annotations, d.Annotations)
	if len(sets) > 0 && sets[len(sets)-1].UID != set.UID {
		annotations[revisionAnnotation] = strconv.Itoa(revisionOf(sets[len(sets)-1]) + 1)
	}
	if maps.Equal(annotations, set.Annotations) {
		return set
	}
	return modify(c, set, func(set *appsv1.ReplicaSet) { set.Annotations = annotations })
}

// rollOut moves replicas from the older ReplicaSets to the newest, within the bounds of the strategy.
func (c *Cluster) rollOut(d *appsv1.Deployment, newest *appsv1.ReplicaSet) {
	replicas := *d.Spec.Replicas
	surge, unavailable := boundsOf(d)
	older := slices.DeleteFunc(c.replicaSetsOf(d), func(set *appsv1.ReplicaSet) bool { return set.UID == newest.UID })
	var olderReplicas, serving int32
	for _, set := range older {
		olderReplicas += *set.Spec.Replicas
		serving += countPods(c.podsControlledBy(set), IsServing)
	}
	newReplicas := min(replicas, max(*newest.Spec.Replicas, replicas+surge-olderReplicas))
	c.scale(newest, newReplicas)

	newServing := countPods(c.podsControlledBy(newest), IsServing)
	mayGo := olderReplicas + min(newServing, newReplicas) - (replicas - unavailable)
	spare := serving + newServing - (replicas - unavailable)
	for _, set := range older { // Those that do not serve go first, since they cost nothing.
		idle := max(0, min(mayGo, *set.Spec.Replicas-countPods(c.podsControlledBy(set), IsServing)))
		mayGo -= idle
		c.scale(set, *set.Spec.Replicas-idle)
	}
	for _, set := range older {
		set = Latest(c, set)
		going := max(0, min(mayGo, spare, *set.Spec.Replicas))
		mayGo, spare = mayGo-going, spare-going
		c.scale(set, *set.Spec.Replicas-going)
	}
}

// boundsOf returns how many pods a rollout may have beyond the replicas, and how many fewer may serve.
func boundsOf(d *appsv1.Deployment) (surge, unavailable int32) {
	if d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
		return 0, *d.Spec.Replicas
	}
	quarter := new(intstr.FromString("25%"))
	rolling := cmp.Or(d.Spec.Strategy.RollingUpdate, &appsv1.RollingUpdateDeployment{})
	most, _ := intstr.GetScaledValueFromIntOrPercent(cmp.Or(rolling.MaxUnavailable, quarter), int(*d.Spec.Replicas), false) // 0 if it is neither
	return roundedUp(cmp.Or(rolling.MaxSurge, quarter), *d.Spec.Replicas), int32(most)
}

func (c *Cluster) scale(set *appsv1.ReplicaSet, replicas int32) {
	if *set.Spec.Replicas != replicas {
		modify(c, set, func(set *appsv1.ReplicaSet) {
			set.Spec.Replicas = &replicas
			set.Generation++
		})
	}
}

// syncReplicaSet returns the API server's refusal of a pod, or nil.
func (c *Cluster) syncReplicaSet(set, newest *appsv1.ReplicaSet) error {
	pods := slices.DeleteFunc(c.podsControlledBy(set), func(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil })
	for range int(*set.Spec.Replicas) - len(pods) {
		const label = appsv1.DefaultDeploymentUniqueLabelKey
		if err := c.createPodOf(set, newPod(set, &set.Spec.Template, label, set.Labels[label])); err != nil {
			return err
		}
	}
	slices.SortStableFunc(pods, func(a, b *corev1.Pod) int {
		return cmp.Or(cmp.Compare(worthOf(a), worthOf(b)), b.CreationTimestamp.Compare(a.CreationTimestamp.Time))
	})
	for _, pod := range pods[:max(0, len(pods)-int(*set.Spec.Replicas))] {
		if set.UID == newest.UID {
			c.scaleIn(pod)
		} else {
			c.replace(pod)
		}
	}
	return nil
}

// worthOf orders the pods that a ReplicaSet removes: first those without a node, and last those that serve.
func worthOf(pod *corev1.Pod) int {
	switch {
	case pod.Spec.NodeName == "":
		return 0
	case !IsServing(pod):
		return 1
	default:
		return 2
	}
}

// UndoRollout is `kubectl rollout undo` for a Deployment. That gets the template of its previous ReplicaSet, and in place of its own
// annotations those that the ReplicaSet has.
func (c *Cluster) UndoRollout(w Writer, d *appsv1.Deployment) error {
	sets := c.replicaSetsOf(Latest(c, d))
	if len(sets) < 2 {
		return errors.New("no rollout history found for deployment " + d.Name)
	}
	previous := clone(sets[len(sets)-2])
	delete(previous.Annotations, revisionAnnotation)
	return Edit(c, w, d, func(d *appsv1.Deployment) {
		d.Spec.Template, d.Annotations = previous.Spec.Template, previous.Annotations
	})
}
