package gitops

import (
	"path"
	"slices"
	"strings"
)

// fluxIgnores reports whether a source of Flux, such as a GitRepository, leaves a file out, so that an edit of the file would never reach
// the cluster. The rules come from .sourceignore and from the source's field ignore. They do not affect which files the export reads.
//
// As in .gitignore, the last rule that matches decides. Unlike there, a rule with ! can include a file of an excluded directory.
func fluxIgnores(rules, file string) bool {
	segments := strings.Split(file, "/")
	for _, rule := range slices.Backward(strings.Split(strings.TrimPrefix(rules, "\ufeff"), "\n")) {
		rule = strings.TrimRight(rule, " \r")
		if rule == "" || rule[0] == '#' {
			continue
		}
		if pattern, isNegated := strings.CutPrefix(rule, "!"); coversFile(pattern, segments) {
			return !isNegated
		}
	}
	return false
}

// coversFile reports whether a pattern matches the segments of a file's path, or those of a directory above it.
func coversFile(pattern string, segments []string) bool {
	pattern, isForDirectories := strings.CutSuffix(pattern, "/")
	if isForDirectories {
		segments = segments[:len(segments)-1]
	}
	if !strings.Contains(pattern, "/") {
		pattern = "**/" + pattern
	}
	if strings.HasSuffix(pattern, "/**") {
		pattern += "/*" // dir/** matches what is in the directory, but not dir itself.
	}
	// Match the pattern part by part. ends has each number of leading segments that the parts so far can match, in ascending order. There
	// may be several, because ** matches any number of segments. Segments that remain at the end are below a matching directory.
	ends := []int{0}
	for part := range strings.SplitSeq(strings.TrimPrefix(pattern, "/"), "/") {
		var next []int
		for i := ends[0]; i < len(segments); i++ {
			if part == "**" {
				next = append(next, i)
			} else if matches, _ := path.Match(part, segments[i]); matches && slices.Contains(ends, i) { // A malformed part matches nothing.
				next = append(next, i+1)
			}
		}
		if len(next) == 0 {
			return false
		}
		ends = next
	}
	return true
}
