// Package manifest turns recommendations into what belongs in Git: Kustomize patches, resources for Helm values, or edits of the files
// that are there.
//
// A "service" is one container of one workload, with all its replicas, and a recommendation says which size it should have.
//
// The package also uses these words. An "amount" is one request or limit of CPU or memory. A "block" is a YAML map with requests and
// limits, such as the field resources of a container. A "rendering" is the set of objects that the repository deploys, as the package
// gitops computes it. A "root" is one deployment of a directory or a file, and a "deployer" is the object of Flux or Argo CD that deploys
// a root.
//
// An edit is kept only if it gives one container of one workload the intended amounts, and changes nothing else that the repository
// deploys. [Placer.Place] finds such edits in these steps:
//
//	match.go        finds the rendered object that is the workload; environment.go chooses among several
//	values.go       finds the block in the values of a chart that is not in the repository
//	amounts.go      says whether a block has the amounts of the service
//	settings.go     keeps the memory that a setting in that object needs, such as the size of a heap
//	update.go       says which amounts of the object have to change
//	trace.go        renders with a unique number in place of each amount, which shows where it is written, and what else it reaches
//	edits.go        chooses the edits; obstacle.go says why there are none, and what to do about that
//	charts.go       keeps edits out of a chart's defaults, and finds their place in the values of the release
//	doubt.go        drops the edits that the deployer may not apply, or whose rendering the cluster does not confirm
//	proof.go        renders with the edits, and drops those that change too little or too much; sideeffects.go finds out which do
//
// A marker (markers.go, markedamounts.go) is a comment by which the owner says where a size belongs. A marked block is edited without
// the search of match.go and the check of proof.go. The text for the pull request is in text.go, summary.go and leftout.go.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package manifest
