package export

import (
	"context"
	"fmt"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/tidemark-project/tidemark/clients/export/manifest"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
)

// This file has the exports that only print sizes, as Kustomize patches or as Helm values. They need no repository. A service is one
// container of a workload. Its change is "due" if it reaches --min-change. With --check (e.Check), an export fails if a change is due, and
// with --all (e.All) it also prints the sizes that stay as they are.

// PrintPatches prints a Kustomize patch for each object that should change.
func (e *Export) PrintPatches(ctx context.Context, server Server) error {
	s, err := e.selectServices(ctx, server)
	if err != nil {
		return err
	}
	e.noteDeepCuts(s.Chosen)
	if err := e.checkOnePlace(s.Chosen); err != nil {
		return err
	}
	kustomize := manifest.Kustomize{Operators: e.Operators, OmitNamespace: e.OmitNamespace, AllReplicas: e.All}
	documents, leftOut := kustomize.Patches(s.Chosen)
	for _, sentence := range leftOut {
		e.note("%s", sentence)
	}
	s.leftOut = len(leftOut)
	return e.print(s, documents)
}

// PrintValues prints the resources for the values of a Helm chart, for each service that should change.
func (e *Export) PrintValues(ctx context.Context, server Server) error {
	s, err := e.selectServices(ctx, server)
	if err != nil {
		return err
	}
	e.noteDeepCuts(s.Chosen)
	return e.print(s, manifest.Values(s.Chosen))
}

// print prints the documents, and returns the error with which the export ends, or nil.
func (e *Export) print(s *selection, documents []manifest.Document) error {
	if err := manifest.Print(e.Stdout, documents); err != nil {
		return err
	}
	if s.due > 0 && e.Check {
		return fmt.Errorf("a change is due for %s of the services", phrase.Number(s.due))
	}
	// Under --all the output should have every size, so say if some services cannot be expressed as a patch.
	if e.All && s.leftOut > 0 {
		e.note("No patch has the size of %s of the services: put that into their manifests yourself.", phrase.Number(s.leftOut))
	} else if s.due == 0 && len(s.withoutRequests) == 0 {
		e.note("No change is due.")
	}
	return e.checkRequests(s.withoutRequests)
}

// noteDeepCuts warns about the services whose CPU or memory limit falls by more than half. Such a limit may be too low for startup.
func (e *Export) noteDeepCuts(entries []manifest.Entry) {
	var services []string
	for _, entry := range entries {
		if len(entry.DeepCuts()) > 0 {
			services = append(services, entry.GetService())
		}
	}
	e.noteServices("A limit of %s falls by more than half. Check that it is enough for a start, or take smaller steps with max_change.", services)
}

// checkOnePlace returns an error if the workloads are in several clusters, because a patch does not say which cluster it is for. Under
// --no-namespace a patch names no namespace either, so the workloads must then be in one namespace too.
func (e *Export) checkOnePlace(entries []manifest.Entry) error {
	clusters, namespaces := sets.New[string](), sets.New[string]()
	for _, entry := range entries {
		if w := entry.GetWorkload(); w != nil {
			clusters.Insert(w.GetCluster())
			namespaces.Insert(w.GetNamespace())
		}
	}
	if len(clusters) > 1 {
		return fmt.Errorf("the services are in the clusters %q: choose one with --cluster or by a pattern", sets.List(clusters))
	}
	if e.OmitNamespace && len(namespaces) > 1 {
		return fmt.Errorf("--no-namespace needs services of one namespace, but they are in %q: choose one with --namespace", sets.List(namespaces))
	}
	return nil
}
