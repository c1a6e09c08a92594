// Command console measures how long the console's pages take in Chromium, and how many bytes they receive. The engine, the server
// and the browser run on this machine, and every service has 8 days of history.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"text/tabwriter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

var (
	program  = flag.String("tidemark", "tidemark", "the program to measure")
	script   = flag.String("script", "../console/bench/measure.js", "the script that drives Chromium")
	services = flag.Int("services", 100_000, "how many services the fleet has")
	out      = flag.String("out", "", "file for the result as JSON")
)

// result is what is written as JSON.
type result struct {
	Services    int    `json:"services"`
	Idle        []page `json:"idle"`
	DuringSweep []page `json:"during_sweep"`
	// FleetChange is what an open overview receives while every recommendation changes.
	FleetChange struct {
		Bytes   float64 `json:"bytes"`
		Seconds float64 `json:"seconds"`
	} `json:"fleet_change"`
}

// page sums up several loads of one page. Bytes are counted as sent: compressed, and with headers.
type page struct {
	Name        string  `json:"name"`
	Median      float64 `json:"median_ms"`
	LinkMedian  float64 `json:"link_median_ms"` // in an open console
	Max         float64 `json:"max_ms"`
	Bytes       float64 `json:"bytes"`
	ScriptBytes float64 `json:"script_bytes"`
}

func main() {
	flag.Parse()
	log.SetFlags(log.Ltime)
	r, err := measure()
	if err != nil {
		log.Fatal(err)
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "PAGE\tIDLE: MEDIAN\tMAX\tBY A LINK\tDURING A SWEEP: MEDIAN\tMAX\tBY A LINK\tRECEIVED\tOF THAT, SCRIPT")
	for i, idle := range r.Idle {
		busy := r.DuringSweep[i]
		fmt.Fprintf(table, "%s\t%.0f ms\t%.0f ms\t%.0f ms\t%.0f ms\t%.0f ms\t%.0f ms\t%.0f kB\t%.0f kB\n",
			idle.Name, idle.Median, idle.Max, idle.LinkMedian, busy.Median, busy.Max, busy.LinkMedian,
			max(idle.Bytes, busy.Bytes)/1000, idle.ScriptBytes/1000)
	}
	fmt.Fprintf(table, "\nWhile all %d services changed, an open overview received %.0f kB in %.0f s.\n",
		r.Services, r.FleetChange.Bytes/1000, r.FleetChange.Seconds)
	if err := errors.Join(table.Flush(), testbed.Save(*out, r)); err != nil {
		log.Fatal(err)
	}
}

func measure() (*result, error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		return nil, err
	}
	b, err := testbed.New(ctx, *program)
	if err != nil {
		return nil, err
	}
	defer b.Close()
	log.Printf("writing 8 days of history for %d services", *services)
	if err := b.Fill(ctx, *services); err != nil {
		return nil, err
	}
	client, err := startServer(ctx, b)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	sweep := func(ctx context.Context) error { return testbed.Sweep(ctx, client, *services) }
	browser := func(mode string) *exec.Cmd {
		command := exec.CommandContext(ctx, "node", *script, mode, chromium, "http://"+b.HTTP, testbed.ServiceName(*services/2))
		command.Stderr = os.Stderr
		return command
	}
	log.Print("the first sweep")
	if err := sweep(ctx); err != nil {
		return nil, err
	}

	log.Print("loading pages from the idle server")
	r := &result{Services: *services}
	if r.Idle, err = loadPages(browser("pages")); err != nil {
		return nil, err
	}
	log.Print("loading pages during sweeps")
	stopSweeps := repeat(ctx, sweep)
	r.DuringSweep, err = loadPages(browser("pages"))
	if err := errors.Join(err, stopSweeps()); err != nil {
		return nil, err
	}
	log.Print("changing every service")
	return r, watchDuring(browser("watch"), &r.FleetChange, func() error {
		return errors.Join(b.SetSizes(ctx, *services, 6000, 0), sweep(ctx))
	})
}

// startServer returns a client once the server knows all services.
func startServer(ctx context.Context, b *testbed.Testbed) (*tidemark.Client, error) {
	b.Start("server", "--listen", b.Server, "--http-listen", b.HTTP, "--brake", "off", "--cpu-price", "24", "--memory-price", "3")
	client, err := tidemark.NewClient(b.Server, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		if _, err = client.ListTenants(ctx, &tidemarkv1.ListTenantsRequest{}); err == nil {
			return client, nil
		}
	}
	return nil, fmt.Errorf("the server does not start: %w", errors.Join(err, client.Close()))
}

// repeat makes a call again and again. Stop returns the error that has ended that early, if any.
func repeat(ctx context.Context, call func(context.Context) error) (stop func() error) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for ctx.Err() == nil {
			if err := call(ctx); err != nil {
				cancel(err)
			}
		}
	}()
	return func() error {
		defer cancel(nil)
		return context.Cause(ctx)
	}
}

func loadPages(browser *exec.Cmd) (pages []page, err error) {
	output, err := browser.Output()
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(output, &pages)
	return pages, err
}

// watchDuring keeps a page open during a change, and decodes what the script has counted.
func watchDuring(browser *exec.Cmd, counted any, change func() error) error {
	stdin, inErr := browser.StdinPipe()
	stdout, outErr := browser.StdoutPipe()
	if err := errors.Join(inErr, outErr, browser.Start()); err != nil {
		return err
	}
	output := bufio.NewReader(stdout)
	_, err := output.ReadString('\n')
	if err == nil {
		err = change()
	}
	return errors.Join(err, stdin.Close(), json.NewDecoder(output).Decode(counted), browser.Wait())
}
