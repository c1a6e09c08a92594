package kube_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
)

func readBoost(text string) *kube.Boost {
	return kube.ReadBoost(map[string]string{kube.BoostPrefix + "app": text}, "app")
}

func TestEndOfABoostOnlyLowers(t *testing.T) {
	for text, isBoost := range map[string]bool{
		`{"request": 500, "boostedRequest": 2000}`:                                      true,
		`{"request": 500, "limit": 1000, "boostedRequest": 2000, "boostedLimit": 4000}`: true,
		`{"request": 500, "limit": 1000, "boostedRequest": 500, "boostedLimit": 4000}`:  true,
		`{"request": 8000, "boostedRequest": 500}`:                                      false,
		`{"request": 500, "limit": 8000, "boostedRequest": 500, "boostedLimit": 1000}`:  false,
		`{"request": 500, "boostedRequest": 500, "boostedLimit": 1000}`:                 false,
		`{"request": 500, "limit": 8000, "boostedRequest": 500}`:                        false,
		`{"request": 500, "limit": 100, "boostedRequest": 500, "boostedLimit": 1000}`:   false,
		`{"request": 0, "boostedRequest": 500}`:                                         false,
	} {
		assert.Equal(t, isBoost, readBoost(text) != nil, text)
	}
}

func TestBoostLastsNoLongerThanAPolicyAllows(t *testing.T) {
	require.EqualValues(t, 1800, readBoost(`{"request": 500, "boostedRequest": 2000, "seconds": 9000000000}`).Seconds)
}
