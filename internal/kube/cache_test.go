package kube_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
)

func TestCacheThatStaysTheSameCostsOneRowAnHour(t *testing.T) {
	var filter kube.CacheFilter
	var rows []int64
	for minute := range int64(180) {
		bytes := (1000 + minute%7) << 20
		if minute >= 150 {
			bytes = 0
		}
		if filter.ShouldWrite(time.Unix(3600*500_000+60*minute, 0), bytes) {
			rows = append(rows, minute)
		}
	}
	require.Equal(t, []int64{0, 60, 120, 150}, rows)
}
