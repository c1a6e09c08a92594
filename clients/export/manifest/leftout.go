package manifest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
)

// This file writes the section "Left out" of the text for a pull request: the services whose size was not written, why not, and what the
// owner can do. GitHub limits the length of that text, so the functions are told how many bytes they may use.
//
// A service is one container of a workload. Each LeftOut has a cause, which is a heading that many services share, a sentence why, and a
// remedy, which may come with a snippet of YAML to paste. asText escapes a text for Markdown.

// groupBy groups the items by their keys. The groups are in the order in which their keys first occur.
func groupBy[T any](items []T, keyOf func(T) string) (groups [][]T) {
	places := map[string]int{}
	for _, item := range items {
		key := keyOf(item)
		if _, ok := places[key]; !ok {
			places[key], groups = len(groups), append(groups, nil)
		}
		groups[places[key]] = append(groups[places[key]], item)
	}
	return groups
}

func (l LeftOut) heading() string { return cmp.Or(l.cause, "the size cannot be written") }

// describeLeftOut returns a section for each cause. The causes with few services come first, so that the others can use the bytes that
// those do not need.
func describeLeftOut(all []LeftOut, maxLength int) []string {
	if len(all) == 0 {
		return nil
	}
	lines := []string{"## Left out", ""}
	causes := groupBy(all, LeftOut.heading)
	slices.SortStableFunc(causes, func(a, b []LeftOut) int { return len(a) - len(b) })
	for i, services := range causes {
		lines = append(lines, "### "+strings.TrimSuffix(asSentence(services[0].heading()), "."), "")
		lines = append(lines, describeCause(services, (maxLength-lengthOf(lines))/(len(causes)-i))...)
	}
	return lines
}

// describeCause describes the services with one cause. They are grouped by remedy, and within that by why, so that each sentence is printed
// once: a why, its services, further whys with theirs, and then the remedy. A service whose details do not fit is only named, at the end.
func describeCause(services []LeftOut, maxLength int) (lines []string) {
	var names, rest []string
	for _, left := range services {
		names = append(names, "- "+asText(left.GetService()))
	}
	// Reserve the bytes to name every service, but let the details have at least a quarter.
	forDetails := max(maxLength-lengthOf(names), maxLength/4)
	for _, sameRemedy := range groupBy(services, func(l LeftOut) string { return l.remedy + l.snippet }) {
		remedy, linesBefore := describeRemedy(sameRemedy), len(lines)
		for _, same := range groupBy(sameRemedy, func(l LeftOut) string { return l.why }) {
			why := []string{"- Why not: " + asText(same[0].why) + "."}
			for _, left := range same {
				item := append(slices.Clip(why), "  - "+asText(strings.TrimSuffix(left.GetService()+": "+cmp.Or(left.edit, left.describeChanges()), ": ")))
				if lengthOf(lines)+lengthOf(item)+lengthOf(remedy) > forDetails {
					rest = append(rest, "- "+asText(left.GetService()))
					continue
				}
				lines, why = append(lines, item...), nil // Only the first service that fits is preceded by the why.
			}
		}
		if len(lines) > linesBefore {
			lines = append(lines, remedy...)
		}
	}
	if len(rest) == 0 {
		return lines
	}
	lines = append(lines, "These have the same cause. Export one by its name to see the details:", "")
	return append(lines, cutList(rest, maxLength-lengthOf(lines))...)
}

// describeRemedy says what to do for some services with the same remedy.
func describeRemedy(services []LeftOut) []string {
	remedy, snippet := services[0].remedy, services[0].snippet
	if len(services) == 1 { // A remedy may suggest the comment "# tidemark: SERVICE". Fill in the name if there is only one.
		remedy = strings.ReplaceAll(remedy, anyMarker, "`# tidemark: "+services[0].GetService()+"`")
	}
	if snippet == "" {
		return []string{"- " + asText(asSentence("to do: "+remedy)), ""}
	}
	// A string in the snippet may contain backticks. The fence has to be longer than any run of those, or the code block could end early.
	fence := "```"
	for strings.Contains(snippet, fence) {
		fence += "`"
	}
	lines := []string{"- To do: " + asText(remedy) + ":", "", fence + "yaml"}
	lines = append(lines, strings.Split(strings.TrimSuffix(snippet, "\n"), "\n")...)
	return append(lines, fence, "")
}

// describeProblems returns a note for each cause for which a part of the repository cannot be rendered. The note describes the first part
// with that cause, and lists some of the others.
func describeProblems(problems []gitops.Problem) (notes []string) {
	const mostCauses = 30
	causes := groupBy(problems, func(p gitops.Problem) string { return p.Cause })
	for _, same := range causes[:min(len(causes), mostCauses)] {
		var others []string
		for _, p := range same[1:] {
			others = append(others, p.Subject)
		}
		note := same[0].Message
		if len(others) > 0 {
			note += ". The same holds for " + listSome(others)
		}
		notes = append(notes, note)
	}
	if len(causes) > mostCauses {
		notes = append(notes, fmt.Sprintf("Other parts cannot be rendered for %s.", phrase.Count(len(causes)-mostCauses, "more cause")))
	}
	return notes
}
