package manifest

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the beginning of the text for a pull request: what a reviewer needs to decide on a merge.
//
// A Placement is the result of an export, and a Change is what it writes for one service, which is one container of a workload.
// Change.amounts describes the written values of each resource, and is empty for a resource that stays. asText escapes a text for Markdown.

// count returns the first sentence of the text, which counts the changed services and those that are left out. The verb is "changed" or
// "would change".
func (p *Placement) count(verb string) string {
	text := fmt.Sprintf("%s %s in %s, and left out %d", verb, phrase.Count(len(p.Changed), "service"), phrase.Count(len(p.Files), "file"), len(p.LeftOut)+len(p.Kept))
	if p.Unchanged > 0 {
		text += fmt.Sprintf(". The files already have the size of %s", phrase.Count(p.Unchanged, "more service"))
	}
	if p.Withheld > 0 {
		text += ". A policy or doubtful data withhold a change of " + phrase.Count(p.Withheld, "service")
	}
	return asSentence("the export " + text)
}

// summary returns the paragraphs above the table.
func (p *Placement) summary() []string {
	lines := []string{p.describeSums(), "", p.describeRestarts(), ""}
	if slices.ContainsFunc(p.Changed, func(c Change) bool { return c.isUnproven }) {
		lines = append(lines, "An unproven edit rests on a marker, or its chart is not in the repository. Check that this container gets it, and no other.", "")
	}
	return lines
}

// requests returns the request that the files had, and the one that they get. For replicas, it returns their number.
func (c Change) requests(r size.Resource) (from, to int64) {
	from = cmp.Or(c.before.Get(r), c.Unchanged().Requests.Get(r)) // If the files had none, take the request in the cluster.
	if len(c.amounts[r]) == 0 {
		return from, from
	}
	return from, c.Requests.Get(r)
}

func (l LeftOut) requests(r size.Resource) (from, to int64) {
	return l.Unchanged().Requests.Get(r), l.Requests.Get(r)
}

// weightOf returns by how much the requests of all replicas change, in cores, so that the largest changes can be listed first. 8 GiB of
// memory count as one core, because they cost about the same.
func weightOf(requests func(size.Resource) (from, to int64)) (weight float64) {
	fromReplicas, toReplicas := requests(size.Replicas)
	for r, perCore := range [...]float64{size.CPU: 1000, size.Memory: 8 << 30} {
		from, to := requests(size.Resource(r))
		weight += math.Abs(float64(to*max(toReplicas, 1)-from*max(fromReplicas, 1))) / perCore
	}
	return weight
}

// keepsPods reports whether a workload leaves its pods alone when its template changes, until somebody deletes them. tree is its manifest
// or its Helm values, and block is the path of the requests and limits. Every map on that path is checked, as the layout varies.
func keepsPods(tree any, block path) bool {
	for depth := range block {
		above := block[:depth].in(tree)
		if gitops.Text(above, "updateStrategy", "type") == "OnDelete" || gitops.Text(above, "paused") == "true" {
			return true
		}
	}
	return false
}

func (p *Placement) describeSums() string {
	var sums []string
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		var before, after int64
		for _, c := range p.Changed {
			from, to := c.requests(r)
			fromReplicas, toReplicas := c.requests(size.Replicas)
			before, after = before+from*fromReplicas, after+to*toReplicas
		}
		if before == after {
			continue
		}
		sums = append(sums, fmt.Sprintf("from %s to %s of %s", recommender.Amount(r, before), recommender.Amount(r, after), r))
	}
	if len(sums) == 0 {
		return "Over all replicas, the sum of the requests stays the same."
	}
	return "Over all replicas, the changed requests go " + strings.Join(sums, ", and ") + "."
}

// restarts reports whether the change replaces running pods. A job gets its size with its next run.
func (c Change) restarts() bool {
	changesPods := len(c.amounts[size.CPU])+len(c.amounts[size.Memory]) > 0
	return changesPods && !c.keepsPods && c.GetWorkload().GetKind() != "CronJob"
}

func (c Change) hasOneReplica() bool { return c.GetCurrent().GetReplicas() == 1 }

func (p *Placement) describeRestarts() string {
	workloads := map[string]bool{}
	var single []string
	for _, c := range p.Changed {
		workload, _, _ := strings.Cut(c.GetService(), ":") // A sidecar is named like its main container's service, plus ":container".
		if !c.restarts() || workloads[workload] {
			continue
		}
		workloads[workload] = true
		if c.hasOneReplica() {
			single = append(single, workload)
		}
	}
	if len(workloads) == 0 {
		return "Merging restarts no pods."
	}
	text := fmt.Sprintf("**Merging restarts the pods of %s.**", phrase.Count(len(workloads), "workload"))
	if len(single) == 0 {
		return text
	}
	return text + " With only one replica, " + asText(listSome(single)) + " may be unavailable meanwhile."
}

// table returns a row for each change, below the two lines of its head.
func (p *Placement) table() []string {
	lines := []string{"| Service | CPU request | Memory request | Restarts | Check |", "|---|---|---|---|---|"}
	for _, c := range p.Changed {
		restarts := "no"
		switch {
		case c.keepsPods:
			restarts = "not by itself"
		case c.restarts() && c.hasOneReplica():
			restarts = "its only pod"
		case c.restarts():
			restarts = phrase.Count(c.GetCurrent().GetReplicas(), "pod")
		}
		service := strings.ReplaceAll(asText(c.GetService()), "|", `\|`)
		lines = append(lines, fmt.Sprintf("| %s | %s | %s | %s | %s |", service, c.cell(size.CPU), c.cell(size.Memory), restarts, c.checks()))
	}
	return lines
}

func (c Change) cell(r size.Resource) string {
	from, to := c.requests(r)
	if from == to {
		return r.Format(to)
	}
	return r.Format(from) + " → " + r.Format(to)
}

// checks names what a reviewer should look at.
func (c Change) checks() string {
	var checks []string
	if len(c.amounts[size.Replicas]) > 0 {
		checks = append(checks, "replicas "+c.cell(size.Replicas))
	}
	if c.isUnproven {
		checks = append(checks, "unproven")
	}
	if len(c.DeepCuts()) > 0 { // A limit falls by more than half.
		checks = append(checks, "limit under half")
	}
	if len(c.cautions) > len(c.DeepCuts()) { // The cautions include the deep cuts, so there is a further one.
		checks = append(checks, "note")
	}
	return strings.Join(checks, ", ")
}
