package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/chdbserver"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/fleet"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// demoCmd runs the whole product on one machine for people to look at.
type demoCmd struct {
	Fleet        int           `default:"1000" help:"Number of services. With --usage, the maximum number."`
	Seed         uint64        `default:"1" help:"Seed of the simulated fleet."`
	Usage        string        `type:"existingfile" placeholder:"FILE" help:"Replay recorded usage instead of a simulated fleet (CSV, optionally gzipped)."`
	Services     string        `type:"existingfile" placeholder:"FILE" help:"Sizes of the recorded services (CSV, optionally gzipped)."`
	Once         bool          `help:"Exit when the service that runs out of memory has received more."`
	JSON         bool          `name:"json" help:"With --once, print the result as JSON and everything else to standard error."`
	Timeout      time.Duration `default:"2m" help:"Timeout of each step."`
	PollInterval time.Duration `default:"2s" help:"How often to check ClickHouse for signals."`
	Period       time.Duration `default:"2m" help:"How often to evaluate each service."`
}

// Help is shown after the flags.
func (*demoCmd) Help() string {
	return `The demo runs "tidemark up" and an agent. It simulates the services' usage and the platform that resizes them, and makes one
service run out of memory. Processes that die are restarted, so try killing one.`
}

// demo is a run of the demo.
type demo struct {
	demoCmd
	screen
	executable, directory string
	processes             []*process
	fleet                 *fleet.Fleet
	tables                *clickhouse.DB
	server                clientFlags
	result                demoResult
	announced             chan announcement // what the agent posts about the starved service

	mu      sync.Mutex
	resized map[string]bool
	starved int // index of the service that runs out of memory, or -1
}

// announcement is a recommendation that the agent has posted.
type announcement struct {
	*tidemarkv1.Recommendation
	time time.Time
}

// Run shows the demo until it is stopped or, with --once, until the service that runs out of memory has got more.
func (c *demoCmd) Run(ctx context.Context, stdout io.Writer) error {
	d := &demo{demoCmd: *c, screen: newScreen(stdout), announced: make(chan announcement, 1), resized: map[string]bool{}, starved: -1}
	if c.JSON {
		d.screen = newScreen(os.Stderr)
	}
	_, err := chdbserver.Library()
	if err != nil {
		return err
	}
	if d.executable, err = os.Executable(); err != nil {
		return err
	}
	if d.directory, err = os.MkdirTemp("", "tidemark-demo-"); err != nil {
		return err
	}
	err = d.play(ctx)
	d.stopAll()
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%w; the logs are in %s", err, d.directory)
	}
	if err := os.RemoveAll(d.directory); err != nil {
		return err
	}
	if ctx.Err() == nil && c.JSON {
		return json.NewEncoder(stdout).Encode(d.result)
	}
	return nil
}

// play starts the parts, waits for the first sweep, and has a service run out of memory.
func (d *demo) play(ctx context.Context) error {
	d.say(bold, "Tidemark recommends CPU, memory and replicas for every service")
	if err := d.loadFleet(); err != nil {
		return err
	}
	clickhouseAddress, clickhouseErr := freeAddress("localhost:9000")
	serverAddress, serverErr := freeAddress("localhost:8433")
	httpAddress, httpErr := freeAddress("localhost:8434")
	if err := errors.Join(clickhouseErr, serverErr, httpErr); err != nil {
		return err
	}
	d.server = clientFlags{Server: serverAddress}
	platform := httptest.NewServer(http.HandlerFunc(d.resize))
	defer platform.Close()

	d.start("tidemark", "up", "--data", d.directory, "--listen", d.server.Server, "--http-listen", httpAddress,
		"--clickhouse-listen", clickhouseAddress, "--brake", "off", "--period", d.Period.String(), "--poll-interval", d.PollInterval.String())
	if err := d.fillTables(ctx, clickhouseAddress); err != nil {
		return err
	}
	defer d.tables.Close()
	scraping, stopScraping := context.WithCancel(ctx)
	defer stopScraping()
	go d.scrape(scraping)

	d.start("agent", "agent", "webhook", platform.URL, "--server", d.server.Server, "--max-changes-per-minute", "0")
	return d.server.withClient(ctx, func(client *tidemark.Client) error {
		if err := d.waitForSweep(ctx, client); err != nil {
			return err
		}
		if err := d.runOutOfMemory(ctx); err != nil || d.Once {
			return err
		}
		d.invite(httpAddress)
		return d.showStatus(ctx, client)
	})
}

func (d *demo) loadFleet() error {
	services := fleet.MakeUp(d.Fleet, d.Seed)
	if d.Usage != "" {
		var err error
		if services, err = fleet.Load(d.Usage, d.Services, d.Fleet, time.Now()); err != nil {
			return err
		}
	}
	d.fleet = fleet.New(services)
	d.result.Services = len(services)
	return nil
}

