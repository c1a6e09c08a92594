package kubernetes_test

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientset "k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/agent"
	kubeagent "github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

func TestAgentResizesTheSourcesContainerAndKeepsItsLimit(t *testing.T) {
	t.Parallel()
	policy := filepath.Join(t.TempDir(), "policy.yaml")
	require.NoError(t, os.WriteFile(policy, []byte("defaults: {rule: {external: {max_age: 30m}}}"), 0o600))
	l := newLab(t)
	l.stack = stacktest.Start(t, server.Config{Policy: policy})
	l.IngestServiceClient = l.stack.Client
	db := container("db", 128*mib)
	db.Resources.Limits["memory"] = resource.MustParse("2Gi")
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}}
	set.Spec.Selector, set.Spec.Template = l.template("db", container("shell", 64*mib), db)
	set.Spec.Template.Annotations = map[string]string{"kubectl.kubernetes.io/default-container": "shell"}
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Create(t.Context(), set, metav1.CreateOptions{})
	require.NoError(t, err)
	l.setStates(running("a", hourAgo), running("b", hourAgo))
	l.start()
	l.wantListed("prod/db", "prod/db:shell")

	advice := recommender.Advice{Time: time.Now(), Size: size.Size{MemoryBytes: 1024 * mib}}
	require.NoError(t, l.stack.DB.SaveAdvice(t.Context(), []model.Advice{{Service: "prod/db", Advice: advice}}))
	response, err := l.stack.Client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "prod/db"})
	require.NoError(t, err)
	client := clientset.NewForConfigOrDie(l.PatientConfig(t))
	controller := kubeagent.NewController(&kubeagent.Actuator{Client: client, Logger: l.config.Logger}, kubeagent.Options{})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { _ = controller.Run(t.Context(), func() agent.Pause { return agent.NotPaused }) })
	require.EventuallyWithT(t, func(collect *assert.CollectT) {
		_, err := controller.Apply(t.Context(), response.GetRecommendation())
		assert.Greater(collect, l.pod("db-0").Generation, int64(1), "the last answer is: %v", err)
	}, timeout, tick)

	containers := l.pod("db-0").Spec.Containers
	require.Equal(t, "64Mi", containers[0].Resources.Requests.Memory().String())
	require.Equal(t, "1Gi", containers[1].Resources.Requests.Memory().String())
	require.Equal(t, "2Gi", containers[1].Resources.Limits.Memory().String())
}
