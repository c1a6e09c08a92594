// Command source is an example of your own source. It evaluates each service that has an alert in Alertmanager once a minute:
//
//	go run ./examples/source --alertmanager http://localhost:9093 --server localhost:8433
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources"
)

var (
	alertmanager = flag.String("alertmanager", "http://localhost:9093", "Address of Alertmanager.")
	server       = flag.String("server", "localhost:8433", "Address of the Tidemark server.")
)

// web does not wait forever, and follows no redirects, which could take a login to another server.
var web = &http.Client{
	Timeout: 30 * time.Second,
	CheckRedirect: func(*http.Request, []*http.Request) error {
		return errors.New("it redirects there: give the final address")
	},
}

func main() {
	flag.Parse()
	client, err := tidemark.NewClient(*server, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	// Repeat logs errors and tries again, so the server and Alertmanager may start later.
	sources.Repeat(ctx, time.Minute, slog.Default(), func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, *alertmanager+"/api/v2/alerts", nil)
		if err != nil {
			return err
		}
		response, err := web.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		var alerts []struct {
			Labels struct{ Namespace, Service string }
		}
		if err := json.NewDecoder(http.MaxBytesReader(nil, response.Body, 32<<20)).Decode(&alerts); err != nil {
			return err
		}
		for _, alert := range alerts {
			_, err := client.Enqueue(ctx, &tidemarkv1.EnqueueRequest{
				Service: alert.Labels.Namespace + "/" + alert.Labels.Service,
				Trigger: tidemarkv1.Trigger_TRIGGER_SIGNAL,
			})
			if err != nil && tidemark.Reason(err) != tidemarkv1.ErrorReason_ERROR_REASON_SERVICE_NOT_FOUND {
				return err
			}
		}
		return nil
	})
}
