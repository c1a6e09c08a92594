package dryrun

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

const mi = 1 << 20

func drawSize(t *rapid.T, name string) (size pods.Size) {
	memory := &size[pods.Memory]
	memory.Request = rapid.Int64Range(16, 8192).Draw(t, name+" memory") * mi
	memory.Limit = memory.Request + rapid.SampledFrom([]int64{0, 256, 1000}).Draw(t, name+" headroom")*mi
	size[pods.CPU].Request = rapid.Int64Range(10, 8000).Draw(t, name+" CPU")
	return size
}

func TestAnswerIsAdmittedAndTakesAFewDryRuns(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		from, to, room := drawSize(t, "present"), drawSize(t, "wanted"), drawSize(t, "room")
		isAdmitted := func(size pods.Size) bool { // Its bound is on a sum, so that no resource can be searched alone.
			weigh := func(s pods.Size) int64 { return s[pods.Memory].Limit/mi + s[pods.CPU].Request }
			return weigh(size) <= weigh(from)+weigh(room)/4
		}
		now, known, dryRuns := time.Now(), &results{}, 0
		s := &search{results: known, bounds: &bounds{}, now: now, from: from, dryRun: func(size pods.Size) result {
			dryRuns++
			r := result{asked: size, admittedSize: size, isAdmitted: isAdmitted(size), time: now}
			known.add(r, fingerprint{})
			return r
		}}

		answer := s.answer(to)

		require.False(t, answer.IsUnknown)
		require.True(t, isAdmitted(answer.Size), "%v", answer.Size)
		require.Equal(t, isAdmitted(to), answer.Size == to)
		require.LessOrEqual(t, dryRuns, 7)
		for _, r := range pods.Resources {
			require.False(t, answer.Size[r].Exceeds(from[r].AtLeast(to[r])) || from[r].AtMost(to[r]).Exceeds(answer.Size[r]), "%v", answer.Size)
		}
	})
}

func TestReplicaAtTheBoundShowsItToTheOthers(t *testing.T) {
	withLimit := func(mebibytes int64) pods.Size {
		return pods.Size{pods.Memory: {Request: 768 * mi, Limit: mebibytes * mi}}
	}
	now, known, found := time.Now(), &results{}, &bounds{}
	dryRun := func(size pods.Size) result {
		r := result{asked: size, admittedSize: size, isAdmitted: size[pods.Memory].Limit <= 1200*mi, time: now}
		known.add(r, fingerprint{})
		return r
	}
	ask := func(from pods.Size) pods.Size {
		return (&search{results: known, bounds: found, now: now, from: from, dryRun: dryRun}).answer(withLimit(4096)).Size
	}

	require.Equal(t, withLimit(1200), ask(withLimit(1200)), "this uses up the dry runs of the search")
	require.Equal(t, withLimit(1200), ask(withLimit(1024)))
}
