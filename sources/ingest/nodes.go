package ingest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/nodepool/poolapi"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	nodesInterval = 5 * time.Minute
	// firstNodesPause is the pause after the first report. It doubles until it is nodesInterval. The first pauses are short because a
	// source that has just started is still finding services, and a person is probably waiting for the result.
	firstNodesPause = 10 * time.Second
	nodesTimeout    = 3 * time.Minute
)

// ErrNotReady says that a source has no complete picture of the cluster at the moment, for a reason that it reports elsewhere.
var ErrNotReady = errors.New("the cluster has not been read")

// NodeReporter regularly sends the nodes that a source sees, with their pods, to the server, which estimates from them how many nodes could
// be saved. No recommendation depends on them, so a failure is at most a warning.
type NodeReporter struct {
	Source string // the name of the program that reports
	// FromAPIServer says that the source reads Kubernetes itself, and not Prometheus. Of two reports of a cluster, the server prefers
	// such a one.
	FromAPIServer bool
	// Read returns the nodes of one or more clusters with all their pods, and sentences about what it cannot see.
	Read    func(context.Context) (nodes []nodepool.Node, notes nodepool.Notes, err error)
	Save    func(context.Context, *tidemarkv1.WriteNodesRequest) error
	Monitor *monitor.Monitor
	Logger  *slog.Logger
}

// Run reports until the context ends.
func (r *NodeReporter) Run(ctx context.Context) {
	// pause is the wait before the next report, and nextPause is the wait after that one.
	pause, nextPause := time.Second, firstNodesPause
	wasRefused, lastFailed := false, false
	for {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		err := r.report(ctx)
		if errors.Is(err, ErrNotReady) || ctx.Err() != nil {
			pause = time.Second
			continue
		}
		if status.Code(err) == codes.PermissionDenied {
			// The source's token is limited to some namespaces, and may not write nodes. That is a valid setup and needs no warning. The
			// reporter keeps trying, because the token may be changed.
			if !wasRefused {
				r.Logger.InfoContext(ctx, "node pools are not recorded: that needs a token for all namespaces", "answer", err)
			}
			wasRefused, nextPause, err = true, nodesInterval, nil
		}
		// A first failure only leads to an early retry. The server may just be restarting, and a warning would stay for minutes after that.
		if err != nil && !lastFailed {
			nextPause = firstNodesPause
		} else {
			r.Monitor.SetWarning("node pools", err)
		}
		lastFailed = err != nil
		pause, nextPause = nextPause, min(2*nextPause, nodesInterval)
	}
}

func (r *NodeReporter) report(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, nodesTimeout)
	defer cancel()
	nodes, notes, err := r.Read(ctx)
	if err != nil {
		return fmt.Errorf("node pools are not recorded: %w", err)
	}
	var failure error
	for _, request := range poolapi.EncodeClusters(nodes) {
		request.Source, request.FromApiServer = model.ValidText(r.Source, model.MaxNameLength), r.FromAPIServer
		clusterNotes := notes[request.GetCluster()]
		for _, note := range clusterNotes[:min(len(clusterNotes), poolapi.MaxNotes)] {
			request.Notes = append(request.Notes, model.ValidText(note, poolapi.MaxNoteLength))
		}
		if err := r.Save(ctx, request); err != nil { // The other clusters are still saved.
			failure = fmt.Errorf("node pools are not recorded: %w", err)
		}
	}
	return failure
}
