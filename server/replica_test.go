package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
)

func TestRevisionFromAClockThatWasAheadHidesNoRestore(t *testing.T) {
	restored := time.Now().Add(-time.Minute)
	savedAfter := func(d time.Duration) []model.Record { return []model.Record{{Revision: restored.Add(d).UnixMicro()}} }

	require.False(t, wasSavedSince(savedAfter(-time.Second), restored))
	require.True(t, wasSavedSince(savedAfter(time.Second), restored))
	require.False(t, wasSavedSince(savedAfter(time.Hour), restored))
}
