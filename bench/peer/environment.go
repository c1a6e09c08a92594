package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// patience is how long a contender may take for any step. One loop of VPA takes minutes in a large fleet.
	patience = 6 * time.Minute
	// A baseline begins settleTime after the set-up, and lasts idleTime.
	settleTime, idleTime = 5 * time.Second, time.Minute
)

// contender is a running recommender.
type contender interface {
	// pids returns the PID of each of its programs.
	pids() map[string]int
	// watch passes on the targets of memory until the context ends.
	watch(ctx context.Context, observe func(service string, target int64)) error
	// awaitSteady returns when the work of the start is over.
	awaitSteady(ctx context.Context) error
	// awaitEnd returns after about a duration, when the contender is at the same point of its cycle as at the beginning.
	awaitEnd(ctx context.Context, began time.Time, duration time.Duration) error
	// checkWork returns an error if the figures are low because work was left undone. It adds what it has counted to them.
	checkWork(ctx context.Context, f *figures) error
}

// environment is a fleet and the backends from which contenders read it: an API server and etcd, or Prometheus.
type environment struct {
	fleet    *fleet
	kubelets *kubelets
	backends map[string]int // It has their PIDs.
	// publish makes a change of a pod known.
	publish func(context.Context, *pod) error
	// requests returns how many requests the backends have answered.
	requests func(context.Context) (float64, error)

	idle         map[string]cost
	idleRequests float64 // They are counted per minute.
}

// window is what has happened in some time.
type window struct {
	costs                           map[string]cost
	seconds                         float64
	requests, scrapes, scrapedBytes float64 // They are counted per minute.
}

func (e *environment) measureWindow(ctx context.Context, pids map[string]int, during func(context.Context) error) (window, error) {
	// A busy API server takes seconds to serve its metrics. Waiting for them would miss the beginning of a loop of VPA.
	var before float64
	var counting errgroup.Group
	counting.Go(func() (err error) {
		before, err = e.requests(ctx)
		return err
	})
	began, scrapes, bytes := time.Now(), e.kubelets.scrapes.Load(), e.kubelets.bytes.Load()
	costs, err := measureCosts(ctx, pids, during)
	if err := errors.Join(err, counting.Wait()); err != nil {
		return window{}, err
	}
	minutes := time.Since(began).Minutes()
	scrapes, bytes = e.kubelets.scrapes.Load()-scrapes, e.kubelets.bytes.Load()-bytes
	after, err := e.requests(ctx)
	return window{costs, 60 * minutes, (after - before) / minutes, float64(scrapes) / minutes, float64(bytes) / minutes}, err
}

// measureIdle takes the baseline of the backends.
func (e *environment) measureIdle(ctx context.Context) error {
	log.Printf("measuring the baseline for %s", idleTime)
	if err := sleep(ctx, settleTime); err != nil {
		return err
	}
	w, err := e.measureWindow(ctx, e.backends, func(ctx context.Context) error { return sleep(ctx, idleTime) })
	e.idle, e.idleRequests = w.costs, w.requests
	return err
}

// measure takes the figures of a contender that has just started. If it has left work undone, they come with an error.
func (e *environment) measure(ctx context.Context, o options, c contender) (*figures, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	k := newKills(e.fleet.victims(o.kills))
	go func() { cancel(fmt.Errorf("the watch has ended: %w", c.watch(ctx, k.observe))) }()

	const standIns = "stand-ins"
	pids := map[string]int{standIns: os.Getpid()}
	maps.Copy(pids, c.pids())
	maps.Copy(pids, e.backends)
	start, err := measureCosts(ctx, pids, c.awaitSteady)
	if err != nil {
		return nil, fmt.Errorf("start: %w", err)
	}

	log.Printf("measuring the PIDs %v for %s", c.pids(), o.duration)
	began := time.Now()
	var sender errgroup.Group
	spread := o.duration
	if o.atOnce {
		spread = 0
	}
	sender.Go(func() error { return k.send(ctx, spread, e.publish) })
	w, err := e.measureWindow(ctx, pids, func(ctx context.Context) error { return c.awaitEnd(ctx, began, o.duration) })
	if err := errors.Join(err, sender.Wait()); err != nil {
		return nil, err
	}
	f := &figures{
		Workloads: len(e.fleet.workloads), Began: began, Seconds: w.seconds,
		Parts: map[string]cost{}, Added: map[string]cost{}, StandInCores: w.costs[standIns].Cores,
		PerMinute: map[string]float64{"added_requests": w.requests - e.idleRequests, "scrapes": w.scrapes, "scraped_bytes": w.scrapedBytes},
	}
	for name := range c.pids() {
		f.Parts[name] = w.costs[name]
		f.Own = f.Own.plus(w.costs[name])
		f.StartPeakBytes += start[name].PeakBytes
	}
	f.AllCores = f.Own.Cores
	for name, idle := range e.idle {
		f.Added[name] = w.costs[name].minus(idle)
		f.AllCores += max(0, f.Added[name].Cores)
	}

	log.Print("waiting for the last raises, and checking the work")
	unanswered := await(ctx, patience, func() (err error) {
		f.Kills, err = k.delays()
		return err
	})
	if len(f.Kills) > 0 {
		f.KillMedian, f.KillLongest = median(f.Kills), f.Kills[len(f.Kills)-1]
	}
	return f, errors.Join(unanswered, c.checkWork(ctx, f))
}

// undoKills makes the pods as they were at first, so that each contender finds the same fleet.
func (e *environment) undoKills(ctx context.Context) error {
	for _, p := range e.fleet.pods {
		if p.killed.Swap(0) == 0 {
			continue
		}
		if err := e.publish(ctx, p); err != nil {
			return err
		}
	}
	return nil
}
