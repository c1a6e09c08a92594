// Package export brings recommended sizes into Git. An [Export] decides for which services a change is due, and then prints their sizes
// or writes them into a repository.
//
//	export.go   which services are selected and usable, which changes are due, and what is said about the others
//	print.go    prints Kustomize patches or Helm values
//	write.go    finds the edits of a repository, saves them, and decides whether the export has succeeded
//
// The packages below it do the work on a repository:
//
//	manifest    turns sizes into patches and edits, proves each edit, and writes the text for a pull request
//	gitops      finds out what a repository deploys, by rendering it as Kustomize, Flux, Argo CD and Helmfile would
//	helmchart   renders a Helm chart
//	yamledit    changes values in a YAML file, and keeps every other byte
//
// This package is not part of Tidemark's stable API, and may change in any release.
package export
