// Package gitops finds out what a Git repository deploys. It renders the repository in memory, as Kustomize, Flux and Argo CD would, and
// can do that again with some files replaced, which shows what an edit would change.
//
// A repository is not trusted. Rendering runs no program or plugin, uses no network, and reads nothing outside the repository. Charts are
// not rendered: a release stands for its chart, and has the values that the chart would get.
//
//	repository.go      which files there are, and reading them
//	render.go          the objects of each root; starts.go finds the roots that no object deploys
//	stage.go           a copy of a kustomization that is safe to build; stagepatches.go adds its patches
//	gaps.go            patches for objects that are not in the repository
//	kustomize.go       building that copy
//	flux.go, argo.go   the objects that deploy a directory; applicationset.go makes Applications
//	indirect.go        charts and generators that make such objects
//	helm.go            releases and their values
//	problem.go         what cannot be rendered, and which files that may include
//	save.go            replacing files, all or none
package gitops
