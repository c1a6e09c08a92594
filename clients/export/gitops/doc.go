// Package gitops finds out what a Git repository deploys. It renders the repository in memory, as Kustomize, Flux and Argo CD would, and
// can do that again with some files replaced, which shows what an edit would change.
//
// A repository is not trusted. Rendering runs none of its programs, uses no network, and reads only what Git tracks. A chart in the
// repository is rendered. For any other chart, the release represents its objects, and has the values that the chart would get.
//
// The package uses these words. A "root" is one deployment of a directory or a file. A "deployer" is an object that deploys a root, such as
// an Application of Argo CD or a Kustomization of Flux. A "start" is a root that no deployer of the repository deploys. A "tree" is decoded
// YAML, and an "amount" is a request or a limit of CPU or memory.
//
//	worktree.go        reading the files that Git tracks; git.go and index.go say which those are
//	repository.go      which of them may have objects, and which may be written to
//	render.go          the objects of each root; starts.go finds the roots that no object deploys
//	stage.go           a copy of a kustomization that is safe to build; stagepatches.go and stagecharts.go add to it
//	gaps.go            patches for objects that are not in the repository
//	kustomize.go       building that copy
//	flux.go, argo.go   the objects that deploy a directory; applicationset.go and clusters.go make Applications
//	indirect.go        charts from elsewhere and generators that make such objects
//	helm.go            releases and their values; chart.go lists the files of a chart
//	helmfile.go        the releases of Helmfile; assumed.go has those that nothing in the repository installs
//	problem.go         what cannot be rendered, and which files that may include
//	reach.go           which roots count as deployed; doubts.go says why a deployer may not apply an edit
//	sourceignore.go    the files that a source of Flux leaves out
//	scripts.go         the charts that scripts install, and the files that they write
//	save.go            replacing files, all or none
//
// This package is not part of Tidemark's stable API, and may change in any release.
package gitops
