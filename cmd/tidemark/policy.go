package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/cmd/internal/policyimport"
	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
)

// policyCmd is `tidemark policy`, for people who write policy files. A policy has the settings for a class of services, such as their
// bounds and whether they may be scaled down. A service is one container of a workload: either the pod's main container or a sidecar.
type policyCmd struct {
	Check   policyCheckCmd   `cmd:"" help:"Check policy files and list all problems."`
	Explain policyExplainCmd `cmd:"" help:"Show the policy of a service, and where each value comes from."`
	Init    policyInitCmd    `cmd:"" help:"Print an example policy file that explains every field."`
	Diff    policyDiffCmd    `cmd:"" help:"Show how a new policy file would change the fleet."`
	Import  policyImportCmd  `cmd:"" help:"Print the policies that replace VerticalPodAutoscalers or TidbClusterAutoScalers."`
}

// policyCheckCmd checks files.
type policyCheckCmd struct {
	Files []string `arg:"" name:"file" help:"Policy files."`
	defaultModeFlag
}

// defaultModeFlag repeats the server's flag --default-mode, so that these commands read a policy file as the server does. A mode says which
// changes are applied: all (enforce), only scale-ups, or none.
type defaultModeFlag struct {
	DefaultMode recommender.Mode `default:"enforce" enum:"enforce,up-only,observe-only,off" placeholder:"MODE" help:"Mode of the services for which the file gives none, as on the server: ${enum}. The chart has observe-only."`
}

// Run prints the problems of each file. Warnings do not make it fail.
func (c *policyCheckCmd) Run(stdout io.Writer, notes notes) error {
	return checkFiles(stdout, c.Files, func(file string) error {
		set, err := policy.Load(file, c.DefaultMode)
		if err != nil {
			return err
		}
		for _, warning := range set.Warnings() {
			notes.printf("%s: warning: %s", file, warning)
		}
		return nil
	})
}

// checkFiles prints the outcome of a check for each file, and fails if any is invalid.
func checkFiles(stdout io.Writer, files []string, check func(file string) error) error {
	bad := 0
	for _, file := range files {
		err := check(file)
		if err == nil {
			printLine(stdout, "%s: ok", file)
			continue
		}
		bad++
		for line := range strings.SplitSeq(err.Error(), "\n") {
			printLine(stdout, "%s", line)
		}
	}
	if bad > 0 {
		return fmt.Errorf("%d of %d files are invalid", bad, len(files))
	}
	return nil
}

// policyExplainCmd explains the policy of a service.
type policyExplainCmd struct {
	Service   string            `arg:"" placeholder:"TENANT/NAME" help:"The service, or SERVICE:CONTAINER for a sidecar."`
	Label     map[string]string `placeholder:"NAME=VALUE" help:"Label of the service."`
	Container string            `env:"-" config:"-" placeholder:"NAME" help:"Name of its main container, by which a policy with include_main selects."`

	Annotation          map[string]string `env:"-" config:"-" placeholder:"NAME=VALUE" help:"Annotation of its workload, such as tidemark.dev/min-memory=8Gi."`
	NamespaceAnnotation map[string]string `env:"-" config:"-" placeholder:"NAME=VALUE" help:"Annotation of its namespace."`
	Policy              string            `placeholder:"FILE" help:"Current policy file. By default the built-in policy."`
	defaultModeFlag
}

// labels returns the labels that the service would have on the server. Teams can adjust their policy with annotations on a workload or a
// namespace, and those reach the server as labels.
func (c *policyExplainCmd) labels() map[string]string {
	labels := map[string]string{}
	maps.Copy(labels, c.Label)
	kube.TeamSettingsIn(c.Annotation).AddTo(labels, labelname.OnWorkload)
	kube.TeamSettingsIn(c.NamespaceAnnotation).AddTo(labels, labelname.OnNamespace)
	return labels
}

