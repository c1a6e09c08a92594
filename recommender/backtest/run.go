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

const worstServices = 10

// Run replays every service of a recording with every contender. It returns a result for each of these, in their order. Its
// error says which recording it is about. Progress, if not nil, is called for each service that is done, from several goroutines.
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

// tally collects what became of the services with one contender. They may come in any order.
type tally struct {
	mu     sync.Mutex
	scores map[int]*score // by the place of the service in the recording
	worst  []ServiceResult
	fleet  map[int64]Hour
}

func (t *tally) add(place int, track Track) {
	s := judge(&track)
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.seconds == 0 { // it was recorded for less than a day
		return
	}
	for hour, use := range s.hours {
		sum := t.fleet[hour]
		sum.add(use)
		t.fleet[hour] = sum
	}
	s.hours = nil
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
