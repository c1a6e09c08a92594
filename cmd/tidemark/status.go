package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/report"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// statusCmd shows the status of the server.
type statusCmd struct {
	Output string `short:"o" default:"text" enum:"text,json,yaml" help:"Output format: ${enum}."`
	clientFlags
}

// Run prints the server's status. Problems are an error, so that a script notices.
func (c *statusCmd) Run(ctx context.Context, stdout io.Writer) error {
	return c.withClient(ctx, func(client *tidemark.Client) error {
		status, err := client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
		if err != nil {
			return err
		}
		if c.Output != "text" {
			err = printEncoded(stdout, c.Output, status)
		} else {
			err = printStatus(stdout, status)
		}
		if err != nil || len(status.GetProblems()) == 0 {
			return err
		}
		var problems strings.Builder
		for _, problem := range status.GetProblems() {
			printLine(&problems, "%s", problem)
		}
		return errors.New("the server has problems:\n" + strings.TrimSpace(problems.String()))
	})
}

func printStatus(stdout io.Writer, s *tidemarkv1.GetStatusResponse) error {
	out := bufio.NewWriter(stdout)
	var lines report.Table
	lines.Add("version", orDash(s.GetVersion()))
	if s.GetLeader() != "" {
		lines.Add("leader", s.GetLeader())
	}
	lines.Add("running since", ago(s.GetStartTime()))
	lines.Add("newest usage", ago(s.GetUsageTime()))
	lines.Add("services", strconv.Itoa(int(s.GetServices())))
	// Held counts the services (containers of workloads) whose recommended change is held back, by the code of the reason.
	for _, reason := range slices.Sorted(maps.Keys(s.GetHeld())) {
		lines.Add(fmt.Sprintf("  %s (%s)", sentence.StateOf(reason), reason), strconv.Itoa(int(s.GetHeld()[reason])))
	}
	lines.Add("watchers", strconv.Itoa(int(s.GetWatchers())))
	lines.Add("evaluations", fmt.Sprintf("%.1f per second", s.GetEvaluationsPerSecond()))
	lines.Add("  urgent", waiting(s.GetUrgent()))
	lines.Add("  routine", waiting(s.GetRoutine()))
	lines.Add("  running", strconv.Itoa(int(s.GetRunning())))
	lines.Add("  retrying", strconv.Itoa(int(s.GetBackingOff())))
	lines.Add("  failed", strconv.Itoa(int(s.GetFailed())))
	fmt.Fprint(out, &lines)
	// The components are the other processes: sources, which collect data, and agents, which apply recommendations.
	var components report.Table
	for _, component := range s.GetComponents() {
		event := "reported "
		if component.GetStopped() {
			event = "stopped "
		}
		components.Add("  "+component.GetName(), event+ago(component.GetReportTime()))
	}
	if components.Len() > 0 {
		fmt.Fprintln(out, "sources and agents")
	}
	fmt.Fprint(out, &components)
	// People override Tidemark with holds, which stop all changes of a service, and with pins, which set its size.
	if len(s.GetOverrides()) > 0 {
		fmt.Fprintln(out, "holds and pins")
		printOverrides(out, s.GetOverrides(), int(s.GetTotalOverrides()))
	}
	if len(s.GetWarnings()) > 0 {
		fmt.Fprintln(out, "warnings")
	}
	for _, warning := range s.GetWarnings() {
		printLine(out, "  %s", warning)
	}
	return out.Flush()
}

// waiting says how many services wait in the urgent or the routine queue, and for how long the oldest has waited.
func waiting(queue *tidemarkv1.QueueLane) string {
	if queue.GetWaiting() == 0 {
		return "0"
	}
	return fmt.Sprintf("%d waiting, the first for %s", queue.GetWaiting(), age(queue.GetOldestTime()))
}

func ago(t *timestamppb.Timestamp) string {
	if t == nil {
		return "not known yet"
	}
	return age(t) + " ago"
}

// versionCmd shows the versions of this program and of the server.
type versionCmd struct{ clientFlags }

// Run prints the version of this program, and then that of the server if one can be reached.
func (c *versionCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	fmt.Fprintln(stdout, "client", version)
	return c.withClient(ctx, func(client *tidemark.Client) error {
		status, err := client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
		if grpcstatus.Code(err) == codes.Unavailable {
			notes.printf("server version unknown: %v", c.explain(ctx, err))
			return nil
		}
		if err == nil {
			printLine(stdout, "server %s", status.GetVersion())
		}
		return err
	})
}
