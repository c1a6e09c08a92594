package export

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"

	"google.golang.org/grpc"

	"github.com/tidemark-project/tidemark/clients/export/manifest"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// Server is what an export reads. A *tidemark.Client is one.
type Server interface {
	Recommendations(context.Context, *tidemarkv1.Filter) iter.Seq2[*tidemarkv1.Recommendation, error]
	GetHistory(context.Context, *tidemarkv1.GetHistoryRequest, ...grpc.CallOption) (*tidemarkv1.GetHistoryResponse, error)
}

// Export brings the recommended sizes of some services into Git. Its methods print them as patches or Helm values, or write them into a
// repository. A service is one container of one workload.
//
// A change is "due" if it reaches MinChangePercent. With Check, the methods return an error if they find anything to do.
type Export struct {
	// These select services, each with its sidecars. Without them, all are selected.
	Services   []string // names or patterns
	Selector   string   // of labels
	Namespaces []string
	Cluster    string

	MinChangePercent float64          // a smaller change is not due
	All              bool             // also export the sizes that stay as they are
	Check            bool             // fail if a change is due, and change no file
	OmitNamespace    bool             // from patches
	Operators        []*operator.Kind // the custom resources of operators, beyond those that are built in

	Stdout io.Writer // for the result
	Stderr io.Writer // for notes on what is left out
}

// selection is the result of an export's first step: the services to export, and what is left out.
type selection struct {
	manifest.Services
	due             int      // how many of the chosen services change
	leftOut         int      // how many of the chosen services cannot be changed by a patch
	withoutRequests []string // the services whose missing requests are left out
	withheld        int      // how many services have a change that the policy or doubtful data forbid

	// These are left out because several workloads have their name, or because their evaluation is pending or has failed.
	colliding, unevaluated []*tidemarkv1.Recommendation
}

// selectServices reads the selected services, and chooses those to export. It prints a note about each change that is left out.
func (e *Export) selectServices(ctx context.Context, server Server) (*selection, error) {
	recommendations, err := e.read(ctx, server)
	if err != nil {
		return nil, err
	}
	s := &selection{}
	recommendations, err = e.usable(s, recommendations)
	if err != nil {
		return nil, err
	}
	if note := report.DescribeUnknownSettings(recommendations); note != "" {
		e.note("%s", note)
	}
	e.noteAdvice(recommendations)
	s.Selected = manifest.NewEntries(recommendations)
	s.Chosen, s.due = e.choose(s.Selected)
	e.noteOutOfScope(s.Chosen)
	s.withoutRequests, s.withheld = e.noteWithheld(recommendations)
	return s, nil
}

// read returns the recommendations of the selected services. It fails if there is none, because a misspelled name would otherwise pass
// every check.
func (e *Export) read(ctx context.Context, server Server) (selected []*tidemarkv1.Recommendation, err error) {
	for r, err := range server.Recommendations(ctx, &tidemarkv1.Filter{Services: e.Services, LabelSelector: e.Selector, AllContainers: true}) {
		if err != nil {
			return nil, err
		}
		if model.IsPool(r.GetLabels()) {
			// This is only the part of a DaemonSet in one node pool. The DaemonSet has one template, which gets the size for all its pods.
			continue
		}
		if report.IsInNamespaces(r, e.Namespaces) && (e.Cluster == "" || e.Cluster == r.GetWorkload().GetCluster()) {
			selected = append(selected, r)
		}
	}
	if len(selected) == 0 {
		return nil, errors.New("no services match: tidemark list or tidemark scan shows which there are")
	}
	return selected, nil
}

// usable returns the services whose size can be exported. It records the others in the selection, and prints their names.
//
// A service without an evaluation is an error under two flags. --check would otherwise pass without having judged the service, and --all
// would print a file that lacks the size from the service's last export.
func (e *Export) usable(s *selection, all []*tidemarkv1.Recommendation) (usable []*tidemarkv1.Recommendation, err error) {
	var colliding, unevaluated []string
	for _, r := range all {
		switch {
		case model.HasReason(r, reason.NameCollision):
			colliding, s.colliding = append(colliding, r.GetService()), append(s.colliding, r)
		case r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING,
			r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_FAILED:
			unevaluated, s.unevaluated = append(unevaluated, r.GetService()), append(s.unevaluated, r)
		default:
			usable = append(usable, r)
		}
	}
	e.noteServices("Left out for a name collision, which tidemark explain describes: %s.", colliding)
	if len(unevaluated) > 0 && (e.Check || e.All) {
		return nil, fmt.Errorf("the evaluation of %s is pending or has failed: see tidemark list --state Learning,Failed", phrase.List(unevaluated, 3))
	}
	e.noteServices("Left out, as the evaluation is pending or has failed: %s.", unevaluated)
	return usable, nil
}

// choose returns the entries to print, and how many of them change. Under --all, a service whose change is below --min-change is printed
// with its current size.
func (e *Export) choose(entries []manifest.Entry) (chosen []manifest.Entry, due int) {
	for _, entry := range entries {
		switch change := entry.Change(); {
		case change > 0 && 100*change >= e.MinChangePercent:
			chosen, due = append(chosen, entry), due+1
		case e.All:
			chosen = append(chosen, entry.Unchanged())
		}
	}
	return chosen, due
}

// noteOutOfScope warns about the services whose workload is outside the namespaces or the cluster of the token that has reported them.
// Agents skip those, because one team could otherwise have the workload of another team resized by reporting false usage for it.
func (e *Export) noteOutOfScope(entries []manifest.Entry) {
	var services []string
	for _, entry := range entries {
		if entry.GetLabels()[model.LabelOutOfScope] != "" {
			services = append(services, entry.GetService())
		}
	}
	e.noteServices("The token that reports %s does not cover its namespace or cluster. Check that the workload belongs to that tenant.", services)
}

// noteWithheld names and counts the services of which a recommended change is left out, and returns those that lack a request.
func (e *Export) noteWithheld(all []*tidemarkv1.Recommendation) (withoutRequests []string, count int) {
	var others []string
	for _, r := range all {
		if model.HasReason(r, reason.NoRequest) && !model.HasReason(r, reason.Off) {
			withoutRequests = append(withoutRequests, r.GetService())
		} else if len(r.GetWithheld()) > 0 {
			others = append(others, r.GetService())
		}
	}
	e.noteServices("The missing requests of %s are left out. To export them, write set_missing_requests: true in the policy.", withoutRequests)
	e.noteServices("A change of %s is left out, as the policy or doubtful data forbid it. tidemark explain or scan --explain says why.", others)
	return withoutRequests, len(withoutRequests) + len(others)
}

// checkRequests fails a check for missing requests, which would otherwise pass although the services need a change.
func (e *Export) checkRequests(withoutRequests []string) error {
	if e.Check && len(withoutRequests) > 0 {
		return fmt.Errorf("a request is missing for %s of the services", phrase.Number(len(withoutRequests)))
	}
	return nil
}

func (e *Export) note(format string, args ...any) { printable.Line(e.Stderr, format, args...) }

// noteServices prints a note that names a few of some services, unless there is none.
func (e *Export) noteServices(format string, services []string) {
	if len(services) > 0 {
		e.note(format, phrase.List(services, 3))
	}
}
