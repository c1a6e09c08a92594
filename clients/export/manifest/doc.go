// Package manifest turns recommendations into what belongs in Git: Kustomize patches, resources for Helm values, or edits of the files
// that are there.
//
// An edit stands only if it changes one container of one workload to the intended amounts, and nothing else that the repository deploys.
// [Placer.Place] gets there in these steps, on renderings from the package gitops:
//
//	match.go     finds the rendered object that is the workload; environment.go chooses among several
//	values.go    finds the block in the values of a chart that is not in the repository
//	amounts.go   says whether a block has the amounts of the service
//	settings.go  keeps the memory that an engine's setting in that object needs
//	update.go    says which amounts of the object have to change
//	trace.go     renders with a token in place of each amount, which shows where it is written, and what else it reaches
//	plan.go      chooses the edits; obstacle.go says why there are none, and what to do about that
//	charts.go    keeps them out of a chart's defaults, and finds their place in the values of the release
//	doubt.go     drops those that the deployer may not apply, or whose rendering the cluster does not confirm
//	proof.go     renders with the edits, and drops those that change too little or too much; blame.go finds out which do
//
// A marker (markers.go, markedamounts.go) is the owner's word on where a size belongs, and takes the place of the match and the proof. The text for the
// pull request is in text.go, summary.go and leftout.go.
package manifest
