package external

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	"github.com/tidemark-project/tidemark/internal/input/textfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	askTimeout     = 5 * time.Second
	maxAnswerBytes = 64 << 10
)

// Endpoint is the HTTP server of an outside recommender, which advises Tidemark on the size of services (containers of workloads). AskJSON
// and AskTiDB speak two different protocols, and either can be used as External.Ask.
type Endpoint struct {
	URL *url.URL
	// Client sends the requests. By default it is http.DefaultClient. If it has a Transport, which may add a login, redirects are
	// followed only on the same server.
	Client *http.Client
}

// AskJSON asks with GET URL?service=prod/orders. The answer is an object such as
// {"cpu": "1500m", "memory": "4Gi", "replicas": 3, "message": "Black Friday"}; what it leaves out stays as it is. Amounts may
// also be numbers of cores and bytes.
//
// A service may be scaled by a group instead, which is a set of extra replicas beside its own. The answer is then the number of replicas
// in the group, such as {"extra_replicas": 2}.
func (e Endpoint) AskJSON(ctx context.Context, service string) (recommender.Advice, error) {
	const example = `{"cpu": "2", "memory": "8Gi", "replicas": 3}`
	var answer struct {
		CPU, Memory, Replicas json.RawMessage
		ExtraReplicas         json.RawMessage `json:"extra_replicas"`
		Message               string
	}
	if err := e.get(ctx, url.Values{"service": {service}}, example, &answer); err != nil {
		return recommender.Advice{}, err
	}
	advised, err := parseSize(answer.CPU, answer.Memory, answer.Replicas)
	if err != nil {
		return recommender.Advice{}, err
	}
	switch hasSize := advised != (size.Size{}); {
	case hasSize && isGiven(answer.ExtraReplicas):
		return recommender.Advice{}, errors.New("the answer has both a size and extra_replicas: a service with groups keeps its size")
	case isGiven(answer.ExtraReplicas):
		return groupAdvice(answer.ExtraReplicas, answer.Message)
	case !hasSize: // That includes "replicas": 0, which is not taken as advice to remove the service.
		return recommender.Advice{}, errors.New("the answer recommends nothing: it should be like " + example)
	default:
		return recommender.Advice{Time: time.Now(), Size: advised, Message: answer.Message}, nil
	}
}

// AskTiDB asks in the format in which the TiDB operator asks its external autoscaler. The component is the end of the service's name,
// because the operator names its StatefulSets so: "prod/orders-tikv" is the TiKV of the cluster orders. The answer is the number of
// replicas in a group, which is a set of extra replicas beside the service's own.
func (e Endpoint) AskTiDB(ctx context.Context, service string) (recommender.Advice, error) {
	const example = `{"name": "orders", "namespace": "prod", "type": "tikv", "recommendedReplicas": 3}`
	type cluster struct{ Name, Namespace, Type string }
	namespace, name, _ := strings.Cut(service, "/")
	name, component, ok := strings.CutLast(name, "-")
	if !ok {
		return recommender.Advice{}, errors.New("the name does not end in a component such as -tidb or -tikv")
	}
	asked := cluster{Name: name, Namespace: namespace, Type: component}
	var answer struct {
		cluster
		RecommendedReplicas json.RawMessage
	}
	query := url.Values{"name": {asked.Name}, "namespace": {asked.Namespace}, "type": {asked.Type}}
	if err := e.get(ctx, query, example, &answer); err != nil {
		return recommender.Advice{}, err
	}
	if answer.cluster != asked {
		return recommender.Advice{}, fmt.Errorf("the answer is for another component: %+v", answer.cluster)
	}
	if !isGiven(answer.RecommendedReplicas) {
		return recommender.Advice{}, errors.New("the answer recommends nothing: it should be like " + example)
	}
	if count, err := strconv.ParseInt(string(answer.RecommendedReplicas), 10, 32); err == nil && count < 0 {
		answer.RecommendedReplicas = json.RawMessage("0") // The TiDB operator treats a negative count as 0 too.
	}
	return groupAdvice(answer.RecommendedReplicas, "")
}

// isGiven reports whether the answer has a value for a field. That includes 0, which removes a group.
func isGiven(value json.RawMessage) bool {
	return len(value) > 0 && string(value) != "null" && strings.Trim(string(value), `" `) != ""
}

// groupAdvice returns the advice that a service's group should have count replicas.
func groupAdvice(count json.RawMessage, message string) (recommender.Advice, error) {
	advised, err := parseSize(nil, nil, count)
	if err != nil {
		return recommender.Advice{}, err
	}
	return recommender.Advice{Time: time.Now(), Size: advised, Message: message, ForGroup: true}, nil
}

// get adds a query to the URL and decodes the answer. The example says in errors what is expected.
func (e Endpoint) get(ctx context.Context, query url.Values, example string, answer any) error {
	values := e.URL.Query()
	maps.Copy(values, query)
	target := *e.URL
	target.RawQuery = values.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return err
	}
	client := *cmp.Or(e.Client, http.DefaultClient)
	client.Transport = httpguard.New(client.Transport, httpguard.Limits{Bytes: maxAnswerBytes, Time: askTimeout, Redirects: httpguard.RedirectsFor(e.URL)})
	response, err := client.Do(request)
	if failure, ok := errors.AsType[*url.Error](err); ok {
		return failure.Err // Leave out the URL. It may hold an API key, and this error is shown to everybody who views the status.
	}
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the recommender returned %s", response.Status)
	}
	err = json.NewDecoder(textfile.Decode(response.Body)).Decode(answer)
	if errors.Is(err, httpguard.ErrTooLarge) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		err = fmt.Errorf("%s is a JSON %s", cmp.Or(strings.ToLower(wrong.Field), "it"), wrong.Value)
	}
	if errors.Is(err, io.EOF) {
		err = errors.New("it is empty")
	}
	if err != nil {
		return fmt.Errorf("the answer is not like %s: %w", example, err)
	}
	return nil
}
