package kube_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
)

func TestNudgesAreNotPartOfTheSize(t *testing.T) {
	for _, size := range []int64{8 << 20, 61 << 20, 192 << 20, 64 << 30, 64e6, 500e6, 1e9} {
		bytes := size
		for range 3 * kube.MaxNudges {
			require.Equal(t, size, kube.WithoutNudges(bytes))
			require.NotEqual(t, bytes, kube.Nudge(bytes))
			bytes = kube.Nudge(bytes)
		}
		require.Equal(t, size, kube.WithoutNudges(size-kube.NudgeBytes), "an earlier release has nudged it")
	}
}
