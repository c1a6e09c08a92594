package external

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzAmountsAreNeverNegative(f *testing.F) {
	f.Add([]byte(`0.5`), []byte(`4e9`), []byte(`"3"`))
	f.Add([]byte(`null`), []byte(`"1Gi"`), []byte(`"NaN"`))
	f.Fuzz(func(t *testing.T, cpu, memory, replicas []byte) {
		advised, _ := parseSize(cpu, memory, replicas)
		require.GreaterOrEqual(t, min(advised.CPUMillis, advised.MemoryBytes, advised.Replicas), int64(0))
	})
}
