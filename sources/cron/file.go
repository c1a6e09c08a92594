package cron

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file reads and checks the YAML file of schedules. A schedule asks Tidemark's server to evaluate some services, which are containers
// of workloads, to compute their recommended sizes. A slot is a time at which a schedule is due, and a run is the work for one slot.

// Schedule says when and how services are evaluated. Most fields mean the same as in a Kubernetes CronJob.
type Schedule struct {
	Name     string
	Every    duration // the period; exactly one of Every and Cron is set
	Cron     string
	TimeZone zone

	Services serviceGlobs
	Labels   labelGlobs // the labels that a service must have, each with a glob for its value

	Suspend          bool
	StartingDeadline duration // how late a run may start; until the next slot if not set
	Concurrency      concurrency
	ActiveDeadline   duration // how long a run may take
	Parallelism      count    // how many services are evaluated at once; 0 means 100
	Completions      count    // how many evaluations have to succeed; all if not set
	BackoffLimit     *count   // how many failures are retried; if nil, only timeouts and outages are, without limit

	Timing Timing // from Every or Cron
}

const (
	defaultParallelism = 100
	shortestPeriod     = 10 * time.Second
	maxNameLength      = 253 // of a schedule and of a pattern, as in the API
)

// ReadSchedules parses a file of schedules. Its error lists all problems with file, line and column.
func ReadSchedules(file string, data []byte) ([]*Schedule, error) {
	r := yamlfile.NewReader(file)
	r.SkipNull = true
	top, ok := r.Document(data)
	var list yamlfile.Node
	if ok && !top.IsNull() {
		r.Read(top, yamlfile.Fields{{Name: "schedules", To: &list}})
	}
	var schedules []*Schedule
	if list.Node != nil {
		for _, item := range r.Items(list) {
			schedules = append(schedules, readSchedule(r, item, schedules))
		}
	}
	if len(schedules) == 0 && r.Failures() == 0 {
		r.Failf(top, `has no schedules: write schedules: [{name: nightly, cron: "0 3 * * *"}]`)
	}
	if err := r.Err(); err != nil {
		return nil, err
	}
	return schedules, nil
}

// readSchedule reads one schedule, and records its problems in r. earlier are the schedules before it, whose names it must not repeat.
func readSchedule(r *yamlfile.Reader, n yamlfile.Node, earlier []*Schedule) *Schedule {
	s := &Schedule{}
	backoffLimit := count(-1) // 0 is a valid limit, so -1 stands for a missing field.
	failuresBefore := r.Failures()
	r.Read(n, yamlfile.Fields{
		{Name: "name", To: &s.Name},
		{Name: "every", To: &s.Every},
		{Name: "cron", To: &s.Cron},
		{Name: "time_zone", To: &s.TimeZone},
		{Name: "services", To: &s.Services},
		{Name: "labels", To: &s.Labels},
		{Name: "parallelism", To: &s.Parallelism},
		{Name: "completions", To: &s.Completions},
		{Name: "backoff_limit", To: &backoffLimit},
		{Name: "active_deadline", To: &s.ActiveDeadline},
		{Name: "starting_deadline", To: &s.StartingDeadline},
		{Name: "concurrency_policy", To: &s.Concurrency},
		{Name: "suspend", To: (*yamlfile.Bool)(&s.Suspend)},
	})
	if backoffLimit >= 0 {
		s.BackoffLimit = &backoffLimit
	}
	if r.Failures() > failuresBefore { // Further checks would only add errors that follow from these.
		return s
	}
	if field, err := s.check(earlier); err != nil {
		path := strings.TrimSuffix(n.Path+"."+field, ".")
		r.FailAt(r.Places[path], path, err.Error())
	}
	return s
}

