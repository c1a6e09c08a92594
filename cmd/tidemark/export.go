package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/alecthomas/kong"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/export/manifest"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/phrase"
	"github.com/tidemark-project/tidemark/internal/printable"
	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/internal/report"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
)

// exportCmd prints sizes for Git.
type exportCmd struct {
	Services  []string `arg:"" optional:"" name:"service" help:"Services or patterns such as 'prod/*', each with its sidecars. By default all services."`
	Selector  string   `short:"l" placeholder:"LABELS" help:"Only services with matching labels: tier=gold, 'tier in (gold, silver)', '!retired'."`
	Cluster   string   `env:"-" config:"-" placeholder:"NAME" help:"Only the workloads of this cluster."`
	Format    string   `env:"-" default:"kustomize" enum:"kustomize,values" help:"What to print: kustomize (strategic merge patches) or values (resources for Helm)."`
	MinChange percent  `placeholder:"PERCENT" help:"Leave services as they are unless a request or a limit should change by at least this much, such as 20%."`
	All       bool     `env:"-" help:"Also print the services that stay as they are. Use it for a file that replaces the last export."`
	Check     bool     `env:"-" help:"Exit with 1 if a change is due. With --write, change no file, and exit with 1 if one would change or a service is left out."`
	Write     string   `env:"-" config:"-" placeholder:"DIR" help:"Change the amounts in the YAML files below this directory, and print the text for a pull request."`
	DryRun    bool     `env:"-" config:"-" help:"With --write, change no file, and print the diff."`

	Environment string   `env:"-" config:"-" placeholder:"NAME" help:"With --write, what the repository calls the cluster: prod for values-prod.yaml or overlays/prod."`
	NoNamespace bool     `env:"-" help:"Leave the namespace out of patches, for manifests that name none."`
	Operator    []string `placeholder:"FILE" help:"Description of an operator that is not built in."`
	scanFlags
	clientFlags
}

// Help implements kong.HelpProvider.
func (*exportCmd) Help() string {
	return `It asks the server, or with --prometheus-url or --prometheus-service it makes a scan. It includes changes that only wait, as under
observe-only or during a cool-down, and leaves out those that the policy forbids or whose data are in doubt. To use the patches, add
their file to kustomization.yaml: "patches: [{path: tidemark.yaml}]".

--write renders the whole Git repository as Helm, Kustomize, Flux and Argo CD would, and makes an edit only if that changes nothing but the
service's container. It names what it leaves out. A comment such as "# tidemark: shop/cart" marks a block that it does not find.`
}

// Run prints a YAML document for each object or service that should change.
func (c *exportCmd) Run(ctx context.Context, command *kong.Context, stdout io.Writer, notes notes) error {
	if err := c.chooseSource(command); err != nil {
		return err
	}
	kustomize := manifest.Kustomize{OmitNamespace: c.NoNamespace, AllReplicas: c.All}
	for _, name := range c.Operator {
		kind, err := operator.Load(name)
		if err != nil {
			return fmt.Errorf("--operator: %w", err)
		}
		kustomize.Operators = append(kustomize.Operators, kind)
	}
	if err := c.checkWriteFlags(command); err != nil {
		return err
	}
	return c.withSource(ctx, notes, func(client *tidemark.Client) error { return c.export(ctx, client, kustomize, stdout, notes) })
}

