package cron

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // time zones must be the same on every machine

	"go.yaml.in/yaml/v4"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Schedule says when and how services are evaluated. Most fields mean the same as in a Kubernetes CronJob.
type Schedule struct {
	Name     string
	Every    duration // or Cron
	Cron     string
	TimeZone zone `yaml:"time_zone"`

	Services patterns
	Labels   map[string]string // globs of values

	Suspend          bool
	StartingDeadline duration    `yaml:"starting_deadline"` // how late a run may start; until the next slot if not set
	Concurrency      concurrency `yaml:"concurrency_policy"`
	ActiveDeadline   duration    `yaml:"active_deadline"` // how long a run may take
	Parallelism      count       // how many services are evaluated at once
	Completions      count       // how many have to succeed; all if not set
	BackoffLimit     *count      `yaml:"backoff_limit"` // how many failures are retried; without it none is

	Timing Timing `yaml:"-"` // from Every or Cron
}

const (
	defaultParallelism = 100
	shortestPeriod     = 10 * time.Second
)

// ReadSchedules parses a file of schedules. Its error lists all problems with file, line and column.
func ReadSchedules(file string, data []byte) ([]*Schedule, error) {
	var content struct{ Schedules []*Schedule }
	var nodes struct{ Schedules []yaml.Node }
	var document yaml.Node
	err := yaml.Load(data, &document)
	if err == nil {
		err = document.Load(&content, yaml.WithKnownFields())
	}
	if err != nil {
		return nil, explain(file, err)
	}
	if len(content.Schedules) == 0 {
		return nil, fmt.Errorf("%s: %s", file, noSchedules)
	}
	if err := document.Load(&nodes); err != nil {
		return nil, err
	}
	var problems []error
	for i, schedule := range content.Schedules {
		node := &nodes.Schedules[i]
		if schedule == nil {
			schedule = &Schedule{}
		}
		field, err := schedule.check(content.Schedules[:i])
		if err != nil {
			line, column := place(node, field)
			problems = append(problems, fmt.Errorf("%s:%d:%d: %s: %w", file, line, column, cmp.Or(field, "schedule"), err))
		}
	}
	return content.Schedules, errors.Join(problems...)
}

// check fills in defaults and the timing. After an error it also returns the field that is wrong.
func (s *Schedule) check(earlier []*Schedule) (field string, err error) {
	switch {
	case s.Name == "":
		return "", errors.New("has no name: write name: nightly, or any other")
	case slices.ContainsFunc(earlier, func(other *Schedule) bool { return other != nil && other.Name == s.Name }):
		return "name", fmt.Errorf("%q is also the name of another schedule: use different names", s.Name)
	case (s.Every == 0) == (s.Cron == ""):
		return "", errors.New(`write either every: 10m or cron: "0 3 * * *"`)
	case s.Every != 0 && time.Duration(s.Every) < shortestPeriod:
		return "every", fmt.Errorf("is shorter than the minimum of %s", shortestPeriod)
	case s.Every != 0 && s.TimeZone.Location != nil:
		return "time_zone", errors.New("has no effect on every: remove it, or write cron")
	}
	s.Parallelism = cmp.Or(s.Parallelism, defaultParallelism)
	if s.TimeZone.Location == nil {
		s.TimeZone.Location = time.UTC
	}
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
		if matched, _ := path.Match(strings.ReplaceAll(glob, "/", "|"), strings.ReplaceAll(value, "/", "|")); !ok || !matched {
			return false
		}
	}
	return true
}

// place returns the position of a field of a map, or of the map if it has no such field.
func place(n *yaml.Node, field string) (line, column int) {
	for i := 0; i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == field {
			return n.Content[i+1].Line, n.Content[i+1].Column
		}
	}
	return n.Line, n.Column
}

// remedies say what to write in place of what the YAML package complains about. The first that matches counts.
var remedies = []struct {
	message *regexp.Regexp
	remedy  string
}{
	{regexp.MustCompile(`^field (\S+) not found .*`), "$1: unknown field: write schedules, and for each of them name, every or cron, time_zone, services, " +
		"labels, parallelism, completions, backoff_limit, active_deadline, starting_deadline, concurrency_policy and suspend"},
	{regexp.MustCompile(`.*(alphabetic or numeric character|unknown anchor).*`), `put text that begins with * into quotes, such as "*/5 * * * *"`},
	{regexp.MustCompile(`^cannot construct .* into bool$`), "write true or false"},
	{regexp.MustCompile(`^cannot construct .* into map.*`), "write names and values, such as {tier: gold}"},
	{regexp.MustCompile(`^cannot construct .* into string$`), "write a single value"},
	{regexp.MustCompile(`^cannot construct .*|.*no documents in stream$`), noSchedules},
}

const noSchedules = `has no schedules: write schedules: [{name: nightly, cron: "0 3 * * *"}]`

// explain makes the errors of the YAML package readable.
func explain(file string, err error) error {
	var all *yaml.LoadErrors
	var one *yaml.LoadError
	if !errors.As(err, &all) {
		if !errors.As(err, &one) {
			return fmt.Errorf("%s: %w", file, err)
		}
		all = &yaml.LoadErrors{Errors: []*yaml.LoadError{one}}
	}
	var problems []error
	for _, problem := range all.Errors {
		text := problem.Message
		for _, known := range remedies {
			if known.message.MatchString(text) {
				text = known.message.ReplaceAllString(text, known.remedy)
				break
			}
		}
		problems = append(problems, fmt.Errorf("%s:%d:%d: %s", file, max(problem.Mark.Line, 1), max(problem.Mark.Column, 1), text))
	}
	return errors.Join(problems...)
}

// duration is written as Go does.
type duration time.Duration

func (d *duration) UnmarshalText(text []byte) error {
	value, err := time.ParseDuration(string(text))
	if err != nil || value <= 0 {
		return fmt.Errorf("%.40q is not a duration: write hours, minutes and seconds, such as 1h30m or 90s", text)
	}
	*d = duration(value)
	return nil
}

type count int32

func (c *count) UnmarshalText(text []byte) error {
	value, err := strconv.ParseInt(string(text), 10, 32)
	if err != nil || value < 0 {
		return fmt.Errorf("%.40q is not a number: write a whole one, such as 10", text)
	}
	*c = count(value)
	return nil
}

type zone struct{ *time.Location }

func (z *zone) UnmarshalText(text []byte) error {
	location, err := time.LoadLocation(string(text))
	if err != nil || len(text) == 0 || string(text) == "Local" { // which differs from machine to machine
		return fmt.Errorf("%.40q is not a time zone: write UTC or one such as Europe/Berlin", text)
	}
	z.Location = location
	return nil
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

// patterns are globs of services. A single one needs no list.
type patterns []string

// UnmarshalYAML implements yaml.Unmarshaler.
func (p *patterns) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode {
		*p = patterns{n.Value}
	} else if err := n.Load((*[]string)(p)); err != nil {
		return err
	}
	for _, pattern := range *p {
		if _, err := path.Match(pattern, ""); err != nil || strings.Count(pattern, "/") != 1 {
			return fmt.Errorf(`%.40q matches no service: write tenant/name, such as "prod/orders-*"`, pattern)
		}
	}
	return nil
}
