package external

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// AskJSON returns a function that asks with GET ADDRESS?service=prod/orders. The answer is an object such as
// {"cpu": "1500m", "memory": "4Gi", "replicas": 3, "message": "Black Friday"}; what it leaves out stays as it is.
func AskJSON(address *url.URL) func(context.Context, string) (recommender.Advice, error) {
	return func(ctx context.Context, service string) (recommender.Advice, error) {
		var answer struct {
			CPU, Memory, Message string
			Replicas             int64
		}
		if err := getJSON(ctx, address, url.Values{"service": {service}}, `like {"cpu": "2", "memory": "8Gi", "replicas": 3}`, &answer); err != nil {
			return recommender.Advice{}, err
		}
		advised := size.Size{Replicas: answer.Replicas}
		var err error
		if answer.CPU != "" {
			if advised.CPUMillis, err = size.ParseCPU(answer.CPU); err != nil {
				return recommender.Advice{}, err
			}
		}
		if answer.Memory != "" {
			if advised.MemoryBytes, err = size.ParseMemory(answer.Memory); err != nil {
				return recommender.Advice{}, err
			}
		}
		return newAdvice(advised, answer.Message)
	}
}

// AskTiDB returns a function that asks as the TiDB operator asks its external autoscaler. The component is the end of the
// service's name, as the operator names its StatefulSets: "prod/orders-tikv" is the TiKV of the cluster orders.
func AskTiDB(address *url.URL) func(context.Context, string) (recommender.Advice, error) {
	type cluster struct{ Name, Namespace, Type string }
	return func(ctx context.Context, service string) (recommender.Advice, error) {
		namespace, name, _ := strings.Cut(service, "/")
		dash := strings.LastIndex(name, "-")
		if dash < 0 {
			return recommender.Advice{}, errors.New("the name does not end in a component such as -tidb or -tikv")
		}
		asked := cluster{Name: name[:dash], Namespace: namespace, Type: name[dash+1:]}
		var answer struct {
			cluster
			RecommendedReplicas int64
		}
		query := url.Values{"name": {asked.Name}, "namespace": {asked.Namespace}, "type": {asked.Type}}
		if err := getJSON(ctx, address, query, "that of a TiDB autoscaler", &answer); err != nil {
			return recommender.Advice{}, err
		}
		if answer.cluster != asked {
			return recommender.Advice{}, fmt.Errorf("the answer is for another component: %+v", answer.cluster)
		}
		return newAdvice(size.Size{Replicas: answer.RecommendedReplicas}, "")
	}
}

// newAdvice returns an error if no service can have the size. 0 replicas do not ask to remove the service.
func newAdvice(advised size.Size, message string) (recommender.Advice, error) {
	if advised == (size.Size{}) {
		return recommender.Advice{}, errors.New("the answer recommends nothing")
	}
	if advised.Replicas < 0 || advised.Replicas > size.MaxReplicas {
		return recommender.Advice{}, fmt.Errorf("the answer has %d replicas: the maximum is %d", advised.Replicas, size.MaxReplicas)
	}
	return recommender.Advice{Time: time.Now(), Size: advised, Message: message}, nil
}

// getJSON adds a query to an address and decodes what it answers. The example says in errors what is expected.
func getJSON(ctx context.Context, address *url.URL, query url.Values, example string, answer any) error {
	values := address.Query()
	maps.Copy(values, query)
	target := *address
	target.RawQuery = values.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return err
	}
	client := http.Client{Timeout: 5 * time.Second}
	response, err := client.Do(request)
	if failure, ok := errors.AsType[*url.Error](err); ok {
		return failure.Err // the URL may hold a key, and every viewer can read the status
	}
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the recommender returned %s", response.Status)
	}
	const longest = 64 << 10
	if err := json.NewDecoder(io.LimitReader(response.Body, longest)).Decode(answer); err != nil {
		return fmt.Errorf("the answer is not %s: %w", example, err)
	}
	return nil
}
