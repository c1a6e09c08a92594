package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestHistorySaysWhereToFindWhoNeededTheCPU(t *testing.T) {
	after := &tidemarkv1.SizePoint{Changes: []*tidemarkv1.ResourceChange{{Resource: "cpu", Cause: reason.CPUGivenBack}}}
	causes := describeCauses(&tidemarkv1.Resize{After: after})
	require.Len(t, causes, 1)
	require.Contains(t, causes[0], "Event GaveWay")
}
