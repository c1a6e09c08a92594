package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// Webhook is an Actuator that posts each recommendation as JSON to a receiver, which resizes the service to the recommendation's target.
//
// A status of 2xx means that the service has its target. 409 with Retry-After means that the change is still in progress. 409
// without it and 422 refuse the recommendation for good. After any other answer, or none, it is posted again, respecting
// Retry-After. The header Idempotency-Key is the same for every attempt at one change, and different for another target, or
// when the same size is due again. See VerifySignature for how requests are signed.
type Webhook struct {
	URL string
	// Header is added to every request.
	Header http.Header
	// SecretFiles hold what requests are signed with. They are read for every request.
	SecretFiles []string
	// Timeout bounds one request. By default it is 30 seconds.
	Timeout time.Duration
	// Transport sends the requests. By default it is http.DefaultTransport. Redirects are never followed.
	Transport http.RoundTripper
	// TemporaryCPU says that the receiver changes the CPU of pods in place. Only then do its targets for pods include temporary CPU, which
	// is added for a surge of load and taken back afterwards.
	TemporaryCPU bool
}

// AppliesTemporaryCPU implements InPlaceResizer.
func (w *Webhook) AppliesTemporaryCPU() bool { return w.TemporaryCPU }

// Check returns an error if the webhook cannot work.
func (w *Webhook) Check() error {
	target, err := url.Parse(w.URL)
	if err != nil || target.Host == "" || target.Scheme != "http" && target.Scheme != "https" {
		return fmt.Errorf("%q is not a URL to post to: write one such as https://scaler.example.net/resize", w.URL)
	}
	_, err = readSecrets(w.SecretFiles)
	return err
}

// Apply implements Actuator.
func (w *Webhook) Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	body, err := protojson.Marshal(r)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, w.URL, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if w.Header != nil {
		request.Header = w.Header.Clone()
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("User-Agent", "tidemark-agent")
	request.Header.Set("Idempotency-Key", idempotencyKey(r))
	secrets, err := readSecrets(w.SecretFiles)
	if err != nil {
		return nil, err
	}
	sign(request.Header, secrets, body, time.Now())

	limits := httpguard.Limits{Bytes: 4096, Time: w.Timeout, Redirects: httpguard.None}
	client := http.Client{Transport: httpguard.New(w.Transport, limits)}
	response, err := client.Do(request)
	if err != nil {
		if withURL, ok := errors.AsType[*url.Error](err); ok {
			err = withURL.Err // the URL may hold a secret
		}
		return nil, fmt.Errorf("post: %w", err)
	}
	defer response.Body.Close()
	answer, _ := io.ReadAll(response.Body) // The status decides, also if the body is too long or breaks off.
	return nil, checkResponse(response, answer)
}

// idempotencyKey identifies a change by its target and by the time of the previous change. Neither depends on the revision or on the
// agent's memory, so every attempt at one change has the same key. If the same target is due again later, the time differs, and so does the
// key.
func idempotencyKey(r *tidemarkv1.Recommendation) string {
	t, since := r.GetTarget(), r.GetLastChange().GetChangeTime().AsTime().UnixMicro()
	if !movesChangeTime(r) {
		// The time of the last change will stay the same, so the revision takes its place. A receiver would otherwise take tomorrow's
		// change to the same size for a repetition of today's.
		since = r.GetRevision()
	}
	key := fmt.Sprintf("%s@%d/%d-%d-%d", r.GetService(), since, t.GetCpuMillis(), t.GetMemoryBytes(), targetReplicas(r))
	if model.CPULimitChange(r) != 0 {
		key += fmt.Sprintf("-%d", r.GetTargetLimits().GetCpuMillis())
	}
	for _, g := range r.GetGroups() {
		key += fmt.Sprintf("+%d@%d", g.GetTarget().GetReplicas(), g.GetChangeTime().AsTime().UnixMicro())
	}
	return key
}

// movesChangeTime reports whether applying a recommendation will update a time that idempotencyKey uses. It will not for temporary CPU and
// for routine changes, in which a request only follows the usage: neither counts as the service's last change. Nor will it for a resize of
// a group, which is a further set of replicas beside the service. A group's time changes only with its number of replicas.
func movesChangeTime(r *tidemarkv1.Recommendation) bool {
	followsLoad := func(a *tidemarkv1.Adjustment) bool { return a.GetTemporary() || a.GetCause() == reason.Routine }
	isResized := func(g *tidemarkv1.Group) bool {
		return model.ChangesGroup(g) && g.GetCurrent().GetReplicas() == g.GetTarget().GetReplicas()
	}
	return !slices.ContainsFunc(r.GetAdjustments(), followsLoad) && !slices.ContainsFunc(r.GetGroups(), isResized)
}

// checkResponse returns an error that says what comes next, unless the recommendation was applied.
func checkResponse(response *http.Response, answer []byte) error {
	if response.StatusCode/100 == 2 {
		return nil
	}
	err := &Error{Err: fmt.Errorf("post: the server returned %s: %.200q", response.Status, answer)}
	delay := retryAfter(response.Header)
	switch code := response.StatusCode; {
	case code == http.StatusConflict && delay > 0:
		err.Outcome, err.RetryAfter = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, delay
	case code == http.StatusConflict, code == http.StatusUnprocessableEntity:
		err.Outcome = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED
	default:
		err.RetryAfter = delay
	}
	return err
}

// retryAfter returns the delay in a Retry-After header, which has seconds or a date, and at most a day. It is 0 only without that header.
func retryAfter(header http.Header) time.Duration {
	const longest = 24 * time.Hour
	value, delay := header.Get("Retry-After"), laterDelay // laterDelay is the default for a value that cannot be parsed.
	if value == "" {
		return 0
	}
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		delay = time.Duration(seconds) * time.Second
	} else if date, err := http.ParseTime(value); err == nil {
		now, err := http.ParseTime(header.Get("Date")) // The receiver's clock may be ahead of the agent's.
		if err != nil {
			now = time.Now()
		}
		delay = date.Sub(now)
	}
	return min(max(delay, minRetry), longest)
}
