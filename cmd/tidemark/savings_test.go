package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

func TestSavingsOfManyLongNames(t *testing.T) {
	testenv.Slow(t)
	stack := stacktest.Start(t, server.Config{})
	services := make([]model.Service, 1000)
	for i := range services {
		services[i] = model.Service{Name: fmt.Sprintf("prod/%0248d", i), Size: size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}}
	}
	require.NoError(t, stack.DB.SaveSizes(t.Context(), services))
	require.EventuallyWithT(t, func(collect *assert.CollectT) {
		_, stdout, stderr := command(t, "savings", "--server", stack.Addr)
		assert.Contains(collect, stdout, "ALL 1,000 SERVICES", stderr)
	}, time.Minute, 100*time.Millisecond)
}
