package backtest

import (
	"cmp"
	"math"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// score is how well one service was sized in a replay: how much of its size was idle, how long it had too little, and how often it was
// resized.
type score struct {
	service      string
	seconds      int64
	shortSeconds int64 // in which any resource was too small
	resizes      int64
	kills        int64 // OOM kills; consecutive samples above the memory limit count as one
	resources    [2]resourceScore
	hours        map[int64]Hour // by the hour since 1970
}

// resourceScore is how well CPU or memory was sized. Amounts are those of all replicas.
type resourceScore struct {
	samples      int64
	seconds      int64
	shortSeconds int64
	slack        float64 // sum over the samples of the idle share of the size
	limitSlack   float64 // the same of the memory limit, or of the request without one
	had, used    float64 // amount times seconds
	resizes      int64
	descents     []float64 // hours until the size followed a fall of the demand
}

// Hour is what services used and requested in one hour, as amounts times seconds. The fields are integers, so that their sum does not
// depend on the order in which parallel replays finish.
type Hour struct {
	Seconds               int64
	CPUUsed, CPUHad       int64 // millicore-seconds
	MemoryUsed, MemoryHad int64 // mebibyte-seconds
}

func (h *Hour) add(other Hour) {
	h.Seconds += other.Seconds
	h.CPUUsed += other.CPUUsed
	h.CPUHad += other.CPUHad
	h.MemoryUsed += other.MemoryUsed
	h.MemoryHad += other.MemoryHad
}

// judge scores a replay, without its first day, in which the recommender has little usage to go by. The track has a point for each sample
// of usage, with the simulated size at that time.
func judge(track *Track) score {
	first := track.Points[0].Sample
	return judgeFrom(track, first.Time-first.Seconds+warmupSeconds)
}

// judgeFrom scores the samples and changes after the given Unix time.
func judgeFrom(track *Track, from int64) score {
	s := score{hours: map[int64]Hour{}}
	killed := false
	for i := range track.Points {
		point := &track.Points[i]
		wasKilled := killed
		if point.Sample.MemoryKnown {
			killed = point.killed()
		}
		if point.Sample.Time <= from {
			continue
		}
		s.seconds += point.Sample.Seconds
		s.shortSeconds += max(point.shortSeconds(size.CPU), point.shortSeconds(size.Memory))
		if killed && !wasKilled {
			s.kills++
		}
		s.resources[size.CPU].add(point, size.CPU)
		s.resources[size.Memory].add(point, size.Memory)
		hour := s.hours[(point.Sample.Time-1)/3600]
		hour.add(point.hour())
		s.hours[(point.Sample.Time-1)/3600] = hour
	}
	for i, change := range track.Changes {
		if i == 0 || change.Time.Unix() <= from {
			continue
		}
		s.resizes++
		before := &track.Changes[i-1]
		changesCPULimit := before.Limits.Known && change.Limits.CPUMillis != before.Limits.CPUMillis
		if change.Size.CPUMillis != before.Size.CPUMillis || changesCPULimit {
			s.resources[size.CPU].resizes++
		}
		if change.Size.MemoryBytes != before.Size.MemoryBytes {
			s.resources[size.Memory].resizes++
		}
	}
	for r := range s.resources {
		s.resources[r].descents = descents(track.Points, size.Resource(r), from)
	}
	return s
}

// had returns how much of a resource all replicas had together.
func (p *Point) had(r size.Resource) float64 {
	return float64(p.Size.Get(r)) * float64(p.Size.Replicas)
}

// shortSeconds returns for how long the service needed more of a resource than it had.
func (p *Point) shortSeconds(r size.Resource) int64 {
	switch use, known := p.Sample.use(r); {
	case r == size.CPU && p.cpuShortSeconds > 0: // Under a CPU limit, the replay has measured this within the sample.
		return p.cpuShortSeconds
	case known && use > p.had(r):
		return p.Sample.Seconds
	default:
		return 0
	}
}

func (p *Point) hour() Hour {
	const mebibyte = 1 << 20
	seconds := float64(p.Sample.Seconds)
	h := Hour{Seconds: p.Sample.Seconds}
	if p.Sample.CPUKnown {
		h.CPUUsed, h.CPUHad = int64(p.Sample.CPUMillis*seconds), int64(p.had(size.CPU)*seconds)
	}
	if p.Sample.MemoryKnown {
		h.MemoryUsed, h.MemoryHad = int64(p.Sample.MemoryBytes/mebibyte*seconds), int64(p.had(size.Memory)/mebibyte*seconds)
	}
	return h
}

func (s *resourceScore) add(point *Point, r size.Resource) {
	use, known := point.Sample.use(r)
	if !known {
		return
	}
	had, seconds := point.had(r), point.Sample.Seconds
	s.samples++
	s.seconds += seconds
	s.slack += max(0, had-use) / had
	if limit := float64(cmp.Or(point.memoryLimit(), point.Size.MemoryBytes) * point.Size.Replicas); r == size.Memory {
		s.limitSlack += max(0, limit-use) / limit
	}
	s.had += had * float64(seconds)
	s.used += use * float64(seconds)
	s.shortSeconds += point.shortSeconds(r)
}

// A descent is a lasting fall of the demand, which the size should follow. It begins when the highest demand of the last 3 hours falls
// below half of the size. It counts only if the demand then stays below that half for at least a day.
const (
	descentPeakSeconds = 3 * 3600
	descentSeconds     = 24 * 3600
)

// descents returns for each descent after the given time how many hours it took until the size fell; infinite if it never did.
func descents(points []Point, r size.Resource, from int64) []float64 {
	var hours []float64
	var recent recentPeak
	// A descent can begin only where the demand has just become low. Skip the first 3 hours, whose peak is incomplete, and later the time
	// that the previous descent covers.
	low, skipUntil := false, points[0].Sample.Time+descentPeakSeconds
	for i := range points {
		use, known := points[i].Sample.use(r)
		peak := recent.add(points[i].Sample.Time, use)
		if !known {
			continue
		}
		now, wasLow := points[i].Sample.Time, low
		low = peak < points[i].had(r)/2
		if !low || wasLow || now <= from || now < skipUntil {
			continue
		}
		fell, end := followDescent(points[i:], r)
		if end-now >= descentSeconds {
			hours = append(hours, (fell-float64(now))/3600)
		}
		skipUntil = end
	}
	return hours
}

// recentPeak is a sliding maximum. It keeps the usage of the last 3 hours that no later usage has reached, so the highest comes first.
type recentPeak []usageAt

type usageAt struct {
	time   int64
	amount float64
}

// add records usage, and returns the highest of the last 3 hours.
func (p *recentPeak) add(now int64, amount float64) float64 {
	peaks := *p
	for len(peaks) > 0 && peaks[len(peaks)-1].amount <= amount {
		peaks = peaks[:len(peaks)-1]
	}
	peaks = append(peaks, usageAt{now, amount})
	for peaks[0].time <= now-descentPeakSeconds {
		peaks = peaks[1:]
	}
	*p = peaks
	return peaks[0].amount
}

// followDescent follows a descent that begins at the first point. fell is the Unix time at which the size first fell, or infinity. end is
// when the demand returned to half of the original size, or when the size had fallen and a day had passed, or else the end of the
// recording.
func followDescent(points []Point, r size.Resource) (fell float64, end int64) {
	began, had := points[0].Sample.Time, points[0].had(r)
	fell = math.Inf(1)
	for i := range points[1:] {
		point := &points[1+i]
		end = point.Sample.Time
		if math.IsInf(fell, 1) && point.had(r) < had {
			fell = float64(end)
		}
		use, _ := point.Sample.use(r)
		if use >= had/2 || (!math.IsInf(fell, 1) && end-began >= descentSeconds) {
			break
		}
	}
	return fell, end
}
