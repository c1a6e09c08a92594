package prometheus

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"text/template"
	"time"

	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Workload is what the name of a service is made of.
type Workload struct {
	Cluster   string // the label cluster, if there is one
	Namespace string
	Kind      string // such as statefulset
	Name      string
	Labels    map[string]string // those that kube-state-metrics is told to export
}

// ParseServiceName returns the template of services' names, such as {{.Namespace}}/{{.Name}}. It fails for a workload without a
// label that it uses.
func ParseServiceName(text string) (*template.Template, error) {
	name, err := template.New("service").Parse(text)
	if err != nil {
		return nil, err
	}
	if err := name.Execute(&strings.Builder{}, Workload{}); err != nil {
		return nil, err
	}
	return name.Option("missingkey=error"), nil
}

// workload identifies a workload, pod a pod, and container a container of a pod.
type (
	workload  struct{ cluster, namespace, kind, name string }
	pod       struct{ cluster, namespace, name string }
	container struct {
		pod  pod
		name string
	}
)

func podOf(m model.Metric) pod {
	return pod{string(m["cluster"]), string(m["namespace"]), string(m["pod"])}
}

func containerOf(m model.Metric) container { return container{podOf(m), string(m["container"])} }

// fleet is the services that there are at one time.
type fleet struct {
	services map[string]*service // by name
	pods     map[pod]*service
	starts   map[pod]float64 // Unix time
	requests map[container]size.Size
	inits    map[container]bool // that prepare a pod, or are side-cars
}

// sideCars are containers that tools add to the pods of others. They are a service only where they are alone, as in a gateway.
var sideCars = []string{"cloud-sql-proxy", "consul-dataplane", "daprd", "istio-proxy", "kuma-sidecar", "linkerd-proxy", "vault-agent"}

// service is a workload.
type service struct {
	name      string
	labels    map[string]string
	replicas  int64  // that there are to be; -1 if nobody says
	container string // the one that is the service; the others are side-cars
	running   []pod
}

// readFleet returns the services that there were between two times.
func (p *Prometheus) readFleet(ctx context.Context, from, to time.Time) (*fleet, error) {
	answers, err := p.ask(ctx, fleetQueries, at(to), to.Sub(from)+lookback)
	if err != nil {
		return nil, err
	}
	if len(answers[podOwners]) == 0 && time.Since(to) < queryTimeout {
		return nil, errors.New("Prometheus has no kube_pod_owner with the label pod: let it scrape kube-state-metrics, with honor_labels: true")
	}
	f := &fleet{
		services: map[string]*service{}, pods: map[pod]*service{}, starts: map[pod]float64{},
		requests: map[container]size.Size{}, inits: map[container]bool{},
	}
	byWorkload := map[workload]*service{}
	add := func(w workload) *service {
		if byWorkload[w] == nil {
			byWorkload[w] = &service{replicas: -1, labels: map[string]string{"kind": w.kind}}
		}
		return byWorkload[w]
	}
	owners := map[workload]workload{} // of replica sets
	for _, series := range answers[setOwners] {
		set := ownerOf(series.Metric)
		set.kind, set.name = "replicaset", string(series.Metric["replicaset"])
		owners[set] = ownerOf(series.Metric)
	}
	for _, series := range answers[podOwners] {
		owner := ownerOf(series.Metric)
		if above, ok := owners[owner]; ok {
			owner = above
		}
		switch owner.kind {
		case "", "<none>", "node", "job": // nobody makes it again, or it ends by itself
		default:
			f.pods[podOf(series.Metric)] = add(owner)
		}
	}
	for _, series := range answers[replicas] {
		add(scaledWorkload(series.Metric)).replicas = int64(last(series))
	}
	for _, series := range answers[labels] {
		if service := byWorkload[scaledWorkload(series.Metric)]; service != nil {
			addLabels(service.labels, series.Metric)
		}
	}
	for _, series := range answers[podStarts] {
		f.starts[podOf(series.Metric)] = last(series)
	}
	for _, series := range answers[requests] {
		request := f.requests[containerOf(series.Metric)]
		if series.Metric["resource"] == "cpu" {
			request.CPUMillis = int64(math.Ceil(1000 * last(series)))
		} else {
			request.MemoryBytes = int64(last(series))
		}
		f.requests[containerOf(series.Metric)] = request
	}
	for _, series := range answers[inits] {
		f.inits[containerOf(series.Metric)] = true
	}
	p.name(f, byWorkload)
	return f, nil
}

func ownerOf(m model.Metric) workload {
	return workload{string(m["cluster"]), string(m["namespace"]), strings.ToLower(string(m["owner_kind"])), string(m["owner_name"])}
}

// scaledWorkload returns the workload that a metric of a Deployment, a StatefulSet or a DaemonSet is about.
func scaledWorkload(m model.Metric) workload {
	w := workload{cluster: string(m["cluster"]), namespace: string(m["namespace"])}
	for _, kind := range []string{"deployment", "statefulset", "daemonset"} {
		if name := string(m[model.LabelName(kind)]); name != "" {
			w.kind, w.name = kind, name
		}
	}
	return w
}

// addLabels adds the labels of a workload. Prometheus has changed their names: those of ours are known.
func addLabels(labels map[string]string, m model.Metric) {
	for name, value := range m {
		label, ok := strings.CutPrefix(string(name), "label_")
		if !ok {
			continue
		}
		if ours, ok := strings.CutPrefix(label, "tidemark_dev_"); ok {
			label = "tidemark.dev/" + strings.ReplaceAll(ours, "_", "-")
		}
		labels[label] = string(value)
	}
}

