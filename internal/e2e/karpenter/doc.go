// Package karpenter runs Tidemark's chart beside the real Karpenter, and judges it by what happens to the workloads.
//
// All cases run at once on one control plane, each in a NodePool and a namespace of its own. A case that fails prints its story. The
// folder build/karpenter has the output of Karpenter and of Tidemark's pods, and in story.log the stories of all cases as they happen.
//
//	make test-karpenter ARGS="-run /boost"
//	make test-karpenter ARGS="-run /sequence -seed 20 -sequences 8"
//
// A seed fixes the workloads and the events of a sequence, but not what Karpenter and the scheduler make of them.
package karpenter
