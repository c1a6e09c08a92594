package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// ExitLater is the exit status of a program that wants to be run again later (EX_TEMPFAIL of sysexits.h).
	ExitLater = 75
	// ExitRefused is the exit status of a program that refuses a recommendation for good (EX_NOPERM).
	ExitRefused = 77

	laterDelay = 30 * time.Second // before a program that has exited with ExitLater is run again
	// killDelay is how long a program may take to end when it is asked to.
	killDelay = 5 * time.Second
)

// Exec runs a program for each recommendation, and passes the recommendation as one line of JSON on its standard input.
//
// The target, which is the size that the service should have now, is also in the environment: TIDEMARK_TARGET_SERVICE, _CPU_MILLIS,
// _MEMORY_BYTES and _REPLICAS. Unknown amounts, and replicas that do not change, are left out. The limits, if there are any, are in
// _CPU_LIMIT_MILLIS and _MEMORY_LIMIT_BYTES. The workload is in _CLUSTER, _NAMESPACE, _KIND, _WORKLOAD, _CONTAINER and _UID.
//
// If the service has groups, which are further sets of replicas beside it, _GROUPS has the replicas of each: "small=3 large=0". While a
// part of the CPU is temporary, and will be taken back after a surge of load, _LASTING_CPU_MILLIS and _LASTING_CPU_LIMIT_MILLIS have the
// target without that part.
//
// Exit status 0 means that the service has its target, 75 that the program must run again later, and 77 that the recommendation
// is refused for good. After any other status the program is run again. The end of its standard error is reported.
type Exec struct {
	// Command is the program and its arguments. No shell is involved.
	Command []string
	// Timeout bounds one run.
	Timeout time.Duration
	// TemporaryCPU says that the program changes the CPU of pods in place. Only then do its targets for pods include temporary CPU.
	TemporaryCPU bool
}

// AppliesTemporaryCPU implements InPlaceResizer.
func (e *Exec) AppliesTemporaryCPU() bool { return e.TemporaryCPU }

// Check returns an error if there is no such program.
func (e *Exec) Check() error {
	_, err := exec.LookPath(e.Command[0])
	return err
}

// Apply implements Actuator.
func (e *Exec) Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	input, err := protojson.Marshal(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, e.Timeout, fmt.Errorf("it took longer than %v", e.Timeout))
	defer cancel()
	var stderr tail
	command := exec.CommandContext(ctx, e.Command[0], e.Command[1:]...)
	command.Stdin = bytes.NewReader(append(input, '\n'))
	command.Stderr = &stderr
	command.Env = append(os.Environ(), targetVariables(r)...)
	command.WaitDelay = killDelay
	endGroup := ownGroup(command)
	err = command.Run()
	endGroup()

	// ErrWaitDelay means that the program has succeeded, but a process that it left behind has kept its output open.
	if err == nil || errors.Is(err, exec.ErrWaitDelay) {
		return nil, nil
	}
	if ctx.Err() != nil {
		return nil, fmt.Errorf("%s was stopped: %w%s", e.Command[0], context.Cause(ctx), stderr.text())
	}
	failure := &Error{Err: fmt.Errorf("%s: %w%s", e.Command[0], err, stderr.text())}
	switch command.ProcessState.ExitCode() {
	case ExitLater:
		failure.Outcome, failure.RetryAfter = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, laterDelay
	case ExitRefused:
		failure.Outcome = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED
	}
	return nil, failure
}

// targetVariables returns the target for the environment of a program. It omits unknown values, or scripts might scale to zero.
// It also omits unchanged replicas, which an autoscaler may have changed since they were reported.
func targetVariables(r *tidemarkv1.Recommendation) []string {
	target, limits, lasting := r.GetTarget(), r.GetTargetLimits(), r.GetLastingCpu().GetTarget()
	variables := []string{"TIDEMARK_TARGET_SERVICE=" + r.GetService()}
	for name, amount := range map[string]int64{
		"CPU_MILLIS": int64(target.GetCpuMillis()), "CPU_LIMIT_MILLIS": int64(limits.GetCpuMillis()),
		"MEMORY_BYTES": target.GetMemoryBytes(), "MEMORY_LIMIT_BYTES": limits.GetMemoryBytes(),
		"LASTING_CPU_MILLIS": int64(lasting.GetRequestMillis()), "LASTING_CPU_LIMIT_MILLIS": int64(lasting.GetLimitMillis()),
	} {
		if amount > 0 {
			variables = append(variables, fmt.Sprintf("TIDEMARK_TARGET_%s=%d", name, amount))
		}
	}
	if replicas := targetReplicas(r); replicas > 0 {
		variables = append(variables, fmt.Sprintf("TIDEMARK_TARGET_REPLICAS=%d", replicas))
	}
	if len(r.GetGroups()) > 0 {
		variables = append(variables, "TIDEMARK_TARGET_GROUPS="+groupReplicas(r, (*tidemarkv1.Group).GetTarget))
	}
	w := r.GetWorkload()
	for name, value := range map[string]string{
		"CLUSTER": w.GetCluster(), "NAMESPACE": w.GetNamespace(), "KIND": w.GetKind(), "WORKLOAD": w.GetName(),
		"CONTAINER": w.GetContainer(), "UID": w.GetUid(),
	} {
		if value != "" {
			variables = append(variables, "TIDEMARK_TARGET_"+name+"="+value)
		}
	}
	return variables
}

// tail keeps the end of what is written to it.
type tail struct{ kept bytes.Buffer }

// Write implements io.Writer.
func (t *tail) Write(p []byte) (int, error) {
	const most = 500
	n, err := t.kept.Write(p)
	if surplus := t.kept.Len() - most; surplus > 0 {
		t.kept.Next(surplus)
	}
	return n, err
}

// text returns what was kept, to be put behind an error.
func (t *tail) text() string {
	text := strings.TrimSpace(strings.ToValidUTF8(t.kept.String(), ""))
	if text == "" {
		return ""
	}
	return ": " + text
}