// check fills in defaults and the timing. After an error it also returns the field that is wrong.
func (s *Schedule) check(earlier []*Schedule) (field string, err error) {
	switch {
	case s.Name == "":
		return "", errors.New("has no name: write name: nightly, or any other")
	case utf8.RuneCountInString(s.Name) > maxNameLength:
		return "name", fmt.Errorf("is longer than the limit of %d characters", maxNameLength)
	case slices.ContainsFunc(earlier, func(other *Schedule) bool { return other.Name == s.Name }):
		return "name", fmt.Errorf("%q is also the name of another schedule: use different names", s.Name)
	case (s.Every == 0) == (s.Cron == ""): // both or neither
		return "", errors.New(`write either every: 10m or cron: "0 3 * * *"`)
	case s.Every != 0 && time.Duration(s.Every) < shortestPeriod:
		return "every", fmt.Errorf("is shorter than the minimum of %s", shortestPeriod)
	case s.Every != 0 && s.TimeZone.Location != nil:
		return "time_zone", errors.New("has no effect on every: remove it, or write cron")
	}
	s.Parallelism = cmp.Or(s.Parallelism, defaultParallelism)
	s.TimeZone.Location = cmp.Or(s.TimeZone.Location, time.UTC)
	if s.Every != 0 {
		s.Timing = every(s.Every)
		return "", nil
	}
	s.Timing, err = NewCalendar(s.Cron, s.TimeZone.Location)
	return "cron", err
}

// matches reports whether the labels of a service match those of the schedule. Wildcards also match a slash.
func (s *Schedule) matches(labels map[string]string) bool {
	for name, glob := range s.Labels {
		value, ok := labels[name]
		if !ok { // Prometheus changes the names of labels: app.kubernetes.io/name arrives as app_kubernetes_io_name.
			value, ok = labels[labelname.ViaPrometheus(name)]
		}
		if !ok || !nameglob.MatchValue(glob, value) {
			return false
		}
	}
	return true
}

// The types from here on exist so that the YAML reader can parse and check each field.
//
// duration is a positive duration, such as 10m.
type duration time.Duration

func (d *duration) UnmarshalText(text []byte) error {
	value, err := yamlfile.ParsePositiveDuration(string(text))
	*d = duration(value)
	return err
}

type count int32

func (c *count) UnmarshalText(text []byte) error {
	value, err := strconv.ParseInt(string(text), 10, 32)
	if err != nil || value < 0 {
		return fmt.Errorf("%.40q is not a count: write a whole number from 0 to %d", text, math.MaxInt32)
	}
	*c = count(value)
	return nil
}

type zone struct{ *time.Location }

func (z *zone) UnmarshalText(text []byte) error {
	location, err := yamlfile.ParseZone(string(text))
	z.Location = location
	return err
}

type concurrency tidemarkv1.ConcurrencyPolicy

func (c *concurrency) UnmarshalText(text []byte) error {
	value, ok := tidemarkv1.ConcurrencyPolicy_value["CONCURRENCY_POLICY_"+strings.ToUpper(string(text))]
	if !ok || value == 0 {
		return fmt.Errorf("unknown policy %.40q: write allow, forbid or replace", text)
	}
	*c = concurrency(value)
	return nil
}

// serviceGlobs are globs of services. A single one needs no list.
type serviceGlobs []string

func (g *serviceGlobs) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	for _, item := range r.Items(n) {
		if err := nameglob.CheckService(item.Value); err != nil {
			r.Failf(item, "%v", err)
		} else if utf8.RuneCountInString(item.Value) > maxNameLength {
			r.Failf(item, "is longer than the limit of %d characters", maxNameLength)
		}
		*g = append(*g, item.Value)
	}
}

type labelGlobs map[string]string

func (g *labelGlobs) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	*g = labelGlobs{}
	for _, pair := range r.Pairs(n, "tier") { // "tier" is the example of a key in error messages.
		pattern := ""
		if !pair.Value.IsNull() {
			r.Read(pair.Value, &pattern)
		}
		if err := nameglob.Check(pattern); err != nil {
			r.Failf(pair.Value, "%v", err)
		}
		(*g)[pair.Key.Value] = pattern
	}
}
