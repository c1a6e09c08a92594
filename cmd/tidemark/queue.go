package main

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const itemStatePrefix = "ITEM_STATE_"

// queueCmd is `tidemark queue`, which lists the server's work queue. Each item is a service (one container of a workload) whose
// recommendation has to be computed again. Its triggers say what has asked for that.
type queueCmd struct {
	Services []string   `arg:"" optional:"" name:"service" help:"Services or patterns such as 'prod/*'. By default all services."`
	State    []enumWord `enum:"WAITING,RUNNING,BACKING_OFF,FAILED" placeholder:"STATE" help:"Only services in these states: ${enum}."`
	namespaceFlag
	outputFlags
	clientFlags
}

// Run prints a row for each service, the oldest first.
func (c *queueCmd) Run(ctx context.Context, stdout io.Writer) error {
	request := &tidemarkv1.ListQueueItemsRequest{Services: c.Services}
	for _, state := range c.State {
		request.States = append(request.States, tidemarkv1.ItemState(tidemarkv1.ItemState_value[itemStatePrefix+string(state)]))
	}
	return c.withClient(ctx, func(client *tidemark.Client) error {
		response, err := client.ListQueueItems(ctx, request)
		if err != nil {
			return err
		}
		if err := newPrinter(stdout, c.outputFlags, itemColumns, nil).printAll(response.GetItems()); err != nil {
			return err
		}
		if more := int(response.GetTotal()) - len(response.GetItems()); more > 0 && c.Output == "table" {
			_, err = fmt.Fprintf(stdout, "and %d more\n", more)
		}
		return err
	})
}

var itemColumns = []column[*tidemarkv1.QueueItem]{
	{"SERVICE", (*tidemarkv1.QueueItem).GetService},
	{"STATE", func(i *tidemarkv1.QueueItem) string { return enumName(i.GetState(), itemStatePrefix) }},
	{"SINCE", func(i *tidemarkv1.QueueItem) string { return age(i.GetEnqueueTime()) }},
	{"TRIGGERS", func(i *tidemarkv1.QueueItem) string {
		triggers := make([]string, len(i.GetTriggers()))
		for n, trigger := range i.GetTriggers() {
			triggers[n] = enumName(trigger, "TRIGGER_")
		}
		return orDash(strings.Join(triggers, ","))
	}},
	{"ATTEMPTS", func(i *tidemarkv1.QueueItem) string { return strconv.Itoa(int(i.GetAttempts())) }},
	{"ERROR", func(i *tidemarkv1.QueueItem) string { return orDash(i.GetLastError()) }},
}
