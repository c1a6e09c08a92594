package manifest

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/clients/export/yamledit"
	"github.com/tidemark-project/tidemark/internal/text/quantity"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A marker is a comment by which the owner says where the size of a service is written. It usually marks a block with requests and limits.
// But some charts have a layout of their own. Each amount then gets a marker of its own, and this file edits such amounts:
//
//	memoryRequest: 4Gi # tidemark: shop/cart
//	cores: 2           # tidemark: shop/cart requests.cpu limits.cpu
//
// The key of the first line tells which amount it is. The second marker has to name its amounts, and says that one value sets both.
//
// An amount is one request or limit, and a service is one container of a workload. amountPaths lists the four amounts in this order:
// requests.cpu, requests.memory, limits.cpu, limits.memory.

// namedAmount matches what may follow the service in such a marker.
var namedAmount = regexp.MustCompile(`\b(requests|limits)\.(cpu|memory)\b`)

// amountsMeant returns which requests or limits a marked value stands for. The marker may name them, as in "requests.memory". Otherwise the
// last two keys above the value have to identify exactly one, as memoryRequest does. If they do not, the result is nil.
func amountsMeant(comment string, keys path) (amounts []path) {
	for _, match := range namedAmount.FindAllStringSubmatch(comment, len(amountPaths)) {
		amounts = append(amounts, match[1:])
	}
	if amounts != nil {
		return amounts
	}
	words := wordsOf(keys[max(0, len(keys)-2):]...)
	// Keep the amounts of which both names occur in the keys. Three letters are enough, so that memReq means requests.memory.
	amounts = slices.DeleteFunc(slices.Clone(amountPaths), func(amount path) bool {
		return slices.ContainsFunc(amount, func(name string) bool {
			return !slices.ContainsFunc(words, func(word string) bool { return strings.HasPrefix(word, name[:len("req")]) })
		})
	})
	if len(amounts) != 1 {
		return nil
	}
	return amounts
}

// isAmount reports whether a node is a quantity.
func isAmount(n *yaml.Node) bool {
	_, err := quantity.Parse(n.Value)
	return n.Kind == yaml.ScalarNode && n.Value != "" && err == nil
}

// lacksUnit reports whether a marked value cannot mean bytes or cores, so that the chart must be adding a unit, as in "{{ .memory }}Mi".
// present is the amount in the cluster.
func lacksUnit(text string, r size.Resource, present int64) bool {
	if r == size.Memory {
		parsed, _ := quantity.Parse(text)
		return parsed.Value() < 1<<20
	}
	// A whole number means millicores if, read as cores, it would be at least 10, and at least a hundred times what the container has.
	cores, err := strconv.ParseInt(text, 10, 64)
	return err == nil && cores >= max(10, 100*present/1000)
}

// editSetForAmounts returns the edits that give the marked amounts of a service the size in e, or the obstacle that prevents it.
//
//  1. It builds an ordinary block with all four amounts. A marked amount gets its value from the file. An amount without a marker cannot be
//     edited, so it gets its value from the cluster, and its change is removed from e.
//  2. newUpdate compares that block with e, and returns the values to write, as it does for any other block.
//  3. Each of those writes becomes an edit of the marked value.
//  4. If step 1 has removed a change, the reviewer gets a caution. If no edit is left either, the result is an obstacle.
func editSetForAmounts(marked []marker, e Entry, options updateOptions) (editSet, *obstacle) {
	block := map[string]any{"requests": map[string]any{}, "limits": map[string]any{}} // as if the amounts had the usual layout
	// Below, e loses the changes of unmarked amounts, and wanted keeps them.
	wanted, current := e, e.Unchanged()
	markerOf := map[string]marker{}
	for _, m := range marked {
		for _, amount := range m.amounts {
			markerOf[amount.String()] = m
		}
	}
	for i, amount := range amountPaths {
		// r alternates between CPU and memory. present reads the amount in the cluster, and setNew sets the amount to export.
		r, present, setNew := size.Resource(i%2), current.Requests.Get, e.Requests.Set
		if amount[0] == "limits" {
			present, setNew = current.Limits.Get, e.Limits.Set
		}
		text := r.Format(present(r))
		if m, ok := markerOf[amount.String()]; ok {
			text = m.value.Value
			if lacksUnit(text, r, present(r)) {
				return editSet{}, &obstacle{why: fmt.Sprintf("%s has %.40q, which the chart must give a unit", m, text), remedy: "change it by hand"}
			}
		} else {
			setNew(r, present(r))
		}
		gitops.Map(block, amount[0])[amount[1]] = text
	}
	unmarked := &obstacle{why: "an amount that should change has no marker", remedy: "mark each of its requests and limits, or change that one by hand"}
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if e.Limits.Get(r) > 0 && e.Requests.Get(r) > e.Limits.Get(r) {
			return editSet{}, unmarked // Changing only the marked amount would put the request above the limit.
		}
	}
	u, err := newUpdate(e, map[string]any{"resources": block}, path{"resources"}, options)
	if err != nil {
		return editSet{}, &obstacle{why: err.Error(), remedy: "change it by hand"}
	}
	// One value may be marked for several amounts, such as both the request and the limit. values has what each should become, so that it
	// is edited only once, and only if those amounts agree.
	result, values := editSet{update: u}, map[*yaml.Node]string{}
	for _, amount := range amountPaths {
		m, ok := markerOf[amount.String()]
		if !ok {
			continue
		}
		value := m.value.Value
		if i := slices.IndexFunc(u.writes, func(w write) bool { return slices.Equal(w.path[1:], amount) }); i >= 0 {
			value = u.writes[i].value
		}
		other, isKnown := values[m.value]
		if isKnown && other != value {
			return editSet{}, &obstacle{why: m.String() + " is marked for amounts that should differ", remedy: "give the chart a value for each"}
		}
		values[m.value] = value
		if isKnown || value == m.value.Value {
			continue
		}
		next := edit{m.source, m.mapping, yamledit.Field{Key: m.block[len(m.block)-1], Value: value}}
		if err := m.check(next, true); err != nil {
			return editSet{}, &obstacle{why: fmt.Sprintf("in %s, %v", m.source.path, err), remedy: plainValues}
		}
		result.edits = append(result.edits, next)
	}
	if resourcesOf(e) != resourcesOf(wanted) {
		if len(result.edits) == 0 {
			return editSet{}, unmarked
		}
		u.cautions = append(u.cautions, unmarked.why)
	}
	return result, nil
}