// Run prints which policy the service gets, and a row for each of the policy's values. It asks no server. Policies select services by their
// names and labels, and the flags supply those.
//
// A main container and a sidecar are looked up by different methods of policy.Set. For each there are three: For... returns the policy,
// Explain... its values with their origins, and ...TeamSettings the outcome of the team's annotations.
//
// A name such as shop/db:proxy normally means the sidecar proxy of shop/db. But a service outside Kubernetes may have a colon in its own
// name. So the whole name is first looked up as a main container, and that policy is mentioned in one line. The rest is about the sidecar.
func (c *policyExplainCmd) Run(stdout io.Writer, notes notes) error {
	set, err := policy.Load(c.Policy, c.DefaultMode)
	if err != nil {
		return err
	}
	if set.Hold {
		fmt.Fprintln(stdout, "No service is changed while the file has hold: true.")
	}
	labels := c.labels()
	found, values := set.ForMain(c.Service, c.Container, labels), set.ExplainMain(c.Service, c.Container, labels)
	settings := set.TeamSettings(c.Service, c.Container, labels)
	main, container, isSidecar := strings.Cut(c.Service, ":")
	if isSidecar {
		printLine(stdout, "This assumes that %s is a sidecar of %s. Any other service of that name has the policy %s.", container, main, found.Name)
		// A sidecar inherits some values from the policy of its main container. The lookup takes that container's name from a label.
		withMain := map[string]string{labelname.MainContainer: c.Container}
		maps.Copy(withMain, labels)
		found, values = set.ForSidecar(main, container, withMain), set.ExplainSidecar(main, container, withMain)
		settings = set.SidecarTeamSettings(main, withMain)
	}
	without := ""
	if len(labels) == 0 {
		without = ", without any --label,"
	}
	printLine(stdout, "%s%s has the policy %s.", c.Service, without, found.Name)
	// The server scales a service down only if it is sure of its policy. It is not if, for example, a policy selects by the name of the
	// main container and that name is unknown.
	const labelsMissing = false
	err = set.UncertainMain(main, c.Container, labels, labelsMissing)
	if isSidecar {
		err = set.Uncertain(main, container, labels, labelsMissing)
	}
	if err != nil {
		printLine(stdout, "It is not scaled down: %v.", err)
	}
	hasDefaultMode := func(v policy.Value) bool { return strings.HasPrefix(v.Field, "mode.") && v.IsBuiltIn() }
	if c.DefaultMode == recommender.ModeEnforce && slices.ContainsFunc(values, hasDefaultMode) {
		notes.printf("With the Helm chart, a mode that is built in is observe-only. To see that here, pass --default-mode observe-only.")
	}
	printTeamSettings(stdout, settings)
	fmt.Fprintln(stdout)
	var rows report.Table
	rows.Add("FIELD", "FROM", "VALUE")
	for _, value := range values {
		rows.Add(value.Field, value.Source, value.Value)
	}
	return rows.Flush(stdout)
}

// policyInitCmd prints a file to begin with.
type policyInitCmd struct{}

// Run prints the example.
func (*policyInitCmd) Run(stdout io.Writer) error {
	_, err := io.WriteString(stdout, policy.Example)
	return err
}

// readInput reads a YAML file, or standard input for the name -.
func readInput(file string) ([]byte, error) {
	if file == "-" {
		file = "/dev/stdin"
	}
	return yamlfile.ReadFile(file)
}

// policyImportCmd converts the manifests of another autoscaler.
type policyImportCmd struct {
	Files     []string `arg:"" name:"file" help:"Manifests in YAML or JSON, or - for standard input."`
	Namespace string   `short:"n" default:"default" help:"Namespace of manifests that name none."`
}

// Run prints a policy file, and notes what else has to be set up.
func (c *policyImportCmd) Run(stdout io.Writer, notes notes) error {
	importer := policyimport.Importer{Namespace: c.Namespace}
	for _, file := range c.Files {
		data, err := readInput(file)
		if err != nil {
			return err
		}
		if err := importer.Add(data); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
	}
	text, err := importer.PolicyFile()
	if err != nil {
		return err
	}
	for _, note := range importer.Notes() {
		notes.printf("%s", note)
	}
	_, err = io.WriteString(stdout, text)
	return err
}
