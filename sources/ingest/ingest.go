// Package ingest is the client with which sources, the programs that collect data, write to the IngestService of Tidemark's server. It
// splits writes into calls that the server accepts, collects what the server rejects, and reads lists page by page.
//
// All data is about a service, which is one container of a workload. An Allocation is the size that a service has, with its labels.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package ingest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// limit is how much one call carries at most.
type limit struct{ items, bytes int }

// SamplesPerCall is the most samples in one call. It is high because each call becomes one insert, and a small insert costs ClickHouse
// nearly as much as a large one.
const SamplesPerCall = 100_000

var (
	sampleLimit = limit{items: SamplesPerCall, bytes: 8 << 20}
	slotLimit   = limit{items: 5000, bytes: 3 << 20}
	sizeLimit   = limit{items: 500, bytes: 3 << 20}
)

// Client writes to a server. If a write fails, a part of it may be stored; it is safe to repeat.
type Client struct {
	Server tidemarkv1.IngestServiceClient
}

// Rejection is an item that the server has not stored, and would reject again.
type Rejection struct {
	Index   int // among all items of the write
	Service string
	Message string
}

// Rejections are those of one write.
type Rejections []Rejection

// Warning describes the rejections for the status, and returns nil if there are none. The argument names the items, such as "samples".
func (r Rejections) Warning(what string) error {
	if len(r) == 0 {
		return nil
	}
	return fmt.Errorf("the server rejects %s of %q: %s", what, r[0].Service, r[0].Message)
}

// WriteSamples stores measurements of usage, and events such as OOM kills.
func (c Client) WriteSamples(ctx context.Context, samples []model.Sample) (Rejections, error) {
	messages := make([]*tidemarkv1.Sample, len(samples))
	for i, sample := range samples {
		messages[i] = model.SampleToAPI(sample)
	}
	return write(ctx, "samples", messages, sampleLimit, func(ctx context.Context, batch []*tidemarkv1.Sample) (response, error) {
		return c.Server.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Samples: batch})
	})
}

// WriteSettings stores how much memory the programs in containers are configured to use, as with -Xmx. The API takes settings in the same
// call as samples, but lists their rejections in a field of their own.
func (c Client) WriteSettings(ctx context.Context, settings []model.Setting) (Rejections, error) {
	messages := make([]*tidemarkv1.MemorySetting, len(settings))
	for i, setting := range settings {
		messages[i] = model.SettingToAPI(setting)
	}
	return write(ctx, "settings", messages, sizeLimit, func(ctx context.Context, batch []*tidemarkv1.MemorySetting) (response, error) {
		answer, err := c.Server.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Settings: batch})
		return &tidemarkv1.WriteSamplesResponse{Rejections: answer.GetSettingRejections()}, err
	})
}

// WriteUsage stores past usage, by service. Each slot summarizes ten minutes.
func (c Client) WriteUsage(ctx context.Context, usage map[string][]recommender.Slot) (Rejections, error) {
	var messages []*tidemarkv1.UsageSlot
	for service, slots := range usage {
		for _, slot := range slots {
			messages = append(messages, model.SlotToAPI(service, slot))
		}
	}
	return write(ctx, "usage", messages, slotLimit, func(ctx context.Context, batch []*tidemarkv1.UsageSlot) (response, error) {
		return c.Server.WriteUsage(ctx, &tidemarkv1.WriteUsageRequest{Slots: batch})
	})
}

// WriteSizes stores sizes in their order.
func (c Client) WriteSizes(ctx context.Context, sizes []*tidemarkv1.Allocation) (Rejections, error) {
	return write(ctx, "sizes", sizes, sizeLimit, func(ctx context.Context, batch []*tidemarkv1.Allocation) (response, error) {
		return c.Server.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: batch})
	})
}

// WriteUrgentSizes is like WriteSizes, for sizes that have to be stored before a signal, such as an OOM kill, can be evaluated. A busy
// server delays other sizes to store them in one insert, but not these.
func (c Client) WriteUrgentSizes(ctx context.Context, sizes []*tidemarkv1.Allocation) (Rejections, error) {
	return write(ctx, "sizes", sizes, sizeLimit, func(ctx context.Context, batch []*tidemarkv1.Allocation) (response, error) {
		return c.Server.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: batch, Urgent: true})
	})
}

// Check returns an error if the server takes no writes from this client, as when its token lacks the permission. It sends an empty write.
func (c Client) Check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	if _, err := c.Server.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{}); err != nil {
		return fmt.Errorf("write to the server: %w", err)
	}
	return nil
}

// ListSizes calls visit with each page of the sizes that were stored after a time, or of all sizes if that is zero.
func (c Client) ListSizes(ctx context.Context, since time.Time, visit func([]*tidemarkv1.Allocation)) error {
	request := &tidemarkv1.ListSizesRequest{}
	if !since.IsZero() {
		request.SinceTime = timestamppb.New(since)
	}
	for {
		calling, cancel := context.WithTimeout(ctx, poll.CallTimeout)
		page, err := c.Server.ListSizes(calling, request)
		cancel()
		if err != nil {
			return fmt.Errorf("list the server's sizes: %w", err)
		}
		visit(page.GetAllocations())
		request.PageToken = page.GetNextPageToken()
		if request.PageToken == "" {
			return nil
		}
	}
}

// FindNodeLabels asks the server which node label divides each of the given DaemonSets into node pools that are sized separately. The
// DaemonSet's policy may name such a label, though most do not. The result is by service.
func (c Client) FindNodeLabels(ctx context.Context, daemonSets []*tidemarkv1.Allocation) (map[string]string, error) {
	const perCall = 40 // The labels of one DaemonSet may take 64 KiB, and a call has to fit into a gRPC message.
	ctx, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	found := map[string]string{}
	for part := range slices.Chunk(daemonSets, perCall) {
		answer, err := c.Server.FindNodeLabels(ctx, &tidemarkv1.FindNodeLabelsRequest{Allocations: part})
		if err != nil {
			return nil, fmt.Errorf("ask for the node labels of DaemonSets: %w", err)
		}
		maps.Copy(found, answer.GetNodeLabels())
	}
	return found, nil
}

type response interface {
	GetRejections() []*tidemarkv1.Rejection
}

type item interface {
	proto.Message
	GetService() string
}

// write sends items in as many calls as the limit requires, and returns the rejections of all calls. The argument what names the items in
// errors.
func write[Item item](
	ctx context.Context, what string, items []Item, perCall limit, call func(context.Context, []Item) (response, error),
) (Rejections, error) {
	var rejections Rejections
	for begin, end := 0, 0; begin < len(items); begin = end {
		// Extend the batch items[begin:end] until it reaches one of the two limits.
		for bytes := 0; end < min(len(items), begin+perCall.items) && bytes < perCall.bytes; end++ {
			bytes += proto.Size(items[end])
		}
		calling, cancel := context.WithTimeout(ctx, poll.CallTimeout)
		answer, err := call(calling, items[begin:end])
		cancel()
		if err != nil {
			return nil, fmt.Errorf("write %s: %w", what, err)
		}
		for _, rejection := range answer.GetRejections() {
			i := begin + int(rejection.GetIndex())
			if i < begin || i >= end {
				return nil, fmt.Errorf("write %s: the server rejects the item %d of a call with %d", what, rejection.GetIndex(), end-begin)
			}
			rejections = append(rejections, Rejection{Index: i, Service: items[i].GetService(), Message: rejection.GetMessage()})
		}
	}
	return rejections, nil
}
