package main

import (
	"net/http"
	"path/filepath"
	"strings"
)

const (
	kubeStateRecording = "sources/prometheus/testdata/kube-state-metrics.prom.gz"
	// recordedWorkload is a StatefulSet whose pod runs again after an OOM kill.
	recordedWorkload = "child"
)

// kubeState plays kube-state-metrics for the pods, StatefulSets and nodes of a fleet.
type kubeState []stateFamily

type stateFamily struct {
	comments  string
	series    []stateSeries
	pods      []*pod // A workload or a node is represented by its first pod.
	needsKill bool
}

type stateSeries struct {
	pattern pattern
	value   func(*pod) float64
}

var stateLabels = map[string]string{
	"namespace": "$namespace$", "pod": "$pod$", "uid": "$uid$", "node": "$node$",
	"statefulset": "$workload$", "owner_name": "$workload$", "created_by_name": "$workload$", "revision": "$workload$-" + revisionHash,
	"container": containerName, "container_id": "containerd://$container$", "image": image, "image_spec": image,
}

func newKubeState(repository string, f *fleet) (kubeState, error) {
	recording, err := readRecording(filepath.Join(repository, kubeStateRecording))
	if err != nil {
		return nil, err
	}
	var workloads, nodes []*pod
	for _, w := range f.workloads {
		workloads = append(workloads, w.pods[0])
	}
	for _, pods := range f.nodes {
		nodes = append(nodes, pods[0])
	}
	var state kubeState
	for _, recorded := range recording {
		family := stateFamily{comments: recorded.comments, needsKill: strings.Contains(recorded.name, "_last_terminated_")}
		add := func(s recordedSeries, pods []*pod) {
			family.pods, family.series = pods, append(family.series, stateSeries{s.with(stateLabels).pattern(), stateValue(recorded.name, s)})
		}
		for _, s := range recorded.series {
			switch {
			case s.label("pod") == recordedWorkload+"-0":
				add(s, f.pods)
				if recorded.name == "kube_pod_container_resource_limits" { // The recorded pod has no CPU limit.
					add(s.with(map[string]string{"resource": "cpu", "unit": "core"}), f.pods)
				}
			case s.label("statefulset") == recordedWorkload:
				add(s, workloads)
			case strings.HasPrefix(recorded.name, "kube_node_"):
				add(s, nodes)
			}
		}
		state = append(state, family)
	}
	return state, nil
}

// stateValue returns how the value of a series is made.
func stateValue(metric string, s recordedSeries) func(*pod) float64 {
	containers := 1.0
	if strings.HasPrefix(metric, "kube_node_") {
		containers = nodeCapacity
	}
	value := s.value
	switch {
	case metric == "kube_pod_container_status_restarts_total":
		return func(p *pod) float64 { return float64(p.restarts()) }
	case metric == "kube_pod_container_state_started", metric == "kube_pod_container_status_last_terminated_timestamp":
		return func(p *pod) float64 { return float64(p.started().Unix()) }
	case strings.HasSuffix(metric, "_created"), strings.HasSuffix(metric, "_time"):
		value = float64(fleetStart.Unix())
	case strings.Contains(metric, "_replicas"):
		value = replicas
	case s.label("resource") == "cpu":
		value = containers * cpuCores
	case s.label("resource") == "memory":
		value = containers * memoryBytes
	case s.label("qos_class") == "Guaranteed":
		value = 1
	case s.label("qos_class") != "":
		value = 0
	}
	return func(*pod) float64 { return value }
}

// ServeHTTP answers without compression, as the real one does by default.
func (k kubeState) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", scrapeType)
	_, _ = w.Write(k.appendScrape(nil))
}

func (k kubeState) appendScrape(text []byte) []byte {
	for _, family := range k {
		text = append(text, family.comments...)
		for _, p := range family.pods {
			if family.needsKill && p.restarts() == 0 {
				continue
			}
			for _, s := range family.series {
				text = append(s.pattern.appendSample(text, p, s.value(p)), '\n')
			}
		}
	}
	return text
}
