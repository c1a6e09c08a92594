package export_test

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/clients/export"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// fixedServer has the same recommendations whatever the filter, and no history.
type fixedServer []*tidemarkv1.Recommendation

// serve returns a server with recommendations in the text format.
func serve(t *testing.T, recommendations ...string) (server fixedServer) {
	t.Helper()
	for _, text := range recommendations {
		r := &tidemarkv1.Recommendation{}
		require.NoError(t, prototext.Unmarshal([]byte(text), r))
		server = append(server, r)
	}
	return server
}

func (s fixedServer) Recommendations(context.Context, *tidemarkv1.Filter) iter.Seq2[*tidemarkv1.Recommendation, error] {
	return func(yield func(*tidemarkv1.Recommendation, error) bool) {
		for _, r := range s {
			if !yield(proto.CloneOf(r), nil) {
				return
			}
		}
	}
}

func (fixedServer) GetHistory(context.Context, *tidemarkv1.GetHistoryRequest, ...grpc.CallOption) (*tidemarkv1.GetHistoryResponse, error) {
	return &tidemarkv1.GetHistoryResponse{}, nil
}

func TestExportLeavesOutWhatCouldHarm(t *testing.T) {
	container := func(service, name string, cpu int, more string) string {
		return fmt.Sprintf(`service: %q workload {namespace: "a" kind: "Deployment" name: "web" container: %q}
			current {cpu_millis: 500} recommended {cpu_millis: %d} %s`, service, name, cpu, more)
	}
	main, pending := container("a/web", "main", 500, ""), `service: "a/new" state: RECOMMENDATION_STATE_PENDING`
	sidecar := serve(t, main, container("a/web:logs", "logs", 100, ""))
	native := serve(t, main, container("a/web:proxy", "proxy", 100, fmt.Sprintf(`labels {key: %q value: "true"}`, labelname.InitContainer)))
	colliding := serve(t, main, container("b/web", "twice", 500, `reasons {code: "NAME_COLLISION"}`))
	unevaluated := serve(t, main, container("a/bad", "stale", 100, "state: RECOMMENDATION_STATE_FAILED"), pending, pending, pending)
	unknown := serve(t, `service: "a/db" reasons {code: "SETTING_UNKNOWN"}
		current {memory_bytes: 8589934592 replicas: 2} recommended {memory_bytes: 8589934592 replicas: 2} provisional {memory_bytes: 2147483648 replicas: 2}`)
	foreign := serve(t, container("b/web", "main", 100, fmt.Sprintf(`labels {key: %q value: "cluster"}`, model.LabelOutOfScope)))
	ofKind := func(kind, uid, more string) fixedServer {
		return serve(t, fmt.Sprintf(`service: "a/web" workload {namespace: "a" kind: %q name: "web" container: "main" uid: %q}
			current {cpu_millis: 500} recommended {cpu_millis: 500} %s`, kind, uid, more))
	}
	isCustom := fmt.Sprintf("labels {key: %q value: %q}", model.LabelsMissing, model.LabelsOfCustomResource)
	kruise, err := operator.Parse("kruise", []byte(
		"{group: apps.kruise.io, versions: [v1], kind: StatefulSet, plural: statefulsets, parts: [{container: main, resources: spec.resources}]}"))
	require.NoError(t, err)
	all, described := export.Export{All: true}, export.Export{All: true, Operators: []*operator.Kind{kruise}}
	for name, test := range map[string]struct {
		server      fixedServer
		export      export.Export
		fails       string
		prints, not []string
	}{
		"another tenant's workload": {server: foreign, prints: []string{"The token that reports b/web does not cover", "cpu: 100m"}},
		"an unknown setting":        {server: unknown, prints: []string{"of a/db is unknown, which keeps up to 12", "tidemark.dev/memory-setting"}, not: []string{"kind:"}},
		"a sidecar":                 {server: sidecar, prints: []string{"containers:\n      - name: main\n      - name: logs\n"}},
		"a native sidecar": {
			server: native, export: export.Export{All: true},
			prints: []string{"a native sidecar", `resources: {"requests":{"cpu":"100m"}}`}, not: []string{"name: proxy"},
		},
		"a name collision": {
			server: colliding, export: export.Export{All: true}, prints: []string{"name: main", "name collision", "b/web"}, not: []string{"twice"},
		},
		"a Rollout that needs no change": {
			server: ofKind("Rollout", "1", ""), export: all,
			prints: []string{"a/web is left out", `resources: {"requests":{"cpu":"500m"}}`, "No patch has the size of 1"}, not: []string{"No change is due"},
		},
		"a kind of another group":              {server: ofKind("StatefulSet.apps.kruise.io", "1", ""), export: all, prints: []string{"--operator"}, not: []string{"kind:"}},
		"the same from Prometheus":             {server: ofKind("StatefulSet", "", isCustom), export: all, prints: []string{"--operator"}, not: []string{"kind:"}},
		"the same with a description":          {server: ofKind("StatefulSet", "", isCustom), export: described, prints: []string{"apps.kruise.io/v1"}},
		"the kind of Kubernetes beside it":     {server: ofKind("StatefulSet", "", ""), export: described, prints: []string{"apps/v1"}},
		"another Cluster than CloudNativePG's": {server: ofKind("Cluster.apps.kubeblocks.io", "1", ""), export: all, not: []string{"kind:"}},
		"no evaluation":                        {server: unevaluated, prints: []string{"a/bad, a/new, a/new and 1 more"}, not: []string{"stale"}},
		"no evaluation in a check":             {server: unevaluated, export: export.Export{Check: true}, fails: "a/bad"},
		"no evaluation for all":                {server: unevaluated, export: export.Export{All: true}, fails: "a/bad", not: []string{"kind:"}},
	} {
		t.Run(name, func(t *testing.T) {
			var output strings.Builder
			test.export.Stdout, test.export.Stderr = &output, &output
			requireOutcome(t, test.fails, test.export.PrintPatches(t.Context(), test.server))
			for _, text := range test.prints {
				assert.Contains(t, output.String(), text)
			}
			for _, text := range test.not {
				assert.NotContains(t, output.String(), text)
			}
		})
	}
}

// requireOutcome requires an error with the given text, or none if that is empty.
func requireOutcome(t *testing.T, fails string, err error) {
	t.Helper()
	if fails == "" {
		require.NoError(t, err)
	} else {
		require.ErrorContains(t, err, fails)
	}
}
