package main

import (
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

func printStatus(out io.Writer, s *tidemarkv1.GetStatusResponse) error {
	lines := table{}
	lines.add("version", orDash(s.GetVersion()))
	if s.GetLeader() != "" {
		lines.add("leader", s.GetLeader())
	}
	lines.add("running since", ago(s.GetStartTime()))
	lines.add("newest usage", ago(s.GetUsageTime()))
	lines.add("services", strconv.Itoa(int(s.GetServices())))
	for _, reason := range slices.Sorted(maps.Keys(s.GetHeld())) {
		lines.add("  held by "+reason, strconv.Itoa(int(s.GetHeld()[reason])))
	}
	lines.add("watchers", strconv.Itoa(int(s.GetWatchers())))
	lines.add("evaluations", fmt.Sprintf("%.1f per second", s.GetEvaluationsPerSecond()))
	lines.add("  urgent", waiting(s.GetUrgent()))
	lines.add("  routine", waiting(s.GetRoutine()))
	lines.add("  running", strconv.Itoa(int(s.GetRunning())))
	lines.add("  retrying", strconv.Itoa(int(s.GetBackingOff())))
	lines.add("  failed", strconv.Itoa(int(s.GetFailed())))
	if err := lines.flush(out); err != nil {
		return err
	}
	components := table{}
	for _, component := range s.GetComponents() {
		event := "reported "
		if component.GetStopped() {
			event = "stopped "
		}
		components.add("  "+component.GetName(), event+ago(component.GetReportTime()))
	}
	if len(components.rows) > 0 {
		fmt.Fprintln(out, "sources and agents")
	}
	err := components.flush(out)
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
	return err
}

func waiting(lane *tidemarkv1.QueueLane) string {
	if lane.GetWaiting() == 0 {
		return "0"
	}
	return fmt.Sprintf("%d waiting, the first for %s", lane.GetWaiting(), age(lane.GetOldestTime()))
}

func ago(t *timestamppb.Timestamp) string {
	if t == nil {
		return "not known yet"
	}
	return age(t) + " ago"
}

// versionCmd shows what runs.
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
