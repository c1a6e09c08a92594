// Command torture kills and pauses servers and the engine while callers and watchers go on. Two servers elect a leader on a real
// Kubernetes API. After each kind of fault it checks that nothing was lost, because the next leader would evaluate every service, and so
// hide a loss. Before that, it cuts the power of `tidemark up`.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	watchers = 50
	services = 300
	// calmTime is how long the calls go on after the servers are back. What is lost then stays lost, as no new leader follows.
	calmTime = 10 * time.Second

	// power is the fault that has an installation of its own, so it runs first wherever it is named.
	power = "power"
	// The first pause is followed by other leaders, which load what the paused one may have stored.
	defaultFaults = power + ",engine,follower,pause,leader,mixed,freeze,pause"
)

// faults are the kinds of faults by name.
var faults = map[string]func(context.Context, *crowd) error{
	"engine":   kill(5, "engine"),
	"follower": kill(5, "follower"),
	"leader":   kill(5, "leader"),
	"mixed":    kill(10, "engine", "follower", "leader"),
	"freeze":   freezeKubernetes,
	"pause":    pauseLeader,
}

func main() {
	program := flag.String("tidemark", "tidemark", "the program to torture")
	names := flag.String("faults", defaultFaults, "the faults in their order, separated by commas")
	flag.Parse()
	log.SetFlags(log.Ltime)
	if err := run(*program, strings.Split(*names, ",")); err != nil {
		fmt.Println("FAILED:", err)
		os.Exit(1)
	}
}

func run(program string, names []string) error {
	for _, name := range names {
		if name != power && faults[name] == nil {
			return fmt.Errorf("--faults: there is no fault %q: choose among %s and %s", name, strings.Join(slices.Sorted(maps.Keys(faults)), ", "), power)
		}
	}
	if slices.Contains(names, power) {
		switch err := losePower(program); {
		case errors.Is(err, errNoDisk):
			fmt.Println("SKIPPED:", err)
		case err != nil:
			return err
		default:
			fmt.Printf("passed: %d power losses\n", len(moments))
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == power })
	if len(names) == 0 {
		return nil
	}
	begin := time.Now()
	site, err := newSite(program, os.Getenv("TIDEMARK_KUBE_APISERVER"))
	if err != nil {
		return err
	}
	defer site.close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	c, err := newCrowd(ctx, site)
	if err != nil {
		return err
	}
	if err := torture(ctx, c, func(context.Context, *crowd) error { return nil }); err != nil {
		return fmt.Errorf("before any fault: %w", err)
	}
	for _, name := range names {
		if err := torture(ctx, c, faults[name]); err != nil {
			return fmt.Errorf("the fault %s: %w", name, err)
		}
	}
	fmt.Printf("passed: %s; %d services, %d watchers, %s\n", strings.Join(names, ", "), services, watchers, time.Since(begin).Round(time.Second))
	return nil
}

// torture causes a fault while the crowd calls, and then checks that nothing was lost.
func torture(ctx context.Context, c *crowd, fault func(context.Context, *crowd) error) error {
	stop := c.startCalls(ctx)
	err := fault(ctx, c)
	if err == nil {
		err = c.site.awaitServers()
	}
	time.Sleep(calmTime)
	stop()
	if err != nil {
		return err
	}
	log.Printf("checking: %d calls have failed, and the servers have acknowledged %s", c.failures.Load(), &c.ledger)
	return eventually(func() error { return c.check(ctx) })
}

// kill returns the fault that kills one of some processes several times, a few seconds apart.
func kill(times int, victims ...string) func(context.Context, *crowd) error {
	return func(_ context.Context, c *crowd) error {
		for range times {
			time.Sleep(time.Second + rand.N(5*time.Second))
			switch s, victim := c.site, victims[rand.IntN(len(victims))]; victim {
			case "engine":
				s.kill(victim, s.engine)
			case "leader":
				s.kill(victim, s.leader())
			case "follower":
				s.kill(victim, s.follower())
			}
		}
		return nil
	}
}

// freezeKubernetes stops the Kubernetes API for 30 s. No call may fail for it.
func freezeKubernetes(_ context.Context, c *crowd) error {
	log.Print("freezing the Kubernetes API for 30 s")
	before := c.failures.Load()
	c.site.signalKubernetes(syscall.SIGSTOP)
	time.Sleep(30 * time.Second)
	failed := c.failures.Load() - before
	c.site.signalKubernetes(syscall.SIGCONT)
	if failed > 0 {
		return fmt.Errorf("%d calls failed while the Kubernetes API was frozen, the last with: %w", failed, *c.failure.Load())
	}
	return nil
}

// pauseLeader stops the leader until another server has led for a while. Requests and OOM kills are waiting for it when it goes on.
// It has to refuse those unless they are evaluated, and to exit.
func pauseLeader(ctx context.Context, c *crowd) error {
	leading := c.site.leading()
	client, err := c.site.dial(leading)
	if err != nil {
		return err
	}
	defer client.Close()
	time.Sleep(time.Second + rand.N(2*time.Second))
	log.Print("pausing the leader")
	leader := c.site.servers[leading]
	paused := leader.Current()
	_ = paused.Signal(syscall.SIGSTOP)
	successor, err := c.site.dial(1 - leading)
	if err == nil {
		successor.Close()
	}
	time.Sleep(5 * time.Second) // The successor evaluates every service.

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var calls sync.WaitGroup
	for range 3 {
		calls.Go(func() { c.ask(ctx, client) })
		calls.Go(func() { c.sendKill(ctx, client) })
	}
	time.Sleep(time.Second)
	_ = paused.Signal(syscall.SIGCONT)
	calls.Wait()
	if err != nil {
		return err
	}
	for range 100 {
		if leader.Current() != paused {
			return nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	return errors.New("a leader that was replaced while it was paused did not exit")
}

// difference says how two sets of revisions differ.
func difference(want, have map[string]int64) error {
	if maps.Equal(want, have) {
		return nil
	}
	for service, revision := range want {
		if have[service] != revision {
			return fmt.Errorf("%s has revision %d, and the watcher knows %d", service, revision, have[service])
		}
	}
	return fmt.Errorf("the watcher knows %d services, and there are %d", len(have), len(want))
}