func (c *exportCmd) export(ctx context.Context, client *tidemark.Client, kustomize manifest.Kustomize, stdout io.Writer, notes notes) error {
	recommendations, err := c.read(ctx, client)
	if err != nil {
		return err
	}
	recommendations, err = c.usable(recommendations, notes)
	if err != nil {
		return err
	}
	if note := report.DescribeUnknownSettings(recommendations); note != "" {
		notes.printf("%s", note)
	}
	selected := manifest.NewEntries(recommendations)
	entries, due := c.choose(selected)
	noteOutOfScope(entries, notes)
	withoutRequests := noteWithheld(recommendations, notes)
	if c.Write != "" {
		services := manifest.Services{Selected: selected, Chosen: entries}
		return cmp.Or(c.write(ctx, client, services, kustomize.Operators, stdout, notes), c.checkRequests(withoutRequests))
	}
	noteDeepCuts(entries, notes)
	documents := manifest.Values(entries)
	if c.Format == "kustomize" {
		if err := c.checkOnePlace(entries); err != nil {
			return err
		}
		var leftOut []string
		documents, leftOut = kustomize.Patches(entries)
		for _, sentence := range leftOut {
			notes.printf("%s", sentence)
		}
	}
	if err := manifest.Print(stdout, documents); err != nil {
		return err
	}
	if due == 0 && len(withoutRequests) == 0 {
		notes.printf("No change is due.")
	} else if due > 0 && c.Check {
		return fmt.Errorf("a change is due for %s of the services", phrase.Number(due))
	}
	return c.checkRequests(withoutRequests)
}

// noteWithheld names the services of which a recommended change is left out, and returns those that lack a request.
func noteWithheld(all []*tidemarkv1.Recommendation, notes notes) (withoutRequests []string) {
	var others []string
	for _, r := range all {
		if model.HasReason(r, reason.NoRequest) && !model.HasReason(r, reason.Off) {
			withoutRequests = append(withoutRequests, r.GetService())
		} else if len(r.GetWithheld()) > 0 {
			others = append(others, r.GetService())
		}
	}
	if len(withoutRequests) > 0 {
		notes.printf("The missing requests of %s are left out. To export them, write set_missing_requests: true in the policy.", phrase.List(withoutRequests, 3))
	}
	if len(others) > 0 {
		notes.printf("A change of %s is left out, as the policy or doubtful data forbid it. tidemark explain or scan --explain says why.", phrase.List(others, 3))
	}
	return withoutRequests
}

func (c *exportCmd) checkRequests(withoutRequests []string) error {
	if c.Check && len(withoutRequests) > 0 {
		return fmt.Errorf("a request is missing for %s of the services", phrase.Number(len(withoutRequests)))
	}
	return nil
}

// chooseSource keeps the URL of Prometheus only if it is on the command line. Elsewhere it is probably meant for a source, and a
// scan would ignore the server's policy and holds.
func (c *exportCmd) chooseSource(command *kong.Context) error {
	given := slices.DeleteFunc([]string{"server", "prometheus-url", "prometheus-service"}, func(flag string) bool { return !isTyped(command, flag) })
	if len(given) > 1 {
		return fmt.Errorf("--%s cannot be combined with --%s: export either asks a server or makes a scan", given[0], given[1])
	}
	if len(given) == 1 && given[0] != "server" {
		return c.chooseCluster(command)
	}
	c.URL = nil
	for _, flag := range command.Flags() {
		if flag.Name == "engine" && c.Write != "" {
			continue // The descriptions also say how to read a manifest.
		}
		if flag.Group != nil && flag.Group.Key == "Prometheus" && isTyped(command, flag.Name) {
			return fmt.Errorf("--%s is only for a scan: add --prometheus-url or --prometheus-service, or leave it out to ask the server", flag.Name)
		}
	}
	return nil
}

// withSource calls use with a client of the server, or of a scan.
func (c *exportCmd) withSource(ctx context.Context, notes notes, use func(*tidemark.Client) error) error {
	if c.URL == nil && c.Service == "" {
		return c.withClient(ctx, use)
	}
	input, err := c.prometheusInput(ctx, true, notes) // A hold may be a label.
	if err != nil {
		return err
	}
	return runScan(ctx, input, server.Config{Policy: c.Policy}, notes, use)
}

