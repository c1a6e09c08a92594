package cron_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/sources/cron"
)

func TestWrongSchedulesAreAllNamed(t *testing.T) {
	_, err := cron.ReadSchedules("s.yaml", []byte(`schedules:
  - name: a
    every: 10x
    parallelism: many
    colour: red
    time_zone: Local
    services: orders
    concurrency_policy: perhaps
`))
	require.Error(t, err)
	lines := strings.Split(err.Error(), "\n")
	require.Len(t, lines, 6, err)
	for i, want := range []string{
		`s.yaml:3:12: schedules[0].every: "10x" is not a duration: write`, `s.yaml:4:18: schedules[0].parallelism: "many" is not a count: write`,
		`s.yaml:5:5: schedules[0].colour: unknown field: `, `s.yaml:6:16: schedules[0].time_zone: "Local" is not a time zone: write`,
		`s.yaml:7:15: schedules[0].services: "orders" has no tenant: write`, `s.yaml:8:25: schedules[0].concurrency_policy: unknown policy "perhaps": write allow`,
	} {
		require.Contains(t, lines[i], want)
	}

	for text, want := range map[string]string{
		"":                                   "s.yaml:1:1: has no schedules: write",
		"schedules: []":                      "has no schedules: write",
		"schedules:\n- name: a":              "s.yaml:2:3: schedules[0]: write either every",
		"schedules:\n- every: 1m":            "s.yaml:2:3: schedules[0]: has no name",
		"schedules:\n- {name: a, every: 1s}": "s.yaml:2:20: schedules[0].every: is shorter than the minimum of 10s",
		"schedules:\n- {name: a, every: 1m, cron: '* * * * *'}":      "write either every",
		"schedules:\n- {name: a, every: 1m, time_zone: UTC}":         "time_zone: has no effect",
		"schedules:\n- {name: a, cron: 61 * * * *}":                  `cron: "61 * * * *" is not a cron expression`,
		"schedules:\n- {name: a, cron: '@every 5m'}":                 "every and time_zone are fields of their own",
		"schedules:\n- {name: a, cron: TZ=Asia/Tokyo 1 1 * * *}":     "every and time_zone are fields of their own",
		"schedules:\n- {name: a, cron: 0 0 31 2 *}":                  "is never due",
		"schedules:\n- {name: a, every: 1m}\n- {name: a, every: 1m}": "s.yaml:3:10: schedules[1].name: \"a\" is also the name of another schedule",
		"schedules:\n- {name: a, cron: * * * * *}":                   "put text that begins with * into quotes",
		"schedules:\n- {name: a, services: */db}":                    "put text that begins with * into quotes",
		"schedules:\n- {name: a, labels: tier=gold}":                 "s.yaml:2:21: schedules[0].labels: is a single value",
		"schedules:\n- {name: a, suspend: perhaps}":                  "write true or false",
		"schedules:\n- {name: [a]}":                                  "s.yaml:2:10: schedules[0].name: is a list: write a single value",
		"- {name: a, every: 1m}":                                     "s.yaml:1:1: is a list: write fields, such as {schedules",
		"schedules:\n- {labels: {tier: '['}}":                        "is not a glob",
		"schedules:\n- {services: 'a/b, a/c'}":                       "write a list",
		"schedules:\n- {services: 'prod/.*'}":                        "regular expression",
		"schedules:\n- {timeZone: UTC}":                              "did you mean time_zone?",
		"schedules:\n- name: " + strings.Repeat("a", 254):            "limit of 253",
		"schedules:\n-\n":                                            "schedules[0]: has no value",
		"schedules: [\n":                                             "s.yaml:2:1: ",
		"schedules: {a: b}":                                          "s.yaml:1:13: schedules.a: unknown field",
	} {
		_, err := cron.ReadSchedules("s.yaml", []byte(text))
		require.ErrorContains(t, err, want, text)
	}
}

func TestSpellingsGiveTheSameSchedule(t *testing.T) {
	want, err := cron.ReadSchedules("s.yaml", []byte("schedules: [{name: a, every: 24h, services: [eu/prod/*], parallelism: 100}]"))
	require.NoError(t, err)
	for _, text := range []string{
		"schedules: [{name: a, every: 1d, services: eu/prod/*, parallelism: 0, suspend: No}]",
		"schedules: [{name: a, every: 24h, services: eu/prod/*, labels: , backoff_limit: null, cron: ''}]",
		"x-base: &base {every: 1d, services: eu/prod/*}\nschedules: [{name: a, <<: *base}]",
	} {
		got, err := cron.ReadSchedules("s.yaml", []byte(text))
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
}

func TestExampleOfSchedules(t *testing.T) {
	const file = "../../examples/schedules/schedules.yaml"
	content, err := os.ReadFile(file)
	require.NoError(t, err)
	schedules, err := cron.ReadSchedules(file, content)
	require.NoError(t, err)
	require.Len(t, schedules, 3)
	require.Equal(t, "0 3 * * * Europe/Berlin", schedules[1].Timing.String())

	_, err = cron.ReadSchedules(file, []byte("schedules: [{colour: red}]"))
	for _, field := range regexp.MustCompile(`(?m)^[ -]*(\w+):`).FindAllSubmatch(content, -1) {
		require.ErrorContains(t, err, string(field[1]), "the message lists all fields")
	}
}

func FuzzSchedules(f *testing.F) {
	f.Add([]byte("schedules: [{name: a, cron: '*/5 1-3 * * mon', time_zone: UTC, services: [a/b], labels: {a: b}}]"))
	f.Add([]byte("schedules: [{name: a, every: 1h, backoff_limit: 3, completions: 4}]"))
	f.Fuzz(func(_ *testing.T, content []byte) {
		_, _ = cron.ReadSchedules("s.yaml", content) // and does not panic
	})
}