// fillTables writes 8 days of history as soon as there are tables.
func (d *demo) fillTables(ctx context.Context, address string) error {
	tables, err := clickhouse.Open(clickhouse.Config{Addr: []string{address}, Database: "tidemark", User: "default"})
	if err != nil {
		return err
	}
	d.tables = tables
	err = d.wait(ctx, "there are tables", func() error {
		_, err := tables.Histories(ctx, []string{d.fleet.Services[0].Name}, time.Now())
		return err
	})
	if err != nil {
		return err
	}
	began := time.Now()
	rows, err := d.fleet.SaveHistory(ctx, tables, began)
	if err != nil {
		return err
	}
	d.result.SeedRows, d.result.SeedMillis = rows, time.Since(began).Milliseconds()
	d.say(plain, "%d services have 8 days of history: %d rows in %.1f s", d.result.Services, rows, time.Since(began).Seconds())
	return nil
}

// scrape writes what the services use, a part of them at a time, until the context ends.
func (d *demo) scrape(ctx context.Context) {
	const parts = 15 // one a second
	var down error
	for part := 0; ctx.Err() == nil; part = (part + 1) % parts {
		var services []int
		d.mu.Lock()
		for i := part; i < len(d.fleet.Services); i += parts {
			if i != d.starved { // runOutOfMemory measures it
				services = append(services, i)
			}
		}
		d.mu.Unlock()
		err := d.fleet.Scrape(ctx, d.tables, time.Now(), services...)
		if err != nil && down == nil && ctx.Err() == nil {
			d.say(red, "ClickHouse is down: every service keeps its size")
		} else if err == nil && down != nil {
			d.say(green, "ClickHouse is up again")
		}
		down = err
		pause(ctx, time.Second)
	}
}

// wait repeats a call until it succeeds, the timeout has passed or the context ends.
func (d *demo) wait(ctx context.Context, what string, call func() error) error {
	deadline := time.Now().Add(d.Timeout)
	for {
		err := call()
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("wait until %s: %w", what, err)
		}
		pause(ctx, 200*time.Millisecond)
	}
}

// resize is the platform. It gives a service the size that the agent posts.
func (d *demo) resize(response http.ResponseWriter, request *http.Request) {
	received := time.Now()
	r := &tidemarkv1.Recommendation{}
	body, err := io.ReadAll(request.Body)
	if err == nil {
		err = protojson.Unmarshal(body, r)
	}
	i := d.fleet.Find(r.GetService())
	if err != nil || i < 0 {
		http.Error(response, "no such service", http.StatusUnprocessableEntity)
		return
	}
	d.fleet.Resize(i, sizeOf(r.GetTarget()))

	d.mu.Lock()
	defer d.mu.Unlock()
	d.resized[r.GetService()] = true
	if i == d.starved && r.GetTarget().GetMemoryBytes() > r.GetCurrent().GetMemoryBytes() {
		select {
		case d.announced <- announcement{r, received}:
		default:
		}
	} else if len(d.resized) <= 10 {
		d.say(cyan, "  %s: CPU %s, memory %s (%s)", r.GetService(), formatChange(r, size.CPU), formatChange(r, size.Memory), reasonCodes(r))
	}
}

// waitForSweep waits until every service has been evaluated.
func (d *demo) waitForSweep(ctx context.Context, client *tidemark.Client) error {
	pending := &tidemarkv1.ListRecommendationsRequest{PageSize: 1, Filter: &tidemarkv1.Filter{
		States: []tidemarkv1.RecommendationState{tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING},
	}}
	err := d.wait(ctx, "every service is evaluated", func() error {
		status, err := client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
		if err != nil {
			return err
		}
		page, err := client.ListRecommendations(ctx, pending)
		if err == nil && (int(status.GetServices()) < d.result.Services || len(page.GetRecommendations()) > 0) {
			err = errors.New("some have not been evaluated yet")
		}
		return err
	})
	if err != nil {
		return err
	}
	pause(ctx, 3*time.Second) // the agent changes what has to change
	d.mu.Lock()
	defer d.mu.Unlock()
	d.say(green, "all %d services have been evaluated, and %d of them resized", d.result.Services, len(d.resized))
	return nil
}

// invite prints commands to try.
func (d *demo) invite(httpAddress string) {
	flag := ""
	if d.server.Server != "127.0.0.1:8433" {
		flag = " --server " + d.server.Server
	}
	d.say(bold, "running until Ctrl-C; try in another terminal:")
	d.say(dim, "  %s list%s --min-change 20", d.executable, flag)
	d.say(dim, "  %s explain%s %s", d.executable, flag, d.result.Service)
	d.say(dim, "  curl -s http://%s/metrics", httpAddress)
	d.say(dim, "  kill -9 %d     everything but the agent: services keep their sizes, and nothing is lost", d.pid("tidemark"))
}

// showStatus prints a line every ten seconds until the context ends.
func (d *demo) showStatus(ctx context.Context, client *tidemark.Client) error {
	for {
		pause(ctx, 10*time.Second)
		status, err := client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			d.say(red, "── the server is down; sources and agent wait for it")
			continue
		}
		d.mu.Lock()
		resized := len(d.resized)
		d.mu.Unlock()
		d.say(blue, "── %d services · %.0f evaluations/s · %d resized · %d failed",
			status.GetServices(), status.GetEvaluationsPerSecond(), resized, status.GetFailed())
		for _, problem := range status.GetProblems() {
			d.say(red, "   %s", problem)
		}
	}
}
