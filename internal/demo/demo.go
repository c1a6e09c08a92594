// Package demo implements `tidemark demo`, which runs the whole product on one machine. It starts `tidemark up` and a webhook agent as
// child processes. Only two things are simulated: the services with their usage, and the platform, which is an HTTP handler that resizes a
// service when the agent posts a recommendation.
//
// A service is one container of a workload with all its replicas. The fleet is the set of all simulated services. The agent is the
// component that receives recommendations from the server and has them applied.
//
// The data goes round in a loop:
//
//  1. scrape writes the simulated usage into ClickHouse, the database that `tidemark up` embeds.
//  2. The server reads it, and computes a recommendation for each service.
//  3. The agent posts the recommendation to resize, the handler of the platform.
//  4. resize changes the simulated service, and writes its new size into ClickHouse.
//
// Run prepares the fleet, and play starts the server. runScenario then makes services run out of memory or CPU, and waits each time until
// the loop has scaled them up.
package demo

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/demo/fleet"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
	"github.com/tidemark-project/tidemark/storage/engine"
)

var (
	//go:embed policy.yaml
	policyFile []byte
	//go:embed schedules.yaml
	schedulesFile []byte
)

// errKeepsExiting says that a child process fails again and again. It makes demo.wait give up before its timeout.
var errKeepsExiting = errors.New("it keeps exiting")

// Config holds the flags of the demo.
type Config struct {
	Fleet        int           `default:"1000" help:"Number of services. With --usage, the maximum number."`
	Seed         uint64        `default:"1" help:"Seed of the simulated fleet."`
	Usage        string        `type:"existingfile" placeholder:"FILE" help:"Replay recorded usage instead of a simulated fleet (CSV, optionally gzipped)."`
	Services     string        `type:"existingfile" placeholder:"FILE" help:"Sizes of the recorded services (CSV, optionally gzipped)."`
	Once         bool          `help:"Exit when the first OOM-killed service has received more memory."`
	JSON         bool          `name:"json" help:"With --once, print the result as JSON and everything else to standard error."`
	Timeout      time.Duration `default:"2m" help:"Timeout of each step."`
	PollInterval time.Duration `default:"2s" help:"How often to check ClickHouse for signals."`
	Period       time.Duration `default:"2m" help:"How often to evaluate each service."`
	FreePorts    bool          `help:"Listen on any free ports instead of the default ones, as with --once."`

	// These come only from the command line. The environment and the config file have the addresses of the user's own server.
	Listen           string `env:"-" config:"-" placeholder:"HOST:PORT" help:"Loopback address for gRPC. Default: localhost:8433, or any port if that is taken."`
	HTTPListen       string `name:"http-listen" env:"-" config:"-" placeholder:"HOST:PORT" help:"Loopback address for the console. Default: localhost:8434, or any port if that is taken."`
	ClickHouseListen string `name:"clickhouse-listen" env:"-" config:"-" placeholder:"HOST:PORT" help:"Loopback address for ClickHouse. Default: localhost:9000, or any port if that is taken."`
}

// demo is a run of the demo.
type demo struct {
	Config
	screen
	executable, library, directory string // paths: this program, the embedded ClickHouse's library, the temporary directory
	processes                      []*process

	clickhouseAddress, serverAddress, httpAddress string

	fleet    *fleet.Fleet
	cluster  *cluster // the simulated nodes; nil if --usage replays recorded services, whose nodes are unknown
	policies *policy.Set
	tables   *clickhouse.DB
	client   *tidemark.Client
	seedRows int64         // how many rows of past usage were written at the start
	seedTime time.Duration // how long that took
	result   Result
	// resizing makes two steps of resize appear as one: raising a service's memory limit, and notifying the incident below. Until it is
	// notified, runOutOfMemory makes the service fail again at each new limit. Without the lock, it could do so between the two steps.
	resizing sync.Mutex
	resizes  atomic.Int64             // how many resizes the platform has made
	incident atomic.Pointer[incident] // the service that is out of memory and waits for its scale-up, or nil
}

