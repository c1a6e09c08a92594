package backtest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

// worstServices is how many of the worst-sized services a result lists with all their samples. Of the others it keeps only the scores.
const worstServices = 10

// Run replays the recorded usage of every service with every contender, which is a way of sizing such as a policy. It returns one result
// for each contender, in their order. name is the name of the recording, for the results and the error. progress, if not nil, is called
// from several goroutines, once for each service that is done.
func Run(ctx context.Context, name string, source Source, contenders []Contender, progress func()) ([]Result, error) {
	tallies := make([]tally, len(contenders))
	for i := range tallies {
		tallies[i] = tally{scores: map[int]*score{}, fleet: map[int64]Hour{}}
	}
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(runtime.GOMAXPROCS(0))
	var readErr error
	read := 0
	for service, err := range source {
		if err != nil || groupCtx.Err() != nil {
			readErr = err
			break
		}
		place := read
		read++
		group.Go(func() error {
			for i, contender := range contenders {
				if err := groupCtx.Err(); err != nil {
					return err
				}
				tallies[i].add(place, contender.Play(service))
			}
			if progress != nil {
				progress()
			}
			return nil
		})
	}
	playErr := group.Wait()
	if err := cmp.Or(context.Cause(ctx), readErr, playErr); err != nil {
		return nil, fmt.Errorf("replay %s: %w", name, err)
	}
	results := make([]Result, len(contenders))
	for i, contender := range contenders {
		results[i] = tallies[i].result()
		results[i].Source, results[i].Recommender, results[i].Params = name, contender.Name, contender.Params
	}
	return results, nil
}

// tally collects the scores of all services under one contender. Services are replayed in parallel, and may finish in any order.
type tally struct {
	mu     sync.Mutex
	scores map[int]*score // by the place of the service in the recording
	worst  []ServiceResult
	fleet  map[int64]Hour // what all services used and had together, by the hour since 1970
}

// add scores the replay of one service. The track has its usage and its simulated sizes over time.
func (t *tally) add(place int, track Track) {
	s := judge(&track)
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.seconds == 0 { // The first day is not scored, and the service's recording is no longer than that.
		return
	}
	for hour, use := range s.hours {
		sum := t.fleet[hour]
		sum.add(use)
		t.fleet[hour] = sum
	}
	s.hours = nil // They are in the sum now, and keeping them for every service would take much memory.
	s.service, t.scores[place] = track.Service, &s
	t.worst = append(t.worst, newServiceResult(track, &s))
	slices.SortFunc(t.worst, compareWorst)
	t.worst = t.worst[:min(worstServices, len(t.worst))]
}

func (t *tally) result() Result {
	result := Result{Worst: t.worst, Fleet: t.fleet}
	var scores []*score
	for _, place := range slices.Sorted(maps.Keys(t.scores)) {
		s := t.scores[place]
		scores, result.All = append(scores, s), append(result.All, newServiceResult(Track{Service: s.service}, s))
	}
	result.summarise(scores)
	return result
}
