package poolapi

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"unicode/utf8"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file validates a WriteNodesRequest. With that message, a source (a component that reads a cluster) reports the nodes and their pods,
// so that the server can estimate their costs. Pods that differ only in their name form a pod group, which lists the node of each pod as an
// index into the request's nodes.

// The limits of a WriteNodesRequest.
const (
	MaxNotes      = 20
	MaxNoteLength = 1024

	maxNodes       = 20_000
	maxPools       = 500
	maxContainers  = 1_000_000
	maxCPUMillis   = 10_000_000
	maxMemoryBytes = 64 << 40
	maxHourlyCost  = 1e9
)

// ErrInvalid is wrapped by the errors of Check.
var ErrInvalid = errors.New("the nodes are not valid")

// Check returns the first fault of a request. Other messages are validated by rules in their proto file. Those rules would not be enough
// here, because a source may also write this message to ClickHouse directly.
func Check(request *tidemarkv1.WriteNodesRequest) error {
	if err := cmp.Or(checkHeader(request), checkNodes(request.GetNodes()), checkGroups(request)); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return nil
}

func checkHeader(request *tidemarkv1.WriteNodesRequest) error {
	if request.GetSource() == "" {
		return errors.New("source is missing: write the name of the reporting component")
	}
	if len(request.GetNotes()) > MaxNotes {
		return fmt.Errorf("there are more than %d notes", MaxNotes)
	}
	return cmp.Or(checkLength(MaxNoteLength, request.GetNotes()...), checkNames(request.GetCluster(), request.GetSource()))
}

func checkNodes(nodes []*tidemarkv1.Node) error {
	if len(nodes) > maxNodes {
		return fmt.Errorf("there are more than %d nodes", maxNodes)
	}
	names, pools := map[string]bool{}, map[string]bool{}
	for i, node := range nodes {
		if node.GetName() == "" || names[node.GetName()] {
			return fmt.Errorf("nodes[%d] needs a name of its own", i)
		}
		if err := checkNode(node); err != nil {
			return fmt.Errorf("nodes[%d]: %w", i, err)
		}
		names[node.GetName()] = true
		if node.GetLeftOut() == "" {
			pools[node.GetPool()] = true
		}
	}
	if len(pools) > maxPools {
		return fmt.Errorf("there are more than %d pools: give --pool-label a label that the nodes of a pool share", maxPools)
	}
	return nil
}

func checkNode(node *tidemarkv1.Node) error {
	if cost := node.GetHourlyCost(); math.IsNaN(cost) || cost < 0 || cost > maxHourlyCost {
		return fmt.Errorf("hourly_cost %v is not between 0 and %.0f", cost, maxHourlyCost)
	}
	if node.GetPool() == "" && node.GetLeftOut() == "" {
		return errors.New("pool is missing: write the name of the node's pool, or in left_out why it has none")
	}
	if node.GetMaxPods() < 0 {
		return errors.New("max_pods is negative")
	}
	return cmp.Or(checkNames(node.GetName(), node.GetPool(), node.GetZone(), node.GetNodeClass(), node.GetLeftOut(), node.GetPin()),
		checkAmount(node.GetCapacity()), checkAmount(node.GetAllocatable()))
}

func checkGroups(request *tidemarkv1.WriteNodesRequest) error {
	containers := 0
	for i, group := range request.GetPodGroups() {
		if err := checkGroup(group, len(request.GetNodes())); err != nil {
			return fmt.Errorf("pod_groups[%d]: %w", i, err)
		}
		containers += len(group.GetNodes()) * max(len(group.GetContainers()), 1)
	}
	if containers > maxContainers {
		return fmt.Errorf("the pods have more than %d containers", maxContainers)
	}
	return nil
}

func checkGroup(group *tidemarkv1.PodGroup, nodes int) error {
	if names := len(group.GetNames()); names > 0 && names != len(group.GetNodes()) {
		return fmt.Errorf("it has %d names for %d pods: write one for each, or none", names, len(group.GetNodes()))
	}
	if other := group.GetOtherPermille(); other < 0 || other > 1000 {
		return fmt.Errorf("other_permille %d is not between 0 and 1000", other)
	}
	for _, node := range group.GetNodes() {
		if node < 0 || int(node) >= nodes {
			return fmt.Errorf("%d is no position among the %d nodes, which count from 0", node, nodes)
		}
	}
	for i, c := range group.GetContainers() {
		if _, isKnown := tidemarkv1.ContainerKind_name[int32(c.GetKind())]; !isKnown {
			return fmt.Errorf("containers[%d]: %d is no ContainerKind", i, c.GetKind())
		}
		if err := cmp.Or(checkNames(c.GetService()), checkAmount(c)); err != nil {
			return fmt.Errorf("containers[%d]: %w", i, err)
		}
	}
	return cmp.Or(checkNames(group.GetNamespace(), group.GetWorkload(), group.GetPin()), checkNames(group.GetNames()...),
		checkAmount(group.GetOverhead()), checkAmount(group.GetRequests()))
}

func checkAmount(a amount) error {
	if r := decodeResources(a); r != cutResources(r) { // cutResources clamps the amounts to the allowed range.
		return fmt.Errorf("%d millicores and %d bytes are out of range: write from 0 to %d and to %d", r.CPUMillis, r.MemoryBytes, maxCPUMillis, maxMemoryBytes)
	}
	return nil
}

func checkNames(names ...string) error { return checkLength(model.MaxNameLength, names...) }

func checkLength(limit int, texts ...string) error {
	for _, text := range texts {
		if utf8.RuneCountInString(text) > limit {
			return fmt.Errorf("%.40q... is longer than %d characters", text, limit)
		}
	}
	return nil
}
