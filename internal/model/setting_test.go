package model_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

func TestMemoryBesideASettingKeepsItsPeakInOneRowADay(t *testing.T) {
	var sent model.Setting
	begin := time.Unix(1_800_000_000, 0)
	for _, step := range []struct {
		hour, beside       int64
		isDue              bool
		wantHour, wantPeak int64
	}{
		{0, 1000, true, 0, 1000},
		{1, 1010, false, 0, 1000},
		{2, 1500, true, 0, 1500},
		{3, 100, false, 0, 1500},
		{9, 100, true, 0, 1500},
		{24, 100, true, 24, 100},
		{72, 100, true, 24, 100},
	} {
		next := model.Setting{Service: "shop/db", Setting: recommender.Setting{Bytes: 2000, BesideBytes: step.beside}}
		require.Equal(t, step.isDue, sent.Update(next, begin.Add(time.Duration(step.hour)*time.Hour)), "%+v", step)
		require.Equal(t, begin.Add(time.Duration(step.wantHour)*time.Hour), sent.Time, "%+v", step)
		require.Equal(t, step.wantPeak, sent.BesideBytes, "%+v", step)
	}
}
