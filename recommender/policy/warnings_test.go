package policy_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender/policy"
)

func TestGapsInHoursAreNamed(t *testing.T) {
	for hours, want := range map[string]string{
		`[{days: [mon-fri], from: "18:00", to: "08:00", zone: Europe/Berlin}, {days: [sat, sun], zone: Europe/Berlin}]`: `^line 2: defaults.lower_hours: Monday morning until "08:00" .* add sun `,
		`[{days: [sun-thu], from: "20:00", to: "06:00"}, {days: [fri, sat], to: "23:59"}]`:                              `Sunday morning .* add sat `,
		`[{from: "03:00", to: "03:05"}]`:                                      `between two evaluations`,
		`[{days: [sun-fri], from: "18:00", to: "08:00"}, {days: [sat, sun]}]`: `^$`,
		`[{days: [mon-fri], from: "22:00", to: "06:00"}]`:                     `^$`,
		`[{from: "22:00", to: "06:00"}, {days: [sat, sun]}]`:                  `^$`,
	} {
		set, err := policy.Parse("policy.yaml", []byte("defaults:\n  lower_hours: "+hours), "")
		require.NoError(t, err)
		require.Regexp(t, want, strings.Join(set.Warnings(), "\n"), hours)
	}
}

func TestMinimumsAndMovesThatDoNothingAreNamed(t *testing.T) {
	for fields, want := range map[string]string{
		`min_hours: [{days: [mon-fri], from: "18:00", to: "08:00", cpu: 2}, {days: [sat, sun], cpu: 2}]`: `^line 1: defaults.min_hours: Monday morning`,
		`min_hours: [{days: [sun-fri], from: "18:00", to: "08:00", cpu: 2}, {days: [sat, sun], cpu: 2}]`: `^$`,
		`move_when_short: true, disruption: none`:                                                        `^line 1: defaults.move_when_short: no replica is moved`,
		`move_when_short: true, rule: {live: {}}`:                                                        `^$`,
		`move_when_short: true`: `^$`,
	} {
		set, err := policy.Parse("policy.yaml", []byte("defaults: {"+fields+"}"), "")
		require.NoError(t, err)
		require.Regexp(t, want, strings.Join(set.Warnings(), "\n"), fields)
	}
}

func TestModeThatTeamsCanOverrideIsNamed(t *testing.T) {
	for fields, want := range map[string]string{
		`mode: "off"`:                                  `^line 3: policies\[0\].mode.cpu: a team's annotation can change "off" to "enforce"`,
		`mode: {memory: up-only}`:                      `mode.memory: .* "up-only" to "enforce"`,
		`mode: "off", teams: {may_set: [policy]}`:      `"off" to "up-only"`,
		`mode: up-only, teams: {may_set: [policy]}`:    `^$`,
		`mode: "off", teams: {may_set: [min]}`:         `^$`,
		`mode: "off", teams: {up_to: {mode: "off"}}`:   `^$`,
		`mode: "off", teams: {up_to: {mode: enforce}}`: `^$`,
		`mode: "off", containers: proxy`:               `^$`,
		`mode: enforce`:                                `^$`,
		`disruption: none`:                             `^$`,
	} {
		set, err := policy.Parse("policy.yaml", []byte(`defaults: {mode: observe-only, teams: {may_set: [mode], policies: [web]}}
policies:
  - {name: db, services: prod/db, `+fields+`}
  - {name: web, mode: up-only}`), "")
		require.NoError(t, err)
		require.Regexp(t, want, strings.Join(set.Warnings(), "\n"), fields)
	}
}
