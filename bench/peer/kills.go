package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// kills measures the time from each OOM kill until a watch shows a target above the limit at which the container was killed.
type kills struct {
	victims []*pod

	mu      sync.Mutex
	targets map[string]int64 // It has the latest memory of each service.
	waiting map[string]time.Time
	seconds []float64
}

func newKills(victims []*pod) *kills {
	return &kills{victims: victims, targets: map[string]int64{}, waiting: map[string]time.Time{}}
}

// send spreads the kills over a duration. Each comes at a random moment of its share, so that they keep step with no timer.
func (k *kills) send(ctx context.Context, duration time.Duration, publish func(context.Context, *pod) error) error {
	began, random := time.Now(), rand.New(rand.NewPCG(3, 3))
	for i, p := range k.victims {
		share := (float64(i) + random.Float64()) / float64(len(k.victims))
		if err := sleep(ctx, time.Duration(share*float64(duration))-time.Since(began)); err != nil {
			return err
		}
		if err := k.begin(p); err != nil {
			return err
		}
		if err := publish(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

func (k *kills) begin(p *pod) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if target := k.targets[p.service()]; target == 0 || target > memoryBytes {
		return fmt.Errorf("%s has a target of %d bytes before its OOM kill, so a raise would prove nothing", p.service(), target)
	}
	k.waiting[p.service()] = time.Now()
	p.killed.Store(time.Now().Unix())
	return nil
}

// observe takes a target of memory from a watch.
func (k *kills) observe(service string, target int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.targets[service] = target
	if killed, ok := k.waiting[service]; ok && target > memoryBytes {
		k.seconds = append(k.seconds, time.Since(killed).Seconds())
		delete(k.waiting, service)
	}
}

// delays returns the sorted seconds until each raise, and an error if a kill has had none yet.
func (k *kills) delays() ([]float64, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	sorted := slices.Sorted(slices.Values(k.seconds))
	if missing := len(k.victims) - len(sorted); missing > 0 {
		return sorted, fmt.Errorf("%d of %d OOM kills have raised no memory", missing, len(k.victims))
	}
	return sorted, nil
}

func median(sorted []float64) float64 { return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2 }
