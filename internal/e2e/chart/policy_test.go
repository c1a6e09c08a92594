package chart

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/recommender/policy"
)

const observing = "defaults: {mode: observe-only}"

// policy returns the policy file that a new server pod would get.
func (r *release) policy() string {
	return r.kubectl("get", "configmap", "tidemark", `-o=jsonpath={.data.policy\.yaml}`)
}

// policyFlags returns a flag that gives a policy as text, and one that gives it as values.
func (r *release) policyFlags(text string) []string {
	return []string{"--set-file=policy=" + r.file(text), "--values=" + r.file(strings.ReplaceAll("policy:\n"+text, "\n", "\n  "))}
}

func TestOnlyAWrittenModeTurnsAServiceOn(t *testing.T) {
	r := newRelease(t)
	base := "policyCheck.enabled=false,agent.namespaces={" + r.Namespace(t) + "}"
	for _, values := range []string{
		"log.level=info", "vpa.enabled=true", "keda.enabled=true,keda.insecure=true", "auth.existingSecret=a", "policy.hold=false",
		"policy.defaults.max.cpu=8", "clickhouse.addresses={db:9000}",
	} {
		r.install("--no-hooks", base, values)
		assert.Equal(t, "live observe-only rolling", r.powers("prod/db"), values)
		assert.Contains(t, r.run("helm", "template", chart, "--set=image.repository=tidemark,"+base, "--set="+values), "--default-mode=observe-only")
	}
	for _, flag := range r.policyFlags("policies: [{name: db, services: prod/db, mode: enforce}]") {
		r.install(base, flag)
		assert.Equal(t, "live enforce rolling", r.powers("prod/db"), flag)
		assert.Equal(t, "live observe-only rolling", r.powers("prod/web"), flag)
		assert.Contains(t, r.run("helm", "get", "notes", r.name), "without a mode of its own is only observed")
	}
}

func TestNoSingleValueReplacesAPolicyFile(t *testing.T) {
	const file = "defaults: {mode: up-only}"
	r := newRelease(t)
	r.install("policyCheck.enabled=false", "--set-file=policy="+r.file(file))
	for flag, want := range map[string]string{
		"policy.hold=true":                "--set hold=true",
		"policy.defaults.mode=enforce":    "replaces all of it",
		"policy.defaults.disruption=none": "replaces all of it",
		"policy=policy.yaml":              "use --set-file",
		"--set-file=policy=" + r.file(""): "is empty",
	} {
		require.ErrorContains(t, r.tryInstall("--reuse-values", flag), want)
	}
	for _, hold := range []string{"hold=true", "hold=false"} {
		r.install("--reuse-values", hold)
		assert.Equal(t, file, r.policy())
	}

	r.install("--reuse-values", "--values="+r.file("policy: {defaults: {mode: enforce}, policies: []}"))
	r.install("--reuse-values", "policy.hold=true")
	assert.Equal(t, "absent enforce rolling", r.powers("prod/db"), "among the values, a policy keeps its other fields")
	assert.Contains(t, r.policy(), "hold: true")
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
		"defaults: {max: {memory: 512}}":                        "memory",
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
