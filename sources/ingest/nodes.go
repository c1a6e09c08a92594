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
	// firstNodesPause doubles until it is nodesInterval. After a start, services are still being found, and somebody waits for the result.
	firstNodesPause = 10 * time.Second
	nodesTimeout    = 3 * time.Minute
)

// ErrNotReady says that a source has no complete picture of the cluster at the moment, for a reason that it reports elsewhere.
var ErrNotReady = errors.New("the cluster has not been read")

// NodeReporter reports the nodes that a source sees. Nothing is sized by them, so a failure is at most a warning.
type NodeReporter struct {
	Source        string
	FromAPIServer bool
	// Read returns the nodes of one or more clusters with all their pods, and sentences about what it cannot see.
	Read    func(context.Context) (nodes []nodepool.Node, notes nodepool.Notes, err error)
	Save    func(context.Context, *tidemarkv1.WriteNodesRequest) error
	Monitor *monitor.Monitor
	Logger  *slog.Logger
}

// Run reports until the context ends.
func (r *NodeReporter) Run(ctx context.Context) {
	pause, backoff := time.Second, firstNodesPause
	wasRefused, hasFailed := false, false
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
			// The token is for some tenants. That is a sound setup, and it may change.
			if !wasRefused {
				r.Logger.InfoContext(ctx, "node pools are not recorded: that needs a token for all namespaces", "answer", err)
			}
			wasRefused, backoff, err = true, nodesInterval, nil
		}
		if err != nil && !hasFailed { // The server may be restarting, and a warning would outlast that by minutes.
			backoff = firstNodesPause
		} else {
			r.Monitor.SetWarning("node pools", err)
		}
		hasFailed = err != nil
		pause, backoff = backoff, min(2*backoff, nodesInterval)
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
		own := notes[request.GetCluster()]
		for _, note := range own[:min(len(own), poolapi.MaxNotes)] {
			request.Notes = append(request.Notes, model.ValidText(note, poolapi.MaxNoteLength))
		}
		if err := r.Save(ctx, request); err != nil { // The other clusters are still saved.
			failure = fmt.Errorf("node pools are not recorded: %w", err)
		}
	}
	return failure
}
