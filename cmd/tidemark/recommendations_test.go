package main

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/testenv"
)

func TestStateSelectsTheRowsThatPrintIt(t *testing.T) {
	testenv.Slow(t)
	startFleet(t, `
policies:
- {name: observed, services: prod/cache, mode: observe-only}
- {name: careful, services: prod/careful, mode: up-only}
- {name: stopped, services: prod/kv-tikv, mode: "off"}`)
	row := regexp.MustCompile(`(?m)^(\w+/\S+) .*? (` + strings.Join(sentence.States, "|") + `) `)
	states := func(args ...string) map[string]string {
		byService := map[string]string{}
		for _, match := range row.FindAllStringSubmatch(stdoutOf(t, args...), -1) {
			byService[match[1]] = match[2]
		}
		return byService
	}
	all := map[string]string{"prod/cache": "Observing", "prod/careful": "UpOnly", "prod/kv-tikv": "Off", "prod/web": "Resizing", "lab/young": "Learning"}
	require.Equal(t, all, states("list"))
	for service, word := range all {
		assert.Equal(t, map[string]string{service: word}, states("list", "--state", word))
		assert.Equal(t, map[string]string{service: word}, states("savings", "-o", "wide", "--state", strings.ToLower(word)))
	}
	assert.Equal(t, map[string]string{"prod/careful": "UpOnly", "prod/web": "Resizing"}, states("list", "--state", "up-only,RESIZING"))
	assert.Empty(t, states("list", "--state", "Blocked,Held"))
}

// A report changes the state without a new revision.
func TestWatchedServiceEntersAndLeavesAState(t *testing.T) {
	testenv.Concurrent(t)
	server := startServer(t)
	server.Kill("prod/users")
	server.Evaluate(t, "prod/users")
	stdoutOf(t, "report", "prod/users", "--outcome", "refused")
	awaitStdout(t, "RESCUE_FIRST", "get", "prod/users") // The rescue is offered again without the scale-down, and then stays as it is.
	ctx, interrupt := context.WithCancel(t.Context())
	var stdout, stderr output
	status := make(chan int, 1)
	go func() {
		status <- run(ctx, []string{"list", "-n", "prod", "--state", "blocked", "-w"}, &stdout, &stderr)
	}()
	shows := func(pattern string) {
		t.Helper()
		require.EventuallyWithT(t, func(c *assert.CollectT) { assert.Regexp(c, pattern, stdout.String()) }, time.Minute, 5*time.Millisecond)
	}
	shows("SERVICE")
	stdoutOf(t, "report", "prod/users", "--outcome", "refused")
	shows("prod/users .* Blocked")
	stdoutOf(t, "report", "prod/users", "--outcome", "deferred")
	shows("prod/users .* GONE")
	interrupt()
	require.Equal(t, 130, <-status)
	require.NotContains(t, stdout.String(), " Resizing ")
}
