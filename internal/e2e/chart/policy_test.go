package chart

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/policy"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

const (
	observing = "defaults: {mode: observe-only}"
	builtIn   = "defaults: {}"
)

// policy returns the policy file that a new server pod would get.
func (r *release) policy() string {
	return r.kubectl("get", "configmap", "tidemark", `-o=jsonpath={.data.policy\.yaml}`)
}

// policyFlags returns a flag that gives a policy as text, and one that gives it as values.
func (r *release) policyFlags(text string) []string {
	return []string{"--set-file=policy=" + r.file(text), "--values=" + r.file(strings.ReplaceAll("policy:\n"+text, "\n", "\n  "))}
}

// installEnforcingRelease installs the chart of 0.4.0, the last one that enforces when it is given no policy.
func (r *release) installEnforcingRelease() {
	releases := filepath.SplitList(os.Getenv("TIDEMARK_RELEASES"))
	i := slices.IndexFunc(releases, func(directory string) bool { return filepath.Base(directory) == "0.4.0" })
	require.GreaterOrEqual(r.t, i, 0, "TIDEMARK_RELEASES lacks 0.4.0")
	r.run("helm", "install", r.name, filepath.Join(releases[i], "deploy/helm/tidemark"), "--set=image.repository=tidemark")
}

func TestOnlyNewReleasesObserveWithoutAPolicy(t *testing.T) {
	r := newRelease(t)
	agent := "agent.namespaces={" + r.Namespace(t) + "}"
	r.namespace += "-new"
	for _, flags := range [][]string{{"--create-namespace"}, {"--reuse-values", agent}, {agent}} {
		r.install(flags...)
		assert.Equal(t, observing, r.policy(), flags)
	}

	r = r.inNewNamespace("restricted")
	r.installEnforcingRelease() // An agent outside the chart may rely on it.
	for _, flags := range [][]string{{"--reuse-values"}, {"--reset-then-reuse-values"}, {agent}} {
		r.install(flags...)
		assert.Equal(t, builtIn, r.policy(), flags)
	}
	require.ErrorContains(t, r.tryInstall("agent.clusterWide=true,policy.defaults.mode=observe-only"), "first upgrade only the policy")

	for _, values := range []string{agent, "vpa.enabled=true", "keda.enabled=true,keda.insecure=true", "auth.existingSecret=a"} {
		rendered := r.run("helm", "install", "again", chart, "--dry-run=server", "--set=image.repository=tidemark,"+values)
		assert.Contains(t, rendered, builtIn, values)
		assert.Contains(t, rendered, "WARNING: the policy has no defaults.mode", values)
	}
	assert.Contains(t, r.run("helm", "template", chart, "--set=image.repository=tidemark"), builtIn)
	assert.Contains(t, r.run("helm", "template", chart, "--set=image.repository=tidemark,agent.clusterWide=true"), observing)
}

func TestNoUpgradeBeginsToEnforceByAccident(t *testing.T) {
	r := newRelease(t)
	r.install("policyCheck.enabled=false")
	r.install("--reuse-values", "agent.namespaces={"+r.Namespace(t)+"}")
	for _, hold := range []string{"true", "false"} {
		r.install("--reuse-values", "policy.hold="+hold)
		assert.Contains(t, r.policy(), "hold: "+hold)
		assert.Equal(t, "live observe-only rolling", r.powers("prod/db"))
	}
	require.ErrorContains(t, r.tryInstall("--reuse-values", "policy.defaults.max.cpu=8"), "no defaults.mode")

	r.install("--reuse-values", "--set-file=policy="+r.file("defaults: {mode: up-only}"))
	for flag, want := range map[string]string{
		"policy.defaults.disruption=none": "replaces all of it",
		"policy=policy.yaml":              "use --set-file",
		"--set-file=policy=" + r.file(""): "is empty",
	} {
		require.ErrorContains(t, r.tryInstall("--reuse-values", flag), want)
	}
	assert.Equal(t, "live up-only rolling", r.powers("prod/db"))
}

func TestAgentDoesNotReachFurtherWhileAStricterPolicyIsOnItsWay(t *testing.T) {
	const stricter = "policy.defaults.mode=observe-only"
	r := newRelease(t)
	r.install("policyCheck.enabled=false,policy.defaults.mode=enforce", "agent.clusterWide=true,agent.dryRun=true,agent.namespaceSelector.matchLabels.a=b")
	require.ErrorContains(t, r.tryInstall("--reuse-values", stricter, "agent.dryRun=false"), "first upgrade only the policy")
	r.install("--reuse-values", "agent.dryRun=false")
	require.ErrorContains(t, r.tryInstall("--reuse-values", stricter, "agent.namespaceSelector.matchLabels.a=c"), "first upgrade only the policy")
	r.install("--reuse-values", stricter)
	assert.Equal(t, "live observe-only rolling", r.powers("prod/db"))
}

