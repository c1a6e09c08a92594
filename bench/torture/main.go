// Command torture kills servers and the engine again and again while callers and watchers go on, and checks in the
// end that nothing was lost. Two servers elect a leader on a real Kubernetes API. Before that, it cuts the power of `tidemark up`.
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
	"syscall"
	"time"
)

const (
	kills    = 25
	watchers = 50
	services = 300
	// settleTime is how long everything gets in the end: a new leader, a backoff, its first sweep.
	settleTime = 30 * time.Second
)

func main() {
	program := flag.String("tidemark", "tidemark", "the program to torture")
	onlyPower := flag.Bool("only-power", false, "end after the power losses")
	flag.Parse()
	log.SetFlags(log.Ltime)
	switch err := losePower(*program); {
	case errors.Is(err, errNoDisk):
		fmt.Println("SKIPPED:", err)
	case err != nil:
		fmt.Println("FAILED:", err)
		os.Exit(1)
	default:
		fmt.Printf("passed: %d power losses\n", len(moments))
	}
	if *onlyPower {
		return
	}
	begin := time.Now()
	site, err := newSite(*program, os.Getenv("TIDEMARK_KUBE_APISERVER"))
	if err == nil {
		err = torture(site)
		site.close()
	}
	if err != nil {
		fmt.Println("FAILED:", err)
		os.Exit(1)
	}
	fmt.Printf("passed: %d kills, %d services, %d watchers, %s\n", kills, services, watchers, time.Since(begin).Round(time.Second))
}

func torture(s *site) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	crowd, err := newCrowd(ctx, s)
	if err != nil {
		return err
	}
	for i := range kills {
		time.Sleep(time.Second + rand.N(5*time.Second))
		switch rand.IntN(3) {
		case 0:
			s.kill("engine", s.engine)
		case 1:
			s.kill("leader", s.leader())
		case 2:
			s.kill("follower", s.follower())
		}
		if i == kills/3 {
			err = errors.Join(err, freezeKubernetes(s, crowd))
		}
		if i == 2*kills/3 {
			err = errors.Join(err, pauseLeader(s))
		}
	}
	// A new leader evaluates every service, so only what is lost after the last one has started stays lost.
	log.Print("going on without kills")
	time.Sleep(settleTime)
	log.Print("waiting until all is quiet")
	crowd.stop()
	time.Sleep(settleTime)
	return errors.Join(err, crowd.check(ctx))
}

// freezeKubernetes stops the Kubernetes API for 30 s. No call may fail for it.
func freezeKubernetes(s *site, crowd *crowd) error {
	time.Sleep(settleTime / 2) // what was killed before is back
	log.Print("freezing the Kubernetes API for 30 s")
	before := crowd.failures.Load()
	s.signalKubernetes(syscall.SIGSTOP)
	time.Sleep(30 * time.Second)
	failed := crowd.failures.Load() - before
	s.signalKubernetes(syscall.SIGCONT)
	if failed > 0 {
		return fmt.Errorf("%d calls failed while the Kubernetes API was frozen", failed)
	}
	return nil
}

// pauseLeader stops the leader until another server leads. Once it goes on, it has to exit.
func pauseLeader(s *site) error {
	time.Sleep(settleTime / 2)
	leader := s.leader()
	log.Print("pausing the leader for 10 s")
	paused := leader.Current()
	_ = paused.Signal(syscall.SIGSTOP)
	time.Sleep(10 * time.Second)
	_ = paused.Signal(syscall.SIGCONT)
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
