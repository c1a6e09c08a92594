package html

import (
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file prepares the JSON from which the page's script draws its charts. A backtest replays a recording of usage with several
// recommenders. The fleet is all services of a recording together. Slack is the idle share of a request, and "short" is the minutes a day
// in which demand was above the request.

const (
	fleetPoints   = 400 // the number of buckets for thinOut in the chart of a fleet
	servicePoints = 300 // the same in the chart of a service

	mebibyte = 1 << 20
	gibibyte = 1 << 30
)

// recordingData is what the charts of a recording are drawn from. Lists are by recommender.
type recordingData struct {
	Name         string        `json:"name"`
	Recommenders []string      `json:"recommenders"`
	Points       []pointData   `json:"points"`
	Fleet        fleetData     `json:"fleet"`
	Worst        [][]trackData `json:"worst"` // the services that had too little for longest
}

// pointData is one recommender in the charts of slack and shortage.
type pointData struct {
	CPUSlack    *float64 `json:"cpuSlack"`
	CPUShort    *float64 `json:"cpuShort"`
	MemorySlack *float64 `json:"memorySlack"`
	MemoryShort *float64 `json:"memoryShort"`
}

// fleetData is all services together, in cores and GiB.
type fleetData struct {
	Times  []int64   `json:"t"` // Unix time in seconds
	CPU    fleetPart `json:"cpu"`
	Memory fleetPart `json:"memory"`
}

type fleetPart struct {
	Used  line   `json:"used"`
	Given []line `json:"given"` // by recommender
}

// trackData is one service under one recommender. What was not recorded is absent.
type trackData struct {
	Service string     `json:"service"`
	CPU     *trackPart `json:"cpu"`    // cores
	Memory  *trackPart `json:"memory"` // GiB
}

type trackPart struct {
	Times  []int64 `json:"t"`
	Used   line    `json:"used"`
	Given  line    `json:"given"`           // the request that was in effect
	Wanted line    `json:"wanted"`          // the request that was recommended, which takes effect with a delay
	Limit  line    `json:"limit,omitempty"` // absent if there is none, or it is unknown
}

func newData(recordings []Recording) any {
	all := make([]recordingData, 0, len(recordings))
	for _, recording := range recordings {
		d := recordingData{Name: recording.Name, Fleet: newFleet(recording.Results)}
		for _, result := range recording.Results {
			d.Recommenders = append(d.Recommenders, result.Recommender)
			d.Points = append(d.Points, pointData{result.CPUSlack, result.CPUShortMinutes, result.MemorySlack, result.MemoryShortMinutes})
			tracks := make([]trackData, 0, len(result.Worst))
			for _, service := range result.Worst {
				tracks = append(tracks, trackData{
					service.Service, newTrack(&service.Track, size.CPU, 1000), newTrack(&service.Track, size.Memory, gibibyte),
				})
			}
			d.Worst = append(d.Worst, tracks)
		}
		all = append(all, d)
	}
	return map[string]any{"recordings": all}
}

// newFleet returns the mean usage and requests of each hour. The results count millicore-seconds and mebibyte-seconds. All lines share one
// time axis, so they are kept in one slice and thinned out together.
func newFleet(results []backtest.Result) fleetData {
	known := map[int64]bool{}
	for _, result := range results {
		for hour := range result.Fleet {
			known[hour] = true
		}
	}
	hours := slices.Sorted(maps.Keys(known))
	lines := make([]line, 2+2*len(results)) // the usage of CPU and of memory, then the CPU and memory that each recommender gave
	for n, hour := range hours {
		for i, result := range results {
			h := result.Fleet[hour]
			if i == 0 { // The usage is the same for all recommenders.
				lines[0] = append(lines[0], float64(h.CPUUsed)/1000/3600)
				lines[1] = append(lines[1], float64(h.MemoryUsed)*mebibyte/gibibyte/3600)
			}
			lines[2+2*i] = append(lines[2+2*i], float64(h.CPUHad)/1000/3600)
			lines[3+2*i] = append(lines[3+2*i], float64(h.MemoryHad)*mebibyte/gibibyte/3600)
		}
		if n > 0 && hour > hours[n-1]+1 { // no line is drawn across a gap
			for i := range lines {
				lines[i][n] = math.NaN()
			}
		}
	}
	kept := thinOut(lines, fleetPoints)
	var fleet fleetData
	for _, n := range kept {
		fleet.Times = append(fleet.Times, hours[n]*3600)
	}
	fleet.CPU.Used, fleet.Memory.Used = lines[0].pick(kept), lines[1].pick(kept)
	for i := range results {
		fleet.CPU.Given = append(fleet.CPU.Given, lines[2+2*i].pick(kept))
		fleet.Memory.Given = append(fleet.Memory.Given, lines[3+2*i].pick(kept))
	}
	return fleet
}

// newTrack returns the charts of one resource, all replicas together, or nil if it was not recorded.
func newTrack(track *backtest.Track, r size.Resource, unit float64) *trackPart {
	lines := make([]line, 4) // used, given, wanted and limit
	recorded := false
	for _, point := range track.Points {
		use, known := point.Sample.CPUMillis, point.Sample.CPUKnown
		if r == size.Memory {
			use, known = point.Sample.MemoryBytes, point.Sample.MemoryKnown
		}
		if !known {
			use = math.NaN()
		}
		recorded = recorded || known
		replicas := float64(point.Size.Replicas)
		lines[0] = append(lines[0], use/unit)
		lines[1] = append(lines[1], float64(point.Size.Get(r))*replicas/unit)
		lines[2] = append(lines[2], float64(point.Wanted.Get(r))*replicas/unit)
		lines[3] = append(lines[3], float64(point.Limits.Get(r))*replicas/unit)
	}
	if !recorded {
		return nil
	}
	hasLimit := slices.Max(lines[3]) > 0
	if !hasLimit {
		lines = lines[:3]
	}
	kept := thinOut(lines, servicePoints)
	part := &trackPart{Used: lines[0].pick(kept), Given: lines[1].pick(kept), Wanted: lines[2].pick(kept)}
	if hasLimit {
		part.Limit = lines[3].pick(kept)
	}
	for _, i := range kept {
		part.Times = append(part.Times, track.Points[i].Sample.Time)
	}
	return part
}

// line holds the values of one line in a chart. NaN marks a gap.
type line []float64

// MarshalJSON writes four digits of each value, which is more than a screen shows, and null for a gap.
func (l line) MarshalJSON() ([]byte, error) {
	text := []byte{'['}
	for i, value := range l {
		if i > 0 {
			text = append(text, ',')
		}
		if math.IsNaN(value) {
			text = append(text, "null"...)
		} else {
			text = strconv.AppendFloat(text, value, 'g', 4, 64)
		}
	}
	return append(text, ']'), nil
}

func (l line) pick(indexes []int) line {
	picked := make(line, len(indexes))
	for i, index := range indexes {
		picked[i] = l[index]
	}
	return picked
}

// thinOut picks the points to draw. It cuts the lines into buckets, and returns the indexes at which each line is lowest and highest in
// each bucket, so that no peak is lost.
func thinOut(lines []line, buckets int) []int {
	var kept []int
	length := len(lines[0])
	for bucket := range buckets {
		from, to := bucket*length/buckets, (bucket+1)*length/buckets
		if from == to {
			continue
		}
		for _, l := range lines {
			low, high := from, from
			for i := from; i < to; i++ {
				if math.IsNaN(l[low]) || l[i] < l[low] {
					low = i
				}
				if math.IsNaN(l[high]) || l[i] > l[high] {
					high = i
				}
			}
			kept = append(kept, low, high)
		}
	}
	slices.Sort(kept)
	return slices.Compact(kept)
}
