// This example evaluates a service, and then prints every change of any recommendation. See docs/api/clients.md.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"regexp"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: client SERVICE")
	}
	if err := run(context.Background(), os.Args[1]); err != nil {
		if reason := tidemark.Reason(err); reason != tidemarkv1.ErrorReason_ERROR_REASON_UNSPECIFIED {
			log.Fatalf("%s: %v", strings.TrimPrefix(reason.String(), "ERROR_REASON_"), err)
		}
		log.Fatal(err)
	}
}

func run(ctx context.Context, service string) error {
	client, err := connect()
	if err != nil {
		return err
	}
	defer client.Close()

	call, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	fresh, err := client.Evaluate(call, &tidemarkv1.EvaluateRequest{Service: service})
	if err != nil {
		return err
	}
	fmt.Println("evaluated", describe(fresh.GetRecommendation()))

	stored, err := client.GetRecommendation(call, &tidemarkv1.GetRecommendationRequest{Service: service})
	if err != nil {
		return err
	}
	fmt.Println("stored", describe(stored.GetRecommendation()))

	// Watch reconnects and resumes by itself. It ends only with an error that a retry cannot fix.
	for event, err := range client.Watch(ctx, nil) {
		switch {
		case err != nil:
			return err
		case event.Recommendation != nil:
			fmt.Println("changed", describe(event.Recommendation))
		case event.Removed != "":
			fmt.Println("removed", event.Removed)
		case event.Synced:
			fmt.Println("synced")
		case event.Interrupted != nil: // a hold cannot arrive now, so apply nothing until the next Synced
			fmt.Println("interrupted:", event.Interrupted)
		}
	}
	return nil
}

var loopback = regexp.MustCompile(`^(localhost|127\.0\.0\.1|\[::1\]):\d+$`)

func connect() (*tidemark.Client, error) {
	server, token := cmp.Or(os.Getenv("TIDEMARK_SERVER"), "localhost:8433"), os.Getenv("TIDEMARK_TOKEN")
	transport := grpc.WithTransportCredentials(insecure.NewCredentials())
	if ca := os.Getenv("TIDEMARK_TLS_CA"); ca != "" || os.Getenv("TIDEMARK_TLS") == "true" {
		var err error
		if transport, err = tidemark.WithTLSFiles(ca, "", ""); err != nil {
			return nil, err
		}
	} else if token != "" && !loopback.MatchString(server) && os.Getenv("TIDEMARK_INSECURE_TOKEN") != "true" {
		return nil, errors.New("the token would travel in clear text: set TIDEMARK_TLS=true, or TIDEMARK_INSECURE_TOKEN=true")
	}
	options := []grpc.DialOption{transport}
	if token != "" {
		options = append(options, tidemark.WithToken(token))
	}
	return tidemark.NewClient(server, options...)
}

// describe says what to do now. That is always the target: unlike the recommended size, it respects holds and the brake.
func describe(r *tidemarkv1.Recommendation) string {
	target, action := r.GetTarget(), "resize to"
	if proto.Equal(target, r.GetCurrent()) {
		action = "keep"
	}
	var reasons []string
	for _, reason := range r.GetReasons() {
		reasons = append(reasons, reason.GetCode())
	}
	return fmt.Sprintf("%s: %s %d x %dm, %dMi (%s)", r.GetService(), action,
		target.GetReplicas(), target.GetCpuMillis(), target.GetMemoryBytes()>>20, strings.Join(reasons, ", "))
}
