package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/fleet"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// demoResult is what --json prints.
type demoResult struct {
	Services            int              `json:"services"`
	Service             string           `json:"service"` // the one that ran out of memory
	From                *tidemarkv1.Size `json:"from"`
	To                  *tidemarkv1.Size `json:"to"`
	Reasons             []string         `json:"reasons"`
	SignalToAgentMillis int64            `json:"signal_to_agent_ms"`
	Stages              demoStages       `json:"stages"`
	PollIntervalMillis  int64            `json:"poll_interval_ms"`
	SeedRows            int64            `json:"seed_rows"`
	SeedMillis          int64            `json:"seed_ms"`
}

// demoStages says when something was done, in milliseconds since the signal was sent.
type demoStages struct {
	Inserted  int64 `json:"inserted_ms"`
	Evaluated int64 `json:"evaluated_ms"`
	Agent     int64 `json:"agent_ms"`
}

// runOutOfMemory has a service fill its memory and refuse requests, and waits for its new size.
func (d *demo) runOutOfMemory(ctx context.Context) error {
	i, err := d.chooseStarved()
	if err != nil {
		return err
	}
	defer d.setStarved(-1)
	service, had := d.fleet.Services[i], d.fleet.Size(i)
	d.say(bold, "%s (%s) begins to fill its memory", service.Name, had)
	begin := time.Now()
	if d.JSON { // nobody is watching
		begin = begin.Add(-fleet.FillTime)
	}
	d.fleet.FillMemory(i, begin)

	ctx, cancel := context.WithTimeoutCause(ctx, d.Timeout, errors.New("timed out waiting for a scale-up"))
	defer cancel()
	var sent, inserted time.Time
	for {
		now := time.Now()
		use := d.fleet.Use(i, 0, now)
		if !use.Refuses {
			d.say(dim, "  it uses %s of %s", formatAmount(size.Memory, int64(use.MemoryBytes)), formatAmount(size.Memory, had.MemoryBytes))
		} else if sent.IsZero() {
			d.say(red, "⚑ it refuses requests: a row of memory_refusal_bytes goes into ClickHouse for each replica")
		}
		if err := d.fleet.Scrape(ctx, d.tables, now, i); err != nil {
			return err
		}
		if use.Refuses && sent.IsZero() {
			sent, inserted = now, time.Now()
		}
		select {
		case answer := <-d.announced:
			if sent.IsZero() { // the regular sweep has noticed it first
				sent, inserted = now, now
			}
			d.showAnswer(answer, sent, inserted)
			use := d.fleet.Use(i, 0, time.Now())
			d.say(green, "it uses %s now and refuses nothing", formatAmount(size.Memory, int64(use.MemoryBytes)))
			return nil
		case <-time.After(2 * time.Second):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// showAnswer prints the new size, its reasons, and how long each stage took.
func (d *demo) showAnswer(answer announcement, sent, inserted time.Time) {
	since := func(t time.Time) int64 { return t.Sub(sent).Milliseconds() }
	d.result.Service, d.result.From, d.result.To = answer.GetService(), answer.GetCurrent(), answer.GetTarget()
	d.result.PollIntervalMillis = d.PollInterval.Milliseconds()
	d.result.SignalToAgentMillis = since(answer.time)
	d.result.Stages = demoStages{Inserted: since(inserted), Evaluated: since(answer.GetEvaluateTime().AsTime()), Agent: since(answer.time)}

	d.say(plain, "%+6d ms  ClickHouse has the signal; the source polls every %s", d.result.Stages.Inserted, d.PollInterval)
	d.say(plain, "%+6d ms  the server evaluates the service", d.result.Stages.Evaluated)
	for _, reason := range answer.GetReasons() {
		d.result.Reasons = append(d.result.Reasons, reason.GetCode())
		d.say(plain, "           %s: %s", reason.GetCode(), reason.GetMessage())
	}
	d.say(green, "%+6d ms  the agent resizes it to %s, from %s", d.result.Stages.Agent,
		formatAmount(size.Memory, answer.GetTarget().GetMemoryBytes()), formatAmount(size.Memory, answer.GetCurrent().GetMemoryBytes()))
}

// chooseStarved chooses the service that will run out of memory: one that keeps its size and has memory left.
func (d *demo) chooseStarved() (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i, service := range d.fleet.Services {
		use, has := d.fleet.Use(i, 0, time.Now()), d.fleet.Size(i)
		if !d.resized[service.Name] && use.MemoryBytes > 0 && use.MemoryBytes < 0.9*float64(has.MemoryBytes) {
			d.starved = i
			return i, nil
		}
	}
	return 0, errors.New("no service of the fleet is suitable for the out-of-memory scenario")
}

func (d *demo) setStarved(i int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.starved = i
}

// screen prints lines for people, in colours if it is a terminal.
type screen struct {
	out     io.Writer
	began   time.Time
	colours bool
	mu      *sync.Mutex
}

// style is the ANSI code of how a line looks.
type style string

const (
	plain style = "0"
	bold  style = "1"
	dim   style = "2"
	red   style = "31"
	green style = "32"
	blue  style = "34"
	cyan  style = "36"
)

func newScreen(out io.Writer) screen {
	colours := isTerminal(out) && os.Getenv("NO_COLOR") == ""
	return screen{out: out, began: time.Now(), colours: colours, mu: &sync.Mutex{}}
}

// say prints a line with the time since the beginning.
func (s *screen) say(style style, format string, values ...any) {
	text := printable(fmt.Sprintf(format, values...))
	if s.colours {
		text = "\x1b[" + string(style) + "m" + text + "\x1b[0m"
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Fprintf(s.out, "%6.1fs  %s\n", time.Since(s.began).Seconds(), text)
}

// pause waits, less if the context ends.
func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
