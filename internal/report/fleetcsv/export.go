package fleetcsv

import (
	"context"
	"io"
	"iter"

	"google.golang.org/protobuf/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Export writes a CSV row for every service (one container of a workload) that a search finds, each once. It writes nothing before the
// first page has arrived, so a search that is refused leaves no output. It returns the errors of the client as they are.
func Export(ctx context.Context, out io.Writer, client tidemarkv1.FleetServiceClient, request *tidemarkv1.SearchServicesRequest) error {
	var writer *Writer
	written, pages := map[string]bool{}, 0
	export := func(request *tidemarkv1.SearchServicesRequest) error {
		for page, err := range Pages(ctx, client, request) {
			if err != nil {
				return err
			}
			if writer == nil {
				writer = NewWriter(out, page.GetCurrency(), 0)
			}
			pages++
			for _, service := range page.GetServices() {
				if name := service.GetRecommendation().GetService(); !written[name] {
					written[name] = true
					writer.Write(service)
				}
			}
			if err := writer.Flush(); err != nil {
				return err
			}
		}
		return nil
	}
	if err := export(request); err != nil || pages == 1 || request.GetOrder() <= tidemarkv1.ServiceOrder_SERVICE_ORDER_NAME {
		return err
	}
	// The search took several pages, in an order such as by savings. A service that changed meanwhile may have moved to a page that was
	// already written, and so have been missed. Go through all pages again in the order of names, which is stable, and add what is missing.
	byName := proto.CloneOf(request)
	byName.Order = tidemarkv1.ServiceOrder_SERVICE_ORDER_NAME
	return export(byName)
}

// Pages yields all pages of a search from the first one, with sidecars as rows of their own. It ends after an error.
func Pages(
	ctx context.Context, client tidemarkv1.FleetServiceClient, search *tidemarkv1.SearchServicesRequest,
) iter.Seq2[*tidemarkv1.SearchServicesResponse, error] {
	return func(yield func(*tidemarkv1.SearchServicesResponse, error) bool) {
		request := proto.CloneOf(search)
		request.PageSize, request.PageToken, request.Skip, request.NestSidecars = 1000, "", 0, false
		for {
			page, err := client.SearchServices(ctx, request)
			if !yield(page, err) || page.GetNextPageToken() == "" {
				return
			}
			request.PageToken = page.GetNextPageToken()
		}
	}
}