// Run shows the demo until the context ends or, with Once, until an OOM-killed service has more memory. It starts the
// components as commands of the running executable.
func Run(ctx context.Context, c Config, stdout io.Writer) error {
	d := &demo{Config: c, screen: newScreen(stdout)}
	if c.JSON {
		d.screen = newScreen(os.Stderr)
	}
	err := d.chooseAddresses()
	if err != nil {
		return err
	}
	if d.library, err = engine.Library(); err != nil {
		return err
	}
	if err := d.loadFleet(); err != nil {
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

func (d *demo) loadFleet() (err error) {
	var services []fleet.Service
	if d.Usage == "" {
		services = fleet.MakeUp(d.Fleet, d.Seed, time.Now())
	} else if services, err = fleet.Load(d.Usage, d.Services, d.Fleet, time.Now()); err != nil {
		return err
	}
	if len(services) == 0 {
		return errors.New("the fleet is empty: --fleet must be at least 1")
	}
	d.fleet = fleet.New(services)
	d.policies, err = policy.Parse("policy.yaml", policyFile, "")
	return err
}

func (d *demo) path(name string) string { return filepath.Join(d.directory, name) }

func (d *demo) consoleURL(route string) string {
	return (&url.URL{Scheme: "http", Host: d.httpAddress, Path: "/", Fragment: route}).String()
}

// play starts the server, gives the fleet its history, and runs the scenario.
func (d *demo) play(ctx context.Context) error {
	d.say(bold, "Tidemark recommends CPU, memory and replicas for every service")
	err := errors.Join(os.WriteFile(d.path("policy.yaml"), policyFile, 0o600), os.WriteFile(d.path("schedules.yaml"), schedulesFile, 0o600))
	if err != nil {
		return err
	}
	// --brake limits the share of services that may scale down within an hour. It is off, so that the whole fleet is resized at once.
	server := d.start("tidemark", "up", "--data", d.directory, "--listen", d.serverAddress, "--http-listen", d.httpAddress,
		"--clickhouse-listen", d.clickhouseAddress, "--brake", "off", "--period", d.Period.String(), "--poll-interval", d.PollInterval.String(),
		"--policy", d.path("policy.yaml"), "--cpu-price", "24", "--memory-price", "3")
	if d.tables, err = clickhouse.Open(clickhouse.Config{Addr: []string{d.clickhouseAddress}, Database: "tidemark", User: "default"}); err != nil {
		return err
	}
	defer d.tables.Close()
	if d.client, err = tidemark.NewClient(d.serverAddress, grpc.WithTransportCredentials(insecure.NewCredentials())); err != nil {
		return err
	}
	defer d.client.Close()
	err = d.wait(ctx, "the server is ready", func() error {
		if server.exits.Load() > 1 {
			return errKeepsExiting
		}
		_, err := d.client.ListRecommendations(ctx, &tidemarkv1.ListRecommendationsRequest{PageSize: 1})
		return err
	})
	if err != nil {
		return err
	}
	d.say(bold, "open the console: %s", d.consoleURL(""))
	if err := d.saveHistory(ctx); err != nil {
		return err
	}
	return d.runScenario(ctx)
}

// runScenario starts the simulated usage, the platform and the agent, and waits until all services have been evaluated. Then it causes
// three failures, and waits for the scale-up after each:
//
//  1. A service rejects requests for lack of memory (runOutOfMemory).
//  2. A service gets more load than its CPU limit allows (surge).
//  3. A service is OOM-killed (kill).
//
// With Once, the demo ends there. Otherwise another service is OOM-killed every minute (keepKilling).
func (d *demo) runScenario(ctx context.Context) (err error) {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	background.Go(func() { d.scrape(ctx) })
	platform := httptest.NewServer(http.HandlerFunc(d.resize))
	defer platform.Close()
	d.start("agent", "agent", "webhook", platform.URL, "--server", d.serverAddress, "--max-changes-per-minute", "0", "--all-containers",
		"--temporary-cpu", "--name", "demo")
	if err := d.waitForSweep(ctx); err != nil {
		return err
	}
	if d.cluster != nil {
		background.Go(func() { d.cluster.report(ctx, d.tables) })
	}
	if !d.Once {
		// This child process asks for evaluations on schedules, much like a CronJob. To see missed and replaced runs of those schedules,
		// pause it for 45 seconds with kill -STOP and kill -CONT.
		d.start("schedules", "source", "cron", "--server", d.serverAddress, "--schedules", d.path("schedules.yaml"))
	}

	services := d.candidates(time.Now()) // the indexes of the services that can be made to run out of memory
	if len(services) == 0 {
		return errors.New("no service of the fleet is suitable for the out-of-memory scenario")
	}
	if d.result, err = d.runOutOfMemory(ctx, services[0], rejection); err != nil {
		return err
	}
	if d.result.Surge, err = d.surge(ctx); err != nil {
		return err
	}
	if len(services) > 1 { // Kill another service than the one that has rejected requests, if there is another.
		services = services[1:]
	}
	if err := d.kill(ctx, services[0]); err != nil || d.Once {
		return err
	}
	d.printCommandsToTry(d.fleet.Services[services[0]].Name)
	background.Go(func() { d.keepKilling(ctx, services[1:]) })
	return d.showStatus(ctx)
}

// scrape writes what the services use, a part of them at a time, until the context ends.
func (d *demo) scrape(ctx context.Context) {
	const parts, interval = 6, 30 * time.Second
	var down error // the error of the previous write, so that each outage is printed once
	for part := 0; ctx.Err() == nil; part = (part + 1) % parts {
		var services []int
		for i := part; i < len(d.fleet.Services); i += parts {
			services = append(services, i)
		}
		err := d.fleet.Scrape(ctx, d.tables, time.Now(), services...)
		if err != nil && down == nil && ctx.Err() == nil {
			d.say(red, "ClickHouse is down: every service keeps its size")
		} else if err == nil && down != nil {
			d.say(green, "ClickHouse is up again")
		}
		down = err
		ctxtime.Sleep(ctx, interval/parts)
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
		if time.Now().After(deadline) || errors.Is(err, errKeepsExiting) {
			return fmt.Errorf("wait until %s: %w", what, err)
		}
		ctxtime.Sleep(ctx, 200*time.Millisecond)
	}
}

// resize is the HTTP handler of the simulated platform. It gives a service the size that the agent posts.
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
	if isPinned(&d.fleet.Services[i]) {
		response.WriteHeader(http.StatusUnprocessableEntity)
		fmt.Fprint(response, "its owner has pinned the size")
		return
	}
	// Store the new size in ClickHouse, as a real platform would. That is how the server learns that the resize has happened.
	row := d.fleet.Allocation(i, received)
	row.Size, row.Limits = model.SizeFromAPI(r.GetTarget()), model.LimitsFromAPI(r.GetTargetLimits())
	if err := d.tables.SaveSizes(request.Context(), []model.Service{row}); err != nil {
		http.Error(response, err.Error(), http.StatusServiceUnavailable)
		return
	}
	d.resizes.Add(1)
	d.showTemporaryCPU(r)
	d.resizing.Lock()
	defer d.resizing.Unlock()
	d.fleet.Resize(i, row.Size, row.Limits)
	// If the scenario is waiting for this service to get more memory, this ends the wait.
	if waiting := d.incident.Load(); waiting != nil {
		waiting.notify(i, scaleUp{r, received})
	}
}

// isPinned reports whether the simulated platform refuses to resize a service. It refuses generated services that have a certain label, so
// that the demo shows a failed resize. Recorded services have no Workload, and are never refused. This is unrelated to the command
// `tidemark pin`.
func isPinned(service *fleet.Service) bool {
	return service.Workload != nil && service.Labels[fleet.PinnedLabel] != ""
}

// waitForSweep waits until every service has been evaluated.
func (d *demo) waitForSweep(ctx context.Context) error {
	pending := &tidemarkv1.ListRecommendationsRequest{PageSize: 1, Filter: &tidemarkv1.Filter{
		States: []tidemarkv1.RecommendationState{tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING},
	}}
	err := d.wait(ctx, "every service is evaluated", func() error {
		status, err := d.client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
		if err != nil {
			return err
		}
		page, err := d.client.ListRecommendations(ctx, pending)
		if err == nil && (int(status.GetServices()) < len(d.fleet.Services) || len(page.GetRecommendations()) > 0) {
			err = errors.New("some have not been evaluated yet")
		}
		return err
	})
	if err != nil {
		return err
	}
	ctxtime.Sleep(ctx, time.Second) // gives the agent time to apply the first recommendations
	d.say(green, "all %d services have been evaluated, and %d of them resized", len(d.fleet.Services), d.resizes.Load())
	return nil
}

// printCommandsToTry prints commands and links for the user to try. killed is the service that was OOM-killed.
func (d *demo) printCommandsToTry(killed string) {
	flag := ""
	if d.serverAddress != "127.0.0.1:8433" {
		flag = " --server " + d.serverAddress
	}
	d.say(bold, "running until Ctrl-C, with another OOM kill every minute; try in another terminal:")
	d.say(dim, "  %s savings%s", d.executable, flag)
	d.say(dim, "  %s explain%s %s", d.executable, flag, killed)
	d.say(dim, "  curl -s http://%s/v1/status", d.httpAddress)
	d.say(dim, "  kill -9 %d     the server and ClickHouse: services keep their sizes, and nothing is lost", d.pid("tidemark"))
	d.say(dim, "  $EDITOR %s", d.path("policy.yaml"))
	d.say(bold, "the console:  %s", d.consoleURL(""))
	if surge := d.result.Surge; surge != nil {
		d.say(bold, "the surge:    %s", d.consoleURL("/services/"+surge.Service))
	}
	d.say(bold, "the OOM kill: %s", d.consoleURL("/services/"+killed))
}

// showStatus prints a line every ten seconds until the context ends.
func (d *demo) showStatus(ctx context.Context) error {
	for {
		ctxtime.Sleep(ctx, 10*time.Second)
		status, err := d.client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			d.say(red, "── the server is down; sources and agent wait for it")
			continue
		}
		d.say(blue, "── %d services · %.0f evaluations/s · %d resizes · %d failed",
			status.GetServices(), status.GetEvaluationsPerSecond(), d.resizes.Load(), status.GetFailed())
		for _, problem := range status.GetProblems() {
			d.say(red, "   %s", problem)
		}
	}
}
