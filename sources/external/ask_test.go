package external_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/sources/external"
)

// answering returns the address of an outside recommender that gives one answer and expects one question.
func answering(t *testing.T, question, answer string) *url.URL {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		if request.URL.RawQuery != question {
			http.Error(response, "asked "+request.URL.RawQuery, http.StatusBadRequest)
			return
		}
		if answer == "" {
			http.NotFound(response, request)
			return
		}
		_, _ = io.WriteString(response, answer)
	}))
	t.Cleanup(server.Close)
	address, err := url.Parse(server.URL + "?key=1")
	require.NoError(t, err)
	return address
}

func TestAnswersOfOutsideRecommenders(t *testing.T) {
	const plain = "key=1&service=prod%2Forders-tikv"
	const tidb = "key=1&name=orders&namespace=prod&type=tikv"
	for _, test := range []struct {
		name, question, answer string
		want                   size.Size
		wrong                  string
		forGroup               bool
	}{
		{name: "all", question: plain, answer: `{"cpu": "1500m", "memory": "4Gi", "replicas": 3}`, want: size.Size{CPUMillis: 1500, MemoryBytes: 4 << 30, Replicas: 3}},
		{name: "memory only", question: plain, answer: `{"memory": "4Gi", "message": "cache"}`, want: size.Size{MemoryBytes: 4 << 30}},
		{name: "nothing", question: plain, answer: `{}`, wrong: "recommends nothing"},
		{name: "no JSON", question: plain, answer: `<html>`, wrong: "invalid character"},
		{name: "numbers", question: plain, answer: `{"cpu": 3, "memory": 4e9, "replicas": "2"}`, want: size.Size{CPUMillis: 3000, MemoryBytes: 4e9, Replicas: 2}},
		{name: "floats", question: plain, answer: `{"cpu": 0.30000000000000004, "memory": null, "replicas": 2.0}`, want: size.Size{CPUMillis: 300, Replicas: 2}},
		{name: "byte-order mark", question: plain, answer: "\ufeff" + `{"cpu": "1"}`, want: size.Size{CPUMillis: 1000}},
		{name: "gibibytes", question: plain, answer: `{"cpu": 1, "memory": 0.25}`, wrong: `"memory" in the answer`},
		{name: "half a replica", question: plain, answer: `{"replicas": 2.5}`, wrong: "whole number"},
		{name: "list", question: plain, answer: `[{"cpu": 1}]`, wrong: "it is a JSON array"},
		{name: "too long", question: plain, answer: `{"message": "` + strings.Repeat("x", 1<<16) + `"}`, wrong: "64 KiB"},
		{name: "bad unit", question: plain, answer: `{"memory": "4 gigs"}`, wrong: "4 gigs"},
		{name: "negative", question: plain, answer: `{"replicas": -1}`, wrong: "-1 replicas"},
		{name: "unknown", question: plain, wrong: "404"},
		{name: "TiDB", question: tidb, answer: `{"name": "orders", "namespace": "prod", "type": "tikv", "recommendedReplicas": 5}`, want: size.Size{Replicas: 5}, forGroup: true},
		{name: "TiDB removes", question: tidb, answer: `{"name": "orders", "namespace": "prod", "type": "tikv", "recommendedReplicas": 0}`, forGroup: true},
		{name: "TiDB below 0", question: tidb, answer: `{"name": "orders", "namespace": "prod", "type": "tikv", "recommendedReplicas": -1}`, forGroup: true},
		{name: "TiDB without a count", question: tidb, answer: `{"name": "orders", "namespace": "prod", "type": "tikv"}`, wrong: "recommends nothing"},
		{name: "no extra replicas", question: plain, answer: `{"extra_replicas": 0}`, forGroup: true},
		{name: "extra replicas of null", question: plain, answer: `{"extra_replicas": null}`, wrong: "recommends nothing"},
		{name: "size and extra replicas", question: plain, answer: `{"cpu": 1, "extra_replicas": 2}`, wrong: "both"},
		{name: "TiDB about another", question: tidb, answer: `{"name": "users", "namespace": "prod", "type": "tikv", "recommendedReplicas": 5}`, wrong: "users"},
	} {
		t.Run(test.name, func(t *testing.T) {
			endpoint := external.Endpoint{URL: answering(t, test.question, test.answer)}
			ask := endpoint.AskJSON
			if test.question == tidb {
				ask = endpoint.AskTiDB
			}
			advice, err := ask(t.Context(), "prod/orders-tikv")
			if test.wrong != "" {
				require.ErrorContains(t, err, test.wrong)
				return
			}
			require.NoError(t, err)
			require.Equal(t, test.want, advice.Size)
			require.Equal(t, test.forGroup, advice.ForGroup)
			require.NotZero(t, advice.Time)
		})
	}
}

func TestTiDBNeedsAComponent(t *testing.T) {
	_, err := external.Endpoint{URL: &url.URL{}}.AskTiDB(t.Context(), "prod/orders")
	require.ErrorContains(t, err, "component")
}
