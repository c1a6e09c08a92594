package agent_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/agent"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// outcomeOf returns what the agent would report after an error.
func outcomeOf(err error) tidemarkv1.ScalingOutcome {
	var carrier *agent.Error
	if err == nil {
		return applied
	}
	if asError(err, &carrier) && carrier.Outcome != 0 {
		return carrier.Outcome
	}
	return failed
}

func TestOnlyAnExplicitAnswerRefuses(t *testing.T) {
	code := 0
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "7200")
		w.WriteHeader(code)
	}))
	defer receiver.Close()
	webhook := &agent.Webhook{URL: receiver.URL, Timeout: time.Minute}
	for answer, want := range map[int]tidemarkv1.ScalingOutcome{
		200: applied, 202: applied, 204: applied, 301: failed, 400: failed, 401: failed, 404: failed, 409: deferred, 422: refused,
		429: failed, 500: failed, 503: failed,
	} {
		code = answer
		_, err := webhook.Apply(t.Context(), advice("prod/a", 1, 1000, 2000))
		require.Equal(t, want, outcomeOf(err), answer)
		var carrier *agent.Error
		if want == failed && asError(err, &carrier) {
			require.Equal(t, 2*time.Hour, carrier.RetryAfter)
		}
	}
	receiver.Close()
	_, err := webhook.Apply(t.Context(), advice("prod/a", 1, 1000, 2000))
	require.Equal(t, failed, outcomeOf(err))
}

func TestConflictIsFinalUnlessItHasRetryAfter(t *testing.T) {
	tomorrow := time.Now().Add(24 * time.Hour).UTC().Format(http.TimeFormat)
	for header, delay := range map[string]time.Duration{
		"": 0, "0": time.Second, "90": 90 * time.Second, "soon": 30 * time.Second, tomorrow: 24 * time.Hour, began.Format(http.TimeFormat): time.Second,
		"4000000000": 24 * time.Hour,
	} {
		receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", header)
			w.WriteHeader(http.StatusConflict)
		}))
		_, err := (&agent.Webhook{URL: receiver.URL, Timeout: time.Minute}).Apply(t.Context(), advice("prod/a", 1, 1000, 2000))
		receiver.Close()
		var answer *agent.Error
		require.ErrorAs(t, err, &answer)
		require.Equal(t, header == "", answer.Outcome == refused, header)
		require.InDelta(t, delay, answer.RetryAfter, float64(delay/100), header)
	}
}

// A receiver gets what was recommended, signed with every secret, and a key that never stands for anything else.
func TestRequestsOfAWebhook(t *testing.T) {
	old, current := "an old secret of the receiver", "a new secret of the receiver"
	oldFile, currentFile := filepath.Join(t.TempDir(), "old"), filepath.Join(t.TempDir(), "new")
	require.NoError(t, os.WriteFile(oldFile, []byte(old+"\n"), 0o600))
	require.NoError(t, os.WriteFile(currentFile, []byte("\ufeff"+current+"\r\n"), 0o600))

	var header http.Header
	var body []byte
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		header = r.Header
		body, _ = io.ReadAll(r.Body)
	}))
	defer receiver.Close()
	webhook := &agent.Webhook{
		URL: receiver.URL, Timeout: time.Minute, SecretFiles: []string{oldFile, currentFile}, Header: http.Header{"Authorization": {"x"}},
	}
	require.NoError(t, webhook.Check())

	post := func(r *tidemarkv1.Recommendation) string {
		_, err := webhook.Apply(t.Context(), r)
		require.NoError(t, err)
		return header.Get("Idempotency-Key")
	}
	key := post(advice("prod/a", 1, 1000, 2000))
	require.Equal(t, "x", header.Get("Authorization"))
	got := &tidemarkv1.Recommendation{}
	require.NoError(t, protojson.Unmarshal(body, got))
	require.True(t, proto.Equal(advice("prod/a", 1, 1000, 2000), got))

	now := time.Now()
	require.NoError(t, agent.VerifySignature([]byte(old), header, body, now, time.Minute))
	require.NoError(t, agent.VerifySignature([]byte(current), header, body, now, time.Minute))
	require.ErrorIs(t, agent.VerifySignature([]byte("another secret"), header, body, now, time.Minute), agent.ErrSignature)
	require.ErrorIs(t, agent.VerifySignature(nil, header, body, now, time.Minute), agent.ErrSignature)
	require.ErrorIs(t, agent.VerifySignature([]byte(old), header, append(body, ' '), now, time.Minute), agent.ErrSignature)
	require.ErrorIs(t, agent.VerifySignature([]byte(old), header, body, now.Add(time.Hour), time.Minute), agent.ErrSignature)

	require.Equal(t, key, post(advice("prod/a", 1, 1000, 2000)), "of another attempt")
	require.NotEqual(t, key, post(advice("prod/a", 1, 1000, 3000)), "of a server that began anew")
	require.NotEqual(t, key, post(advice("prod/b", 1, 1000, 2000)))
}

