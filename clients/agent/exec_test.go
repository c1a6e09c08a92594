package agent_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/agent"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func asError(err error, target **agent.Error) bool { return errors.As(err, target) }

func TestWhatTheEndOfAProgramMeans(t *testing.T) {
	for name, test := range map[string]struct {
		script  string
		outcome tidemarkv1.ScalingOutcome
		message string
	}{
		"applied":        {`exit 0`, applied, ""},
		"later":          {`echo "backup is running" >&2; exit 75`, deferred, "sh: exit status 75: backup is running"},
		"refused":        {`exit 77`, refused, "sh: exit status 77"},
		"failed":         {`exit 1`, failed, "sh: exit status 1"},
		"killed":         {`kill -9 $$`, failed, "sh: signal: killed"},
		"leaves a child": {`sleep 60 >/dev/null 2>&1 &`, applied, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			program := &agent.Exec{Command: []string{"sh", "-c", test.script}, Timeout: time.Minute}
			_, err := program.Apply(t.Context(), advice("prod/a", 1, 1000, 2000))
			require.Equal(t, test.outcome, outcomeOf(err))
			if test.message != "" {
				require.EqualError(t, err, test.message)
			}
		})
	}
}

func TestSlowProgramIsStopped(t *testing.T) {
	program := &agent.Exec{Command: []string{"sh", "-c", `echo slow >&2; sleep 600 & wait`}, Timeout: time.Second}
	require.EventuallyWithT(t, func(c *assert.CollectT) { // a busy machine may stop it before its first line
		_, err := program.Apply(t.Context(), advice("prod/a", 1, 1000, 2000))
		assert.Equal(c, failed, outcomeOf(err))
		assert.EqualError(c, err, "sh was stopped: it took longer than 1s: slow")
	}, time.Minute, time.Millisecond)
}

func TestWhatAProgramIsTold(t *testing.T) {
	withoutMemory, moreReplicas := advice("prod/a", 1, 1000, 2000), advice("prod/a", 1, 2000, 2000)
	withoutMemory.Target.MemoryBytes = 0
	moreReplicas.Target.Replicas = 3
	for want, recommendation := range map[string]*tidemarkv1.Recommendation{
		"TIDEMARK_TARGET_CPU_MILLIS=2000\nTIDEMARK_TARGET_SERVICE=prod/a\n":                                                                      withoutMemory,
		"TIDEMARK_TARGET_CPU_MILLIS=2000\nTIDEMARK_TARGET_MEMORY_BYTES=1073741824\nTIDEMARK_TARGET_REPLICAS=3\nTIDEMARK_TARGET_SERVICE=prod/a\n": moreReplicas,
	} {
		file := filepath.Join(t.TempDir(), "told")
		script := `grep -o '"cpuMillis": *2000' > "$0"; env | grep ^TIDEMARK_TARGET | sort >> "$0"`
		program := &agent.Exec{Command: []string{"sh", "-c", script, file}, Timeout: time.Minute}
		require.NoError(t, program.Check())
		_, err := program.Apply(t.Context(), recommendation)
		require.NoError(t, err)
		told, err := os.ReadFile(file)
		require.NoError(t, err)
		require.Regexp(t, `^("cpuMillis": *2000\n)+`+want+"$", string(told))
	}
}

func TestProgramIsToldLimitsAndWorkload(t *testing.T) {
	r := advice("prod/a:proxy", 1, 1000, 2000)
	r.TargetLimits = &tidemarkv1.Limits{MemoryBytes: 2 << 30}
	r.Workload = &tidemarkv1.Workload{Namespace: "prod", Kind: "Deployment", Name: "a", Container: "proxy"}
	script := `seq 10000 >&2; env | sed -n s/^TIDEMARK_TARGET_//p | sort | xargs >&2; exit 1`
	_, err := (&agent.Exec{Command: []string{"sh", "-c", script}, Timeout: time.Minute}).Apply(t.Context(), r)
	require.ErrorContains(t, err, "\nCONTAINER=proxy CPU_MILLIS=2000 KIND=Deployment MEMORY_BYTES=1073741824 MEMORY_LIMIT_BYTES=2147483648 "+
		"NAMESPACE=prod SERVICE=prod/a:proxy WORKLOAD=a")
	require.Less(t, len(err.Error()), 1000, "only the end of its output is kept")
}

func TestAProgramThatIsNotThere(t *testing.T) {
	require.Error(t, (&agent.Exec{Command: []string{"no-such-program"}}).Check())
}