// name gives the services their names. Of several workloads with the same name, always the same one is the service.
func (p *Prometheus) name(f *fleet, services map[workload]*service) {
	order := func(a, b workload) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.cluster, b.cluster), cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
	}
	for _, w := range slices.SortedFunc(maps.Keys(services), order) {
		service := services[w]
		var name strings.Builder
		problem := "two workloads make the same service, and one is left out: give --service-name a template that tells them apart"
		err := p.ServiceName.Execute(&name, Workload{w.cluster, w.namespace, w.kind, w.name, service.labels})
		if err != nil {
			problem = "a workload is left out, as --service-name uses a label that it does not have"
		}
		if err != nil || f.services[name.String()] != nil {
			if !p.leftOut[w] {
				p.Logger.Warn(problem, "cluster", w.cluster, "namespace", w.namespace, "kind", w.kind, "name", w.name)
			}
			p.leftOut[w] = true
			continue
		}
		service.name = name.String()
		f.services[service.name] = service
	}
}

// serviceOf returns the service that a container is, or nil for a side-car.
func (f *fleet) serviceOf(c container) *service {
	service := f.pods[c.pod]
	if service == nil || service.name == "" || service.container != c.name {
		return nil
	}
	return service
}

// chooseContainers finds the container of each service that has or uses the most memory, and the pods in which it runs.
func (f *fleet) chooseContainers(memory model.Matrix, end time.Time) {
	most := map[*service]float64{}
	for _, series := range memory {
		c := containerOf(series.Metric)
		service := f.pods[c.pod]
		if service == nil || f.inits[c] {
			continue
		}
		has := max(last(series), float64(f.requests[c].MemoryBytes))
		if slices.Contains(sideCars, c.name) {
			has = 1
		}
		if has > most[service] || has == most[service] && c.name < service.container {
			most[service], service.container = has, c.name
		}
	}
	for _, series := range memory {
		c := containerOf(series.Metric)
		newest := series.Values[len(series.Values)-1].Timestamp.Time()
		if service := f.serviceOf(c); service != nil && end.Sub(newest) < time.Second {
			service.running = append(service.running, c.pod)
		}
	}
}

// sizes returns what the services have. During a rollout that is what their newest pods have.
func (f *fleet) sizes() []clickhouse.Service {
	var sizes []clickhouse.Service
	for name, service := range f.services {
		if service.replicas == 0 {
			sizes = append(sizes, clickhouse.Service{Name: name, Labels: service.labels})
			continue
		}
		if len(service.running) == 0 { // nothing is known of it
			continue
		}
		newest := slices.MaxFunc(service.running, func(a, b pod) int { return cmp.Compare(f.starts[a], f.starts[b]) })
		has := f.requests[container{newest, service.container}]
		has.Replicas = service.replicas
		if service.replicas < 0 {
			has.Replicas = int64(len(service.running))
		}
		sizes = append(sizes, clickhouse.Service{Name: name, Labels: service.labels, Size: has, Time: time.Unix(int64(f.starts[newest]), 0)})
	}
	return sizes
}

// samples returns what the services use as samples.
func (f *fleet) samples(use map[string]model.Matrix) []clickhouse.Sample {
	var samples []clickhouse.Sample
	for metric, matrix := range use {
		for _, series := range matrix {
			c := containerOf(series.Metric)
			service := f.serviceOf(c)
			if service == nil {
				continue
			}
			for _, point := range series.Values {
				samples = append(samples, clickhouse.Sample{
					Service: service.name, Replica: c.pod.name, Metric: metric, Time: point.Timestamp.Time(), Value: float64(point.Value),
				})
			}
		}
	}
	return samples
}

// slots returns what the services used in each ten minutes. A value is that of the ten minutes before it.
func (f *fleet) slots(use map[string]model.Matrix) map[string][]recommender.Slot {
	slots := map[string]map[int64]*recommender.Slot{}
	for metric, matrix := range use {
		for _, series := range matrix {
			service := f.serviceOf(containerOf(series.Metric))
			if service == nil {
				continue
			}
			if slots[service.name] == nil {
				slots[service.name] = map[int64]*recommender.Slot{}
			}
			for _, point := range series.Values {
				start := point.Timestamp.Time().Add(-recommender.SlotLength).Unix()
				if slots[service.name][start] == nil {
					slots[service.name][start] = &recommender.Slot{Start: start}
				}
				addUse(slots[service.name][start], metric, float64(point.Value))
			}
		}
	}
	usage := map[string][]recommender.Slot{}
	for name, slots := range slots {
		for _, slot := range slots {
			usage[name] = append(usage[name], *slot)
		}
	}
	return usage
}

// addUse adds what one replica used. Values that cannot be are left out, as the view does it with samples.
func addUse(slot *recommender.Slot, metric string, value float64) {
	const mostCores = 10_000
	switch {
	case metric == clickhouse.MetricCPU && value >= 0 && value < mostCores:
		millis := int64(math.Ceil(1000 * value))
		slot.CPUReplicas++
		slot.CPUTotalMillis += millis
		slot.CPUMillis = max(slot.CPUMillis, millis)
	case metric == clickhouse.MetricMemory && value >= 1 && value < float64(size.MaxMemoryBytes):
		slot.MemoryReplicas++
		slot.MemoryBytes = max(slot.MemoryBytes, int64(value))
	case metric == clickhouse.MetricThrottled && value >= 0:
		slot.ThrottlingKnown = true
		slot.ThrottledSeconds = max(slot.ThrottledSeconds, int32(value))
	}
}

func last(series *model.SampleStream) float64 {
	return float64(series.Values[len(series.Values)-1].Value)
}
