package gitops

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// This file handles the generator "clusters" of an ApplicationSet. Only Argo CD knows its clusters, but the repository often suggests them.
// If the template has the path envs/{{name}}, and the directories envs/prod and envs/test exist, then there may be clusters named prod and
// test. The same works for a label of the cluster.
//
// A generator gives sets of parameters, and each set makes one Application from the template. In this example, the sets come about as
// follows:
//
//  1. clusterParameters returns a single set, which has no name and is marked with the key anyCluster.
//  2. discover passes each path of the template to bind, which finds the directories that fit. The result is three sets: prod, test, and
//     the marked one, which now stands for all other clusters.
//
// The file also has the generator "merge", whose overrides may name further clusters, and dropSecondListings, which runs after rendering.

// anyCluster is a key that marks a set of template parameters as standing for any number of unknown clusters, and not for a named one.
const anyCluster = "any cluster"

func (p parameters) isForAnyCluster() bool { return p[anyCluster] != "" }

// withName returns the parameters for the cluster of one name.
func (p parameters) withName(name string) parameters {
	named := maps.Clone(p)
	named["name"], named["nameNormalized"] = name, name
	delete(named, anyCluster)
	return named
}

// clusterParameters returns the parameters that all clusters of a generator share: the labels that it selects, and its values.
func clusterParameters(spec map[string]any) parameters {
	return parameters{anyCluster: "true"}.with("metadata.labels", Get(spec, "selector", "matchLabels")).with("values", spec["values"])
}

var (
	clusterName  = regexp.MustCompile(`^\{\{-?\s*\.?name(Normalized)?\s*-?\}\}$`)
	clusterLabel = regexp.MustCompile(`\bmetadata\.(labels|annotations)\b`)
)

// discover returns a set of parameters for each cluster that the existing paths suggest. pathsFor returns the paths of the template for
// some parameters. The given parameters come last in the result, and represent all other clusters.
func (x *expansion) discover(given parameters, pathsFor func(parameters) []string) []parameters {
	// Go through the template's paths in turn. Each path may split every set found so far into one set for each directory that fits.
	all := []parameters{given}
	for i := range pathsFor(given) {
		var next []parameters
		for _, values := range all {
			if paths := pathsFor(values); i < len(paths) && given.isForAnyCluster() {
				next = append(next, x.bind(values, paths[i])...)
			}
			next = x.limit(append(next, values))
		}
		all = next
	}
	return all
}

// bind returns a set of parameters for each existing path that fits a template such as envs/{{name}}. In each set, the placeholders have
// the values that give that path.
func (x *expansion) bind(given parameters, template string) (all []parameters) {
	template = path.Clean(strings.TrimLeft(template, "/"))
	uses := placeholders.FindAllString(template, -1)
	isOther := func(use string) bool { return !clusterName.MatchString(use) && !clusterLabel.MatchString(use) }
	if len(uses) == 0 || slices.ContainsFunc(uses, isOther) {
		return nil
	}
	// Turn envs/{{name}} into ^envs/([^/]+)$. A zero byte marks each placeholder while the rest is quoted.
	quoted := regexp.QuoteMeta(placeholders.ReplaceAllString(template, "\x00"))
	pattern, err := regexp.Compile("^" + strings.NewReplacer("\x00", "([^/]+)", `\*`, "[^/]*").Replace(quoted) + "$")
	if err != nil {
		return nil
	}
	seen := map[string]bool{}
	for _, name := range x.repository.matchesOf(template) {
		match := pattern.FindStringSubmatch(name)
		if len(match) != len(uses)+1 || seen[path.Join(match[1:]...)] {
			continue
		}
		seen[path.Join(match[1:]...)] = true
		if slices.Contains(commonNames, match[1]) {
			continue // A name such as base or common is what the clusters share, and not one of them.
		}
		values := maps.Clone(given)
		for i, use := range uses {
			values[use] = match[i+1]
			if clusterName.MatchString(use) {
				values = values.withName(match[i+1])
			}
		}
		all = append(all, values)
	}
	return all
}

// merge implements the generator "merge". A set of parameters from a later generator overrides those sets of the first generator that have
// the same values for all merge keys.
func (x *expansion) merge(generators []any, keys []string) []parameters {
	all := x.limit(x.generate(Map(generators[0])))
	for _, override := range x.generateAll(generators[1:]) {
		differs := func(values parameters) bool {
			return slices.ContainsFunc(keys, func(key string) bool { return values[key] == "" || values[key] != override[key] })
		}
		isMerged := false
		for _, values := range all {
			if !differs(values) {
				maps.Copy(values, override)
				isMerged = true
			}
		}
		if !isMerged {
			all = x.limit(append(all, splitOff(all, override, keys)...))
		}
	}
	return all
}

// splitOff handles an override of the generator "merge" that matches no known parameters. It may still be for one of the clusters that only
// Argo CD knows, so splitOff returns further parameters for such clusters, with the override applied.
func splitOff(all []parameters, override parameters, keys []string) (split []parameters) {
	for _, values := range all {
		if !values.isForAnyCluster() && !override.isForAnyCluster() {
			continue
		}
		values = maps.Clone(values)
		maps.Copy(values, override)
		// If the override is matched by the cluster's address or name, it is for one cluster only.
		for _, key := range []string{"server", "nameNormalized", "name"} {
			if slices.Contains(keys, key) && values[key] != "" {
				values = values.withName(values[key])
				break
			}
		}
		split = append(split, values)
	}
	return split
}

// dropSecondListings removes the duplicates of an object that several ApplicationSets deploy to the same cluster. Suppose that two
// installations of Argo CD share a list of clusters, and both deploy envs/prod to the cluster prod. Each object is then rendered twice, but
// exists only once. Two clusters of one name are taken to be the same only if the directory has that name too.
//
// A Root is one deployment of a directory, here by one Application. Roots that render the same input share their output, so the output and
// an index into it identify an object.
func (r *Rendering) dropSecondListings() {
	type listing struct {
		output             *output
		cluster, namespace string
		index              int
	}
	first := map[listing]*Root{}
	r.Objects = slices.DeleteFunc(r.Objects, func(o *Object) bool {
		root := o.Root
		if root.Deployer == nil || root.Deployer.Kind != "ApplicationSet" {
			return false
		}
		if root.Cluster == "in-cluster" || path.Base(root.Path) != root.Cluster {
			return false // The name may mean another cluster to each installation.
		}
		key := listing{root.output, root.Cluster, o.Namespace, o.index}
		if first[key] == nil {
			first[key] = root
		}
		return first[key] != root
	})
}