func TestSchemaRefusesWrongPolicies(t *testing.T) {
	r := newRelease(t)
	for text, want := range map[string]string{
		"hodl: true":                                            "hodl",
		"hold: ture":                                            "hold",
		"defaults: {mode: observe}":                             "observe-only",
		"defaults: {mode: {cpu: on}}":                           "cpu",
		"defaults: {max_change: 25}":                            "max_change",
		"defaults: {cool_down: 2 days}":                         "cool_down",
		"defaults: {cool_down: 300}":                            "cool_down",
		"defaults: {cool_down: {down: 300}}":                    "down",
		"defaults: {min_change: abc%}":                          "min_change",
		"defaults: {min: {replicas: 1.5}}":                      "replicas",
		"defaults: {min: {cpu: -1}}":                            "cpu",
		"defaults: {min: {memory: -1Gi}}":                       "memory",
		"defaults: {min: {memory: Gi}}":                         "memory",
		"policies: [{services: a/b}]":                           "name",
		"defaults: {rule: {usage: {headroom: 20%}}}":            "headroom",
		"defaults: {teams: {may_set: [hold]}}":                  "may_set",
		"policies: [{name: a, service: a/b}]":                   "service",
		"policies: [{name: a, services: a/b, min: {cpu: 2GB}}]": "2GB",
	} {
		_, err := policy.Parse("file", []byte(text), "")
		require.Error(t, err, text)
		for _, flag := range r.policyFlags(text) {
			_, err := r.try("helm", "template", chart, "--set=image.repository=tidemark", flag)
			assert.ErrorContains(t, err, want, "%s with %s", text, flag)
		}
	}
}

func TestSchemaAcceptsValidPolicies(t *testing.T) {
	r := newRelease(t)
	texts := []string{
		regexp.MustCompile(`(?m)^( *)#([^ \n])`).ReplaceAllString(policy.Example, "$1$2"), // every field
		`defaults: {mode: off, cool_down: {up: 0, down: 1d1.5h}, min: {cpu: .5, memory: "1e9"}, lower_hours: {days: sat}, move_when_short: "Yes"}`,
		"x-a: &a {rule: lean}\npolicies: [{<<: *a, name: 7, services: [a/b]}]",
	}
	files, err := filepath.Glob(doctest.Path("examples/policies/*.yaml"))
	require.NoError(t, err)
	for _, file := range files {
		texts = append(texts, doctest.Read(t, "examples/policies/"+filepath.Base(file)))
	}
	for _, text := range texts {
		_, err := policy.Parse("file", []byte(text), "")
		require.NoError(t, err)
		for _, flag := range r.policyFlags(text) {
			r.run("helm", "template", chart, "--set=image.repository=tidemark", flag)
		}
	}
}

func TestWrongPolicyLeavesTheServerAbleToStart(t *testing.T) {
	r := newRelease(t)
	r.install("sources.kubernetes.enabled=false,policy.defaults.mode=up-only")
	before, deployment := r.policy(), r.deployments()["tidemark"]
	for _, text := range []string{"defaults: {min: {cpu: 4}, max: {cpu: 2}}", "defaults: {mode: enforce"} {
		require.ErrorContains(t, r.tryInstall("--reuse-values", "image.tag=next", "--set-file=policy="+r.file(text)), "policy-check")
		assert.Equal(t, before, r.policy())
		assert.Equal(t, deployment.Spec, r.deployments()["tidemark"].Spec)
	}
	r.start("tidemark").stop()

	// Nobody runs the Job for these.
	r.run("helm", "upgrade", r.name, chart, "--reuse-values")
	assert.Equal(t, before, r.policy(), "the wrong policy is not among the reused values")
	r.run("helm", "upgrade", r.name, chart, "--reuse-values", "--set=policy.hold=true,policyCheck.enabled=false")
	assert.Contains(t, r.policy(), "hold: true")

	r.install("--reuse-values", "policyCheck.enabled=true", "--set-file=policy="+r.file(observing))
	assert.Equal(t, observing, r.policy())
	assert.NotContains(t, r.kubectl("get", "jobs,configmaps"), "policy-check")
}
