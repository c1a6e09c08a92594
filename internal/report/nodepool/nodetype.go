package nodepool

import (
	"cmp"
	"math"
	"slices"
)

// This file describes the types of node on which the estimate may place pods: those that a pool has, and the usual ones of the large
// clouds. The room of a type is what pods can request of it.

const (
	// defaultMaxPods is the kubelet's default.
	defaultMaxPods = 110
	mostMaxPods    = 1 << 20 // bounds a limit of pods that is absurd
	// mostTypes bounds the present types that are tried as replacements. No cloud has as many shapes.
	mostTypes = 200
	// wholeNode is a whole node in thousandths. That is the unit for everything that a pod takes besides CPU and memory, such as attached
	// volumes and ephemeral storage.
	wholeNode = 1000
)

// The shapes that every large cloud offers.
var (
	usualCores      = []int64{2, 4, 8, 16, 32, 48, 64, 96}
	usualGiBPerCore = []int64{2, 4, 8}
	// usualMaxPods are the limits of EKS by cores, where each pod needs one of the addresses that the machine can have.
	usualMaxPods = map[int64]int64{2: 29, 4: 58, 8: 58, 16: 234, 32: 234, 48: 234}
)

// load is what pods take of a node, or what a node has for them.
type load struct {
	Resources
	pods          int64
	otherPermille int64 // volumes, ephemeral storage and the like, in thousandths of a node
}

func (l load) plus(other load) load {
	return load{l.Resources.plus(other.Resources), l.pods + other.pods, l.otherPermille + other.otherPermille}
}

func (l load) minus(other load) load {
	return load{l.Resources.minus(other.Resources), l.pods - other.pods, l.otherPermille - other.otherPermille}
}

func (l load) fitsIn(room load) bool {
	if l.CPUMillis > room.CPUMillis || l.MemoryBytes > room.MemoryBytes {
		return false
	}
	return l.pods <= room.pods && l.otherPermille <= room.otherPermille
}

// shareOf returns the largest part that the load takes of any resource.
func (l load) shareOf(room load) float64 {
	return max(l.cores()/room.cores(), l.gib()/room.gib(), float64(l.pods)/float64(room.pods), float64(l.otherPermille)/float64(room.otherPermille))
}

// nodeType is a shape of machine. All its amounts are above 0.
type nodeType struct {
	capacity Resources
	room     load    // what is allocatable
	weight   float64 // its price in relation to other types
}

func typeOf(node *Node, prices Prices) nodeType {
	maxPods := min(node.MaxPods, mostMaxPods)
	if maxPods <= 0 {
		maxPods = max(defaultMaxPods, int64(len(node.Pods)))
	}
	// OtherPermille merges several resources into one number. If one pod takes 60 % of the volumes and another 60 % of the storage, both
	// fit, although their sum is 120 %. So the node's room is at least the sum of its present pods.
	var other int64
	for _, pod := range node.Pods {
		other += pod.OtherPermille
	}
	capacity := node.Capacity.bounded()
	return nodeType{capacity: capacity, room: load{node.Allocatable.bounded(), maxPods, max(other, wholeNode)}, weight: prices.weight(capacity)}
}

// enlargedFor returns the type unchanged if the load fits into it. Otherwise it returns a type with just enough room for the load, at the
// price of the next machine that is two, four or more times as large.
func (t nodeType) enlargedFor(need load) nodeType {
	if need.fitsIn(t.room) {
		return t
	}
	t.weight *= math.Exp2(math.Ceil(math.Log2(need.shareOf(t.room))))
	t.room = load{t.room.atLeast(need.Resources), max(t.room.pods, need.pods), max(t.room.otherPermille, need.otherPermille)}
	return t
}

func sortByWeight(types []nodeType) []nodeType {
	slices.SortStableFunc(types, func(a, b nodeType) int { return cmp.Compare(a.weight, b.weight) })
	return types
}

// presentTypes returns the types that a pool has, the cheapest first.
func (p *pricedPool) presentTypes() (types []nodeType) {
	isKnown := map[string]bool{}
	for _, node := range p.nodes {
		if shape := shapeOf(node.nodeType.capacity); !isKnown[shape] && len(types) < mostTypes {
			isKnown[shape] = true
			types = append(types, node.nodeType)
		}
	}
	return sortByWeight(types)
}

// withUsualTypes adds the usual shapes to a pool's present types, up to the cores of the largest present type.
//
// How much room such a new type has for pods is unknown. So that is derived from the cheapest present type with at least as many cores,
// present[i]:
//   - The system reserves as much CPU and memory as on the present type, but at most a quarter of the machine. That is about the most that
//     clouds reserve of a small one.
//   - A new type with fewer cores holds no more pods than the present type, nor than usualMaxPods.
//   - Its room for volumes and the like (otherPermille) shrinks in proportion to its cores.
//
// For example, a present type has 16 cores and 64 GiB, and reserves 3 GiB. A new type with 8 GiB then reserves 2 GiB, and has room for 6.
func withUsualTypes(present []nodeType, prices Prices) []nodeType {
	types := slices.Clone(present)
	for _, cores := range usualCores {
		i := slices.IndexFunc(present, func(t nodeType) bool { return t.capacity.CPUMillis >= 1000*cores })
		if i < 0 {
			break
		}
		reserve := present[i].capacity.minus(present[i].room.Resources).bounded()
		room := present[i].room
		if larger := present[i].capacity.CPUMillis; 1000*cores < larger {
			room.pods = min(room.pods, cmp.Or(usualMaxPods[cores], room.pods))
			room.otherPermille = max(room.otherPermille*1000*cores/larger, 1)
		}
		for _, gibPerCore := range usualGiBPerCore {
			capacity := Resources{1000 * cores, cores * gibPerCore << 30}
			quarter := Resources{capacity.CPUMillis / 4, capacity.MemoryBytes / 4}
			room.Resources = capacity.minus(reserve.atMost(quarter))
			types = append(types, nodeType{capacity: capacity, room: room, weight: prices.weight(capacity)})
		}
	}
	return sortByWeight(types)
}