// read returns the selected services. That there is none is an error, or a misspelled name would pass every check.
func (c *exportCmd) read(ctx context.Context, client *tidemark.Client) (selected []*tidemarkv1.Recommendation, err error) {
	for r, err := range client.Recommendations(ctx, &tidemarkv1.Filter{Services: c.Services, LabelSelector: c.Selector, AllContainers: true}) {
		if err != nil {
			return nil, err
		}
		if report.IsInNamespaces(r, c.Namespace) && (c.Cluster == "" || c.Cluster == r.GetWorkload().GetCluster()) {
			selected = append(selected, r)
		}
	}
	if len(selected) == 0 {
		return nil, errors.New("no services match: tidemark list or tidemark scan shows which there are")
	}
	return selected, nil
}

// usable returns the services whose size can be exported, and names the others. A service without an evaluation is an error under
// --check, which would pass for it, and under --all, which would drop its last export.
func (c *exportCmd) usable(all []*tidemarkv1.Recommendation, notes notes) (usable []*tidemarkv1.Recommendation, err error) {
	var colliding, unevaluated []string
	for _, r := range all {
		switch {
		case model.HasReason(r, reason.NameCollision):
			colliding = append(colliding, r.GetService())
		case r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING,
			r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_FAILED:
			unevaluated = append(unevaluated, r.GetService())
		case r.SizesReplicas == nil: // A server that has just been upgraded still has such recommendations too.
			return nil, fmt.Errorf("%s was evaluated by an older release, which does not say what the policy forbids: "+
				"upgrade the server, and wait until it has evaluated all services", printable.Text(r.GetService()))
		default:
			usable = append(usable, r)
		}
	}
	if len(colliding) > 0 {
		notes.printf("Left out for a name collision, which tidemark explain describes: %s.", phrase.List(colliding, 3))
	}
	if len(unevaluated) > 0 && (c.Check || c.All) {
		return nil, fmt.Errorf("the evaluation of %s is pending or has failed: see tidemark list --state PENDING,FAILED", phrase.List(unevaluated, 3))
	}
	if len(unevaluated) > 0 {
		notes.printf("Left out, as the evaluation is pending or has failed: %s.", phrase.List(unevaluated, 3))
	}
	return usable, nil
}

func noteDeepCuts(entries []manifest.Entry, notes notes) {
	var services []string
	for _, entry := range entries {
		if len(entry.DeepCuts()) > 0 {
			services = append(services, entry.GetService())
		}
	}
	if len(services) > 0 {
		notes.printf("A limit of %s falls by more than half. Check that it is enough for a start, or take smaller steps with max_change.", phrase.List(services, 3))
	}
}

// noteOutOfScope names the services that agents skip, because their source may have pointed at the workload of another tenant.
func noteOutOfScope(entries []manifest.Entry, notes notes) {
	var services []string
	for _, entry := range entries {
		if entry.GetLabels()[model.LabelOutOfScope] != "" {
			services = append(services, entry.GetService())
		}
	}
	if len(services) > 0 {
		notes.printf("The token that reports %s does not cover its namespace or cluster. Check that the workload belongs to that tenant.", phrase.List(services, 3))
	}
}

// choose returns the entries to print, and how many of them change. Under --all, a change below --min-change is not made.
func (c *exportCmd) choose(entries []manifest.Entry) (chosen []manifest.Entry, due int) {
	for _, entry := range entries {
		switch change := entry.Change(); {
		case change > 0 && 100*change >= float64(c.MinChange):
			chosen, due = append(chosen, entry), due+1
		case c.All:
			chosen = append(chosen, entry.Unchanged())
		}
	}
	return chosen, due
}

// checkOnePlace refuses workloads of several clusters, as a patch does not say which it is for. Under --no-namespace, the same goes
// for namespaces.
func (c *exportCmd) checkOnePlace(entries []manifest.Entry) error {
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
	if c.NoNamespace && len(namespaces) > 1 {
		return fmt.Errorf("--no-namespace needs services of one namespace, but they are in %q: choose one with --namespace", sets.List(namespaces))
	}
	return nil
}