func TestTheIdempotencyKeyNamesAChangeAndNotARevision(t *testing.T) {
	keys := make(chan string, 1)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { keys <- r.Header.Get("Idempotency-Key") }))
	defer receiver.Close()
	post := func(r *tidemarkv1.Recommendation) string {
		_, err := (&agent.Webhook{URL: receiver.URL, Timeout: time.Minute}).Apply(t.Context(), r) // as if the agent had restarted
		require.NoError(t, err)
		return <-keys
	}
	plain, routine := advice("prod/a", 1, 1000, 2000), advice("prod/a", 1, 1000, 2000)
	routine.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Cause: "ROUTINE"}}
	withGroup := func(target *tidemarkv1.Size) *tidemarkv1.Recommendation {
		r := advice("prod/a", 1, 1000, 1000)
		r.Groups = []*tidemarkv1.Group{{Name: "a", Current: r.GetCurrent(), Target: target}}
		return r
	}
	grows := withGroup(&tidemarkv1.Size{Replicas: 3})
	for name, test := range map[string]struct {
		first  *tidemarkv1.Recommendation
		edits  []edit
		isSame bool
	}{
		"other reasons":        {plain, nil, true},
		"the same for a group": {grows, nil, true},
		"an autoscaler":        {plain, []edit{func(r *tidemarkv1.Recommendation) { r.Current.Replicas, r.Target.Replicas = 5, 5 }}, true},
		"replicas too":         {plain, []edit{func(r *tidemarkv1.Recommendation) { r.Target.Replicas = 5 }}, false},
		"due again": {
			plain, []edit{func(r *tidemarkv1.Recommendation) {
				r.LastChange = &tidemarkv1.LastChange{ChangeTime: timestamppb.Now()}
			}}, false,
		},
		"due again for a group":      {grows, []edit{func(r *tidemarkv1.Recommendation) { r.Groups[0].ChangeTime = timestamppb.Now() }}, false},
		"the next routine step":      {routine, nil, false},
		"the next surge":             {temporary("prod/a", 1000, 2000), nil, false},
		"the next resize of a group": {withGroup(plain.GetTarget()), nil, false},
	} {
		require.Equal(t, test.isSame, post(test.first) == post(revised(test.first, test.edits...)), name)
	}
}

func TestAReceiverWhoseClockIsAheadDoesNotMakeTheAgentWait(t *testing.T) {
	ahead := time.Now().AddDate(1, 0, 0).UTC()
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Date", ahead.Format(http.TimeFormat))
		w.Header().Set("Retry-After", ahead.Add(time.Minute).Format(http.TimeFormat))
		w.WriteHeader(http.StatusConflict)
	}))
	defer receiver.Close()
	_, err := (&agent.Webhook{URL: receiver.URL, Timeout: time.Minute}).Apply(t.Context(), advice("prod/a", 1, 1000, 2000))
	var answer *agent.Error
	require.ErrorAs(t, err, &answer)
	require.Equal(t, time.Minute, answer.RetryAfter)
}

func TestWebhooksThatCannotWork(t *testing.T) {
	short := filepath.Join(t.TempDir(), "short")
	require.NoError(t, os.WriteFile(short, []byte("short"), 0o600))
	for want, webhook := range map[string]*agent.Webhook{
		"is not a URL to post to":   {URL: "scaler:80"},
		"has 5 bytes":               {URL: "http://scaler", SecretFiles: []string{short}},
		"no such file or directory": {URL: "http://scaler", SecretFiles: []string{short + "er"}},
	} {
		require.ErrorContains(t, webhook.Check(), want)
	}
}
